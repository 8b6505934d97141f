//! The queries and commands that the overlay and the runtime call on a [`Membership`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{
    GossipMessage, IdPrefix, PeerAnnouncement, SignedAnnouncement, Source, Statement,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};

use super::{Entry, Membership, Moment, Now, RetryPriority, neighbours::FEW_NEIGHBOURS};
use crate::{
    AccessList, at_relays,
    reconcile::Reconciler,
    scale::{LARGE, MeshPolicy},
};

/// Maximum number of relays at which a peer is dialled. Origin: this is twice the number of relays
/// that can be configured.
const MAX_RELAYS: usize = 8;

impl Membership {
    pub(crate) fn me(&self) -> PublicKey {
        self.me
    }

    pub(crate) fn access(&self) -> &Arc<AccessList> {
        &self.access
    }

    /// Returns the number of peers in the table.
    pub fn table_size(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn entry(&self, peer: &PublicKey) -> Option<&Entry> {
        self.table.get(peer).map(|entry| &**entry)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.table.iter()
    }

    /// Returns the peers that vanished without a leave and may return.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &SignedAnnouncement> {
        self.peers.sought().map(|entry| &entry.announcement)
    }

    /// Returns whether the node is about to join a large network for the first time, with the peers
    /// that its sponsor listed when admitting it.
    pub fn is_sponsored(&self) -> bool {
        self.peers.is_first_run() && self.lost().count() > LARGE
    }

    /// Returns the peers to rejoin through, the best first. Present and former neighbours come
    /// first, since behind NAT they may be the only peers that accept a dial. Verified peers
    /// follow, and then the peers that the most others name as watchers.
    pub(crate) fn rejoin_order(&self) -> Vec<&Arc<Entry>> {
        let lost = self.peers.sought().filter(|it| !self.table.contains(&it.node_id()));
        let mut entries: Vec<_> = self.entries().chain(lost).collect();
        let n_watched = count_watched(entries.iter().copied());
        entries.sort_by_cached_key(|it| {
            let peer = it.node_id();
            let links = (self.neighbours.contains(&peer), self.peers.was_neighbour(&peer));
            std::cmp::Reverse((links, it.verified, n_watched.get(&(&peer).into()), it.heard))
        });
        entries
    }

    /// Sorts peers by how many others name them as watchers.
    pub(crate) fn sort_by_watched(&self, peers: &mut [PublicKey]) {
        let n_watched = count_watched(self.entries());
        peers.sort_by_key(|peer| n_watched.get(&peer.into()));
    }

    pub(crate) fn peers_to_save(&self) -> Vec<SignedAnnouncement> {
        self.rejoin_order().iter().map(|entry| entry.announcement.clone()).collect()
    }

    /// Returns the neighbours in the gossip topic.
    pub fn neighbours(&self) -> &BTreeSet<PublicKey> {
        self.neighbours.all()
    }

    /// Returns the number of neighbours whose connections are not silent.
    pub(crate) fn n_heard(&self) -> usize {
        self.neighbours.n_heard()
    }

    /// Returns whether the rules for [large networks](crate::LARGE) apply.
    pub fn is_large(&self) -> bool {
        self.table.len() > LARGE || self.announcer.forwarder().is_some() || self.restart.is_some()
    }

    /// Returns the policy for the mesh.
    pub(crate) fn mesh_policy(&self, now: Duration) -> MeshPolicy {
        let is_large = self.is_large();
        let is_named = |peer: &PublicKey| {
            self.announcer.has_named(peer) || self.entry(peer).is_some_and(|it| it.names(&self.me))
        };
        MeshPolicy {
            is_large,
            is_resuming: self.is_resuming(),
            batch_time: self.syncs.surge.batch_time(
                self.table.len(),
                self.liveness.health().is_lagging(),
                now,
            ),
            pinned: self
                .neighbours()
                .iter()
                .copied()
                .filter(|it| is_large && is_named(it))
                .collect(),
        }
    }

    /// Returns whether the node postpones optional dials, because it lacks processor time.
    pub(crate) fn is_overloaded(&self, now: Duration) -> bool {
        now < self.liveness.health().overloaded_until()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.announcer.is_leaving()
    }

    /// Returns whether gossip is on, and the node is neither leaving nor on standby.
    pub(crate) fn is_in_topic(&self) -> bool {
        self.config.gossip && !self.announcer.is_leaving() && !self.is_on_standby
    }

    /// Returns whether gossip is on, but no neighbour is responsive.
    pub fn is_isolated(&self) -> bool {
        self.config.gossip && !self.neighbours.hears_any()
    }

    /// Returns whether the node has too few neighbours and could have more.
    pub(crate) fn wants_neighbours(&self) -> bool {
        if !self.config.gossip || self.n_heard() >= FEW_NEIGHBOURS {
            return false;
        }
        let n_known = self.neighbours().iter().filter(|peer| self.table.contains(peer)).count();
        self.is_isolated() || self.table.len() > n_known
    }

    /// Returns whether the peer is in this partition: it is a neighbour, or gossip delivers its
    /// announcements on schedule and it is not in doubt.
    pub(crate) fn hears(&self, peer: &PublicKey, now: Duration) -> bool {
        *peer == self.me
            || self.neighbours.contains(peer)
            || self.table.get(peer).is_some_and(|entry| entry.is_relayed(now))
                && !self.liveness.is_challenged(peer)
                && !self.peers.is_out_of_reach(peer)
    }

    /// Returns whether the peer is in the table and in this partition, and no sync from it is
    /// pending. This node itself counts as listed.
    pub(crate) fn is_listed(&self, peer: &PublicKey, now: Duration) -> bool {
        let is_known = self.table.contains(peer) && self.hears(peer, now);
        *peer == self.me || is_known && !self.syncs.is_pending(peer)
    }

    /// Returns whether the peer is a configured bootstrap peer.
    pub(crate) fn is_configured(&self, peer: &PublicKey) -> bool {
        self.configured.contains(peer)
    }

    /// Returns whether the peer answered a dial at `now`, as a member of this network.
    pub(crate) fn was_answered(&self, peer: &PublicKey, now: Duration) -> bool {
        self.table.get(peer).is_some_and(|entry| entry.verified == Some(now))
    }

    /// Returns whether the rest of `by`'s sync response is worth reading. It is not if `by` has
    /// exhausted its budget, or if the sync was abandoned.
    pub fn wants_more_of(&self, by: &PublicKey) -> bool {
        self.syncs.is_wanted(by)
    }

    /// Returns the state with which to perform an [`Output::SyncFrom`](super::Output::SyncFrom).
    pub fn reconciler(&self, salt: [u8; 16]) -> Reconciler {
        let all = self.table.iter().map(|entry| &entry.announcement).chain([self.announcer.own()]);
        Reconciler::new(all.map(|it| (it.node_id, it.seq)), salt)
    }

    /// Returns the announced addresses that the address policy allows to dial.
    pub fn dialable(&self, announcement: &PeerAnnouncement) -> EndpointAddr {
        self.policy.select(announcement.endpoint_addr())
    }

    /// Sets the relays that the local endpoint may use.
    pub(crate) fn set_relays(&mut self, relays: Vec<RelayUrl>) {
        self.relays = relays.into_iter().take(MAX_RELAYS).collect();
    }

    pub(crate) fn set_online(&mut self, is_online: bool) {
        self.is_online = is_online;
    }

    /// Returns where to dial an unheard peer whose last known address is `addr`.
    pub(crate) fn search_addr(&self, addr: EndpointAddr) -> EndpointAddr {
        at_relays(addr, &self.relays)
    }

    /// Records that the peer is in another partition that is about to merge with this one, so its
    /// table is rebroadcast here.
    pub(crate) fn on_other_partition(&mut self, peer: PublicKey, now: Now) {
        self.syncs.want_from(peer, now.mono);
        if let Some(entry) = self.table.get(&peer) {
            self.out.broadcast(GossipMessage::announce(&entry.announcement), false);
        }
    }

    /// Begins to redial the peers of an earlier run.
    pub fn remember(&mut self, peers: Vec<SignedAnnouncement>, now: Now) {
        for peer in peers {
            let (id, heard) = (peer.node_id, Moment::before(now.mono, peer.lifetime()));
            if id != self.me && self.access.admits(&id) {
                let entry = Arc::new(Entry::new(peer, Source::Gossip, id, heard));
                self.begin_redials(&entry, false, RetryPriority::Answered, now.mono);
            }
        }
    }

    /// Returns whether the node is isolated from peers that it knows.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_isolated() && self.table.len() > 0
    }

    /// Returns whether a neighbour is responsive and a table has arrived.
    pub(crate) fn has_synced(&self) -> bool {
        self.peers.has_synced() && !self.is_isolated()
    }

    /// Returns whether the peer is gone and still remembered.
    pub fn is_gone(&self, peer: &PublicKey) -> bool {
        self.peers.is_gone(peer)
    }

    /// Returns whether this node knows that it was revoked.
    pub(super) fn is_revoked(&self) -> bool {
        self.access.denies(&self.me)
    }

    /// Returns whether the network has a secret.
    pub(crate) fn is_private(&self) -> bool {
        self.peers.is_private
    }

    /// Records whether the join still waits for candidates from a bootstrap source.
    pub(crate) fn set_join_pending(&mut self, is_pending: bool) {
        self.out.changed |= self.peers.set_join_pending(is_pending);
        if is_pending {
            self.syncs.skip_next_gap();
        }
    }

    /// Records that this node has refused a neighbour at its limit, or is isolated and was refused
    /// by `node`.
    pub(crate) fn note_neighbour_limit(&mut self, node: PublicKey, now: Duration) {
        if node == self.me || self.is_isolated() {
            self.out.changed |= self.neighbours.on_limit(node, now);
        }
    }

    /// Returns whether `peer` has recently refused this node at its neighbour limit.
    pub(crate) fn was_refused_by(&self, peer: &PublicKey) -> bool {
        self.neighbours.limit() == Some(*peer)
    }
}

fn count_watched<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>) -> BTreeMap<IdPrefix, usize> {
    let mut counts = BTreeMap::new();
    for watcher in entries.flat_map(|it| it.watchers.unwrap_or_default().iter()) {
        *counts.entry(watcher).or_insert(0) += 1;
    }
    counts
}
