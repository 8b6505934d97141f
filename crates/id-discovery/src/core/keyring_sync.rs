//! Schedules requests for the newest keyring. Sans-IO: time and randomness are arguments.
//!
//! Announcements carry their author's keyring version. A node with an older version requests the
//! keyring from one such author, after a random delay because all other nodes do the same. If that
//! fails, it falls back to a neighbour, which should have the keyring by then. A node that has
//! missed a change receives no such announcements, so it polls the peers that it knew before.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::{
    iroh_base::{EndpointAddr, PublicKey},
    roster::Summary,
};

use crate::core::{make_room, roster_links::RosterUpdate, timings::ROSTER_SYNC, with_jitter};

/// A hint that a peer may have a newer keyring.
#[derive(Debug)]
pub(crate) enum KeyringHint {
    /// The peer announces this version.
    Has(PublicKey, u64),
    /// A former member responds from a different network.
    Elsewhere(EndpointAddr),
    /// The peer has sent a notice with this summary.
    Notice(PublicKey, Summary),
    /// The neighbour has sent this update.
    Update(PublicKey, RosterUpdate),
}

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

#[derive(Debug)]
pub(crate) struct KeyringSync {
    /// The peers with a newer version, and their versions.
    holders: BTreeMap<PublicKey, u64>,
    /// The newest announced version, if it is newer than ours.
    newest: Option<u64>,
    /// The time of the next request.
    request_at: Option<Duration>,
    n_failed: u32,
    /// The peers whose request failed since the last adoption. They don't reset the backoff.
    refused: BTreeSet<PublicKey>,
    /// Whether the next request is delayed by the backoff.
    is_backing_off: bool,
    /// The time of the next poll of previously known peers.
    poll_at: Option<Duration>,
    n_polls: u32,
    is_alone: bool,
}

impl KeyringSync {
    /// Creates the schedule for a starting node, which may have missed a rotation.
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            holders: BTreeMap::new(),
            newest: None,
            request_at: None,
            n_failed: 0,
            refused: BTreeSet::new(),
            is_backing_off: false,
            poll_at: Some(now + ROSTER_SYNC.first_poll),
            n_polls: 0,
            is_alone: true,
        }
    }

    /// Records that a peer has a newer version. `random` is in `0.0..1.0`.
    pub(crate) fn note(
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
        let request_at = now + spread.min(ROSTER_SYNC.max_jitter).mul_f64(random);
        if self.is_backing_off && !self.refused.contains(&peer) {
            (self.request_at, self.is_backing_off) = (None, false);
        }
        self.request_at.get_or_insert(request_at);
    }

    /// Records that `version` was adopted, and forgets the peers that have nothing newer.
    pub(crate) fn adopted(&mut self, version: u64) {
        self.holders.retain(|_, newer| *newer > version);
        self.newest = self.newest.filter(|newest| *newest > version);
        self.n_failed = 0;
        self.refused.clear();
        if self.newest.is_none() {
            self.request_at = None;
        }
    }

    /// Records a failed request: the peer has nothing newer, refused, or is unreachable.
    pub(crate) fn refused(&mut self, peer: &PublicKey, now: Duration, random: f64) {
        self.holders.remove(peer);
        if self.refused.len() < MAX_HOLDERS {
            self.refused.insert(*peer);
        }
        if self.newest.is_some() && self.request_at.is_none() {
            let wait = ROSTER_SYNC
                .min_backoff
                .saturating_mul(1 << self.n_failed.min(16))
                .min(ROSTER_SYNC.max_backoff);
            self.n_failed = self.n_failed.saturating_add(1);
            (self.request_at, self.is_backing_off) = (Some(now + with_jitter(wait, random)), true);
        }
    }

    /// Schedules polls while at least half of the known peers are absent, since they may have moved
    /// to a new secret. The present peers are no evidence against that: they may be revoked, or may
    /// have missed the change too.
    pub(crate) fn observe(&mut self, peer_counts: PeerCounts, now: Duration, random: f64) {
        let is_alone = peer_counts.n_present == 0;
        if !std::mem::replace(&mut self.is_alone, is_alone) && is_alone && self.n_polls > 0 {
            (self.poll_at, self.n_polls) = (None, 1);
        }
        match (peer_counts.n_absent >= peer_counts.n_present, self.poll_at) {
            (true, None) => {
                let wait = ROSTER_SYNC.min_backoff.saturating_mul(1 << self.n_polls.clamp(1, 16));
                let longest = ROSTER_SYNC.max_backoff
                    * peer_counts.n_present.clamp(1, MAX_POLL_BACKOFF_FACTOR) as u32;
                self.poll_at = Some(now + with_jitter(wait.min(longest), random));
            }
            // The first poll always runs: the visible peers may have missed the rotation too.
            (false, Some(_)) if self.n_polls > 0 => {
                (self.poll_at, self.n_polls) = (None, 1);
            }
            _ => {}
        }
    }

    /// Returns the next deadline.
    pub(crate) fn due(&self) -> Option<Duration> {
        [self.request_at, self.poll_at].into_iter().flatten().min()
    }

    /// Returns the peer to query if a request is due: a random holder of the newest version, or
    /// else `neighbour`. `random` is in `0.0..1.0`.
    pub(crate) fn take_peer(
        &mut self,
        now: Duration,
        random: f64,
        neighbour: impl FnOnce() -> Option<PublicKey>,
    ) -> Option<PublicKey> {
        self.request_at.take_if(|at| now >= *at)?;
        let newest = self.holders.values().max().copied();
        let holders: Vec<_> = self.holders.iter().filter(|(_, it)| Some(**it) == newest).collect();
        let chosen = (holders.len() as f64 * random) as usize;
        let holder = holders.get(chosen.min(holders.len().saturating_sub(1)));
        holder.map(|(peer, _)| **peer).or_else(neighbour)
    }

    /// Returns how many absent peers to poll, if a poll is due.
    pub(crate) fn take_due_poll(&mut self, now: Duration) -> Option<usize> {
        self.poll_at.take_if(|at| now >= *at)?;
        self.n_polls = self.n_polls.saturating_add(1);
        Some(if self.is_alone || self.n_polls == 1 {
            MAX_POLLED
        } else {
            MAX_POLLED_WHILE_CONNECTED
        })
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const T: Duration = Duration::from_secs(1000);

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn queries_newest_holders_first_then_neighbour() {
        let mut sync = KeyringSync::new(T);
        sync.note(id(1), 7, 1000, T, 0.5);
        sync.note(id(2), 8, 1000, T, 0.0);
        sync.note(id(3), 8, 1000, T, 0.0);
        let neighbour = || Some(id(4));
        assert_eq!(sync.take_peer(T, 0.0, neighbour), None, "the request is jittered");
        let mut now = T + ROSTER_SYNC.max_jitter;
        let mut next = || {
            let queried = sync.take_peer(now, 0.99, neighbour).unwrap();
            sync.refused(&queried, now, 0.5);
            now += 2 * ROSTER_SYNC.max_backoff;
            queried
        };
        let (first, second) = (next(), next());
        assert_eq!([first, second].iter().collect::<std::collections::BTreeSet<_>>().len(), 2);
        assert!(first != id(1) && second != id(1));
        assert_eq!([next(), next()], [id(1), id(4)]);
        sync.adopted(8);
        assert_eq!(sync.take_peer(now * 2, 0.0, neighbour), None);
    }

    #[test]
    fn backoff_for_one_peer_does_not_delay_others() {
        let mut sync = KeyringSync::new(T);
        let mut now = T;
        for _ in 0..10 {
            sync.note(id(1), 7, 3, now, 0.5);
            now += 2 * ROSTER_SYNC.max_backoff;
            assert_eq!(sync.take_peer(now, 0.0, || None), Some(id(1)));
            sync.refused(&id(1), now, 0.5);
        }
        let late = sync.request_at.unwrap();
        sync.note(id(1), 8, 3, now, 0.5);
        assert_eq!(sync.request_at, Some(late));
        sync.note(id(2), 9, 3, now, 0.5);
        assert!(sync.request_at.unwrap() < now + ROSTER_SYNC.max_jitter);
        assert_eq!(sync.take_peer(now + ROSTER_SYNC.max_jitter, 0.0, || None), Some(id(2)));
    }

    fn peer_counts(n_present: usize, n_absent: usize) -> PeerCounts {
        PeerCounts { n_present, n_absent }
    }

    #[test]
    fn node_beside_a_revoked_peer_keeps_polling() {
        let (mut sync, mut now) = (KeyringSync::new(T), T);
        for n in 0..20 {
            sync.observe(peer_counts(1, 2), now, 0.5);
            let due = sync.due().unwrap();
            assert!(due - now <= ROSTER_SYNC.max_backoff);
            now = due;
            let expected = if n == 0 { MAX_POLLED } else { MAX_POLLED_WHILE_CONNECTED };
            assert_eq!(sync.take_due_poll(now), Some(expected));
        }
    }

    #[test]
    fn known_peers_are_polled_at_start_and_while_isolated() {
        let mut sync = KeyringSync::new(T);
        sync.observe(peer_counts(5, 1), T, 0.5);
        assert!(
            sync.take_due_poll(T).is_none()
                && sync.take_due_poll(T + ROSTER_SYNC.first_poll).is_some()
        );
        let mut now = T + ROSTER_SYNC.first_poll;
        sync.observe(peer_counts(5, 1), now, 0.5);
        assert_eq!(sync.due(), None);
        let mut waits = Vec::new();
        for _ in 0..8 {
            sync.observe(peer_counts(0, 0), now, 0.5);
            let due = sync.due().unwrap();
            waits.push((due - now).as_secs());
            now = due;
            assert_eq!(sync.take_due_poll(now), Some(MAX_POLLED));
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
    }
}
