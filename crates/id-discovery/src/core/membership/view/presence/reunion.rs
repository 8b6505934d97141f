//! Tracks the peers of a node's last run that have not appeared since its restart.
//!
//! The first table after a restart may come from a node that has restarted too, so it does not prove
//! that a missing peer is gone. The node's list counts as incomplete while it awaits such a peer.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};

/// How long after the start a peer is awaited. Origin: the timeout of a dial.
const REUNION_TIME: Duration = Duration::from_secs(10);
/// The same for a peer that a neighbour still lists, with an announcement too old to accept. Origin:
/// the bound on failure detection, by which that neighbour has heard or removed the peer.
const DISPUTED_REUNION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Reunion {
    peers: BTreeMap<PublicKey, Awaited>,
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

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.peers.remove(peer);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&PublicKey) -> bool) {
        self.peers.retain(|peer, _| keeps(peer));
    }

    /// Records that a neighbour lists `peer`. Returns whether that prolongs the wait.
    pub(super) fn on_listed(&mut self, peer: &PublicKey) -> bool {
        let awaited = self.peers.get_mut(peer).filter(|it| it.until < DISPUTED_REUNION_TIME);
        awaited.map(|it| it.until = DISPUTED_REUNION_TIME).is_some()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        if now >= DISPUTED_REUNION_TIME {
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
