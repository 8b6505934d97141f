//! The precedence between two claims about a peer's liveness, and the events that a change of its
//! record causes.

use std::time::Duration;

use id_proto::{NetworkTag, PeerState, iroh_base::PublicKey};

use crate::core::{
    Peer, PeerEvent,
    membership::{Membership, Refusal, Removal, TagState},
};

/// The liveness of a peer, in ascending precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core::membership) enum State {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// A claim about a peer. As in SWIM, section 4.2, the higher sequence number wins, and then the
/// worse state. Only the peer itself can sign a higher number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::core::membership) struct Record {
    pub(in crate::core::membership) seq: u64,
    pub(in crate::core::membership) state: State,
}

/// Whether a peer is added to the sizes and digests of its topics, or subtracted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::core::membership) enum Count {
    In,
    Out,
}

impl Membership {
    /// Returns this node's record of a peer. Present and removed peers are stored apart, because
    /// each kind has its own bound and order of eviction.
    pub(in crate::core::membership) fn record(&self, peer: &PublicKey) -> Option<Record> {
        let Some(entry) = self.table.get(peer) else {
            let gone = self.tombstones.get(peer)?;
            let has_left = matches!(gone.reason, Removal::Left { .. });
            let state = if has_left { State::Left } else { State::Dead };
            return Some(Record { seq: gone.seq, state });
        };
        let state = if self.suspicions.is_suspect(peer) { State::Suspect } else { State::Alive };
        Some(Record { seq: entry.announcement.seq, state })
    }

    /// Returns the sequence number of a peer that is in the table and not suspected.
    pub(in crate::core::membership) fn alive_seq(&self, peer: &PublicKey) -> Option<u64> {
        self.record(peer).filter(|it| it.state == State::Alive).map(|it| it.seq)
    }

    /// Checks that the peer's own statement with `seq` takes precedence over its record. For a
    /// listed peer, only the announcement in the same topic is compared, because earlier releases
    /// number the statements of each topic separately.
    pub(in crate::core::membership) fn check_precedence(
        &self,
        tag: NetworkTag,
        peer: &PublicKey,
        seq: u64,
    ) -> Result<(), Refusal> {
        match self.table.contains(peer) {
            true if self.entry_in(tag, peer).is_some_and(|it| it.announcement.seq >= seq) => {
                Err(Refusal::NotNewer)
            }
            false if self.tombstones.get(peer).is_some_and(|it| it.seq >= seq) => {
                Err(Refusal::Departed)
            }
            _ => Ok(()),
        }
    }

    /// Updates the size and the digest of each topic in which the peer has announced itself.
    pub(in crate::core::membership) fn count_in_topics(&mut self, peer: &PublicKey, count: Count) {
        let Some(entry) = self.table.get(peer) else { return };
        for topic in &mut self.topics {
            let held = if entry.tag() == topic.tag { Some(entry) } else { topic.copies.get(peer) };
            let Some(held) = held else { continue };
            let seq = Some(held.announcement.seq).filter(|_| !self.suspicions.is_suspect(peer));
            (topic.n_peers, topic.digest) = match count {
                Count::In => (topic.n_peers + 1, topic.digest.replace(peer, None, seq)),
                Count::Out => (topic.n_peers - 1, topic.digest.replace(peer, seq, None)),
            };
        }
    }

    /// Applies a change that leaves the peer in the table, and emits its events. Departures go
    /// through [`Self::remove`].
    pub(in crate::core::membership) fn transition(
        &mut self,
        peer: &PublicKey,
        change: impl FnOnce(&mut Self),
    ) {
        let before = self.shown(peer);
        let was_lost = before.is_none() && self.was_lost(peer);
        self.count_in_topics(peer, Count::Out);
        change(self);
        self.count_in_topics(peer, Count::In);
        if let Some(after) = self.shown(peer) {
            self.out.emit(PeerEvent::between(before.as_ref(), after, was_lost));
        }
        self.out.changed = true;
        // The scan for unwatched peers may wait for the end of a surge. It reads the whole table,
        // and during a surge a newcomer's announcement may arrive before those of its watchers.
        let can_wait = (before.is_none() || self.is_filling() && self.suspicions.n_suspects() == 0)
            && self.last_event < self.syncs.surge.until()
            && self.announcer.forwarder().is_none()
            && self.challenges.is_empty();
        self.challenges.scan_by(if can_wait { self.syncs.surge.until() } else { Duration::ZERO });
    }

    /// Returns the peer as applications see it, if they list it.
    fn shown(&self, peer: &PublicKey) -> Option<Peer> {
        let entry = self
            .table
            .get(peer)
            .filter(|it| !it.is_held() && !self.presence.is_out_of_reach(peer))?;
        let state =
            if self.suspicions.is_suspect(peer) { PeerState::Suspected } else { PeerState::Here };
        Some(Peer::new(entry.clone()).in_state(state, None))
    }

    /// Returns whether applications last saw the peer as lost.
    pub(in crate::core::membership) fn was_lost(&self, peer: &PublicKey) -> bool {
        match self.table.get(peer).map(|entry| entry.tags) {
            Some(TagState::Held { is_back }) => is_back,
            Some(_) => self.presence.is_out_of_reach(peer),
            None => self.healer.is_missing(peer) || self.tombstones.fell_silent(peer),
        }
    }
}
