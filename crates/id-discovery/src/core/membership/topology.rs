//! Handlers for neighbour changes, finished syncs and configuration changes.

use std::{collections::BTreeSet, sync::Arc};

use id_client::AddressPolicy;
use id_proto::{GossipMessage, Source, iroh_base::PublicKey};

use super::{
    Effect, Entry, Membership, Now, Removal, RetryPriority, SyncEnd, anti_entropy::Cause,
    syncs::NEWCOMER,
};
use crate::core::{AccessList, roster::ReservedNames};

/// A network with fewer peers may still be forming. Origin: a guess at the size of one site.
const SMALL_NETWORK: usize = 32;

impl Membership {
    pub(super) fn on_neighbour_up(&mut self, peer: PublicKey, now: Now) {
        // The connection is being closed, or gossip has accepted the peer anyway.
        if !self.access.admits(&peer) {
            return;
        }
        self.table.protect(peer);
        self.tags.on_neighbour_up(&peer);
        let is_first = !self.neighbours.hears_any();
        let is_settled = !is_first && !self.neighbours.in_join_window(now.mono);
        if is_first {
            self.neighbours.open_join_window(peer, now.mono);
            let knew_others = self.table.len() > 1;
            let cause = if knew_others { Cause::Deaths } else { Cause::Joined };
            self.syncs.begin(cause, now.mono);
        }
        let entry = self.table.get(&peer);
        let overdue = entry.is_some_and(|entry| entry.is_overdue(now.mono));
        // The peer's first announcement may arrive before this event.
        let is_stranger = entry.is_none_or(|entry| entry.is_self_introduced());
        if is_stranger && is_settled {
            // The peer may connect this partition to an unknown one.
            self.healer.returned(peer, now.mono);
        }
        let is_back = self.healer.neighbour_up(&peer, overdue, now.mono);
        if is_back || is_stranger {
            self.syncs.want_from(peer);
        }
        self.out.changed |= self.neighbours.insert(peer);
        self.on_sign_of_life(&peer);
        self.announcer.on_neighbour_up(is_first, now);
    }

    pub(super) fn on_neighbour_down(&mut self, peer: PublicKey, now: Now) {
        self.remove_neighbour(&peer);
        // The peer may just have other neighbours now, and then announces itself on schedule.
        if let Some(entry) = self.table.get(&peer).cloned() {
            self.lose(&entry, RetryPriority::Neighbour, entry.overdue_at(now.mono), now);
        }
    }

    fn remove_neighbour(&mut self, peer: &PublicKey) {
        self.out.changed |= self.neighbours.remove(peer);
        self.detector.forget(peer);
        self.syncs.neighbour_down(peer);
        if !self.configured.contains(peer) {
            self.table.unprotect(peer);
        }
    }

    /// Returns whether the node has just joined a small network whose partitions may still be
    /// merging. New entries in a synced table are then new to its other neighbours too.
    pub(super) fn is_forming(&self, now: Now) -> bool {
        self.neighbours.in_join_window(now.mono)
            && self.table.len() < SMALL_NETWORK
            && self.syncs.compares()
    }

    pub(super) fn on_synced(&mut self, peer: PublicKey, end: SyncEnd, now: Now) {
        if let Some(mut unlisted) = self.syncs.ended(peer, end, self.table.len(), now) {
            if !self.checks.had_notable_death(2 * NEWCOMER, now.mono) {
                let age = |peer: &PublicKey| self.table.get(peer).map(|it| it.heard.age(now.mono));
                unlisted.retain(|peer| age(peer) >= Some(NEWCOMER));
            }
            let n_dials = self.syncs.set_unlisted(unlisted);
            self.dial_unlisted(n_dials, now);
        }
        self.healer.on_sync_ended(&peer);
        // The first table may come from a node that is still joining.
        let is_growing = (self.syncs.brought_news() || !self.has_synced()) && self.is_forming(now);
        if end == SyncEnd::Complete && !self.presence.has_ever_synced() && self.is_forming(now) {
            self.share_first_table(peer, now);
        }
        // This node dialled the peer, so the handshake verifies it.
        if end != SyncEnd::Failed {
            self.out.changed |= self.presence.on_synced();
        }
        if end == SyncEnd::Complete {
            self.neighbours.count_table();
            if is_growing || self.syncs.was_cut_short() && self.neighbours.is_joining(now.mono) {
                self.syncs.want();
            }
            self.mark_verified(peer, now);
        }
    }

    /// Rebroadcasts the first table, from `by`, unless that has introduced all other neighbours.
    ///
    /// A neighbour that it has not introduced is just as new, or in another partition. It has
    /// probably read this node's table before these entries arrived.
    fn share_first_table(&mut self, by: PublicKey, now: Now) {
        let is_told = |entry: &Entry| entry.source == Source::Told(by);
        let is_covered =
            |peer: &PublicKey| *peer == by || self.table.get(peer).is_some_and(|it| is_told(it));
        if self.neighbours().iter().all(is_covered) {
            return;
        }
        let told =
            self.table.iter().filter(|it| is_told(it) && self.hears(&it.node_id(), now.mono));
        let messages: Vec<_> = told.map(|it| GossipMessage::announce(&it.announcement)).collect();
        self.out.effects.extend(messages.into_iter().map(Effect::Broadcast));
    }

    /// Suspects and dials up to `n` peers that were missing from a neighbour's table.
    pub(super) fn dial_unlisted(&mut self, n: usize, now: Now) {
        let mut n_dialled = 0;
        while n_dialled < n
            && self.dials.has_slot()
            && let Some(peer) = self.syncs.pop_unlisted()
        {
            if self.suspect_and_dial(peer, now) {
                self.syncs.on_unlisted_dialled(peer);
                n_dialled += 1;
            }
        }
    }

    /// Reports all entries again, since their dialable addresses may have changed.
    pub(super) fn on_policy_changed(&mut self, policy: AddressPolicy) {
        if *self.policy != policy {
            self.policy = Arc::new(policy);
            let entries = self.table.iter().cloned();
            self.out.effects.extend(entries.map(|entry| Effect::Learned { entry, is_new: false }));
        }
    }

    /// Removes denied peers and the entries that only they vouched for, since they may have been
    /// denied for inventing peers. A sync then restores the entries that other peers know.
    pub(super) fn on_access_changed(&mut self, access: Arc<AccessList>, now: Now) {
        if self.access == access {
            return;
        }
        self.access = access;
        let denied = self.neighbours().iter().filter(|peer| !self.access.admits(peer)).copied();
        denied.collect::<Vec<_>>().iter().for_each(|peer| self.remove_neighbour(peer));
        self.healer.keep(|peer| self.access.admits(peer));
        self.presence.keep(|peer| self.access.admits(peer));
        for entry in self.table.iter().cloned().collect::<Vec<_>>() {
            self.apply_access(&entry, now);
        }
        self.syncs.want();
    }

    /// Removes the peers that announce a name which the roster reserves for another.
    pub(crate) fn reserve_names(&mut self, names: ReservedNames, now: Now) {
        let entries = self.table.iter().map(|entry| &entry.announcement);
        let impostors = entries.filter(|it| !names.permits(&it.node_id, it.name.as_deref()));
        let impostors: Vec<_> = impostors.map(|it| it.node_id).collect();
        impostors.into_iter().for_each(|peer| self.remove(peer, Removal::Denied, now));
        self.names = names;
    }

    /// Removes an entry if its peer is denied, or if only a denied peer vouches for it.
    fn apply_access(&mut self, entry: &Entry, now: Now) {
        let peer = entry.node_id();
        let is_responder_admitted = match entry.source {
            Source::Told(by) => self.access.admits(&by),
            _ => true,
        };
        let is_certain = entry.verified.is_some()
            || self.table.is_protected(&peer)
            || self.access.vouches_for(&peer);
        match self.access.admits(&entry.introducer) && is_responder_admitted {
            _ if !self.access.admits(&peer) => self.remove(peer, Removal::Denied, now),
            true => {}
            false if is_certain => {
                self.out.changed = true;
                self.table.clear_introducer(&peer);
            }
            false => self.remove(peer, Removal::Denied, now),
        }
    }

    /// Protects the configured peers from eviction, and unprotects former ones unless they are
    /// neighbours.
    pub(super) fn on_configured_changed(&mut self, peers: BTreeSet<PublicKey>) {
        let Some(dropped) = self.configured.replace(peers) else { return };
        self.configured.iter().for_each(|peer| self.table.protect(*peer));
        for peer in dropped.iter().filter(|peer| !self.neighbours.contains(peer)) {
            self.table.unprotect(peer);
        }
        self.out.changed = true;
    }
}
