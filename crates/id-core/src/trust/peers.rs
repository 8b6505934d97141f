//! What [`Trust`](super::Trust) needs to know about a node's peers.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{NetworkTag, Statement, iroh_base::PublicKey};

use crate::View;

/// The parts of a present peer's announcement that concern trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sighting {
    /// The version of its keyring.
    pub(crate) keyring: Option<u64>,
    /// The Unix time in seconds at which it was signed, by the peer's clock.
    pub(crate) signed_at: u64,
    pub(crate) lifetime: Duration,
}

/// A snapshot of a node's peers. Histories that span months implement it without a membership.
pub trait Peers {
    /// Returns whether no neighbour is responsive.
    fn is_isolated(&self) -> bool;
    /// Returns whether the node has read a neighbour's table.
    fn has_joined(&self) -> bool;
    /// Returns the gossip neighbours, sorted.
    fn neighbours(&self) -> &[PublicKey];
    /// Returns the peers in the table.
    fn present(&self) -> impl ExactSizeIterator<Item = PublicKey>;
    /// Returns what a present peer has last announced.
    fn sighting(&self, peer: &PublicKey) -> Option<Sighting>;
    /// Returns whether any peer is suspected.
    fn has_suspects(&self) -> bool;
    /// Returns whether `peer` is suspected.
    fn is_suspected(&self, peer: &PublicKey) -> bool;
    /// Returns the peers that were lost or have left.
    fn gone(&self) -> impl Iterator<Item = PublicKey>;
    /// Returns the number of gone peers.
    fn n_gone(&self) -> usize;
    /// Returns whether `peer` was lost or has left.
    fn is_gone(&self, peer: &PublicKey) -> bool;
    /// Returns whether a peer is gone without having left.
    fn has_missing(&self) -> bool;
    /// Returns whether the absence of `peer` is no sign of a fault.
    fn is_excused(&self, peer: &PublicKey) -> bool;
    /// Returns whether the node still searches for a peer of its previous run.
    fn is_awaiting(&self) -> bool;
    /// Returns all absent peers that the node remembers, with the names that they announced.
    fn departed(&self) -> impl Iterator<Item = (PublicKey, Option<&str>)>;
    /// Returns the peers that have announced themselves under a secret, including gone ones.
    fn known_in(&self, tag: NetworkTag) -> BTreeSet<PublicKey>;
}

impl Peers for View {
    fn is_isolated(&self) -> bool {
        self.isolated
    }

    fn has_joined(&self) -> bool {
        self.has_joined()
    }

    fn neighbours(&self) -> &[PublicKey] {
        &self.neighbours
    }

    fn present(&self) -> impl ExactSizeIterator<Item = PublicKey> {
        self.entries.iter().map(|it| it.node_id())
    }

    fn sighting(&self, peer: &PublicKey) -> Option<Sighting> {
        let it = &self.entry(peer)?.announcement;
        Some(Sighting {
            keyring: it.keyring(),
            signed_at: it.timestamp_secs,
            lifetime: it.lifetime(),
        })
    }

    fn has_suspects(&self) -> bool {
        self.has_suspects()
    }

    fn is_suspected(&self, peer: &PublicKey) -> bool {
        self.is_suspected(peer)
    }

    fn gone(&self) -> impl Iterator<Item = PublicKey> {
        self.gone().map(|it| it.entry.node_id())
    }

    fn n_gone(&self) -> usize {
        self.n_gone()
    }

    fn is_gone(&self, peer: &PublicKey) -> bool {
        self.gone_entry(peer).is_some()
    }

    fn has_missing(&self) -> bool {
        self.has_missing()
    }

    fn is_excused(&self, peer: &PublicKey) -> bool {
        self.is_excused(peer)
    }

    fn is_awaiting(&self) -> bool {
        self.awaited().next().is_some()
    }

    fn departed(&self) -> impl Iterator<Item = (PublicKey, Option<&str>)> {
        let all = self.gone().chain(self.retired()).map(|it| &it.entry.announcement);
        all.map(|it| (it.node_id, it.name.as_deref()))
    }

    fn known_in(&self, tag: NetworkTag) -> BTreeSet<PublicKey> {
        let present = self.entries.iter().filter(|it| it.tag() == tag);
        let gone = self.gone().map(|it| it.entry).filter(|it| it.tag() == tag);
        present.chain(gone).map(|it| it.node_id()).collect()
    }
}
