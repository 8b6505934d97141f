//! Neighbours in the gossip topic, as they come and go.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_client::FailKind;
use id_proto::{
    Source,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{
    Membership, Now, Removal,
    anti_entropy::Cause,
    table::{DialEnd, Entry},
};
use crate::core::access::AccessList;
use crate::core::reconnect::RetryPriority;

/// Fewer neighbours than this may all be bad ones, or the last ones before a cut. Origin: a guess;
/// HyParView keeps five.
pub(super) const FEW_NEIGHBOURS: usize = 3;

/// How long after its first neighbour has come a node takes [`MembershipConfig::max_joining`] peers on
/// one peer's word.
///
/// Origin: a table of 65,536 takes seconds; a neighbour may be as young as we are, and another one
/// be asked after it.
pub(super) const JOINING: Duration = Duration::from_secs(60);

/// After so many whole tables it takes no more. Origin: as many as neighbours that aren't few; who comes
/// later is compared with them, and may be there only because it saw us join.
pub(super) const JOINING_TABLES: usize = FEW_NEIGHBOURS;

/// Below this many peers, a network may still be forming. Origin: a guess at a site.
const SMALL_PART: usize = 32;

/// A node that has just come takes whole tables on one peer's word.
#[derive(Debug, Default)]
pub(super) struct Joining {
    pub(super) until: Duration,
    /// How many tables it takes yet.
    pub(super) n_tables: usize,
}

impl Membership {
    pub(super) fn on_neighbour_up(&mut self, peer: PublicKey, now: Now) {
        // Its connection is being closed, or gossip has it in spite of us.
        if !self.access.admits(&peer) {
            return;
        }
        self.table.protect(peer);
        let is_first = !self.hears_anybody();
        let is_settled = !is_first && now.mono >= self.joining.until;
        if is_first {
            self.joining.until = now.mono + JOINING;
            self.joining.n_tables = JOINING_TABLES;
            let knew_others = self.table.len() > 1;
            let cause = if knew_others { Cause::Deaths } else { Cause::Joined };
            self.syncs.begin(cause, now.mono);
        }
        let entry = self.table.get(&peer);
        let overdue = entry.is_some_and(|entry| entry.is_overdue(now.mono));
        // Its first announcement may come before we note that it is a neighbour.
        let is_stranger = entry.is_none_or(|entry| entry.is_its_own_word_only());
        if is_stranger && is_settled {
            // It may bring another part of the network, of which ours hasn't heard.
            self.healer.returned(peer, now.mono);
        }
        let is_back = self.healer.neighbour_up(&peer, overdue, now.mono);
        if is_back || is_stranger {
            self.syncs.want_from(peer);
        }
        self.changed |= self.neighbours.insert(peer);
        self.welcome_back(&peer);
        if is_first {
            self.suspect_the_silent(now);
        }
        self.schedule.on_neighbour_up(is_first, now);
    }

    pub(super) fn on_neighbour_down(&mut self, peer: PublicKey, now: Now) {
        self.remove_neighbour(&peer);
        // It may only have other neighbours now; then it is heard again within its interval.
        if let Some(entry) = self.table.get(&peer).cloned() {
            self.lose(&entry, RetryPriority::Neighbour, entry.overdue_at(now.mono), now);
        }
    }

    fn remove_neighbour(&mut self, peer: &PublicKey) {
        self.changed |= self.neighbours.remove(peer);
        self.silent.remove(peer);
        self.moved.remove(peer);
        self.syncs.neighbour_down(peer);
        if !self.configured.contains(peer) {
            self.table.unprotect(peer);
        }
    }

    /// Whether the node has just come, and has nobody to compare with.
    pub(super) fn is_joining(&self, now: Now) -> bool {
        self.joining.n_tables > 0 && now.mono < self.joining.until
    }

    /// Returns whether the node has just joined a small network, whose parts may still be merging. News in a
    /// table is then news to its other neighbours, too.
    pub(super) fn is_forming(&self, now: Now) -> bool {
        now.mono < self.joining.until && self.table.len() < SMALL_PART && self.syncs.compares()
    }

    /// Whether there is a topic, but no neighbour in it that is heard.
    pub fn is_isolated(&self) -> bool {
        self.config.gossip && !self.hears_anybody()
    }

    /// Whether there are fewer neighbours in the topic than there could be and should be.
    pub fn wants_neighbours(&self) -> bool {
        if !self.config.gossip || self.n_heard() >= FEW_NEIGHBOURS {
            return false;
        }
        let n_known = self.neighbours.iter().filter(|peer| self.table.contains(peer)).count();
        self.is_isolated() || self.table.len() > n_known
    }

    /// Returns whether the peer is in the table, and the peers that it knows are, too.
    pub(crate) fn is_listed(&self, peer: &PublicKey, now: Duration) -> bool {
        let is_known = self.table.contains(peer) && self.hears(peer, now);
        *peer == self.me || is_known && !self.syncs.is_pending(peer)
    }

    /// Whether the peer is in our part of the network: it is a neighbour, or the topic brings news of it as
    /// often as it promised.
    pub(crate) fn hears(&self, peer: &PublicKey, now: Duration) -> bool {
        *peer == self.me
            || self.neighbours.contains(peer)
            || self.table.get(peer).is_some_and(|entry| entry.is_relayed(now))
    }
}

// What a change of our operator's lists does to what is known.

impl Membership {
    /// Forgets whom the lists don't admit, and all that there was on their word alone: they may have
    /// been denied for making peers up. Others are asked for what else they know.
    pub(super) fn on_access_changed(&mut self, access: Arc<AccessList>, now: Now) {
        if self.access == access {
            return;
        }
        self.access = access;
        let denied = self.neighbours.iter().filter(|peer| !self.access.admits(peer)).copied();
        denied.collect::<Vec<_>>().iter().for_each(|peer| self.remove_neighbour(peer));
        self.healer.keep(|peer| self.access.admits(peer));
        self.presence.keep(|peer| self.access.admits(peer));
        for entry in self.table.iter().cloned().collect::<Vec<_>>() {
            self.apply_access(&entry, now);
        }
        self.syncs.want();
    }

    /// Removes an entry if the lists don't admit its peer, or if it is there on the word alone of somebody whom they don't.
    fn apply_access(&mut self, entry: &Entry, now: Now) {
        let peer = entry.node_id();
        let is_teller_admitted = match entry.source {
            Source::Told(by) => self.access.admits(&by),
            _ => true,
        };
        let is_certain = entry.verified.is_some()
            || self.table.is_protected(&peer)
            || self.access.vouches_for(&peer);
        match self.access.admits(&entry.introducer) && is_teller_admitted {
            _ if !self.access.admits(&peer) => self.remove(peer, Removal::Denied, now),
            true => {}
            false if is_certain => {
                self.changed = true;
                self.table.clear_introducer(&peer);
            }
            false => self.remove(peer, Removal::Denied, now),
        }
    }
}

// Whom an operator names to join through: nobody crowds them out of the table.

impl Membership {
    /// Protects those who are named now, and no longer those who were and are no neighbours.
    pub(super) fn on_configured_changed(&mut self, configured: BTreeSet<PublicKey>) {
        if *self.configured == configured {
            return;
        }
        let before = std::mem::replace(&mut self.configured, Arc::new(configured));
        self.configured.iter().for_each(|peer| self.table.protect(*peer));
        for peer in before.difference(&self.configured) {
            if !self.neighbours.contains(peer) {
                self.table.unprotect(peer);
            }
        }
        self.elsewhere.retain(|peer| self.configured.contains(peer));
        self.changed = true;
    }

    /// Whether our operator names the peer to join through.
    pub(crate) fn is_configured(&self, peer: &PublicKey) -> bool {
        self.configured.contains(peer)
    }

    /// Notes whether a peer that our operator names, or that was one of ours, is in our network at all, by how a dial of it
    /// ended.
    pub(super) fn note_network(&mut self, peer: PublicKey, end: Result<(), DialEnd>) {
        let is_elsewhere =
            matches!(end, Err(DialEnd::OtherNetwork | DialEnd::Failed(FailKind::NotMember)));
        if is_elsewhere {
            let missing = self.healer.missing().get(&peer).map(|missing| &missing.entry);
            let known = missing.or_else(|| self.table.get(&peer));
            let addr = known.map(|known| self.dialable(&known.announcement));
            let configured = || self.is_configured(&peer).then(|| EndpointAddr::new(peer));
            let found = addr.or_else(configured);
            self.found_elsewhere.retain(|found| found.id != peer);
            self.found_elsewhere.extend(found);
        }
        let has_changed = match (is_elsewhere, end.is_ok()) {
            (true, _) if self.is_configured(&peer) => self.elsewhere.insert(peer),
            (_, true) => self.elsewhere.remove(&peer),
            // It is known no better than before.
            _ => false,
        };
        self.changed |= has_changed;
    }
}
