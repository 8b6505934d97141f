//! The times until which peers wait for their tag sets.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

/// At most one deadline per peer.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    by_peer: BTreeMap<PublicKey, Duration>,
    by_time: BTreeSet<(Duration, PublicKey)>,
    /// The peers that this node's join waits for.
    of_join: BTreeSet<PublicKey>,
}

impl Deadlines {
    /// Replaces the peer's deadline.
    pub(super) fn set(&mut self, peer: PublicKey, at: Duration) {
        self.clear(&peer);
        self.by_peer.insert(peer, at);
        self.by_time.insert((at, peer));
    }

    /// Makes the join wait until the peer's deadline is cleared or replaced.
    pub(super) fn delay_join(&mut self, peer: PublicKey) {
        self.of_join.insert(peer);
    }

    pub(super) fn delays_join(&self) -> bool {
        !self.of_join.is_empty()
    }

    pub(super) fn clear(&mut self, peer: &PublicKey) {
        if let Some(at) = self.by_peer.remove(peer) {
            self.by_time.remove(&(at, *peer));
            self.of_join.remove(peer);
        }
    }

    pub(super) fn next(&self) -> Option<Duration> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Clears a deadline that has passed, and returns its peer.
    pub(super) fn pop(&mut self, now: Duration) -> Option<PublicKey> {
        let (_, peer) = self.by_time.first().copied().filter(|(at, _)| *at <= now)?;
        self.clear(&peer);
        Some(peer)
    }

    #[cfg(test)]
    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.by_peer.contains_key(peer)
    }
}
