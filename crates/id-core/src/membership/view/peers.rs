//! The states of peers as views show them.

use std::{sync::Arc, time::Duration};

use id_proto::{Peer, PeerEntry, PeerState, SignedAnnouncement, StatedPeer, iroh_base::PublicKey};

use crate::membership::{
    Entry, Moment, View,
    peers::{GonePeer, REUNION_TIME, Record, RecordState, Records},
};

/// Returns the suspected, gone and revoked peers of a view in wire form, with their ages at `now`.
/// The age of an entry is that of the peer's last sign of life.
#[doc(hidden)]
pub fn stated(view: &View, now: Duration) -> impl Iterator<Item = StatedPeer<SignedAnnouncement>> {
    let to_wire =
        move |entry: &Entry, seen: Moment| PeerEntry { age: seen.age(now), ..entry.to_wire(now) };
    let suspects = view.records().suspects().filter_map(move |(peer, doubted_at)| {
        let entry = view.entry(peer)?;
        let entry = to_wire(entry, entry.last_sign_of_life(doubted_at));
        Some(StatedPeer { entry, state: PeerState::Suspected, gone_for: Duration::ZERO })
    });
    let revoked = view.records().absent(|it| it == RecordState::Revoked);
    let gone = view.gone().chain(revoked).map(move |it| StatedPeer {
        entry: to_wire(it.entry, it.seen),
        state: it.state,
        gone_for: it.since.age(now),
    });
    suspects.chain(gone)
}

impl View {
    fn records(&self) -> &Records {
        &self.knowledge.records
    }

    /// Returns the gone peers, sorted by node id.
    pub fn gone(&self) -> impl Iterator<Item = GonePeer<'_>> {
        self.records().absent(RecordState::is_gone)
    }

    /// Returns the number of gone peers.
    #[doc(hidden)]
    pub fn n_gone(&self) -> usize {
        self.records().count(RecordState::is_gone)
    }

    /// Returns the number of peers that are in the table, but omitted from [`Self::entries`].
    pub(crate) fn n_out_of_reach(&self) -> usize {
        self.records().count(|it| it == RecordState::OutOfReach)
    }

    /// Returns whether a peer is lost or out of reach.
    pub(crate) fn has_missing(&self) -> bool {
        self.records().count(RecordState::is_missing) > 0
    }

    /// Returns the revoked peers, and the members that left too long ago to be shown.
    pub(crate) fn retired(&self) -> impl Iterator<Item = GonePeer<'_>> {
        self.records().absent(RecordState::is_retired)
    }

    /// Returns a gone or retired peer.
    pub fn absent(&self, peer: &PublicKey) -> Option<GonePeer<'_>> {
        self.records().get(peer)?.absent()
    }

    /// Returns whether the peer has a reason to be absent, such as a leave.
    #[doc(hidden)]
    pub fn is_excused(&self, peer: &PublicKey) -> bool {
        self.records().get_if(peer, RecordState::is_excused).is_some()
    }

    /// Returns whether an isolation has ended, but no table has shown yet which peers are alive.
    pub(crate) fn is_catching_up(&self) -> bool {
        let n_unreached = self.records().count(|it| it.shown() == Some(PeerState::OutOfReach));
        !self.isolated && !self.knowledge.has_joined && n_unreached > 0
    }

    /// Returns whether the node has a responsive neighbour, but has never received a whole table.
    pub(crate) fn is_fetching_first_table(&self) -> bool {
        !self.isolated && !self.neighbours.is_empty() && !self.knowledge.has_ever_synced
    }

    /// Returns the peers that have been missing since a restart or an isolation, and may still
    /// appear. A node that hears no peer waits only just after its start; later it is reported as
    /// isolated instead.
    #[doc(hidden)]
    pub fn undecided(&self, now: Duration) -> impl Iterator<Item = &PublicKey> {
        let waits = now < REUNION_TIME || !self.isolated && !self.entries.is_empty();
        self.records().awaited(now).take_while(move |_| waits)
    }

    /// Returns the last announcement of a gone peer, or of a peer of an earlier run.
    #[doc(hidden)]
    pub fn last_announcement(&self, peer: &PublicKey) -> Option<&SignedAnnouncement> {
        let is_known =
            |it: RecordState| it.is_gone() || it.is_retired() || it == RecordState::Undecided;
        self.records().get_if(peer, is_known).map(|it| &it.entry().announcement)
    }

    /// Returns the peers of an earlier run that have neither appeared nor been found missing.
    #[doc(hidden)]
    pub fn awaited(&self) -> impl Iterator<Item = &SignedAnnouncement> {
        self.records().select(|it| it == RecordState::Undecided).map(|it| &it.entry().announcement)
    }

    /// Returns a present peer as applications see it.
    #[doc(hidden)]
    pub fn peer(&self, entry: &Arc<Entry>) -> Peer {
        let peer = entry.peer();
        if self.is_suspected(&peer.id) { peer.in_state(PeerState::Suspected, None) } else { peer }
    }

    /// Returns whether the node has a responsive neighbour and has completed its first sync,
    /// including the tags.
    pub fn has_joined(&self) -> bool {
        self.knowledge.has_joined && !self.isolated && !self.knowledge.tags.delays_join
    }

    /// Returns whether the node has received a whole table since its start.
    pub(crate) fn has_ever_synced(&self) -> bool {
        self.knowledge.has_ever_synced
    }

    /// Returns whether the node has yet to complete a join, as opposed to having lost its peers.
    pub(crate) fn awaits_first_table(&self) -> bool {
        !(self.has_joined() || self.isolated && self.knowledge.has_ever_synced)
    }

    /// Describes a recent refusal at a neighbour limit, for operators.
    pub fn neighbour_limit(&self) -> Option<String> {
        match self.knowledge.neighbour_limit? {
            node if node == self.own.node_id => Some("neighbour limit reached".to_owned()),
            node => {
                self.isolated.then(|| format!("neighbour limit reached at {}", node.fmt_short()))
            }
        }
    }

    /// Returns the last entry of a gone peer.
    pub fn gone_entry(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        self.records().get_if(peer, RecordState::is_gone).map(Record::entry)
    }

    /// Returns whether the peer has sent a leave and was not heard since.
    pub fn has_left(&self, peer: &PublicKey) -> bool {
        self.records().get_if(peer, |it| it == RecordState::Left).is_some()
    }

    /// Returns whether a present peer is suspected.
    pub(crate) fn is_suspected(&self, peer: &PublicKey) -> bool {
        self.records().is_suspect(peer)
    }

    pub(crate) fn has_suspects(&self) -> bool {
        self.records().suspects().next().is_some()
    }
}
