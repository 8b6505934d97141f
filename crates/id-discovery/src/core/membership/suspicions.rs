//! The open suspicions, and when they suffice to remove a peer. See [`super::detection`].

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::CHECK_TIMEOUT;

/// How many independent accusers make a peer's death certain. Origin: as many of five neighbours don't lose
/// their connections to one live peer by chance.
const CERTAIN: usize = 3;
/// How long a peer has to refute what so many say. Origin: the suspicion has to reach it and its answer to reach
/// all, each within half a second among thousands; as much again for a busy machine…
const REFUTED_WITHIN: Duration = Duration::from_millis(1500);
/// … and so much more for each time that the network is ten times as large. Origin: a few more hops.
const PER_DECADE: Duration = Duration::from_millis(500);
/// How long one suspicion is remembered that nobody confirms. Origin: its lifetime.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Most suspects at the same time; more are found by their staleness. Origin: half of a network of thousands may be
/// cut off at once.
const MAX_SUSPECTS: usize = 4096;

/// What to do about a suspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// One node alone suspects it: somebody else should look.
    Check,
    /// It has had the time to refute what several say.
    Remove,
    /// Nobody has confirmed what one said.
    Acquit,
}

#[derive(Debug)]
struct Suspect {
    since: Duration,
    /// When the last of those said so.
    confirmed_at: Duration,
    by: BTreeSet<PublicKey>,
    is_checked: bool,
    /// Whether this node suspects it, and has failed to dial it.
    is_unreachable: bool,
}

/// What was said of peers that fell silent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    /// Times that we told the network that a peer is silent.
    pub(crate) raised: u64,
    /// Times that others said so of us, and were answered.
    pub(crate) refuted: u64,
}

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    pub(super) counts: Counts,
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

    /// Whether `by` suspects the peer.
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

    /// Notes a suspicion. Returns whether it is the first one of this peer.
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

    /// There is news of the peer, of this moment. Returns whether it refutes what was said before.
    pub(super) fn heard(&mut self, peer: &PublicKey, at: Duration) -> bool {
        let is_refuted = self.suspects.get(peer).is_some_and(|suspect| at >= suspect.since);
        if is_refuted {
            self.clear(peer);
        }
        is_refuted
    }

    /// The peer is there, or gone.
    pub(super) fn clear(&mut self, peer: &PublicKey) {
        self.suspects.remove(peer);
    }

    /// When something is to be decided, in a network of `n_nodes`.
    pub(super) fn due(&self, n_nodes: usize) -> Option<Duration> {
        self.suspects.values().map(|suspect| suspect.due(n_nodes)).min()
    }

    /// What is to be done now. Each decision comes once.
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

    /// What must hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.suspects.len() <= MAX_SUSPECTS);
        assert!(self.suspects.values().all(|it| (1..=CERTAIN).contains(&it.by.len())));
    }
}

impl Suspect {
    fn due(&self, n_nodes: usize) -> Duration {
        let within = refuted_within(n_nodes);
        // Of several that come one by one, each has to be refuted by itself.
        let last = self.confirmed_at + within / 2;
        // Of three nodes, only two can say it.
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

/// How long a suspect has to refute a death that is certain otherwise.
fn refuted_within(n_nodes: usize) -> Duration {
    REFUTED_WITHIN + PER_DECADE.mul_f64((n_nodes.max(1) as f64).log10())
}
