//! The failure timeout, from which all timers of failure detection derive.

use std::time::Duration;

use id_proto::limits;

/// The interval of iroh's keep-alives on an idle connection.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The longest [`FailureTimeout::step`]. Origin: iroh sends keep-alives anyway, and closes a
/// connection after 15 s of silence, so a neighbour must be suspected sooner than that.
const MAX_STEP: Duration = KEEP_ALIVE;
/// The steps in a failure timeout.
const N_STEPS: u32 = 5;
/// The ends of a fast link take turns. Each pings once in this many steps, and this many polls.
const PING_STEPS: u32 = 2;
const PING_POLLS: u32 = 5;
/// The steps for which a ping may stay unanswered.
const SILENCE_STEPS: u32 = 2;
/// The share of the timeout from the first unanswered ping to the verdict.
const VERDICT_PERCENT: u32 = 85;
/// The steps that each further failing peer adds to the wait at most, and that all peers add.
const STEPS_PER_FAILURE: f64 = 5.0;
const STEPS_FOR_ALL: f64 = 17.5;

/// The time after which a crashed node is reported lost, within [`limits::FAILURE_TIMEOUTS`]. An
/// outage of up to four fifths of it is not reported.
///
/// Two nodes treat each other by the longer of their timeouts, so a peer cannot make this node
/// send more, or decide sooner, than its own setting allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureTimeout(Duration);

impl Default for FailureTimeout {
    fn default() -> Self {
        Self(limits::DEFAULT_FAILURE_TIMEOUT)
    }
}

impl FailureTimeout {
    /// Returns `None` if `timeout` is out of range.
    pub fn new(timeout: Duration) -> Option<Self> {
        limits::FAILURE_TIMEOUTS.contains(&timeout).then_some(Self(timeout))
    }

    pub(crate) fn get(self) -> Duration {
        self.0
    }

    /// Returns the unit of all short timers, and the mean gap between two pings on a fast link:
    /// one second by default. Origin: Serf's probe interval; each ping costs 0.1 kB.
    pub(crate) fn step(self) -> Duration {
        (self.0 / N_STEPS).min(MAX_STEP)
    }

    /// Returns the interval at which links are polled.
    pub(crate) fn poll_interval(self) -> Duration {
        self.step() * PING_STEPS / PING_POLLS
    }

    /// Returns how long a ping may stay unanswered. Origin: QUIC retransmits it six times on a
    /// short path.
    pub(crate) fn silence(self) -> Duration {
        self.step() * SILENCE_STEPS
    }

    /// Returns how long a suspect has to refute. The rest of the timeout is for the wait until
    /// the first ping, and for the broadcast.
    pub(crate) fn refutation(self) -> Duration {
        self.0 * VERDICT_PERCENT / 100 - self.silence()
    }

    /// Returns the additional wait when `n_failing` of `n_peers` peers fail at once.
    ///
    /// The larger their share, the likelier it is that the network is at fault. Origin of the
    /// greatest wait: after an outage of 8 s, iroh
    /// reconnects to its relay within another 10.3 s.
    pub(crate) fn for_many(self, n_failing: usize, n_peers: usize) -> Duration {
        let n_others = n_peers.saturating_sub(1).max(1) as f64;
        let n_further = (n_failing.saturating_sub(1) as f64).min(n_others);
        self.step().mul_f64(n_further * (STEPS_FOR_ALL / n_others).min(STEPS_PER_FAILURE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_is_enforced() {
        let valid = [999, 1000, 600_000, 600_001].map(Duration::from_millis);
        assert_eq!(valid.map(|it| FailureTimeout::new(it).is_some()), [false, true, true, false]);
    }

    #[test]
    fn neighbour_is_suspected_before_its_connection_times_out() {
        for secs in 1..=600 {
            let timeout = FailureTimeout::new(Duration::from_secs(secs)).unwrap();
            assert!(timeout.silence() <= Duration::from_secs(10));
            assert_eq!(timeout.silence() + timeout.refutation(), timeout.get() * 85 / 100);
        }
    }

    #[test]
    fn wait_grows_with_the_failing_share() {
        let wait = |(k, n)| FailureTimeout::default().for_many(k, n).as_millis();
        let cases = [(1, 1), (1, 15), (2, 15), (2, 2), (8, 15), (15, 15), (99, 15), (2, 10_001)];
        assert_eq!(cases.map(wait), [0, 0, 1250, 5000, 8750, 17_500, 17_500, 1]);
    }
}
