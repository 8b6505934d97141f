//! One record for each known peer.
//!
//! A [`Record`] holds a peer's state, its leave and its deadlines. Only [`Record::apply`] changes
//! it, by a piece of [`Evidence`]. The events, the lists of present and gone peers, the redials, the
//! saved peers and the verdict on the list all derive from the records.
//!
//! | module | contents |
//! |---|---|
//! | `rules` | the states, the evidence, the transitions and their events |
//! | `record`, `records` | one record, and the queries over all |
//! | `join` | the evidence from this node's own isolations and first tables |
//! | `wait`, `witness` | how long a missing peer is awaited |
//! | `sites` | which peers do not depend on this hub |
//! | `retention` | how long, and how many, absent peers are remembered |
//! | `redial` | when a vanished peer is dialled |
//! | `recalls` | which lost peers are recalled, since they may have left |
//! | `newcomers` | which new identity replaces a gone one |
//! | `saved` | what the next run starts with |
//!
//! The table holds the announcements of the listed peers, and the tombstones guard against replays.
//! Each has its own bound against invented peers.

mod join;
mod newcomers;
mod recalls;
mod record;
mod records;
mod redial;
mod retention;
mod rules;
mod saved;
mod sites;
#[cfg(test)]
mod tests;
mod wait;
mod witness;

use std::{collections::BTreeSet, ops::Deref, sync::Arc, time::Duration};

use id_proto::{PeerEvent, PeerState, SignedLeave, iroh_base::PublicKey};

#[cfg(test)]
pub(super) use self::redial::MAX_LOST;
use self::{
    join::Join, newcomers::Newcomers, recalls::RecallRounds, retention::Retention, rules::Report,
};
pub use self::{
    record::GonePeer,
    saved::{SavedPeer, SavedState},
    sites::PeerIps,
};
pub(super) use self::{
    record::Record,
    records::Records,
    redial::{DueRedial, Loss, Redial, RetryPriority},
    rules::{Evidence, RecordState},
    wait::REUNION_TIME,
};
use super::{Entry, Moment, Now, Outbox, Table, TagState};
use crate::{AccessList, failure_detector::FailureTimeout};

/// The records of all known peers, and the sources of evidence that concern several of them.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Shared with views, and copied on write.
    records: Arc<Records>,
    join: Join,
    retention: Retention,
    rounds: RecallRounds,
    /// The peers that may replace a gone peer of the same name. It stays empty in a public network,
    /// where a stranger can announce any name.
    newcomers: Newcomers,
    /// When the last two missing peers returned, the earlier one first.
    returns: [Duration; 2],
    /// Empty unless this node is a hub.
    ips: PeerIps,
    /// Whether the network has a secret. Only then are unverified peers remembered, since strangers
    /// cannot invent them.
    pub(super) is_private: bool,
}

impl Deref for Peers {
    type Target = Records;

    fn deref(&self) -> &Records {
        &self.records
    }
}

/// A peer as applications last saw it.
#[derive(Debug)]
pub(super) struct Seen {
    state: RecordState,
    entry: Option<Arc<Entry>>,
}

impl Seen {
    pub(super) fn is_present(&self) -> bool {
        self.state.shown().is_some_and(PeerState::is_present)
    }

    pub(super) fn is_missing(&self) -> bool {
        self.state.is_missing()
    }
}

impl Peers {
    pub(super) fn snapshot(&self) -> Arc<Records> {
        self.records.clone()
    }

    /// Applies evidence that needs no entry of the table.
    pub(super) fn apply(&mut self, peer: &PublicKey, evidence: Evidence, now: Duration) {
        self.change(peer, None, evidence, now);
    }

    /// Applies evidence about a peer that is in the table with this entry, or just was.
    pub(super) fn apply_to_listed(
        &mut self,
        entry: &Arc<Entry>,
        evidence: Evidence,
        now: Duration,
    ) {
        self.change(&entry.node_id(), Some(entry), evidence, now);
    }

    /// Applies evidence to the peer's record, and stores the result.
    fn change(
        &mut self,
        peer: &PublicKey,
        listed: Option<&Arc<Entry>>,
        evidence: Evidence,
        now: Duration,
    ) {
        let stored = self.records.get(peer).cloned();
        let is_stored = stored.is_some();
        let mut record = match (stored, listed, &evidence) {
            (Some(record), ..) => record,
            (_, Some(entry), _) => Record::new(RecordState::Present, entry.clone()),
            (.., Evidence::Saved { entry, .. } | Evidence::Disappearance(entry, _)) => {
                Record::new(RecordState::Unknown, entry.clone())
            }
            _ => return,
        };
        record.apply(evidence, listed, now);
        if is_stored || !record.is_blank() {
            Arc::make_mut(&mut self.records).store(*peer, record);
        }
    }

    /// Returns the state of a peer, which is in the table if `is_listed`.
    fn state(&self, peer: &PublicKey, is_listed: bool) -> RecordState {
        let blank = if is_listed { RecordState::Present } else { RecordState::Unknown };
        self.get(peer).map_or(blank, Record::state)
    }

    fn ids(&self, selects: fn(RecordState) -> bool) -> Vec<PublicKey> {
        self.select(selects).map(|it| it.entry().node_id()).collect()
    }

    /// Returns the peer as applications last saw it. `fell_silent` is whether its tombstone says so,
    /// which is all that remains of a lost peer that is not remembered.
    pub(super) fn seen(&self, peer: &PublicKey, table: &Table, fell_silent: bool) -> Seen {
        let entry = table.get(peer).cloned();
        let state = match (entry.as_ref().map(|it| it.tags), self.state(peer, entry.is_some())) {
            (Some(TagState::Held { is_back: true }), _) => RecordState::Lost,
            (Some(TagState::Held { is_back: false }), _) => RecordState::Unknown,
            (_, RecordState::Unknown | RecordState::Replaced)
                if fell_silent || self.is_sought(peer) =>
            {
                RecordState::Lost
            }
            (_, state) => state,
        };
        Seen { state, entry }
    }

    /// Reports how a listed peer has changed since it was seen `before`.
    pub(super) fn report(
        &mut self,
        before: &Seen,
        entry: &Arc<Entry>,
        now: Duration,
        out: &mut Outbox,
    ) {
        self.apply_to_listed(entry, Evidence::Update, now);
        let state = self.state(&entry.node_id(), true);
        let peer = |state| entry.peer().in_state(state, None);
        out.emit(
            entry,
            before.state.reports(state).iter().filter_map(|report| match report {
                Report::Up => Some(PeerEvent::Up(peer(PeerState::Here))),
                Report::Back => Some(PeerEvent::Back(peer(PeerState::Here))),
                Report::Suspect => Some(PeerEvent::Suspect(peer(PeerState::Suspected))),
                Report::Lost | Report::Left => None,
            }),
        );
        let has_changed =
            before.entry.as_ref().is_some_and(|it| !it.looks_like(&entry.announcement));
        let shown = state.shown().filter(|_| before.is_present() && before.state == state);
        out.emit(entry, shown.filter(|_| has_changed).map(peer).map(PeerEvent::Changed));
    }

    /// Applies evidence that may end a peer's presence or explain its absence, and reports that.
    /// Returns whether there was an event.
    fn depart(
        &mut self,
        peer: &PublicKey,
        listed: Option<&Arc<Entry>>,
        evidence: Evidence,
        now: Now,
        out: &mut Outbox,
    ) -> bool {
        let before = self.state(peer, listed.is_some());
        self.change(peer, listed, evidence, now.mono);
        let reports = before.reports(self.state(peer, false));
        // An evicted peer has no record, and is reported like a lost one.
        let since = Moment::at(now.mono);
        let evicted =
            listed.map(|entry| GonePeer { entry, state: PeerState::Lost, since, seen: since });
        let Some(gone) = self.get(peer).and_then(Record::absent).or(evicted) else { return false };
        out.emit(
            gone.entry,
            reports.iter().filter_map(|report| match report {
                Report::Lost => Some(PeerEvent::Lost(gone.shown(now))),
                Report::Left => Some(PeerEvent::Left(gone.shown(now))),
                Report::Up | Report::Back | Report::Suspect => None,
            }),
        );
        out.changed = true;
        !reports.is_empty()
    }

    /// Records an accepted announcement, which has replaced `old` in the table.
    pub(super) fn on_announcement(&mut self, entry: &Entry, old: Option<&Entry>, now: Duration) {
        let peer = entry.node_id();
        match old {
            Some(old) if old.announcement.name != entry.announcement.name => {
                self.newcomers.remove(old);
            }
            None if self.last_entry(&peer).is_none() => self.on_newcomer(entry, now),
            _ => {}
        }
        if self.get_if(&peer, |it| it.is_departed() && it.is_missing()).is_some() {
            self.returns = [self.returns[1], now];
            self.on_return(&peer, now);
        }
        self.apply(&peer, Evidence::Announcement, now);
    }

    /// Records a new identity, which replaces the gone peers of its name.
    fn on_newcomer(&mut self, entry: &Entry, now: Duration) {
        let Some(name) = &entry.announcement.name else { return };
        if !self.is_private {
            return;
        }
        self.newcomers.insert(entry, self.has_ever_synced().then_some(now));
        let departed = self.select(RecordState::is_departed).map(Record::entry);
        let is_same = |other: &str| id_proto::is_same_name(other, name);
        let namesakes = departed.filter(|it| it.announcement.name.as_deref().is_some_and(is_same));
        for peer in namesakes.map(|it| it.node_id()).collect::<Vec<_>>() {
            self.apply(&peer, Evidence::Successor, now);
        }
    }

    /// Records the first suspicion of a peer, to which `timeout` applies.
    pub(super) fn on_suspicion(
        &mut self,
        entry: &Arc<Entry>,
        doubted_at: Duration,
        timeout: FailureTimeout,
        now: Duration,
    ) {
        if !self.is_out_of_reach(&entry.node_id()) {
            // With a longer timeout, more time has passed since the peer fell silent.
            let longer = timeout.step().saturating_sub(FailureTimeout::default().step()) * 3;
            self.newcomers.on_suspected(entry, doubted_at.saturating_sub(longer));
        }
        self.apply_to_listed(entry, Evidence::Suspicion(Moment::at(doubted_at.min(now))), now);
    }

    /// Reports and remembers a peer that was removed from `table` because of `evidence`.
    pub(super) fn on_removed(
        &mut self,
        entry: &Arc<Entry>,
        evidence: Evidence,
        table: &Table,
        now: Now,
        out: &mut Outbox,
    ) {
        let (peer, was_out_of_reach) = (entry.node_id(), self.is_out_of_reach(&entry.node_id()));
        self.newcomers.remove(entry);
        let is_reported = self.depart(&peer, Some(entry), evidence, now, out);
        let state = self.state(&peer, false);
        let has_left = state == RecordState::Left;
        let successor = self.newcomers.successor(entry, has_left, now.mono);
        if let Some(successor) = successor.filter(|_| has_left || state == RecordState::Lost) {
            // The successor was reported when it joined. Report it as back, or the last event for
            // this name would be the departure of its predecessor.
            let shown = table.get(&successor).filter(|_| !self.is_out_of_reach(&successor));
            if is_reported && let Some(entry) = shown {
                out.emit(entry, [PeerEvent::Back(entry.peer())]);
            }
            self.apply(&peer, Evidence::Successor, now.mono);
        }
        if !self.is_private && entry.verified.is_none() {
            self.apply(&peer, Evidence::Eviction, now.mono);
        }
        if was_out_of_reach || self.is_private && self.has_few_to_recall() {
            self.apply(&peer, Evidence::PossibleLeave, now.mono);
        }
        self.retain(&peer, now.mono);
    }

    /// Keeps the verified leave of a peer that is not in the table, and corrects the peer's state.
    pub(super) fn on_late_leave(&mut self, leave: SignedLeave, now: Now, out: &mut Outbox) {
        let peer = leave.node_id;
        out.changed |= self.get(&peer).is_some();
        self.depart(&peer, None, Evidence::Leave(leave), now, out);
        self.retain(&peer, now.mono);
    }

    /// Forgets the selected peers that are neither in the table nor revoked.
    pub(super) fn dismiss_absent(&mut self, selects: impl Fn(&Entry) -> bool, now: Duration) {
        let absent = self.select(|it| !it.is_listed() && it != RecordState::Revoked);
        let selected = absent.map(|it| it.entry()).filter(|it| selects(it)).map(|it| it.node_id());
        for peer in selected.collect::<Vec<_>>() {
            self.apply(&peer, Evidence::Dismissal, now);
            self.retain(&peer, now);
        }
    }

    /// Applies a change of the access lists to the peers that are not in the table. The nodes in
    /// `former` stay revoked.
    pub(super) fn on_access_changed(
        &mut self,
        old: &AccessList,
        new: &AccessList,
        former: &BTreeSet<PublicKey>,
        now: Duration,
    ) {
        for peer in self.ids(|it| !it.is_listed()) {
            let evidence = match self.state(&peer, false) == RecordState::Revoked {
                true if !new.admits(&peer) || old.admits(&peer) || former.contains(&peer) => {
                    continue;
                }
                false if new.admits(&peer) => continue,
                _ if new.denies(&peer) => Evidence::Revocation,
                _ => Evidence::Dismissal,
            };
            self.apply(&peer, evidence, now);
            self.retain(&peer, now);
        }
    }
}
