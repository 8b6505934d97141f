//! The peers that a node passes on to its next run.

use std::{sync::Arc, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, Source};

use super::GonePeer;
use crate::core::membership::{Entry, Membership, Moment, Now};

/// The state under which an unverified peer of a public network is saved, since a stranger could
/// have invented it. The next run waits for such a peer, but never shows it as gone. The value is
/// only a marker: no other peer is saved in this state.
const UNVERIFIED: PeerState = PeerState::Suspected;
/// Maximum number of unverified peers that are saved. Origin: they then take at most half of the
/// file's capacity.
const MAX_UNVERIFIED: usize = 1024;

/// A peer of an earlier run: its announcement, its state, and the time since it went.
type KnownPeer = (SignedAnnouncement, PeerState, Duration);

impl GonePeer {
    fn from_known((announcement, state, age): KnownPeer, now: Duration) -> Self {
        let (id, since) = (announcement.node_id, Moment::before(now, age));
        Self::new(Arc::new(Entry::new(announcement, Source::Gossip, id, since)), state, since)
    }
}

impl Membership {
    /// Restores the peers of an earlier run. None expires yet, because the retention may still be
    /// changed.
    pub(crate) fn begin_with_known(&mut self, known: Vec<KnownPeer>, is_private: bool, now: Now) {
        self.presence.is_private = is_private;
        for peer in self.admitted(known, now.mono) {
            let id = peer.entry.node_id();
            if peer.state == UNVERIFIED {
                self.presence.reunion.insert(id, Some(peer.entry.announcement.clone()));
            } else if peer.state.is_present() || peer.state == PeerState::OutOfReach {
                self.presence.reunion.insert(id, None);
                Arc::make_mut(&mut self.presence.earlier).insert(id, peer);
            } else {
                self.presence.remember(peer, now.mono);
            }
        }
        self.resume_run(self.presence.earlier.len(), now);
    }

    fn admitted(&self, mut known: Vec<KnownPeer>, now: Duration) -> Vec<GonePeer> {
        known.retain(|(it, state, _)| {
            it.node_id != self.me
                && (*state == PeerState::Revoked || self.access.admits(&it.node_id))
        });
        known.into_iter().map(|it| GonePeer::from_known(it, now)).collect()
    }

    /// Returns the peers to persist for the next run, the most important first, with their states
    /// and the time since each went.
    pub(crate) fn known(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (&SignedAnnouncement, PeerState, Duration)> {
        let presence = &self.presence;
        let absent = presence.gone.values().chain(presence.earlier.values()).map(move |it| {
            // The loss is only presumed, so the next run must wait for the peer again.
            let is_awaited =
                it.state == PeerState::Lost && presence.reunion.awaits(&it.entry.node_id(), now);
            let state = if is_awaited { PeerState::OutOfReach } else { it.state };
            (&it.entry.announcement, state, it.since.age(now))
        });
        let is_trusted = |entry: &&Arc<Entry>| self.is_private() || entry.verified.is_some();
        let listed = self.table.iter().filter(is_trusted).map(move |entry| {
            let out_of_reach = presence.out_of_reach.get(&entry.node_id());
            let state = out_of_reach.map_or(PeerState::Here, |_| PeerState::OutOfReach);
            (&entry.announcement, state, out_of_reach.map_or(Duration::ZERO, |at| at.age(now)))
        });
        let retired = presence.retired.values();
        let retired = retired.map(move |it| (&it.entry.announcement, it.state, it.since.age(now)));
        let unverified = self.table.iter().filter(move |it| !is_trusted(it));
        let unverified =
            unverified.map(|it| &it.announcement).chain(presence.reunion.unverified(now));
        let unverified = unverified.take(MAX_UNVERIFIED).map(|it| (it, UNVERIFIED, Duration::ZERO));
        absent.chain(listed).chain(retired).chain(unverified)
    }
}
