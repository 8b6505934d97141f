//! The records of all peers, and the questions that they answer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use id_proto::{SignedLeave, iroh_base::PublicKey};

use super::{GonePeer, Record, RecordState, Redial};
use crate::core::membership::{Entry, Moment, Table};

/// The records by peer. One that [is blank](Record::is_blank) is not stored, so a large table of
/// healthy peers costs nothing here.
#[derive(Debug, Clone, Default)]
pub(in crate::core::membership) struct Records {
    map: BTreeMap<PublicKey, Record>,
    tally: Tally,
}

/// The numbers of records of each kind. Every input asks for some kinds, and usually there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Tally {
    states: [usize; RecordState::ALL.len()],
    suspects: usize,
    waits: usize,
    redials: usize,
    wanted: usize,
}

impl Tally {
    fn add(&mut self, record: &Record, n: isize) {
        for (count, applies) in [
            (&mut self.states[record.state() as usize], true),
            (&mut self.suspects, record.doubted_at().is_some()),
            (&mut self.waits, record.wait().is_some()),
            (&mut self.redials, record.redial().is_some()),
            (&mut self.wanted, record.recalls().is_wanted()),
        ] {
            *count = count.wrapping_add_signed(if applies { n } else { 0 });
        }
    }
}

impl Records {
    /// Replaces the record of a peer.
    pub(super) fn store(&mut self, peer: PublicKey, record: Record) {
        let old = if record.is_blank() {
            self.map.remove(&peer)
        } else {
            self.tally.add(&record, 1);
            self.map.insert(peer, record)
        };
        old.iter().for_each(|old| self.tally.add(old, -1));
    }

    /// Hides the peers whose entries `is_shown` rejects, in a view's copy of the records.
    pub(in crate::core::membership) fn conceal(
        self: &mut Arc<Self>,
        is_shown: impl Fn(&Entry) -> bool,
    ) {
        let hidden = self.map.iter().filter(|(_, it)| !is_shown(it.entry()));
        for (peer, record) in hidden.map(|(peer, it)| (*peer, it.concealed())).collect::<Vec<_>>() {
            Arc::make_mut(self).store(peer, record);
        }
    }

    pub(in crate::core::membership) fn get(&self, peer: &PublicKey) -> Option<&Record> {
        self.map.get(peer)
    }

    /// Returns the peer's record, if `selects` accepts its state.
    pub(in crate::core::membership) fn get_if(
        &self,
        peer: &PublicKey,
        selects: fn(RecordState) -> bool,
    ) -> Option<&Record> {
        self.get(peer).filter(|it| selects(it.state()))
    }

    /// Returns the number of stored records whose state `selects` accepts.
    pub(in crate::core::membership) fn count(&self, selects: fn(RecordState) -> bool) -> usize {
        let states = RecordState::ALL.into_iter().filter(|it| selects(*it));
        states.map(|it| self.tally.states[it as usize]).sum()
    }

    /// Returns the stored records whose state `selects` accepts, by id.
    pub(in crate::core::membership) fn select(
        &self,
        selects: fn(RecordState) -> bool,
    ) -> impl Iterator<Item = &Record> {
        self.map.values().filter(move |it| selects(it.state())).take(self.count(selects))
    }

    /// Returns the gone or retired peers whose state `selects` accepts, by id.
    pub(in crate::core::membership) fn absent(
        &self,
        selects: fn(RecordState) -> bool,
    ) -> impl Iterator<Item = GonePeer<'_>> {
        self.select(selects).filter_map(Record::absent)
    }

    /// Returns each suspect, and since when it is in doubt.
    pub(in crate::core::membership) fn suspects(
        &self,
    ) -> impl Iterator<Item = (&PublicKey, Moment)> {
        let suspects = self.map.iter().filter_map(|(peer, it)| Some((peer, it.doubted_at()?)));
        suspects.take(self.tally.suspects)
    }

    /// Returns the records that have a wait, which may have ended.
    pub(super) fn with_wait(&self) -> impl Iterator<Item = (&PublicKey, &Record)> {
        self.map.iter().filter(|(_, it)| it.wait().is_some()).take(self.tally.waits)
    }

    /// Returns the peers that have been missing since a restart or an isolation, and may still appear.
    pub(in crate::core::membership) fn awaited(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = &PublicKey> {
        let is_running = move |it: &Record| it.wait().is_some_and(|it| it.is_running(now));
        self.with_wait().filter(move |(_, it)| is_running(it)).map(|(peer, _)| peer)
    }

    /// Returns the peers that are redialled, including those that have left.
    pub(super) fn redialled(&self) -> impl Iterator<Item = (&Record, &Redial)> {
        self.map.values().filter_map(|it| Some((it, it.redial()?))).take(self.tally.redials)
    }

    pub(super) fn n_redialled(&self) -> usize {
        self.tally.redials
    }

    /// Returns the last entries of the peers that vanished without a leave, and are redialled.
    pub(in crate::core::membership) fn sought(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.redialled().filter(|(it, _)| it.search().is_some()).map(|(it, _)| it.entry())
    }

    /// Returns the lost peers that are due for a recall.
    pub(super) fn to_recall(&self) -> impl Iterator<Item = &Record> {
        self.map.values().filter(|it| it.recalls().is_wanted()).take(self.tally.wanted)
    }

    pub(super) fn n_to_recall(&self) -> usize {
        self.tally.wanted
    }

    pub(in crate::core::membership) fn is_suspect(&self, peer: &PublicKey) -> bool {
        self.tally.suspects > 0 && self.get(peer).is_some_and(|it| it.doubted_at().is_some())
    }

    fn n_out_of_reach(&self) -> usize {
        self.tally.states[RecordState::OutOfReach as usize]
    }

    pub(in crate::core::membership) fn has_out_of_reach(&self) -> bool {
        self.n_out_of_reach() > 0
    }

    pub(in crate::core::membership) fn is_out_of_reach(&self, peer: &PublicKey) -> bool {
        self.has_out_of_reach() && self.get_if(peer, |it| it == RecordState::OutOfReach).is_some()
    }

    pub(in crate::core::membership) fn is_gone(&self, peer: &PublicKey) -> bool {
        self.get_if(peer, RecordState::is_gone).is_some()
    }

    /// Returns whether the peer vanished without a leave, and is redialled.
    pub(in crate::core::membership) fn is_sought(&self, peer: &PublicKey) -> bool {
        self.get(peer).and_then(Record::search).is_some()
    }

    pub(in crate::core::membership) fn redial_of(&self, peer: &PublicKey) -> Option<&Redial> {
        self.get(peer)?.redial()
    }

    /// Returns the last entry of a peer that is redialled.
    pub(in crate::core::membership) fn entry_to_redial(&self, peer: &PublicKey) -> Option<&Entry> {
        self.get(peer).filter(|it| it.redial().is_some()).map(|it| &**it.entry())
    }

    /// Returns whether the peer was reported lost after `heard`.
    pub(in crate::core::membership) fn was_lost_after(
        &self,
        peer: &PublicKey,
        heard: Moment,
    ) -> bool {
        self.get_if(peer, |it| it == RecordState::Lost).is_some_and(|it| it.since() > heard)
    }

    /// Returns the last entry of a removed peer, or of a peer of an earlier run.
    pub(in crate::core::membership) fn last_entry(&self, peer: &PublicKey) -> Option<&Entry> {
        let record = self.get_if(peer, |it| it.is_departed() || it == RecordState::Undecided);
        record.map(|it| &**it.entry())
    }

    /// Returns the leave of a remembered peer, if it is newer than the announcement `seq`.
    pub(in crate::core::membership) fn leave_after(
        &self,
        peer: &PublicKey,
        seq: u64,
    ) -> Option<&SignedLeave> {
        self.get_if(peer, RecordState::is_excused)?.leave().filter(|leave| leave.seq > seq)
    }

    /// Returns the entries that are not out of reach.
    pub(in crate::core::membership) fn reachable<'a>(
        &self,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a Arc<Entry>> {
        table.iter().filter(|entry| !self.is_out_of_reach(&entry.announcement.node_id))
    }

    pub(in crate::core::membership) fn has_reachable(&self, table: &Table) -> bool {
        table.len() > self.n_out_of_reach()
    }

    /// Returns how many of the reachable entries are unverified.
    pub(in crate::core::membership) fn n_unverified(&self, table: &Table) -> usize {
        match self.has_out_of_reach() {
            true => self.reachable(table).filter(|entry| entry.verified.is_none()).count(),
            false => table.n_unverified(),
        }
    }

    /// Asserts that the tally is right, and that the records agree with the table.
    #[cfg(test)]
    pub(in crate::core::membership) fn check_invariants(&self, table: &Table) {
        let mut tally = Tally::default();
        for (peer, record) in &self.map {
            tally.add(record, 1);
            assert!(!record.is_blank() && record.entry().node_id() == *peer);
            assert_eq!(record.state().is_listed(), table.contains(peer), "{record:?}");
        }
        assert_eq!(tally, self.tally);
        assert!(tally.redials <= super::redial::MAX_LOST);
        let bounded = [RecordState::is_departed, RecordState::is_retired];
        assert!(bounded.into_iter().all(|it| self.count(it) <= super::retention::MAX_GONE));
    }
}
