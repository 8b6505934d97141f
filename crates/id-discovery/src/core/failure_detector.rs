//! Notices when neighbours fall silent, by how many packets have come from each at every look.
//!
//! Whoever is connected to us answers a keep-alive each [`KEEP_ALIVE`], and QUIC repeats what isn't answered, so
//! silence over several looks is neither idleness nor a lost packet. Looks are counted, and late ones aren't: a
//! process that gets no processor time accuses nobody.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use id_proto::iroh_base::PublicKey;

/// How often a connection between neighbours is kept alive. Origin: as often as Serf probes; 0.1 kB each.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// How often to look.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// A look that comes so long after the one before is late. Origin: half an interval more.
const LATE: Duration = Duration::from_millis(750);
/// After so many looks without a packet a neighbour is asked. Origin: the keep-alive, and the time for its answer; one
/// that runs an older release sends one each 5 s only.
const ASKED_AFTER: u32 = 3;
/// After so many it is silent. Origin: a second more, in which QUIC repeats the question six times on a short path.
const SILENT_AFTER: u32 = 5;
/// How many looks later it is said again. Origin: a suspicion may get lost, or come while the suspect is unknown.
const REPEATED_AFTER: u32 = 20;

/// What a look found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The neighbour is to be asked for a sign of life.
    Ask,
    /// It gives none.
    Silent,
    /// It is heard again.
    Heard,
}

#[derive(Debug, Default)]
struct Neighbour {
    n_received: u64,
    n_silent: u32,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    looked_at: Option<Instant>,
    neighbours: BTreeMap<PublicKey, Neighbour>,
}

impl FailureDetector {
    /// Whether there was no neighbour at the last look.
    pub(crate) fn is_empty(&self) -> bool {
        self.neighbours.is_empty()
    }

    /// Takes in how many packets each neighbour has sent so far.
    pub(crate) fn look(
        &mut self,
        received: impl Iterator<Item = (PublicKey, u64)>,
        now: Instant,
    ) -> Vec<(PublicKey, Finding)> {
        let is_late = self.looked_at.replace(now).is_some_and(|last| now >= last + LATE);
        let mut before = std::mem::take(&mut self.neighbours);
        let mut findings = Vec::new();
        for (peer, n_received) in received {
            let mut neighbour = before.remove(&peer).unwrap_or_default();
            let finding = neighbour.look(n_received, is_late);
            findings.extend(finding.map(|finding| (peer, finding)));
            self.neighbours.insert(peer, neighbour);
        }
        findings
    }
}

impl Neighbour {
    fn look(&mut self, n_received: u64, is_late: bool) -> Option<Finding> {
        // It falls when one of several connections ends, which is no sign of life.
        let is_heard = n_received > std::mem::replace(&mut self.n_received, n_received);
        if is_heard {
            let was_silent = self.n_silent >= SILENT_AFTER;
            self.n_silent = 0;
            return was_silent.then_some(Finding::Heard);
        }
        if is_late {
            return None;
        }
        self.n_silent = self.n_silent.saturating_add(1);
        match self.n_silent {
            ASKED_AFTER => Some(Finding::Ask),
            n if n >= SILENT_AFTER && (n - SILENT_AFTER).is_multiple_of(REPEATED_AFTER) => {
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

    /// What is found at looks `gap` apart, if so many packets have come until each.
    fn found(gap: Duration, received: &[u64]) -> Vec<(usize, Finding)> {
        let (mut detector, start) = (FailureDetector::default(), Instant::now());
        let look = |(n, received): (usize, &u64)| {
            let now = start + gap * n as u32;
            let found = detector.look([(peer(), *received)].into_iter(), now);
            found.into_iter().map(|(_, finding)| (n, finding)).collect::<Vec<_>>()
        };
        received.iter().enumerate().flat_map(look).collect()
    }

    #[test]
    fn whoever_is_heard_each_second_is_left_in_peace() {
        let received: Vec<_> = (0..100).map(|look| 1 + look / 2).collect();
        assert_eq!(found(LOOK_INTERVAL, &received), []);
    }

    #[test]
    fn whoever_falls_silent_is_asked_and_then_reported_until_it_is_heard() {
        let received = [[1; 6].as_slice(), &[2]].concat();
        let expected = [(3, Finding::Ask), (5, Finding::Silent), (6, Finding::Heard)];
        assert_eq!(found(LOOK_INTERVAL, &received), expected);
        let repeated = found(LOOK_INTERVAL, &[1; 27]);
        assert_eq!(repeated[1..], [(5, Finding::Silent), (25, Finding::Silent)]);
    }

    #[test]
    fn end_of_a_dead_connection_is_no_sign_of_life() {
        let received = [[7; 7].as_slice(), &[3; 10]].concat();
        assert_eq!(found(LOOK_INTERVAL, &received), [(3, Finding::Ask), (5, Finding::Silent)]);
    }

    #[test]
    fn looks_that_come_late_find_nobody_silent() {
        assert_eq!(found(LATE, &[1; 100]), []);
    }
}
