//! The wait for a known peer that has not appeared since a restart, or since an isolation.
//!
//! The first table may come from a node that has had the same fault. That table then proves neither
//! that a missing peer is gone, nor that a listed peer is alive. This node's peer list counts as
//! incomplete while it awaits such a peer. A [witness](super::witness) can shorten the wait.

use std::time::Duration;

use crate::timings::RECONNECT;

/// How long a peer is awaited. Origin: a dial times out after the same time.
pub(in crate::membership) const REUNION_TIME: Duration = Duration::from_secs(10);
/// How long a peer is awaited if a neighbour still lists it, with an announcement that is too old
/// to accept. Origin: this is the guaranteed time for detecting a
/// failure, within which that neighbour has heard or removed the peer.
pub(super) const DISPUTED_REUNION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wait {
    /// When the isolation ended, or zero for the node's start.
    since: Duration,
    until: Duration,
    /// Whether a neighbour lists the peer.
    is_mentioned: bool,
}

/// What a neighbour's table shows about an awaited peer that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum Testimony {
    /// The neighbour does not reach the peer, but this node may.
    Unreached,
    /// The peer is gone.
    Gone,
}

impl Wait {
    pub(super) fn new(since: Duration) -> Self {
        Self { since, until: since + REUNION_TIME, is_mentioned: false }
    }

    pub(super) fn is_running(self, now: Duration) -> bool {
        now < self.until
    }

    /// Returns whether no mention can resume the wait.
    pub(super) fn is_over(self, now: Duration) -> bool {
        now >= self.since + DISPUTED_REUNION_TIME
    }

    /// Returns the wait for a peer that a neighbour lists.
    pub(super) fn after_mention(self) -> Self {
        Self { until: self.since + DISPUTED_REUNION_TIME, is_mentioned: true, ..self }
    }

    /// Returns the wait after a testimony. It applies only while no neighbour lists the peer.
    pub(super) fn after(self, testimony: Testimony, now: Duration) -> Self {
        let usual = (self.since + REUNION_TIME).min(self.until);
        let until = match testimony {
            _ if self.is_mentioned || !self.is_running(now) => self.until,

            Testimony::Unreached => usual,
            // This node's own dials, and the recall of a missed leave, get a few round trips.
            Testimony::Gone => (now + RECONNECT.join_grace).min(usual),
        };
        Self { until, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn testimony_moves_the_end_of_a_running_wait() {
        use Testimony::{Gone, Unreached};
        let secs = Duration::from_secs;
        for (is_mentioned, testimonies, millis) in [
            (false, &[][..], 15_000),
            (false, &[(6, Gone), (7, Gone)], 7_500),
            (false, &[(6, Unreached)], 15_000),
            (false, &[(20, Gone)], 15_000),
            (true, &[(6, Gone)], 35_000),
        ] {
            let wait = Wait::new(secs(5));
            let wait = if is_mentioned { wait.after_mention() } else { wait };
            let wait = testimonies.iter().fold(wait, |wait, (at, it)| wait.after(*it, secs(*at)));
            assert_eq!(wait.until, Duration::from_millis(millis), "{testimonies:?}");
        }
    }
}
