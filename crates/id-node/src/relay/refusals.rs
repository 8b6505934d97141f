//! Logs the connections that a hub refuses, at a bounded rate.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use id_proto::iroh_base::PublicKey;
use tracing::warn;

/// Origin: a refused client retries every 16 s at least, so it is logged for every fourth attempt.
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of lines in a period. Origin: a guess; a flood adds 15,000 lines a day.
const MAX_LINES: usize = 10;

/// The reason for which a connection is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("not a member")]
    NotMember(PublicKey),
    #[error("too many clients")]
    Full(PublicKey),
    #[error("too many unfinished handshakes")]
    Handshakes,
    #[error("the request is no WebSocket upgrade to iroh's relay protocol 2: check any proxy")]
    NoUpgrade,
}

/// The refusals that were logged in the current period.
#[derive(Debug)]
pub(super) struct RefusalLog {
    since: Instant,
    logged: Vec<(IpAddr, Refusal)>,
    /// The refusals since the last line.
    n_skipped: u64,
}

impl RefusalLog {
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, logged: Vec::new(), n_skipped: 0 }
    }

    pub(super) fn record(&mut self, from: IpAddr, refusal: Refusal, now: Instant) {
        let Some(skipped) = self.admit(from, refusal, now) else { return };
        let peer = match refusal {
            Refusal::NotMember(id) | Refusal::Full(id) => Some(id.to_string()),
            Refusal::Handshakes | Refusal::NoUpgrade => None,
        };
        warn!(event = "relay_refused", peer, %from, skipped, "the hub refuses a client: {refusal}");
    }

    /// Returns the number of refusals that were skipped before this one, if it is to be logged.
    fn admit(&mut self, from: IpAddr, refusal: Refusal, now: Instant) -> Option<u64> {
        if now.duration_since(self.since) >= PERIOD {
            self.since = now;
            self.logged.clear();
        }
        if self.logged.len() >= MAX_LINES || self.logged.contains(&(from, refusal)) {
            self.n_skipped += 1;
            return None;
        }
        self.logged.push((from, refusal));
        Some(std::mem::take(&mut self.n_skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_counted_instead_of_logged() {
        let now = Instant::now();
        let mut log = RefusalLog::new(now);
        let mut refuse = |n: u8, at| log.admit([44, 0, 0, n].into(), Refusal::NoUpgrade, at);
        assert_eq!([refuse(0, now), refuse(0, now), refuse(1, now)], [Some(0), None, Some(1)]);
        assert_eq!((2..100).filter_map(|n| refuse(n, now)).count(), MAX_LINES - 2);
        assert_eq!(refuse(0, now + PERIOD), Some(90));
    }
}
