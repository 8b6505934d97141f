// Preloaded, this divides the rate of a process's clocks by ID_BENCH_SLOW, and stretches its timed
// waits to match. All processes count from ID_BENCH_SLOW_SINCE, a reading of the monotonic clock in
// nanoseconds, which the first of them sets. It covers the calls of Rust's std and of tokio.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

static const int64_t SECOND = 1000000000;

static int64_t factor;
// The reading of each slowed clock at the common origin. It is 0 for the clocks of processor time.
static int64_t origin[CLOCK_BOOTTIME + 1];

static int (*real_gettime)(clockid_t, struct timespec *);
static int (*real_sleep)(clockid_t, int, const struct timespec *, struct timespec *);
static int (*real_epoll_wait)(int, struct epoll_event *, int, int);
static long (*real_syscall)(long, ...);

static int64_t nanos(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }

static struct timespec to_timespec(int64_t ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static int64_t real_now(clockid_t clock) {
    struct timespec time;
    real_gettime(clock, &time);
    return nanos(&time);
}

static int is_slowed(clockid_t clock) { return clock >= 0 && clock <= CLOCK_BOOTTIME && origin[clock]; }

// Converts a slowed time that counts from `since` to a real one.
static struct timespec stretch(const struct timespec *time, int64_t since) {
    return to_timespec(since + (nanos(time) - since) * factor);
}

__attribute__((constructor)) static void start(void) {
    real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_sleep = dlsym(RTLD_NEXT, "clock_nanosleep");
    real_epoll_wait = dlsym(RTLD_NEXT, "epoll_wait");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    char now[24];
    snprintf(now, sizeof now, "%lld", (long long)real_now(CLOCK_MONOTONIC));
    setenv("ID_BENCH_SLOW_SINCE", now, 0);
    factor = atoll(getenv("ID_BENCH_SLOW"));
    origin[CLOCK_MONOTONIC] = atoll(getenv("ID_BENCH_SLOW_SINCE"));
    int64_t age = real_now(CLOCK_MONOTONIC) - origin[CLOCK_MONOTONIC];
    origin[CLOCK_REALTIME] = real_now(CLOCK_REALTIME) - age;
    origin[CLOCK_BOOTTIME] = real_now(CLOCK_BOOTTIME) - age;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    if (!is_slowed(clock)) return real_gettime(clock, time);
    *time = to_timespec(origin[clock] + (real_now(clock) - origin[clock]) / factor);
    return 0;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    if (!is_slowed(clock)) return real_sleep(clock, flags, time, left);
    int is_deadline = flags & TIMER_ABSTIME;
    struct timespec real = stretch(time, is_deadline ? origin[clock] : 0);
    int error = real_sleep(clock, flags, &real, &real);
    if (error == EINTR && left && !is_deadline) *left = to_timespec(nanos(&real) / factor);
    return error;
}

int nanosleep(const struct timespec *time, struct timespec *left) {
    int error = clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
    if (error) errno = error;
    return error ? -1 : 0;
}

int epoll_wait(int fd, struct epoll_event *events, int n_events, int millis) {
    int64_t real = millis > 0 ? millis * factor : millis;
    return real_epoll_wait(fd, events, n_events, real > INT_MAX ? INT_MAX : (int)real);
}

// Rust's other timed waits are futexes with a deadline on the monotonic clock.
long syscall(long number, ...) {
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && ((int)args[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && args[3]) {
        deadline = stretch((const struct timespec *)args[3], origin[CLOCK_MONOTONIC]);
        args[3] = (long)&deadline;
    }
    return real_syscall(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}
