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
/// to accept, or if it [lags](Awaited::lags). Origin: this is the guaranteed time for detecting a
/// failure, within which that neighbour has heard or removed the peer.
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
    /// Whether the peer was last seen under a secret that has been removed. Neighbours cannot list it
    /// under the new secret until it has followed.
    lags: bool,
    /// The announcement of an unverified peer, which the node holds nowhere else.
    unverified: Option<SignedAnnouncement>,
}

impl Awaited {
    fn new(since: Duration, lags: bool, unverified: Option<SignedAnnouncement>) -> Self {
        let until = since + if lags { DISPUTED_REUNION_TIME } else { REUNION_TIME };
        Self { until, lags, unverified }
    }
}

impl Reunion {
    pub(super) fn insert(&mut self, peer: PublicKey, unverified: Option<SignedAnnouncement>) {
        self.peers.insert(peer, Awaited::new(Duration::ZERO, false, unverified));
    }

    /// Records that `peer` lags. That prolongs the wait, unless it has ended.
    pub(super) fn on_lagging(&mut self, peer: &PublicKey, now: Duration) {
        if let Some(it) = self.peers.get_mut(peer) {
            it.lags = true;
            if now < it.until {
                it.until = self.since + DISPUTED_REUNION_TIME;
            }
        }
    }

    /// Begins the wait for `peers` again, at the end of an isolation.
    pub(super) fn renew(&mut self, peers: impl Iterator<Item = PublicKey>, now: Duration) {
        for peer in peers {
            self.since = now;
            let lags = self.peers.get(&peer).is_some_and(|it| it.lags);
            self.peers.insert(peer, Awaited::new(now, lags, None));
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

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    #[test]
    fn lagging_peer_is_awaited_longer_after_the_first_neighbour() {
        let peers = [1, 2].map(|n| SecretKey::from_bytes(&[n; 32]).public());
        let mut reunion = Reunion::default();
        peers.into_iter().for_each(|it| reunion.insert(it, None));
        reunion.on_lagging(&peers[1], Duration::ZERO);
        reunion.renew(peers.into_iter(), Duration::from_secs(5));
        let awaited = |secs| peers.map(|it| reunion.awaits(&it, Duration::from_secs(secs)));
        assert_eq!([14, 34, 35].map(awaited), [[true, true], [false, true], [false, false]]);
        reunion.on_lagging(&peers[0], Duration::from_secs(20));
        assert!(!reunion.awaits(&peers[0], Duration::from_secs(20)), "its wait had ended");
    }
}
