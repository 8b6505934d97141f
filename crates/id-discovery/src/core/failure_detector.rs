//! Detects silent neighbours by polling the number of packets received from each.
//!
//! A connected peer acknowledges a keep-alive every [`KEEP_ALIVE`], and QUIC retransmits lost ones,
//! so silence over several polls is neither idleness nor a single loss. Silence is measured in
//! polls, and late polls are not counted: a process starved of CPU suspects no peer.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use id_proto::iroh_base::PublicKey;

/// Keep-alive interval of gossip connections. Origin: Serf's probe interval; each costs 0.1 kB.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Interval between polls.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The gap from which a poll is late. Origin: 1.5 intervals.
const LATE: Duration = Duration::from_millis(750);
/// Number of silent polls before a ping. Origin: one keep-alive interval and a round trip. Older
/// releases send keep-alives only every 5 s.
const PING_AFTER: u32 = 3;
/// Number of silent polls before a report. Origin: one more second, in which QUIC retransmits the
/// ping six times on a short path.
const SILENT_AFTER: u32 = 5;
/// Number of polls between repeated reports. Origin: a suspicion may be lost, or arrive before the
/// suspect is known.
const REPEAT_AFTER: u32 = 20;

/// The result of a poll for one neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The neighbour should be pinged.
    Ping,
    /// The neighbour has not responded.
    Silent,
    /// A silent neighbour responds again.
    Recovered,
}

#[derive(Debug, Default)]
struct Neighbour {
    n_received: u64,
    n_silent: u32,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    polled_at: Option<Instant>,
    neighbours: BTreeMap<PublicKey, Neighbour>,
}

impl FailureDetector {
    /// Returns whether the last poll had no neighbours.
    pub(crate) fn is_empty(&self) -> bool {
        self.neighbours.is_empty()
    }

    /// Processes each neighbour's total of received packets. Neighbours not listed are forgotten.
    pub(crate) fn poll(
        &mut self,
        received: impl Iterator<Item = (PublicKey, u64)>,
        now: Instant,
    ) -> Vec<(PublicKey, Finding)> {
        let is_late = self.polled_at.replace(now).is_some_and(|last| now >= last + LATE);
        let mut before = std::mem::take(&mut self.neighbours);
        let mut findings = Vec::new();
        for (peer, n_received) in received {
            let mut neighbour = before.remove(&peer).unwrap_or_default();
            let finding = neighbour.poll(n_received, is_late);
            findings.extend(finding.map(|finding| (peer, finding)));
            self.neighbours.insert(peer, neighbour);
        }
        findings
    }
}

impl Neighbour {
    fn poll(&mut self, n_received: u64, is_late: bool) -> Option<Finding> {
        // The total falls when one of several connections ends, which is not a sign of life.
        let is_active = n_received > std::mem::replace(&mut self.n_received, n_received);
        if is_active {
            let was_silent = self.n_silent >= SILENT_AFTER;
            self.n_silent = 0;
            return was_silent.then_some(Finding::Recovered);
        }
        if is_late {
            return None;
        }
        self.n_silent = self.n_silent.saturating_add(1);
        match self.n_silent {
            PING_AFTER => Some(Finding::Ping),
            n if n >= SILENT_AFTER && (n - SILENT_AFTER).is_multiple_of(REPEAT_AFTER) => {
                Some(Finding::Silent)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> PublicKey {
        id_proto::iroh_base::SecretKey::from_bytes(&[1; 32]).public()
    }

    /// Polls with these packet totals, `gap` apart. Returns the findings by poll index.
    fn found(gap: Duration, received: &[u64]) -> Vec<(usize, Finding)> {
        let (mut detector, start) = (FailureDetector::default(), Instant::now());
        let poll = |(n, received): (usize, &u64)| {
            let now = start + gap * n as u32;
            let found = detector.poll([(peer(), *received)].into_iter(), now);
            found.into_iter().map(|(_, finding)| (n, finding)).collect::<Vec<_>>()
        };
        received.iter().enumerate().flat_map(poll).collect()
    }

    #[test]
    fn responsive_neighbour_is_not_pinged() {
        let received: Vec<_> = (0..100).map(|poll| 1 + poll / 2).collect();
        assert_eq!(found(POLL_INTERVAL, &received), []);
    }

    #[test]
    fn silent_neighbour_is_pinged_then_reported() {
        let received = [[1; 6].as_slice(), &[2]].concat();
        let expected = [(3, Finding::Ping), (5, Finding::Silent), (6, Finding::Recovered)];
        assert_eq!(found(POLL_INTERVAL, &received), expected);
        let repeated = found(POLL_INTERVAL, &[1; 27]);
        assert_eq!(repeated[1..], [(5, Finding::Silent), (25, Finding::Silent)]);
    }

    #[test]
    fn falling_packet_total_is_not_activity() {
        let received = [[7; 7].as_slice(), &[3; 10]].concat();
        assert_eq!(found(POLL_INTERVAL, &received), [(3, Finding::Ping), (5, Finding::Silent)]);
    }

    #[test]
    fn late_polls_are_not_counted() {
        assert_eq!(found(LATE, &[1; 100]), []);
    }
}
