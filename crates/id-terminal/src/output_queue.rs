//! A bounded queue in front of a blocking output, such as stderr. A thread of its own writes it.

use std::{
    collections::VecDeque,
    fmt,
    io::{self, ErrorKind, Write},
    mem::take,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

/// Time without progress after which an output counts as stalled. Origin: a pipe accepts more once
/// 4 KiB were read, so this allows for 1 kB/s; it is half of Docker's time for a stop.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a producer waits to keep its lines in order with those of another output.
/// Origin: a user does not notice a delay this short.
pub const BRIEF_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum bytes queued for an output that makes progress. Origin: about 80,000 log lines.
const MAX_LEN: usize = 16 << 20;
/// Maximum bytes queued for a stalled output. Origin: sixteen times a pipe's buffer on Linux.
const MAX_STALLED_LEN: usize = 1 << 20;
/// The memory that a queued line needs besides its bytes. Origin: an entry and malloc's header.
const OVERHEAD: usize = 48;
/// Interval between attempts to write to a full output that another process has made non-blocking.
/// Origin: a guess.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Origin: a guess; the thread formats one line at most.
const STACK_SIZE: usize = 256 << 10;

/// The queue of one output, for the rest of the process. It never blocks a producer.
#[derive(Debug)]
pub struct OutputQueue {
    shared: Arc<Shared>,
    /// False if the thread could not be started. Producers then write their lines themselves.
    has_thread: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
    sink: Mutex<Sink>,
}

#[derive(Debug, Default)]
struct State {
    entries: VecDeque<Entry>,
    len: usize,
    /// The time of the last progress, while there is something to write.
    busy_since: Option<Instant>,
    n_dropped: u64,
    error: Option<io::Error>,
}

#[derive(Debug)]
enum Entry {
    Line(Box<[u8]>),
    /// The number of lines that did not fit here.
    Gap(u64),
}

struct Sink {
    output: Box<dyn Write + Send>,
    notice: fn(u64) -> String,
    n_unreported: u64,
}

impl OutputQueue {
    /// Starts the thread. `notice` formats the text that replaces a number of dropped lines.
    pub fn spawn(output: impl Write + Send + 'static, notice: fn(u64) -> String) -> Self {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            queued: Condvar::new(),
            written: Condvar::new(),
            sink: Mutex::new(Sink { output: Box::new(output), notice, n_unreported: 0 }),
        });
        let writer = shared.clone();
        let thread = thread::Builder::new().name("output".to_owned()).stack_size(STACK_SIZE);
        let spawned = thread.spawn(move || {
            loop {
                drop(writer.queued.wait_while(lock(&writer.state), |it| it.entries.is_empty()));
                writer.drain();
            }
        });
        Self { shared, has_thread: spawned.is_ok() }
    }

    /// Queues a line for a single write, or drops it if the queue is full.
    pub fn push(&self, line: &[u8]) {
        lock(&self.shared.state).push(line, Instant::now());
        if self.has_thread { self.shared.queued.notify_one() } else { self.shared.drain() }
    }

    /// Waits until all lines are written, for as long as the output makes progress.
    pub fn flush(&self) {
        self.wait(|busy_since| busy_since + STALL_TIMEOUT);
    }

    /// Waits for up to [`BRIEF_TIMEOUT`], and returns whether all lines are written. Returns at once
    /// if the output has been blocked for that long.
    pub fn flush_briefly(&self) -> bool {
        let started = Instant::now();
        self.wait(|busy_since| started.min(busy_since) + BRIEF_TIMEOUT)
    }

    /// Returns whether a producer that can wait should do so: the output is slow, but not stalled.
    pub fn is_congested(&self) -> bool {
        let state = lock(&self.shared.state);
        state.len > MAX_STALLED_LEN / 2 && !state.is_stalled(Instant::now())
    }

    /// Returns the number of lines that did not fit, or whose write has failed.
    pub fn n_dropped(&self) -> u64 {
        lock(&self.shared.state).n_dropped
    }

    /// Returns the last error of a write since the previous call.
    pub fn take_error(&self) -> Option<io::Error> {
        lock(&self.shared.state).error.take()
    }

    fn wait(&self, deadline: impl Fn(Instant) -> Instant) -> bool {
        let mut state = lock(&self.shared.state);
        while let Some(busy_since) = state.busy_since {
            let Some(left) = deadline(busy_since).checked_duration_since(Instant::now()) else {
                return false;
            };
            let waited = self.shared.written.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }
}

/// Takes each write as one line, which is how `tracing_subscriber` writes.
impl Write for &OutputQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl State {
    fn push(&mut self, line: &[u8], now: Instant) {
        let max_len = if self.is_stalled(now) { MAX_STALLED_LEN } else { MAX_LEN };
        self.busy_since.get_or_insert(now);
        if self.len < max_len {
            self.len += line.len() + OVERHEAD;
            return self.entries.push_back(Entry::Line(line.into()));
        }
        self.n_dropped += 1;
        match self.entries.back_mut() {
            Some(Entry::Gap(n)) => *n += 1,
            _ => self.entries.push_back(Entry::Gap(1)),
        }
    }

    fn pop(&mut self, now: Instant) -> Option<Entry> {
        let entry = self.entries.pop_front();
        self.busy_since = entry.is_some().then_some(now);
        match &entry {
            Some(Entry::Line(line)) => self.len -= line.len() + OVERHEAD,
            Some(Entry::Gap(_)) => {}
            None => self.entries = VecDeque::new(),
        }
        entry
    }

    fn is_stalled(&self, now: Instant) -> bool {
        self.busy_since.is_some_and(|it| now >= it + STALL_TIMEOUT)
    }
}

impl Shared {
    /// Writes until the queue is empty.
    fn drain(&self) {
        let mut sink = lock(&self.sink);
        loop {
            let Some(entry) = lock(&self.state).pop(Instant::now()) else { break };
            if let Err(error) = sink.write(&entry) {
                let mut state = lock(&self.state);
                state.n_dropped += u64::from(matches!(entry, Entry::Line(_)));
                state.error = Some(error);
            }
        }
        self.written.notify_all();
    }
}

impl Sink {
    /// Writes an entry. A line that fails, as on a full disk, is reported before the next one.
    fn write(&mut self, entry: &Entry) -> io::Result<()> {
        match entry {
            Entry::Gap(n) => {
                self.n_unreported += n;
                self.report()
            }
            Entry::Line(line) => {
                let written = self.report().and_then(|()| self.write_all(line));
                written.inspect_err(|_| self.n_unreported += 1)
            }
        }
    }

    fn report(&mut self) -> io::Result<()> {
        match take(&mut self.n_unreported) {
            0 => Ok(()),
            n => self.write_all((self.notice)(n).as_bytes()).inspect_err(|_| self.n_unreported = n),
        }
    }

    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match retry(|| self.output.write(bytes))? {
                0 => return Err(ErrorKind::WriteZero.into()),
                len => bytes = &bytes[len..],
            }
        }
        retry(|| self.output.flush())
    }
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sink").finish_non_exhaustive()
    }
}

fn retry<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match write() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY_DELAY),
            written => return written,
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    fn notice(n: u64) -> String {
        format!("dropped {n}\n")
    }

    #[test]
    fn full_queue_replaces_lines_by_their_count() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = OutputQueue::spawn(writer, notice);
        let n_lines = 2 * MAX_LEN as u64 / 1000;
        (0..n_lines).for_each(|i| queue.push(format!("{i:01000}\n").as_bytes()));
        assert!(!queue.flush_briefly());
        let (mut lines, mut next, mut n_dropped) = (BufReader::new(reader).lines(), 0, 0);
        while next < n_lines {
            let line = lines.next().unwrap().unwrap();
            match line.strip_prefix("dropped ").map(|it| it.parse::<u64>().unwrap()) {
                Some(n) => (next, n_dropped) = (next + n, n_dropped + n),
                None => next = 1 + line.parse().ok().filter(|it: &u64| *it == next).unwrap(),
            }
        }
        assert_eq!((next, queue.n_dropped()), (n_lines, n_dropped));
        assert!(n_dropped > 0);
    }

    #[test]
    fn only_a_stalled_output_has_the_small_limit() {
        let (mut state, start, line) = (State::default(), Instant::now(), [0; 1000]);
        (0..10_000).for_each(|_| state.push(&line, start));
        state.pop(start + STALL_TIMEOUT / 2);
        state.push(&line, start + STALL_TIMEOUT);
        assert_eq!(state.n_dropped, 0);
        state.push(&line, start + STALL_TIMEOUT * 2);
        assert_eq!(state.n_dropped, 1);
    }

    /// An output that fails with these errors, and otherwise records the bytes.
    struct Scripted(VecDeque<ErrorKind>, Arc<Mutex<Vec<u8>>>);

    impl Write for Scripted {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.pop_front().map_or_else(|| lock(&self.1).write(bytes), |it| Err(it.into()))
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn failed_writes_are_reported_and_blocked_ones_repeated() {
        let errors = [ErrorKind::StorageFull, ErrorKind::StorageFull, ErrorKind::WouldBlock];
        let written = Arc::default();
        let queue = OutputQueue::spawn(Scripted(errors.into(), Arc::clone(&written)), notice);
        ["a\n", "b\n", "c\n"].iter().for_each(|line| queue.push(line.as_bytes()));
        queue.flush();
        assert_eq!(*lock(&written), b"dropped 2\nc\n");
        assert_eq!((queue.n_dropped(), queue.take_error().is_some()), (2, true));
    }
}
