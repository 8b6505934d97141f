//! The open suspicions and their timers. As in Lifeguard, independent confirmations shorten the
//! timeout. See [`super::liveness`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::dials::CHECK_TIMEOUT;

/// How many independent accusers make a failure certain. Origin: three of five neighbours do not
/// lose their connections to a live peer by chance.
const CERTAIN: usize = 3;
/// The base time to refute a certain suspicion. Origin: among thousands of nodes, suspicion and
/// refutation each spread within half a second; the rest is margin for a busy machine.
const REFUTED_WITHIN: Duration = Duration::from_millis(1500);
/// The extra time for each tenfold growth of the network. Origin: a few more hops.
const PER_DECADE: Duration = Duration::from_millis(500);
/// How long an unconfirmed suspicion is kept. Origin: its lifetime.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Maximum number of concurrent suspects; further failures are found by staleness. Origin: half of
/// a network of thousands may be cut off at once.
const MAX_SUSPECTS: usize = 4096;

/// The action for a suspect whose timer has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// It has only one accuser: other nodes should dial it.
    Check,
    /// It has not refuted a confirmed suspicion in time.
    Remove,
    /// The single suspicion was never confirmed.
    Acquit,
}

#[derive(Debug)]
struct Suspect {
    since: Duration,
    /// When the last accuser was added.
    confirmed_at: Duration,
    by: BTreeSet<PublicKey>,
    is_checked: bool,
    /// Whether this node suspects it, and has failed to dial it.
    is_unreachable: bool,
}

/// Counters of suspicions.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SuspicionCounts {
    /// Suspicions that this node has broadcast.
    pub(crate) raised: u64,
    /// Suspicions of this node that it has refuted.
    pub(crate) refuted: u64,
}

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    suspects: BTreeMap<PublicKey, Suspect>,
}

impl Suspicions {
    pub(super) fn is_suspect(&self, peer: &PublicKey) -> bool {
        self.suspects.contains_key(peer)
    }

    pub(super) fn suspects(&self) -> impl Iterator<Item = &PublicKey> {
        self.suspects.keys()
    }

    pub(super) fn n_suspects(&self) -> usize {
        self.suspects.len()
    }

    /// Returns whether `by` suspects the peer.
    pub(super) fn is_by(&self, by: &PublicKey, peer: &PublicKey) -> bool {
        self.suspects.get(peer).is_some_and(|suspect| suspect.by.contains(by))
    }

    /// Returns whether further suspicions of the peer would change nothing.
    pub(super) fn is_certain(&self, peer: &PublicKey) -> bool {
        self.suspects.get(peer).is_some_and(|suspect| suspect.by.len() >= CERTAIN)
    }

    pub(super) fn note_unreachable(&mut self, peer: &PublicKey) {
        if let Some(suspect) = self.suspects.get_mut(peer) {
            suspect.is_unreachable = true;
        }
    }

    /// Records a suspicion. Returns whether it is the first for this peer.
    pub(super) fn note(&mut self, peer: PublicKey, by: PublicKey, now: Duration) -> bool {
        let is_first = !self.is_suspect(&peer);
        if is_first && self.suspects.len() >= MAX_SUSPECTS {
            return false;
        }
        let new = || Suspect {
            since: now,
            confirmed_at: now,
            by: BTreeSet::new(),
            is_checked: false,
            is_unreachable: false,
        };
        let suspect = self.suspects.entry(peer).or_insert_with(new);
        if suspect.by.len() < CERTAIN && suspect.by.insert(by) {
            suspect.confirmed_at = now;
        }
        is_first
    }

    /// Records that the peer was heard at `at`. Returns whether that refutes a suspicion.
    pub(super) fn heard(&mut self, peer: &PublicKey, at: Duration) -> bool {
        let is_refuted = self.suspects.get(peer).is_some_and(|suspect| at >= suspect.since);
        if is_refuted {
            self.clear(peer);
        }
        is_refuted
    }

    /// Drops the suspicions of a peer that is alive or was removed.
    pub(super) fn clear(&mut self, peer: &PublicKey) {
        self.suspects.remove(peer);
    }

    /// Returns when the next timer expires, in a network of `n_nodes`.
    pub(super) fn due(&self, n_nodes: usize) -> Option<Duration> {
        self.suspects.values().map(|suspect| suspect.due(n_nodes)).min()
    }

    /// Returns the decisions that are due. Each is returned once.
    pub(super) fn decide(&mut self, n_nodes: usize, now: Duration) -> Vec<(PublicKey, Decision)> {
        let mut decisions = Vec::new();
        self.suspects.retain(|peer, suspect| {
            let is_due = now >= suspect.due(n_nodes);
            if is_due && (suspect.by.len() > 1 || suspect.is_unreachable) {
                decisions.push((*peer, Decision::Remove));
                return false;
            }
            if is_due && !suspect.is_checked {
                suspect.is_checked = true;
                decisions.push((*peer, Decision::Check));
                return now < suspect.due(n_nodes);
            }
            if is_due {
                decisions.push((*peer, Decision::Acquit));
            }
            !is_due
        });
        decisions
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.suspects.len() <= MAX_SUSPECTS);
        assert!(self.suspects.values().all(|it| (1..=CERTAIN).contains(&it.by.len())));
    }
}

impl Suspect {
    fn due(&self, n_nodes: usize) -> Duration {
        let within = refuted_within(n_nodes);
        // Each further suspicion gets its own time to be refuted.
        let last = self.confirmed_at + within / 2;
        // In a network of three nodes there are only two accusers.
        let is_certain = self.by.len() >= CERTAIN.min((n_nodes - 1).max(2));
        match self.by.len() {
            _ if is_certain => last.max(self.since + within),
            _ if self.is_unreachable => self.since + CHECK_TIMEOUT,
            2 => last.max(self.since + within * 2),
            _ if self.is_checked => self.since + REMEMBERED,
            _ => self.since + within / 2,
        }
    }
}

/// Returns the time to refute a certain suspicion.
fn refuted_within(n_nodes: usize) -> Duration {
    REFUTED_WITHIN + PER_DECADE.mul_f64((n_nodes.max(1) as f64).log10())
}
