//! The neighbours of one topic: which links are spare or slow, and which notices are due.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{ACTIVE_VIEW, MIN_NEIGHBOURS};
use crate::gossip::notice::{Degree, MAX_REFERRALS, Notice};

/// Maximum number of links that stay open because announcements name them. Origin: twice the mean.
const MAX_PINNED: usize = 8;

/// The neighbours in a topic: HyParView's active view, and the retained ones.
#[derive(Debug, Default)]
pub struct Neighbours(BTreeMap<PublicKey, Neighbour>);

#[derive(Debug, Default)]
struct Neighbour {
    since: Duration,
    /// Whether it is outside HyParView's active view.
    is_retained: bool,
    /// Whether an announcement names the link.
    is_pinned: bool,
    /// Whether the link runs through a relay, where a ping costs more than twice the bytes.
    is_relayed: bool,
    /// The degree that it reports. Stock iroh-gossip reports none.
    degree: Option<Degree>,
    sent_degree: Option<Degree>,
    sent_referral: Vec<PublicKey>,
    /// Whether it allows slow pings, and whether this node has allowed them.
    allows_slow: bool,
    sent_slow: bool,
}

impl Neighbour {
    fn is_dependent(&self) -> bool {
        self.degree == Some(Degree::Few)
    }
}

impl Neighbours {
    /// Returns whether `peer` is a neighbour.
    pub fn contains(&self, peer: &[u8; 32]) -> bool {
        self.0.contains_key(peer)
    }

    /// Returns the number of neighbours.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there is no neighbour.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the neighbours, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = PublicKey> {
        self.0.keys().copied()
    }

    /// Returns when `peer` became a neighbour.
    pub fn since(&self, peer: &PublicKey) -> Option<Duration> {
        self.0.get(peer).map(|it| it.since)
    }

    pub(super) fn newest(&self) -> Option<PublicKey> {
        self.0.iter().max_by_key(|(_, it)| it.since).map(|(peer, _)| *peer)
    }

    pub(super) fn is_retained(&self, peer: &PublicKey) -> bool {
        self.0.get(peer).is_some_and(|it| it.is_retained)
    }

    /// Records that `peer` has entered the active view. Returns whether it is a new neighbour.
    pub(super) fn activate(&mut self, peer: PublicKey, now: Duration) -> bool {
        let is_new = !self.0.contains_key(&peer);
        let new = || Neighbour { since: now, ..Neighbour::default() };
        self.0.entry(peer).or_insert_with(new).is_retained = false;
        is_new
    }

    /// Records that `peer` has left the active view, and stays a neighbour.
    pub(super) fn retain(&mut self, peer: &PublicKey) {
        if let Some(neighbour) = self.0.get_mut(peer) {
            neighbour.is_retained = true;
        }
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.0.remove(peer);
    }

    pub(super) fn pin(&mut self, peers: &[PublicKey]) {
        self.0.iter_mut().for_each(|(peer, it)| it.is_pinned = peers.contains(peer));
    }

    /// Records the neighbours whose links are relayed. Returns whether that has changed.
    pub(super) fn set_relayed(&mut self, peers: &[PublicKey]) -> bool {
        let changes = self.0.iter_mut().map(|(peer, it)| {
            std::mem::replace(&mut it.is_relayed, peers.contains(peer)) != it.is_relayed
        });
        changes.filter(|is_new| *is_new).count() > 0
    }

    /// Records the degree that `peer` reports. Returns whether it has changed.
    pub(super) fn set_degree(&mut self, peer: &PublicKey, degree: Degree) -> bool {
        self.0.get_mut(peer).is_some_and(|it| it.degree.replace(degree) != Some(degree))
    }

    /// Records whether `peer` allows slow pings.
    pub(super) fn set_pace(&mut self, peer: &PublicKey, is_slow: bool) {
        if let Some(neighbour) = self.0.get_mut(peer) {
            neighbour.allows_slow = is_slow;
        }
    }

    /// Returns whether both ends of the link to `peer` allow slow pings.
    pub fn is_slow(&self, peer: &PublicKey) -> bool {
        self.0.get(peer).is_some_and(|it| it.allows_slow && it.sent_slow)
    }

    /// Returns the notices that keep one neighbour watching this node at the full rate, or all if
    /// they are few, and records them as sent.
    ///
    /// The watcher has a direct link if possible, and the closest id. That distance is symmetric, so one
    /// link often serves both ends.
    pub(super) fn take_pace_notices(&mut self, me: &PublicKey) -> Vec<(PublicKey, Notice)> {
        let distance = |peer: &PublicKey| -> [u8; 32] {
            std::array::from_fn(|at| peer.as_bytes()[at] ^ me.as_bytes()[at])
        };
        // A neighbour that reports no degree may not detect failures at all.
        let watchers = self.0.iter().filter(|(_, it)| it.degree.is_some());
        let watcher = watchers.min_by_key(|(peer, it)| (it.is_relayed, distance(peer)));
        let watcher = watcher.map(|(peer, _)| *peer).filter(|_| self.len() > MIN_NEIGHBOURS);
        let mut notices = Vec::new();
        for (peer, it) in &mut self.0 {
            let is_slow = watcher.is_some_and(|watcher| watcher != *peer);
            if std::mem::replace(&mut it.sent_slow, is_slow) != is_slow {
                notices.push((*peer, Notice::Pace { is_slow }));
            }
        }
        notices
    }

    /// Returns the retained neighbours whose link neither end needs for its degree.
    ///
    /// Dependents lead nowhere else, so they don't count towards the neighbours that this node
    /// needs.
    pub(super) fn spare(&self) -> impl Iterator<Item = PublicKey> {
        let independent = self.0.iter().filter(|(_, it)| !it.is_dependent());
        let has_surplus = self.len() > ACTIVE_VIEW && independent.clone().count() > MIN_NEIGHBOURS;
        let keeps_pinned = independent.clone().filter(|(_, it)| it.is_pinned).count() <= MAX_PINNED;
        independent
            .filter(move |(_, it)| has_surplus && it.is_retained && !(it.is_pinned && keeps_pinned))
            .map(|(peer, _)| *peer)
    }

    /// Returns the notices that bring each neighbour up to date, and records them as sent.
    pub(super) fn take_notices(&mut self) -> Vec<(PublicKey, Notice)> {
        let degree = match self.len() {
            n if n <= MIN_NEIGHBOURS => Degree::Few,
            n if n <= ACTIVE_VIEW => Degree::Enough,
            _ => Degree::Hub,
        };
        let referral = if degree == Degree::Hub { self.best_connected() } else { Vec::new() };
        let mut notices = Vec::new();
        for (peer, it) in &mut self.0 {
            if it.sent_degree.replace(degree) != Some(degree) {
                notices.push((*peer, Notice::Degree(degree)));
            }
            if it.is_dependent() && !referral.is_empty() && it.sent_referral != referral {
                it.sent_referral.clone_from(&referral);
                notices.push((*peer, Notice::Referral(referral.clone())));
            }
        }
        notices
    }

    fn best_connected(&self) -> Vec<PublicKey> {
        let mut best: Vec<_> =
            self.0.iter().filter(|(_, it)| it.degree > Some(Degree::Few)).collect();
        best.sort_by_key(|(_, it)| (Reverse(it.degree), it.since));
        best.into_iter().take(MAX_REFERRALS).map(|(peer, _)| *peer).collect()
    }
}
