//! Handlers for neighbour changes, new peers and configuration changes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{AddressPolicy, Source, iroh_base::PublicKey};

use super::{Entry, Membership, Now, Output, Removal, RetryPriority};
use crate::{
    AccessList, SecretRule, SecretRules,
    roster::ReservedNames,
    timings::{SECRET_CHANGE, SURGE},
};

impl Membership {
    pub(super) fn on_neighbour_up(&mut self, peer: PublicKey, now: Now) {
        // Ignore a denied peer. Its connection is being closed, or gossip has accepted it despite
        // the access list.
        if !self.access.admits(&peer) {
            return;
        }
        self.table.protect(peer);
        self.tags.on_neighbour_up(&peer);
        self.syncs.neighbour_up(now.mono);
        if !self.neighbours.hears_any() {
            self.neighbours.open_join_window(now.mono);
            self.announcer.on_first_neighbour(&peer, now);
            self.syncs.want();
        }
        self.on_restart_link(&peer, now.mono);
        // The peer's first announcement may arrive before this event.
        let is_new = self.table.get(&peer).is_some_and(|entry| {
            entry.is_self_introduced()
                && entry.heard.age(now.mono) < self.liveness.timeout().silence()
        });
        if self.liveness.is_challenged(&peer) || self.syncs.is_pending(&peer) {
            // The new link may lead to suspects that have not received the suspicions of them, so
            // recall all suspects.
            let suspects = self.peers.suspects().filter_map(|(it, _)| self.table.get(it));
            self.liveness.dispute_all(suspects, now.mono);
        }
        let is_missing = self.peers.is_sought(&peer) && !self.is_resuming();
        let is_unknown =
            !self.table.contains(&peer) && !self.tombstones.contains(&peer) && !is_missing;
        if (is_new || is_unknown) && self.is_large() && self.neighbours.hears_any() {
            // An unknown neighbour has usually just joined, and its table is a copy of this node's.
            // Wait for its digest before syncing.
            self.syncs.expect(peer, now.mono + 2 * SURGE.join);
        } else if is_new || !self.hears(&peer, now.mono) {
            self.syncs.want_from(peer, now.mono);
        }
        self.peers.on_found(&peer, now.mono);
        match self.announcer.forwarder() {
            Some(_) => self.liveness.on_urgent_change(),
            None => self.liveness.on_change(),
        }
        self.out.changed |= self.neighbours.insert(peer);
        self.on_sign_of_life(&peer);
    }

    pub(super) fn on_neighbour_down(&mut self, peer: PublicKey, now: Now) {
        if self.neighbours.answered_at(&peer).is_some() {
            self.out.push(Output::Connect(peer));
        }
        self.remove_neighbour(&peer);
        // The peer may just have other neighbours now, and then announces itself on schedule.
        if let Some(entry) = self.table.get(&peer).cloned() {
            self.begin_redials(&entry, true, RetryPriority::Neighbour, entry.overdue_at(now.mono));
        }
    }

    fn remove_neighbour(&mut self, peer: &PublicKey) {
        self.out.changed |= self.neighbours.remove(peer);
        self.liveness.on_change();
        self.liveness.detector.forget(peer);
        self.syncs.neighbour_down(peer);
        if !self.configured.contains(peer) {
            self.table.unprotect(peer);
        }
    }

    /// Handles a new peer from gossip.
    pub(super) fn on_new_peer(&mut self, now: Duration) {
        self.syncs.on_new_peer(now);
        if self.is_large() {
            self.syncs.surge.on_new_peer(self.table.len(), now);
        }
    }

    /// Reports all entries again, since their dialable addresses may have changed.
    pub(super) fn on_policy_changed(&mut self, policy: AddressPolicy) {
        if *self.policy != policy {
            self.policy = Arc::new(policy);
            let entries = self.table.iter().cloned();
            entries.for_each(|entry| self.out.push(Output::Learned { entry, is_new: false }));
        }
    }

    /// Applies the access list of a node that has one secret.
    pub(super) fn on_access_changed(&mut self, access: Arc<AccessList>, now: Now) {
        self.rules = SecretRules::only(self.tag(), access.clone()).into();
        if self.apply_access(access, &BTreeSet::new(), now) {
            self.syncs.want();
        }
    }

    /// Applies the access list that admits the most peers.
    ///
    /// Removes denied peers, and the entries that only they vouched for, since they may have been
    /// denied for inventing peers. The nodes in `former` stay revoked, even if `access` admits
    /// them.
    ///
    /// Returns whether a sync may now add peers: removed ones that other nodes also know, or newly
    /// admitted ones.
    pub(super) fn apply_access(
        &mut self,
        access: Arc<AccessList>,
        former: &BTreeSet<PublicKey>,
        now: Now,
    ) -> bool {
        if self.access == access {
            return false;
        }
        let old = std::mem::replace(&mut self.access, access);
        self.out.changed = true;
        let denied = self.neighbours().iter().filter(|it| !self.access.admits(it));
        let denied: Vec<_> = denied.copied().collect();
        denied.iter().for_each(|it| self.remove_neighbour(it));
        if !denied.is_empty() && self.is_private() && !self.is_revoked() {
            self.announcer.announce_in(SECRET_CHANGE.refute_after, now);
        }
        self.peers.end_redials(|peer| self.access.admits(peer), now.mono);
        if !self.is_revoked() {
            self.peers.on_access_changed(&old, &self.access, former, now.mono);
        }

        for entry in self.table.iter().cloned().collect::<Vec<_>>() {
            match self.access.admits(&entry.node_id()) {
                true => self.check_vouchers(&entry, now),
                false => self.remove(entry.node_id(), Removal::Denied, now),
            }
        }
        let access = self.access.clone();
        self.judge(now, |it, cx| it.void_denied_suspicions(&access, cx));
        // The first allow list needs no sync: it vouches for every peer that it admits, so none of
        // these was removed.
        old.allow.is_some() || self.access.allow.is_none()
    }

    /// Removes the peers that announce a name which the roster reserves for another.
    pub(crate) fn reserve_names(&mut self, names: ReservedNames, now: Now) {
        let unreserved = std::mem::take(&mut self.unreserved);
        let affected: Vec<_> = match names.extends(&self.names) {
            true => unreserved.iter().filter_map(|peer| self.table.get(peer)).cloned().collect(),
            false => self.table.iter().cloned().collect(),
        };
        self.names = names;
        for entry in affected {
            match self.names.permits(&entry.node_id(), entry.announcement.name.as_deref()) {
                true => self.note_name(&entry),
                false => self.remove(entry.node_id(), Removal::Denied, now),
            }
        }
    }

    /// Remembers a listed peer whose name the roster may yet reserve for another node.
    pub(super) fn note_name(&mut self, entry: &Entry) {
        if entry.announcement.name.as_ref().is_some_and(|it| self.names.may_be_added(it)) {
            self.unreserved.insert(entry.node_id());
        }
    }

    /// Removes an entry if only a denied peer vouches for it.
    fn check_vouchers(&mut self, entry: &Entry, now: Now) {
        let peer = entry.node_id();
        let is_responder_admitted = match entry.source {
            Source::Told(by) => self.access.admits(&by),
            _ => true,
        };
        let vouches = |it: &SecretRule| it.access.vouches_for(&peer);
        let is_certain = self.is_certain(entry) || self.rules.secrets().iter().any(vouches);
        match self.access.admits(&entry.introducer) && is_responder_admitted {
            true => {}
            false if is_certain => {
                self.table.update(&peer, |it| (it.introducer, it.source) = (peer, Source::Gossip));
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
