//! Adaptive concurrency: slow start, then doubling while throughput improves.
//!
//! Distant peers respond late and cost nothing meanwhile, so more concurrency helps. If the CPU,
//! the link or the peers are saturated, it only adds queueing. The response rate distinguishes the
//! two without tuning for a machine.

use std::{num::NonZeroUsize, time::Duration};

/// The speedup that justifies doubling. Origin: rates on a busy machine vary by 20 %.
const MIN_SPEEDUP: f64 = 1.3;
/// Minimum length of a measurement. Origin: over 0.1 s, rates vary by 50 %.
const MIN_SAMPLE_TIME: Duration = Duration::from_millis(250);
/// Rounds of responses to wait after an unsuccessful doubling. Origin: a trial takes three rounds,
/// so a tenth of a crawl runs with excess concurrency.
const HOLD: usize = 32;

/// The initial slow-start window. Origin: 16 requests keep two cores busy; further responses would
/// only queue in memory.
const INITIAL_WINDOW: usize = 16;

#[derive(Debug)]
pub(super) struct ConcurrencyController {
    /// The slow-start credit: the number of requests that may start before another ends.
    credit: usize,
    now: NonZeroUsize,
    most: NonZeroUsize,
    /// The concurrency and response rate before the last doubling.
    before: Option<(NonZeroUsize, f64)>,
    /// Number of responses to ignore, because their requests predate the last change.
    n_skipped: usize,
    n_answered: usize,
    /// The time of the last ignored response.
    since: Duration,
}

impl ConcurrencyController {
    /// Creates a controller that starts at `first`, and stays between `first` and `most`.
    pub(super) fn new(first: NonZeroUsize, most: NonZeroUsize) -> Self {
        Self {
            credit: INITIAL_WINDOW,
            now: first,
            most,
            before: None,
            n_skipped: first.get(),
            n_answered: 0,
            since: Duration::ZERO,
        }
    }

    /// Returns whether slow start allows another request.
    pub(super) fn has_credit(&self) -> bool {
        self.credit > 0
    }

    /// Consumes the credit for one request.
    pub(super) fn on_request(&mut self) {
        self.credit = self.credit.saturating_sub(1);
    }

    /// Grants credit for two requests when one ends or frees its slot.
    pub(super) fn on_slot_freed(&mut self) {
        self.credit = self.credit.saturating_add(2);
    }

    /// Ends slow start, because silence indicates distant peers.
    pub(super) fn end_slow_start(&mut self) {
        self.credit = usize::MAX;
    }

    /// Restarts the measurement, because the queue ran empty.
    pub(super) fn on_queue_empty(&mut self) {
        self.n_answered = 0;
    }

    /// Records a response at time `at`. Returns the new concurrency if it changes.
    pub(super) fn on_response(&mut self, at: Duration) -> Option<NonZeroUsize> {
        self.n_answered += 1;
        if self.n_answered == self.n_skipped {
            self.since = at;
        }
        let took = at.saturating_sub(self.since);
        if self.n_answered < self.n_skipped + self.now.get() || took < MIN_SAMPLE_TIME {
            return None;
        }
        let rate = (self.n_answered - self.n_skipped) as f64 / took.as_secs_f64();
        self.n_answered = 0;
        let last = self.now;
        match self.before.take() {
            Some((fewer, slower)) if rate < slower * MIN_SPEEDUP => {
                self.now = fewer;
                self.n_skipped = HOLD * fewer.get();
            }
            _ => {
                self.now = last.saturating_mul(NonZeroUsize::MIN.saturating_add(1)).min(self.most);
                self.before = (self.now > last).then_some((last, rate));
                self.n_skipped = last.get();
            }
        }
        (self.now != last).then_some(self.now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(n: usize) -> NonZeroUsize {
        NonZeroUsize::new(n).unwrap()
    }

    /// Simulates a crawl of `n_peers` with latencies cycling through `away_ms` and a capacity of
    /// `per_sec` requests a second. Returns the mean concurrency.
    fn mean_concurrency(n_peers: usize, away_ms: &[u64], per_sec: f64) -> f64 {
        let mut pace = ConcurrencyController::new(n(64), n(256));
        let (mut limit, mut sum) = (64, 0);
        let mut under_way = std::collections::BinaryHeap::new();
        let (mut now, mut free_at) = (0.0_f64, 0.0_f64);
        let mut away = away_ms.iter().cycle();
        for _ in 0..n_peers {
            while under_way.len() < limit {
                // Each request consumes capacity when it starts.
                free_at = free_at.max(now) + 1.0 / per_sec;
                let answers_at = free_at + *away.next().unwrap() as f64 / 1000.0;
                under_way.push(std::cmp::Reverse((answers_at * 1e6) as u64));
            }
            now = under_way.pop().unwrap().0 as f64 / 1e6;
            limit = pace.on_response(Duration::from_secs_f64(now)).map_or(limit, NonZeroUsize::get);
            sum += limit;
        }
        sum as f64 / n_peers as f64
    }

    #[test]
    fn concurrency_grows_only_with_throughput() {
        assert!(mean_concurrency(5000, &[1], 900.0) < 75.0, "near peers keep the processors busy");
        assert!(mean_concurrency(5000, &[300], 1e4) > 220.0, "far peers take no work");
        assert!(mean_concurrency(5000, &[1, 5, 300, 500], 1e4) > 180.0, "mixed latencies");
        let in_between = mean_concurrency(5000, &[100], 1000.0);
        assert!((90.0..150.0).contains(&in_between), "100 at a time are enough: {in_between}");
    }

    #[test]
    fn empty_queue_restarts_measurement() {
        let mut pace = ConcurrencyController::new(n(4), n(8));
        let answers = |pace: &mut ConcurrencyController, secs: std::ops::Range<u64>| {
            secs.filter_map(|at| pace.on_response(Duration::from_secs(at))).collect::<Vec<_>>()
        };
        assert_eq!(answers(&mut pace, 0..7), []);
        pace.on_queue_empty();
        assert_eq!(answers(&mut pace, 7..14), []);
        assert_eq!(answers(&mut pace, 14..15), [n(8)]);
    }

    #[test]
    fn slow_start_doubles_concurrency() {
        let mut pace = ConcurrencyController::new(n(64), n(64));
        let mut wave = || {
            let n_asked =
                std::iter::from_fn(|| pace.has_credit().then(|| pace.on_request())).count();
            (0..n_asked).for_each(|_| pace.on_slot_freed());
            n_asked
        };
        assert_eq!([wave(), wave(), wave()], [16, 32, 64]);
        pace.end_slow_start();
        assert!((0..1000).all(|_| pace.has_credit()), "far peers take no work");
    }

    #[test]
    fn concurrency_respects_maximum() {
        let mut pace = ConcurrencyController::new(n(3), n(3));
        assert!((1..1000).all(|at| pace.on_response(Duration::from_millis(at)).is_none()));
    }
}
