//! Tracks the known peers that have not appeared since a restart, or since the end of an isolation.
//!
//! The first table may come from a node that has had the same fault. That table then proves neither
//! that a missing peer is gone, nor that a listed peer is alive. This node's peer list counts as
//! incomplete while it awaits such a peer.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};

/// How long a peer is awaited. Origin: a dial times out after the same time.
pub(super) const REUNION_TIME: Duration = Duration::from_secs(10);
/// How long a peer is awaited if a neighbour still lists it, with an announcement that is too old
/// to accept. Origin: this is the guaranteed time for detecting a failure, within which that
/// neighbour has heard or removed the peer.
pub(super) const DISPUTED_REUNION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Reunion {
    peers: BTreeMap<PublicKey, Awaited>,
    /// When the last isolation ended, or zero for the node's start.
    since: Duration,
}

#[derive(Debug)]
struct Awaited {
    until: Duration,
    /// The announcement of an unverified peer, which the node holds nowhere else.
    unverified: Option<SignedAnnouncement>,
}

impl Reunion {
    pub(super) fn insert(&mut self, peer: PublicKey, unverified: Option<SignedAnnouncement>) {
        self.peers.insert(peer, Awaited { until: REUNION_TIME, unverified });
    }

    /// Begins the wait for `peers` again, at the end of an isolation.
    pub(super) fn renew(&mut self, peers: impl Iterator<Item = PublicKey>, now: Duration) {
        for peer in peers {
            self.since = now;
            self.peers.insert(peer, Awaited { until: now + REUNION_TIME, unverified: None });
        }
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.peers.remove(peer);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&PublicKey) -> bool) {
        self.peers.retain(|peer, _| keeps(peer));
    }

    /// Records that a neighbour lists `peer`. Returns whether that prolongs the wait.
    pub(super) fn on_listed(&mut self, peer: &PublicKey) -> bool {
        let until = self.since + DISPUTED_REUNION_TIME;
        let awaited = self.peers.get_mut(peer).filter(|it| it.until < until);
        awaited.map(|it| it.until = until).is_some()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        if now >= self.since + DISPUTED_REUNION_TIME {
            self.peers.clear();
        }
    }

    pub(super) fn awaits(&self, peer: &PublicKey, now: Duration) -> bool {
        self.peers.get(peer).is_some_and(|it| now < it.until)
    }

    /// Returns each peer and the end of the wait for it, which may have passed.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (PublicKey, Duration)> {
        self.peers.iter().map(|(peer, it)| (*peer, it.until))
    }

    /// Returns the unverified peers that are still awaited.
    pub(super) fn unverified(&self, now: Duration) -> impl Iterator<Item = &SignedAnnouncement> {
        self.peers.values().filter(move |it| now < it.until).flat_map(|it| &it.unverified)
    }
}
