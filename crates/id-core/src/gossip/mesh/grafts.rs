//! Scales Plumtree's graft timeouts with the round-trip time.
//!
//! A node requests a broadcast that a neighbour has advertised if it does not arrive in time. With
//! iroh-gossip's fixed timeouts, nodes on distant links request what is already on its way. The
//! state machine cannot be reconfigured and its timers are opaque, so these two are recognised by
//! their delays.

use std::time::Duration;

use iroh_gossip::proto::PlumtreeConfig;

/// The shortest wait for an advertised broadcast. Origin: iroh-gossip.
const FIRST: Duration = Duration::from_millis(80);
/// The shortest wait for a requested broadcast, before the next neighbour is asked. Origin:
/// iroh-gossip.
const RETRY: Duration = Duration::from_millis(40);
/// The longest of either. Origin: a refutation must get past a dead neighbour within two seconds.
const MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct GraftTimeouts {
    /// The median of the neighbours, which one slow or hostile neighbour cannot move.
    round_trip: Duration,
}

impl GraftTimeouts {
    /// Returns a configuration whose graft timers [`Self::scale`] recognises.
    pub(super) fn config() -> PlumtreeConfig {
        PlumtreeConfig { graft_timeout_1: FIRST, graft_timeout_2: RETRY, ..Default::default() }
    }

    pub(super) fn set_round_trips(&mut self, mut times: Vec<Duration>) {
        times.sort();
        let median = times.get(times.len().saturating_sub(1) / 2);
        self.round_trip = median.copied().unwrap_or_default().min(MAX);
    }

    /// Returns the delay to use for a timer of the state machine. An urgent broadcast is requested
    /// after the shortest wait, even if that causes a duplicate.
    pub(super) fn scale(&self, delay: Duration, is_urgent: bool) -> Duration {
        match delay {
            FIRST if is_urgent => FIRST,
            // The path along the tree may be eight hops longer than that of the advertisement.
            FIRST => (self.round_trip * 4).clamp(FIRST, MAX),
            RETRY => (self.round_trip * 2).clamp(RETRY, MAX),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_follow_the_median_within_limits() {
        let scaled = |millis: &[u64]| {
            let mut timeouts = GraftTimeouts::default();
            timeouts.set_round_trips(millis.iter().copied().map(Duration::from_millis).collect());
            [FIRST, RETRY].map(|delay| timeouts.scale(delay, false).as_millis())
        };
        assert_eq!(scaled(&[]), [80, 40]);
        assert_eq!(scaled(&[1, 9000]), [80, 40]);
        assert_eq!(scaled(&[9000, 80, 1]), [320, 160]);
        assert_eq!(scaled(&[9000]), [500, 500]);
    }
}
