//! The states of peers as views show them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, StatedPeer, iroh_base::PublicKey};

use super::{GonePeer, GonePeers};
use crate::core::{
    Peer,
    membership::{Entry, View},
};

/// The suspected and gone peers of a view.
#[derive(Debug, Clone, Default)]
pub(crate) struct PresenceSnapshot {
    pub(super) suspects: BTreeSet<PublicKey>,
    /// Peers that are in the membership's table, but not in the view's.
    pub(super) out_of_reach: GonePeers,
    pub(super) gone: Arc<GonePeers>,
    pub(super) earlier: Arc<GonePeers>,
    pub(super) has_synced: bool,
    pub(super) has_ever_synced: bool,
    pub(super) neighbour_limit: Option<PublicKey>,
}

impl PresenceSnapshot {
    /// Merges the state of several networks. Peers in `entries` are not gone, and stay suspects
    /// only if `is_suspected`.
    pub(in crate::core::membership) fn united(
        all: &[&Self],
        entries: &[Arc<Entry>],
        is_suspected: impl Fn(&PublicKey) -> bool,
    ) -> Self {
        let suspects = all.iter().flat_map(|it| &it.suspects);
        let is_absent = |peer| entries.binary_search_by_key(peer, |it| it.node_id()).is_err();
        let mut gone = GonePeers::new();
        for (peer, it) in all.iter().flat_map(|it| it.out_of_reach.iter().chain(&*it.gone)) {
            // A peer counts as replaced only if all networks agree.
            let is_open = gone.get(peer).is_none_or(|it| it.state == PeerState::Replaced);
            if is_open && is_absent(peer) {
                gone.insert(*peer, it.clone());
            }
        }
        let earlier = all.iter().flat_map(|it| &*it.earlier);
        let earlier = earlier.filter(|&(peer, _)| is_absent(peer) && !gone.contains_key(peer));
        let earlier = earlier.map(|(peer, it)| (*peer, it.clone())).collect();
        Self {
            suspects: suspects.filter(|peer| is_suspected(peer)).copied().collect(),
            out_of_reach: GonePeers::new(),
            gone: Arc::new(gone),
            earlier: Arc::new(earlier),
            has_synced: all.iter().any(|it| it.has_synced),
            has_ever_synced: all.iter().any(|it| it.has_ever_synced),
            neighbour_limit: all.iter().find_map(|it| it.neighbour_limit),
        }
    }
}

/// Returns the suspected and gone peers of a view in wire form, with their ages at `now`.
#[doc(hidden)]
pub fn stated(view: &View, now: Duration) -> impl Iterator<Item = StatedPeer<SignedAnnouncement>> {
    let suspects = view.knowledge.presence.suspects.iter().filter_map(|peer| view.entry(peer));
    let suspects = suspects.map(move |entry| StatedPeer {
        entry: entry.to_wire(now),
        state: PeerState::Suspected,
        gone_for: Duration::ZERO,
    });
    let gone = view.gone().into_iter().map(move |it| StatedPeer {
        entry: it.entry.to_wire(now),
        state: it.state,
        gone_for: it.since.age(now),
    });
    suspects.chain(gone)
}

impl View {
    /// Returns the gone peers, sorted by node id.
    pub(crate) fn gone(&self) -> Vec<GonePeer> {
        let presence = &self.knowledge.presence;
        let gone = presence.gone.values().chain(presence.out_of_reach.values());
        let mut all: Vec<_> = gone.cloned().collect();
        all.sort_by_key(|it| it.entry.node_id());
        all
    }

    /// Returns the peers of an earlier run that have neither appeared nor been found missing.
    #[doc(hidden)]
    pub fn awaited(&self) -> impl Iterator<Item = &SignedAnnouncement> {
        self.knowledge.presence.earlier.values().map(|it| &it.entry.announcement)
    }

    /// Returns a present peer as applications see it.
    #[doc(hidden)]
    pub fn peer(&self, entry: &Arc<Entry>) -> Peer {
        let peer = Peer::new(entry.clone());
        if self.is_suspected(&peer.id) { peer.in_state(PeerState::Suspected, None) } else { peer }
    }

    /// Returns whether the node has a responsive neighbour and has completed its first sync,
    /// including the tags.
    pub(crate) fn has_joined(&self) -> bool {
        self.knowledge.presence.has_synced && !self.isolated && !self.knowledge.tags.delays_join
    }

    /// Returns whether the node has yet to complete a join, as opposed to having lost its peers.
    pub(crate) fn awaits_first_table(&self) -> bool {
        !(self.has_joined() || self.isolated && self.knowledge.presence.has_ever_synced)
    }

    /// Describes a recent refusal at a neighbour limit, for operators.
    pub(crate) fn neighbour_limit(&self) -> Option<String> {
        match self.knowledge.presence.neighbour_limit? {
            node if node == self.own.node_id => Some("neighbour limit reached".to_owned()),
            node => {
                self.isolated.then(|| format!("neighbour limit reached at {}", node.fmt_short()))
            }
        }
    }

    /// Returns the number of remembered peers that are gone or out of reach.
    pub(crate) fn n_absent(&self) -> usize {
        self.knowledge.presence.gone.len() + self.knowledge.presence.out_of_reach.len()
    }

    /// Returns the last entry of a gone peer.
    pub(crate) fn gone_entry(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        let presence = &self.knowledge.presence;
        let gone = presence.out_of_reach.get(peer).or_else(|| presence.gone.get(peer));
        gone.map(|it| &it.entry)
    }

    /// Returns whether the peer has sent a leave and was not heard since.
    pub(crate) fn has_left(&self, peer: &PublicKey) -> bool {
        let gone = self.knowledge.presence.gone.get(peer);
        gone.is_some_and(|gone| gone.state == PeerState::Left)
    }

    /// Returns whether a present peer is suspected.
    pub(crate) fn is_suspected(&self, peer: &PublicKey) -> bool {
        self.knowledge.presence.suspects.contains(peer)
    }
}
