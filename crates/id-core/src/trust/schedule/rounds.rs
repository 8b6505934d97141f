//! The pulls whose peers are chosen only when they are due.
//!
//! Announcements carry their author's keyring version. A node with an older version requests the
//! keyring from one such author, after a random delay because all other nodes do the same. If that
//! fails, it falls back to a neighbour, which should have the keyring by then. A node that has
//! missed a change receives no such announcements, so it polls the peers that it knew before.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use crate::{make_room, timings::ROSTER_SYNC, with_jitter};

/// Maximum number of tracked peers with a newer version. Origin: a guess; one peer that responds is
/// enough.
const MAX_HOLDERS: usize = 64;

/// The number of peers in a node's first poll, and in each poll while it is isolated. Origin: a
/// guess; some of them may be gone for good.
pub(crate) const MAX_POLLED: usize = 8;
/// The number of peers in each later poll of a node that is not isolated. Origin: the polls then
/// cost less than 100 B/s in a network whose members come and go.
const MAX_POLLED_WHILE_CONNECTED: usize = 2;
/// The longest interval between polls is multiplied by the number of present peers, up to this
/// factor. Origin: it keeps the polls within the same 100 B/s.
const MAX_POLL_BACKOFF_FACTOR: usize = 10;

/// The numbers of known peers that are present and absent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerCounts {
    /// Zero if the node is isolated.
    pub(crate) n_present: usize,
    pub(crate) n_absent: usize,
}

/// The reason for a round of pulls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Round {
    /// A newer keyring was announced.
    Newer,
    /// The absent peers may have moved to a new secret.
    Absent,
    /// The node needs a sponsor, its lost roster, or a first agreement with a member.
    Recovery,
    /// A report of a change may have been lost.
    Repair,
}

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// When each planned round is due.
    due: BTreeMap<Round, Duration>,
    /// The peers with a newer version, and their versions.
    holders: BTreeMap<PublicKey, u64>,
    /// The newest announced version, if it is newer than ours.
    newest: Option<u64>,
    n_failed: u32,
    /// The peers whose request failed since the last adoption. They don't reset the backoff.
    refused: BTreeSet<PublicKey>,
    /// Whether the next request for the newer keyring is delayed by the backoff.
    is_backing_off: bool,
    /// The exponent of the backoff between polls of absent peers.
    n_polls: u32,
    has_company: bool,
}

impl Rounds {
    pub(super) fn new(now: Duration) -> Self {
        Self { due: [(Round::Absent, now + ROSTER_SYNC.first_poll)].into(), ..Self::default() }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.due.values().copied().min()
    }

    /// Removes and returns a round that is due.
    pub(crate) fn take(&mut self, now: Duration) -> Option<Round> {
        let (round, _) = self.due.extract_if(.., |_, at| now >= *at).next()?;
        self.n_polls = self.n_polls.saturating_add(u32::from(round == Round::Absent));
        Some(round)
    }

    /// Plans `round` for the time that `at` returns, unless it is planned. Cancels it if it is not
    /// needed.
    pub(crate) fn plan_if(&mut self, is_needed: bool, round: Round, at: impl FnOnce() -> Duration) {
        match is_needed {
            true => _ = self.due.entry(round).or_insert_with(at),
            false => _ = self.due.remove(&round),
        }
    }

    /// Records that a peer has a newer version. `random` is in `0.0..1.0`, as everywhere here.
    pub(crate) fn on_newer(
        &mut self,
        peer: PublicKey,
        version: u64,
        n_peers: usize,
        now: Duration,
        random: f64,
    ) {
        make_room(&mut self.holders, MAX_HOLDERS, &peer, |version| *version);
        self.holders.insert(peer, version);
        self.newest = self.newest.max(Some(version));
        let spread = ROSTER_SYNC.jitter_per_peer * u32::try_from(n_peers).unwrap_or(u32::MAX);
        if self.is_backing_off && !self.refused.contains(&peer) {
            self.due.remove(&Round::Newer);
            self.is_backing_off = false;
        }
        self.plan_if(true, Round::Newer, || {
            now + spread.min(ROSTER_SYNC.max_jitter).mul_f64(random)
        });
    }

    /// Records that `version` was adopted, and forgets the peers that have nothing newer.
    pub(crate) fn on_adopted(&mut self, version: u64) {
        self.holders.retain(|_, newer| *newer > version);
        self.newest = self.newest.filter(|newest| *newest > version);
        self.n_failed = 0;
        self.refused.clear();
        if self.newest.is_none() {
            self.due.remove(&Round::Newer);
        }
    }

    /// Records a pull that has brought nothing: the peer has nothing newer, has refused, or is
    /// unreachable.
    pub(crate) fn on_nothing(&mut self, peer: &PublicKey, now: Duration, random: f64) {
        self.holders.remove(peer);
        if self.refused.len() < MAX_HOLDERS {
            self.refused.insert(*peer);
        }
        if self.newest.is_some() && !self.due.contains_key(&Round::Newer) {
            let wait = backoff(self.n_failed).min(ROSTER_SYNC.max_backoff);
            (self.n_failed, self.is_backing_off) = (self.n_failed.saturating_add(1), true);
            self.due.insert(Round::Newer, now + with_jitter(wait, random));
        }
    }

    /// Plans polls while at least half of the known peers are absent, since they may have moved to
    /// a new secret. The present peers are no evidence against that: they may be revoked, or may
    /// have missed the change too.
    pub(crate) fn on_counts(&mut self, counts: PeerCounts, now: Duration, random: f64) {
        let PeerCounts { n_present, n_absent } = counts;
        let had_company = std::mem::replace(&mut self.has_company, n_present > 0);
        // The first poll always runs: the visible peers may have missed the change too.
        if self.n_polls == 0 {
            return;
        }
        let is_needed = n_absent >= n_present;
        if had_company && n_present == 0 || !is_needed && self.due.contains_key(&Round::Absent) {
            self.due.remove(&Round::Absent);
            self.n_polls = 1;
        }
        let longest = ROSTER_SYNC.max_backoff * n_present.clamp(1, MAX_POLL_BACKOFF_FACTOR) as u32;
        let wait = backoff(self.n_polls).min(longest);
        self.plan_if(is_needed, Round::Absent, || now + with_jitter(wait, random));
    }

    /// Returns a random holder of the newest version.
    pub(crate) fn holder(&self, random: f64) -> Option<PublicKey> {
        let newest = self.holders.values().max()?;
        let holders: Vec<_> = self.holders.iter().filter(|(_, it)| *it == newest).collect();
        let chosen = (holders.len() as f64 * random) as usize;
        Some(*holders[chosen.min(holders.len() - 1)].0)
    }

    /// Returns how many peers to poll in the [`Round::Absent`] that was just taken.
    pub(crate) fn n_to_poll(&self) -> usize {
        if self.has_company && self.n_polls > 1 { MAX_POLLED_WHILE_CONNECTED } else { MAX_POLLED }
    }
}

fn backoff(n_attempts: u32) -> Duration {
    ROSTER_SYNC.min_backoff.saturating_mul(1 << n_attempts.min(16))
}
