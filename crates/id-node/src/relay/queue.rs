//! The relay's fair queue and rate limit, without I/O.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The age at which a frame is dropped. Origin: a twentieth of the default failure timeout, and more
/// than most round trips, so that a sender's window still fills the link.
const MAX_AGE: Duration = Duration::from_millis(250);
/// The bytes that each sender is credited in a round. Origin: iroh's batch of ten packets.
const QUANTUM: usize = 16 << 10;
/// The memory that a frame takes besides its bytes. Origin: its entry and its allocation.
const OVERHEAD: usize = 128;
/// A rate limit admits a burst of one such fraction of a second's bytes, but no less than the
/// minimum. Origin: a round trip, and two frames of the largest size.
const BURSTS_PER_SEC: u64 = 10;
const MIN_BURST: u64 = 128 << 10;

/// The frames for one receiver. Senders get equal shares of its link, by deficit round robin, and the
/// sender with the most queued bytes bears the drops.
#[derive(Debug)]
pub(super) struct FairQueue<K, T> {
    /// The senders that have frames, the next first.
    flows: VecDeque<Flow<K, T>>,
    n_bytes: usize,
    n_dropped: u64,
}

#[derive(Debug)]
struct Flow<K, T> {
    sender: K,
    frames: VecDeque<(usize, Instant, T)>,
    n_bytes: usize,
    credit: usize,
}

impl<K, T> Default for FairQueue<K, T> {
    fn default() -> Self {
        Self { flows: VecDeque::new(), n_bytes: 0, n_dropped: 0 }
    }
}

impl<K: Copy + Eq, T> FairQueue<K, T> {
    pub(super) fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Returns the number of frames dropped since the last call.
    pub(super) fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.n_dropped)
    }

    /// Adds a frame of `len` bytes, after making room until less than `limit` is queued.
    pub(super) fn push(&mut self, sender: K, len: usize, frame: T, limit: usize, now: Instant) {
        while self.n_bytes >= limit
            && let Some(at) = (0..self.flows.len()).max_by_key(|at| self.flows[*at].n_bytes)
        {
            self.take(at);
            self.n_dropped += 1;
        }
        let at = self.flows.iter().position(|it| it.sender == sender).unwrap_or_else(|| {
            self.flows.push_back(Flow {
                sender,
                frames: VecDeque::new(),
                n_bytes: 0,
                credit: QUANTUM,
            });
            self.flows.len() - 1
        });
        let (flow, size) = (&mut self.flows[at], len + OVERHEAD);
        flow.frames.push_back((size, now, frame));
        flow.n_bytes += size;
        self.n_bytes += size;
    }

    pub(super) fn pop(&mut self, now: Instant) -> Option<(K, T)> {
        loop {
            let flow = self.flows.front_mut()?;
            let (size, queued_at, _) = *flow.frames.front()?;
            if now.duration_since(queued_at) > MAX_AGE {
                self.take(0);
                self.n_dropped += 1;
            } else if let Some(rest) = flow.credit.checked_sub(size) {
                flow.credit = rest;
                return self.take(0);
            } else {
                flow.credit += QUANTUM;
                self.flows.rotate_left(1);
            }
        }
    }

    /// Removes the oldest frame of a flow, and the flow if that was its last.
    fn take(&mut self, at: usize) -> Option<(K, T)> {
        let flow = &mut self.flows[at];
        let (sender, (size, _, frame)) = (flow.sender, flow.frames.pop_front()?);
        flow.n_bytes -= size;
        self.n_bytes -= size;
        if flow.frames.is_empty() {
            self.flows.remove(at);
        }
        Some((sender, frame))
    }
}

/// A token bucket.
#[derive(Debug)]
pub(super) struct RateLimit {
    bytes_per_sec: f64,
    burst: f64,
    credit: f64,
    last: Instant,
}

impl RateLimit {
    pub(super) fn new(bytes_per_sec: u64, now: Instant) -> Self {
        let burst = MIN_BURST.max(bytes_per_sec / BURSTS_PER_SEC) as f64;
        Self { bytes_per_sec: bytes_per_sec as f64, burst, credit: burst, last: now }
    }

    /// Returns whether a frame of `len` bytes is within the limit, and charges it if so. A small frame
    /// thus passes when a large one does not.
    pub(super) fn admits(&mut self, len: usize, now: Instant) -> bool {
        let elapsed = now.duration_since(std::mem::replace(&mut self.last, now));
        self.credit = self.burst.min(self.credit + elapsed.as_secs_f64() * self.bytes_per_sec);
        let is_within = self.credit >= len as f64;
        self.credit -= if is_within { len as f64 } else { 0.0 };
        is_within
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const LIMIT: usize = 1 << 20;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32,
            rng_seed: RngSeed::Fixed(88),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// Each sender offers more than the link carries, with its own frame size and eagerness.
        #[test]
        fn backlogged_senders_get_equal_shares(senders in prop::collection::vec((1200_usize..30_000, 1_usize..5), 2..6)) {
            let (mut queue, now) = (FairQueue::default(), Instant::now());
            let mut received = vec![0; senders.len()];
            for _ in 0..300 {
                for (sender, (len, eagerness)) in senders.iter().enumerate() {
                    for _ in 0..eagerness * (1 + 40_000 / len) {
                        queue.push(sender, *len, *len, LIMIT, now);
                        prop_assert!(queue.n_bytes() < LIMIT + len + OVERHEAD);
                    }
                }
                let (sender, len) = queue.pop(now).unwrap();
                received[sender] += len + OVERHEAD;
            }
            let spread = received.iter().max().unwrap() - received.iter().min().unwrap();
            prop_assert!(spread <= 2 * (QUANTUM + 30_000), "{received:?}");
        }
    }

    #[test]
    fn probe_passes_a_full_queue() {
        let (mut queue, now) = (FairQueue::default(), Instant::now());
        for n in 0..1000 {
            queue.push(n % 4, 12_000, (), LIMIT, now);
            if n == 500 {
                queue.push(9, 100, (), LIMIT, now);
            }
        }
        assert!(queue.take_dropped() > 900);
        assert!(std::iter::from_fn(|| queue.pop(now)).take(5).any(|(sender, ())| sender == 9));
    }

    #[test]
    fn old_frames_are_dropped() {
        let (mut queue, now) = (FairQueue::default(), Instant::now());
        queue.push(1, 100, "old", LIMIT, now);
        queue.push(1, 100, "new", LIMIT, now + MAX_AGE);
        assert_eq!(queue.pop(now + 2 * MAX_AGE), Some((1, "new")));
        assert_eq!((queue.take_dropped(), queue.n_bytes(), queue.pop(now)), (1, 0, None));
    }

    #[test]
    fn rate_is_kept_after_a_burst() {
        let now = Instant::now();
        let mut limit = RateLimit::new(10_000_000, now);
        let admitted =
            (0..10_000).filter(|ms| limit.admits(50_000, now + Duration::from_millis(*ms)));
        assert!((2015..=2020).contains(&admitted.count()));
    }
}
