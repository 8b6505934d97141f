//! The bootstrap peers that the operator has configured.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::iroh_base::PublicKey;

#[derive(Debug, Clone, Default)]
pub(in crate::membership) struct ConfiguredPeers {
    /// Shared with views.
    peers: Arc<BTreeSet<PublicKey>>,
    elsewhere: BTreeSet<PublicKey>,
}

impl ConfiguredPeers {
    pub(in crate::membership) fn new(peers: BTreeSet<PublicKey>) -> Self {
        Self { peers: Arc::new(peers), elsewhere: BTreeSet::new() }
    }

    pub(in crate::membership) fn iter(&self) -> impl Iterator<Item = &PublicKey> {
        self.peers.iter()
    }

    pub(in crate::membership) fn contains(&self, peer: &PublicKey) -> bool {
        self.peers.contains(peer)
    }

    /// Returns the configured peers that answer from another network.
    pub(in crate::membership) fn elsewhere(&self) -> &BTreeSet<PublicKey> {
        &self.elsewhere
    }

    /// Replaces the peers. Returns the dropped ones, or `None` if the set is unchanged.
    pub(in crate::membership) fn replace(
        &mut self,
        peers: BTreeSet<PublicKey>,
    ) -> Option<BTreeSet<PublicKey>> {
        self.elsewhere.retain(|peer| peers.contains(peer));
        let before = std::mem::replace(&mut self.peers, Arc::new(peers));
        (before != self.peers).then(|| &*before - &*self.peers)
    }

    /// Records a dial result. Returns whether [`Self::elsewhere`] changed; a dial without a
    /// response never changes it.
    pub(in crate::membership) fn on_dial(
        &mut self,
        peer: PublicKey,
        is_elsewhere: bool,
        is_member: bool,
    ) -> bool {
        is_elsewhere && self.contains(&peer) && self.elsewhere.insert(peer)
            || is_member && self.elsewhere.remove(&peer)
    }
}
