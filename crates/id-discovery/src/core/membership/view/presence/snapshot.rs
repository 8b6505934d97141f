//! The states of peers as views show them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{PeerEntry, PeerState, SignedAnnouncement, StatedPeer, iroh_base::PublicKey};

use super::{GonePeer, GonePeers, last_sign_of_life, reunion::REUNION_TIME};
use crate::core::{
    Peer,
    membership::{Entry, Moment, View},
};

/// The suspected and gone peers of a view.
#[derive(Debug, Clone, Default)]
pub(crate) struct PresenceSnapshot {
    /// Each suspect, and since when it is in doubt.
    pub(super) suspects: BTreeMap<PublicKey, Moment>,
    /// Peers that are in the membership's table, but not in the view's.
    pub(super) out_of_reach: GonePeers,
    pub(super) gone: Arc<GonePeers>,
    pub(super) retired: Arc<GonePeers>,
    pub(super) earlier: Arc<GonePeers>,
    /// The peers that are missing since a restart or an isolation, and until when each is awaited.
    pub(super) reunion: Vec<(PublicKey, Duration)>,
    pub(super) has_synced: bool,
    pub(super) has_ever_synced: bool,
    pub(super) neighbour_limit: Option<PublicKey>,
}

impl PresenceSnapshot {
    /// Keeps only the absent peers that `is_shown` selects.
    pub(in crate::core::membership) fn retain(&mut self, is_shown: impl Fn(&Entry) -> bool) {
        self.out_of_reach.retain(|_, it| is_shown(&it.entry));
        for peers in [&mut self.gone, &mut self.retired, &mut self.earlier] {
            if !peers.values().all(|it| is_shown(&it.entry)) {
                Arc::make_mut(peers).retain(|_, it| is_shown(&it.entry));
            }
        }
    }
}

/// Returns the suspected, gone and revoked peers of a view in wire form, with their ages at `now`.
/// The age of an entry is that of the peer's last sign of life.
#[doc(hidden)]
pub fn stated(view: &View, now: Duration) -> impl Iterator<Item = StatedPeer<SignedAnnouncement>> {
    let to_wire =
        move |entry: &Entry, seen: Moment| PeerEntry { age: seen.age(now), ..entry.to_wire(now) };
    let suspects = view.knowledge.presence.suspects.iter().filter_map(move |(peer, doubted_at)| {
        let entry = view.entry(peer)?;
        let entry = to_wire(entry, last_sign_of_life(entry, *doubted_at));
        Some(StatedPeer { entry, state: PeerState::Suspected, gone_for: Duration::ZERO })
    });
    let revoked = view.retired().filter(|it| it.state == PeerState::Revoked).cloned();
    let gone = view.gone().into_iter().chain(revoked).map(move |it| StatedPeer {
        entry: to_wire(&it.entry, it.seen),
        state: it.state,
        gone_for: it.since.age(now),
    });
    suspects.chain(gone)
}

impl View {
    /// Returns the gone peers, sorted by node id.
    pub(crate) fn gone(&self) -> Vec<GonePeer> {
        let mut all: Vec<_> = self.gone_unsorted().cloned().collect();
        all.sort_by_key(|it| it.entry.node_id());
        all
    }

    /// Returns the number of gone peers.
    #[doc(hidden)]
    pub fn n_gone(&self) -> usize {
        self.gone_unsorted().count()
    }

    pub(crate) fn gone_unsorted(&self) -> impl Iterator<Item = &GonePeer> {
        self.knowledge.presence.gone.values().chain(self.knowledge.presence.out_of_reach.values())
    }

    /// Returns the revoked peers, and the members that left too long ago to be shown.
    pub(crate) fn retired(&self) -> impl Iterator<Item = &GonePeer> {
        self.knowledge.presence.retired.values()
    }

    /// Returns a gone or retired peer.
    pub(crate) fn absent(&self, peer: &PublicKey) -> Option<&GonePeer> {
        let PresenceSnapshot { out_of_reach, gone, retired, .. } = &self.knowledge.presence;
        [out_of_reach, gone, retired].into_iter().find_map(|it| it.get(peer))
    }

    /// Returns whether the peer has a reason to be absent, such as a leave.
    #[doc(hidden)]
    pub fn is_excused(&self, peer: &PublicKey) -> bool {
        self.absent(peer).is_some_and(|it| !it.state.is_missing())
    }

    /// Returns whether an isolation has ended, but no table has shown yet which peers are alive.
    pub(crate) fn is_catching_up(&self) -> bool {
        !self.isolated
            && !self.knowledge.presence.has_synced
            && self.gone_unsorted().any(|it| it.state == PeerState::OutOfReach)
    }

    /// Returns whether the node has a responsive neighbour, but has never received a whole table.
    pub(crate) fn is_fetching_first_table(&self) -> bool {
        !self.isolated && !self.neighbours.is_empty() && !self.knowledge.presence.has_ever_synced
    }

    /// Returns the peers that have been missing since a restart or an isolation, and may still
    /// appear. A node that hears no peer waits only just after its start; later it is reported as
    /// isolated instead.
    #[doc(hidden)]
    pub fn undecided(&self, now: Duration) -> impl Iterator<Item = &PublicKey> {
        let waits = now < REUNION_TIME || !self.isolated && !self.entries.is_empty();
        let awaited = self.knowledge.presence.reunion.iter();
        awaited.filter(move |(_, until)| waits && now < *until).map(|(peer, _)| peer)
    }

    /// Returns the last announcement of a gone peer, or of a peer of an earlier run.
    pub(crate) fn last_announcement(&self, peer: &PublicKey) -> Option<&SignedAnnouncement> {
        let known = self.absent(peer).or_else(|| self.knowledge.presence.earlier.get(peer));
        known.map(|it| &it.entry.announcement)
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
        self.knowledge.presence.suspects.contains_key(peer)
    }

    pub(crate) fn has_suspects(&self) -> bool {
        !self.knowledge.presence.suspects.is_empty()
    }
}
