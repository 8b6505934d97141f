//! Keeps glibc's allocator from holding much more memory than the node uses.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// Origin: a guess; short enough for an operator to see the effect. The cost was not measured.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// Returns freed memory to the system. Never completes; cancel safe.
///
/// glibc only releases the top of a heap, so after a burst of peers one small live allocation can
/// keep the process at twice its size.
pub(crate) async fn trim_periodically() {
    let mut ticks = interval_at(Instant::now() + TRIM_INTERVAL, TRIM_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // Contends for the allocator's locks.
        let _ = tokio::task::spawn_blocking(trim).await;
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(
    unsafe_code,
    reason = "the C library's function takes no pointer and locks what it changes"
)]
fn trim() {
    // SAFETY: malloc_trim(3) is MT-safe, and its argument is only the padding to keep.
    unsafe { libc::malloc_trim(0) };
}

/// Other allocators release memory by themselves.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn trim() {}

/// Makes all threads allocate from one heap. Call it before the first thread starts.
///
/// Tasks move between threads, and each thread's own heap would keep the gaps of its busiest moment.
pub(crate) fn share_among_threads() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        #[expect(unsafe_code, reason = "the C library's function takes no pointer")]
        // SAFETY: mallopt(3) only sets a limit, under the allocator's lock.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, 1)
        };
    }
}

/// Leaves the release of memory to [`trim_periodically`], up to a limit.
///
/// A bulk transfer allocates and frees megabytes in each round trip. By default, glibc returns them
/// to the system each time, and the page faults cost about a tenth of the processor time.
pub(crate) fn keep_transfer_buffers() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for (option, len) in [(libc::M_TRIM_THRESHOLD, 8 << 20), (libc::M_MMAP_THRESHOLD, 1 << 20)] {
        #[expect(unsafe_code, reason = "the C library's function takes no pointer")]
        // SAFETY: mallopt(3) only sets a limit, under the allocator's lock.
        unsafe {
            libc::mallopt(option, len)
        };
    }
}
