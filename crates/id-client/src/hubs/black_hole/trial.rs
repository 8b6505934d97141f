//! Decides whether the direct path to a peer drops large packets only. Sans-IO.
//!
//! Large packets also fail during an outage, on a lossy line and at an overloaded peer. The hubs
//! would not help there. So a verdict needs small packets to pass throughout, with few losses.

use std::time::Duration;

use crate::gauge::Losses;

/// Minimum length of a trial. Origin: a dial sends its fourth and fifth packet after 3 s.
const MIN_TIME: Duration = Duration::from_secs(4);
/// The round trips that are added to it. Origin: a guess; an overloaded peer acknowledges late, and
/// a handshake waits in its queues several times.
const ROUND_TRIPS: u32 = 8;
/// Maximum length of a trial. Origin: the idle timeout of a path.
const MAX_TIME: Duration = Duration::from_secs(15);
/// The silence that ends a trial. Origin: an idle gossip link carries a ping at least every 2.5 s.
const MAX_SILENCE: Duration = Duration::from_secs(3);
/// The number of large packets that must fail during a trial, and after a small one has passed.
/// Origin: each probe timeout sends two, at intervals that soon reach several seconds.
const MIN_FAILED: u32 = 4;
const MIN_FAILED_SINCE_HEARD: u32 = 2;
/// The share of small packets that may be lost. Origin: a guess. Of 32 packets, 5 % loss exceeds it
/// once in 1,000 trials, and 50 % stays below it once in 4,000.
const MAX_LOSS_PERCENT: u32 = 20;

/// The state of all direct paths to the peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) n_received: u64,
    pub(super) small: Losses,
    /// The shortest round trip. A stall inflates that of its own connection.
    pub(super) rtt: Duration,
    /// The packets of the stall that is examined. `None` for a dial that began with the trial,
    /// whose packets follow a known schedule.
    pub(super) n_failed: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    BlackHole,
    Inconclusive,
}

/// One examination, during which no large packet has been delivered. Times count from its start.
#[derive(Debug)]
pub(super) struct Trial {
    first: Sample,
    last: Sample,
    heard_at: Duration,
    /// The first sample at which the peer had been heard.
    first_heard: Option<Sample>,
}

impl Trial {
    pub(super) fn new(first: Sample) -> Self {
        Self { first, last: first, heard_at: Duration::ZERO, first_heard: None }
    }

    /// Returns the verdict, or `None` if the trial goes on.
    pub(super) fn on_sample(&mut self, sample: Sample, now: Duration) -> Option<Verdict> {
        let last = std::mem::replace(&mut self.last, sample);
        if now > self.heard_at + MAX_SILENCE || now > MAX_TIME {
            return Some(Verdict::Inconclusive);
        }
        if sample.n_received <= last.n_received {
            return None;
        }
        self.heard_at = now;
        let first_heard = *self.first_heard.get_or_insert(sample);
        // The packets since the last sample may still be in flight.
        let failed_since = |then: Sample, min: u32| {
            last.n_failed.zip(then.n_failed).is_none_or(|(n, before)| n >= before + min)
        };
        let has_failed = failed_since(self.first, MIN_FAILED)
            && failed_since(first_heard, MIN_FAILED_SINCE_HEARD);
        let is_lossy = 100 * sample.small.n_lost > MAX_LOSS_PERCENT * sample.small.n_sent;
        let is_due = now >= MIN_TIME + ROUND_TRIPS * sample.rtt;
        (is_due && has_failed && !is_lossy).then_some(Verdict::BlackHole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples a line four times a second. Returns the verdict, and its time in seconds.
    fn run(line: impl Fn(u32) -> Sample) -> (Verdict, f64) {
        let mut trial = Trial::new(line(0));
        let step = |n| {
            let now = n * Duration::from_millis(250);
            Some((trial.on_sample(line(n), now)?, now.as_secs_f64()))
        };
        (1..100).find_map(step).unwrap()
    }

    fn heard(n: u32) -> Sample {
        Sample { n_received: n.into(), ..Sample::default() }
    }

    #[test]
    fn dial_that_fails_beside_pings_is_a_black_hole() {
        assert_eq!(run(|n| heard(n / 4)), (Verdict::BlackHole, 4.0));
        assert_eq!(run(|n| heard(n / 10)), (Verdict::BlackHole, 5.0));
    }

    #[test]
    fn stall_needs_further_failures() {
        let stalled = |n, n_failed| Sample { n_failed: Some(n_failed), ..heard(n) };
        assert_eq!(run(|n| stalled(n, n)), (Verdict::BlackHole, 4.0));
        assert_eq!(run(|n| stalled(n, 10 + 2 * (n / 12))), (Verdict::BlackHole, 6.25));
        assert_eq!(run(|n| stalled(n, 100)).0, Verdict::Inconclusive);
    }

    #[test]
    fn outage_is_inconclusive() {
        assert_eq!(run(|_| heard(7)), (Verdict::Inconclusive, 3.25));
        assert_eq!(run(|n| heard(n.min(15))).0, Verdict::Inconclusive);
        assert_eq!(run(|n| heard(n.saturating_sub(14))).0, Verdict::Inconclusive);
        let brief = |n: u32| Sample { n_failed: Some(n.min(8)), ..heard(n.saturating_sub(10)) };
        assert_eq!(run(brief).0, Verdict::Inconclusive);
    }

    #[test]
    fn heavy_loss_is_inconclusive() {
        let lossy = |n_lost| run(|n| Sample { small: Losses { n_lost, n_sent: 32 }, ..heard(n) }).0;
        assert_eq!([2, 7].map(lossy), [Verdict::BlackHole, Verdict::Inconclusive]);
    }

    #[test]
    fn slow_peer_gets_more_time() {
        let slow = |millis| run(|n| Sample { rtt: Duration::from_millis(millis), ..heard(n) });
        assert_eq!(slow(250), (Verdict::BlackHole, 6.0));
        assert_eq!(slow(2000).0, Verdict::Inconclusive);
    }
}
