//! The receive window of a stream, and the memory budget that all windows share. Sans-IO.
//!
//! A window grows while its reader keeps up, and shrinks otherwise. A reader that pauses keeps its
//! whole window. Each therefore gets only a fraction of the free budget, so that some remains for the
//! next.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use id_proto::services::frame::INITIAL_CREDIT;
use tokio::time::Instant;

/// The part of each window that needs no budget. The limits on connections bound its sum.
pub(super) const MIN_WINDOW: usize = INITIAL_CREDIT;
/// The largest window. Origin: with a quarter unacknowledged, it still covers QUIC's window of a stream.
const MAX_WINDOW: usize = 4 << 20;
/// The sum of all windows above their minimum. Origin: a guess; 2 Gbit/s over 100 ms.
const BUDGET: usize = 48 << 20;
/// The bytes after which a stream is known to have a reader. Origin: more than the kernel buffers
/// for a program that does not read.
const PROVEN_AFTER: usize = 1 << 20;
/// No window takes more than this fraction of the free budget. Origin: a guess.
const FREE_DIVISOR: usize = 4;
/// Streams that have a reader get [`MAX_WINDOW`] while the others hold less than this. Origin: two
/// such windows cover a connection's send window.
const FULL_WINDOWS_BELOW: usize = 2 * MAX_WINDOW - MIN_WINDOW * 2;
/// Beyond that, such a stream gets this many bytes, but at most this fraction of the budget that the
/// others leave. Origin: the window stays the same up to 30 paused streams, and is a fifth at 48.
const PROVEN_SHARE: usize = 1 << 20;
const PROVEN_DIVISOR: usize = 12;
/// The part of the budget for streams that may have no reader, and the fraction of its rest that each
/// gets. Origin: a guess; the first gets 1.5 MiB.
const UNPROVEN_BUDGET: usize = BUDGET / 2;
const UNPROVEN_DIVISOR: usize = 16;
/// Credit is granted whenever this fraction of the window was read. Origin: a guess; more grants
/// cost more packets.
const GRANT_DIVISOR: usize = 4;
/// The window grows by [`GROWTH`] if reading that fraction took fewer round trips than this. Origin:
/// a guess; a grant takes effect after one round trip.
const GROW_BELOW_RTTS: f32 = 2.0;
/// The window falls to its minimum if the reading took this many round trips. Origin: a guess.
const SHRINK_FROM_RTTS: f32 = 8.0;
/// Origin: a guess; the largest window is reached in four steps.
const GROWTH: usize = 4;
/// The least round trip that is assumed. Origin: a time slice of the scheduler.
const MIN_RTT: Duration = Duration::from_millis(2);

/// The node's memory for unread data.
#[derive(Debug, Default)]
pub struct Budget {
    used: AtomicUsize,
    /// The part of it that is held by streams without a proven reader.
    unproven: AtomicUsize,
}

impl Budget {
    /// Returns the bytes that all windows hold.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }
}

/// A part of the budget, which returns to it on drop.
#[derive(Debug)]
struct Lease {
    budget: Arc<Budget>,
    len: usize,
    is_proven: bool,
}

impl Lease {
    fn empty(budget: &Arc<Budget>) -> Self {
        Self { budget: budget.clone(), len: 0, is_proven: true }
    }

    /// Returns the bytes that no other lease has.
    fn available(&self) -> usize {
        (BUDGET + self.len).saturating_sub(self.budget.used())
    }

    /// Returns the most that a window may lease.
    fn share(&self) -> usize {
        let unproven = self.budget.unproven.load(Relaxed);
        let fair = if self.is_proven {
            match self.budget.used().saturating_sub(unproven + self.len) {
                ..FULL_WINDOWS_BELOW => MAX_WINDOW,
                of_others => PROVEN_SHARE.min(BUDGET.saturating_sub(of_others) / PROVEN_DIVISOR),
            }
        } else {
            (UNPROVEN_BUDGET + self.len).saturating_sub(unproven) / UNPROVEN_DIVISOR
        };
        fair.min(self.available() / FREE_DIVISOR)
    }

    fn resize(&mut self, len: usize) {
        // The difference wraps around if the lease shrinks.
        let difference = len.wrapping_sub(std::mem::replace(&mut self.len, len));
        self.budget.used.fetch_add(difference, Relaxed);
        if !self.is_proven {
            self.budget.unproven.fetch_add(difference, Relaxed);
        }
    }

    fn prove(&mut self) {
        if !std::mem::replace(&mut self.is_proven, true) {
            self.budget.unproven.fetch_sub(self.len, Relaxed);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A receive window. Its size is the sum of `credit`, `unread` and `consumed`.
#[derive(Debug)]
pub(super) struct Window {
    /// The bytes that the sender may still send.
    credit: usize,
    unread: usize,
    /// The bytes that were read since the last grant.
    consumed: usize,
    /// The time at which reading them could begin.
    since: Instant,
    total: usize,
    is_finished: bool,
    lease: Lease,
}

impl Window {
    pub(super) fn new(budget: &Arc<Budget>, now: Instant) -> Self {
        let (credit, mut lease) = (INITIAL_CREDIT, Lease::empty(budget));
        lease.is_proven = false;
        Self { credit, unread: 0, consumed: 0, since: now, total: 0, is_finished: false, lease }
    }

    /// Widens a new window, and returns the credit to grant.
    pub(super) fn open(&mut self) -> usize {
        if self.is_finished { 0 } else { self.resize(MAX_WINDOW) }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Records received data. Returns `None` if the sender has no credit for it.
    pub(super) fn on_data(&mut self, len: usize, now: Instant) -> Option<()> {
        self.credit = self.credit.checked_sub(len)?;
        if self.unread + self.consumed == 0 {
            self.since = now;
        }
        self.unread += len;
        Some(())
    }

    /// Takes credit back from an idle sender. Returns `None` if it does not have that much.
    pub(super) fn on_release(&mut self, len: usize) -> Option<()> {
        self.credit = self.credit.checked_sub(len)?;
        self.consumed = self.consumed.min(MIN_WINDOW.saturating_sub(self.credit + self.unread));
        self.settle();
        Some(())
    }

    /// Records that no more data follows.
    pub(super) fn on_finish(&mut self) {
        (self.credit, self.consumed, self.is_finished) = (0, 0, true);
        self.settle();
    }

    /// Records that the reader has taken `len` bytes, and returns the credit to grant.
    pub(super) fn on_read(
        &mut self,
        len: usize,
        now: Instant,
        rtt: impl FnOnce() -> Duration,
    ) -> usize {
        (self.unread, self.total) = (self.unread - len, self.total.saturating_add(len));
        if self.total >= PROVEN_AFTER {
            self.lease.prove();
        }
        if self.is_finished {
            self.settle();
            return 0;
        }
        self.consumed += len;
        if self.consumed < self.size() / GRANT_DIVISOR {
            return 0;
        }
        let took = now - std::mem::replace(&mut self.since, now);
        self.resize(match took.div_duration_f32(rtt().max(MIN_RTT)) {
            ..GROW_BELOW_RTTS => GROWTH * self.size(),
            ..SHRINK_FROM_RTTS => self.size(),
            _ => 0,
        })
    }

    /// Approaches the size `wanted`, and returns the credit to grant.
    fn resize(&mut self, wanted: usize) -> usize {
        let size = wanted.min(MIN_WINDOW + self.lease.share()).clamp(MIN_WINDOW, MAX_WINDOW);
        let grant = size.saturating_sub(self.credit + self.unread);
        (self.credit, self.consumed) = (self.credit + grant, 0);
        self.settle();
        grant
    }

    fn size(&self) -> usize {
        self.credit + self.unread + self.consumed
    }

    fn settle(&mut self) {
        self.lease.resize(self.size().saturating_sub(MIN_WINDOW));
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    const RTT: Duration = Duration::from_millis(100);

    fn opened(budget: &Arc<Budget>) -> Window {
        let mut window = Window::new(budget, Instant::now());
        window.open();
        window
    }

    /// Fills the window `n` times, and reads it after `delay`.
    fn transfer(window: &mut Window, n: usize, delay: Duration) {
        for _ in 0..n {
            let (len, now) = (window.credit, Instant::now());
            window.on_data(len, now).unwrap();
            window.on_read(len, now + delay, || RTT);
        }
    }

    #[test]
    fn stalled_streams_leave_a_full_window_to_a_fast_one() {
        let (budget, mut stalled) = (Arc::default(), Vec::new());
        for _ in 0..4096 {
            let mut window = opened(&budget);
            // The kernel takes the first bytes at once.
            while window.total < PROVEN_AFTER / 2 {
                window.on_data(MIN_WINDOW / 2, Instant::now()).unwrap();
                window.on_read(MIN_WINDOW / 2, Instant::now(), || RTT);
            }
            stalled.push(window);
        }
        assert!(budget.used() <= BUDGET / 2);
        let mut fast = opened(&budget);
        transfer(&mut fast, 40, RTT);
        assert_eq!(fast.credit, MAX_WINDOW);
        drop((stalled, fast));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn paused_downloads_leave_a_useful_window_to_the_next() {
        let budget = Arc::default();
        let download = |_| {
            let mut window = opened(&budget);
            let first = window.credit;
            transfer(&mut window, 10, RTT);
            (first, window.credit, window)
        };
        let all: Vec<_> = (0..25).map(download).collect();
        assert_eq!([all[0].1, all[1].1], [MAX_WINDOW; 2]);
        assert!(all[24].0 > PROVEN_AFTER && all[24].1 > PROVEN_SHARE, "{:?}", all[24]);
        drop(all);
        assert_eq!((budget.used(), budget.unproven.load(Relaxed)), (0, 0));
    }

    #[test]
    fn slow_idle_and_finished_streams_return_their_share() {
        let budget = Arc::default();
        let [mut slow, mut idle, mut finished] = [(); 3].map(|()| opened(&budget));
        assert!(budget.used() > 3 << 20);
        transfer(&mut slow, 1, 10 * RTT);
        idle.on_release(idle.credit - MIN_WINDOW).unwrap();
        finished.on_finish();
        assert_eq!(finished.open(), 0);
        assert_eq!((budget.used(), slow.credit), (0, MIN_WINDOW));
        assert_eq!(idle.on_data(MIN_WINDOW + 1, Instant::now()), None);
        assert_eq!(idle.on_release(MIN_WINDOW + 1), None);
        assert_eq!(finished.on_data(1, Instant::now()), None);
    }

    #[test]
    fn windows_stay_within_the_budget_and_never_close() {
        let (mut rng, budget) = (StdRng::seed_from_u64(1), Arc::default());
        let mut windows: Vec<_> = (0..60).map(|_| opened(&budget)).collect();
        for _ in 0..100_000 {
            let (it, now) = (&mut windows[rng.random_range(0..60)], Instant::now());
            match rng.random_range(0..40) {
                0 => it.on_release(it.credit.saturating_sub(MIN_WINDOW)).unwrap(),
                1..20 => it.on_data(rng.random_range(0..=it.credit), now).unwrap(),
                n => _ = it.on_read(rng.random_range(0..=it.unread), now + RTT / (n - 19), || RTT),
            }
            assert!(it.credit + it.unread > 0 && it.size() <= MIN_WINDOW + it.lease.len);
            assert!(budget.used() <= BUDGET);
        }
    }
}
