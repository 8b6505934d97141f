//! The records of all peers, and the questions that they answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{SignedLeave, iroh_base::PublicKey};

use super::{GonePeer, Record, RecordState, Redial};
use crate::membership::{Entry, Moment, Table};

/// The records by peer. One that [is blank](Record::is_blank) is not stored, so a large table of
/// healthy peers costs nothing here.
#[derive(Debug, Clone, Default)]
pub(in crate::membership) struct Records {
    map: BTreeMap<PublicKey, Record>,
    index: Index,
}

/// What the records imply, kept so that no question reads them all. An isolated node has a record
/// for each peer in its table, while the other kinds have much lower bounds, and are usually absent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Index {
    states: [usize; RecordState::ALL.len()],
    suspects: usize,
    waits: usize,
    wanted: usize,
    unlisted: BTreeSet<PublicKey>,
    redialled: BTreeSet<PublicKey>,
}

impl Index {
    /// Adds a record, or subtracts it.
    fn count(&mut self, peer: PublicKey, record: &Record, is_added: bool) {
        for (count, applies) in [
            (&mut self.states[record.state() as usize], true),
            (&mut self.suspects, record.doubted_at().is_some()),
            (&mut self.waits, record.wait().is_some()),
            (&mut self.wanted, record.recalls().is_wanted()),
        ] {
            let n = usize::from(applies);
            *count = if is_added { *count + n } else { *count - n };
        }
        for (set, applies) in [
            (&mut self.unlisted, !record.state().is_listed()),
            (&mut self.redialled, record.redial().is_some()),
        ] {
            if applies && is_added {
                set.insert(peer);
            } else if applies {
                set.remove(&peer);
            }
        }
    }
}

impl Records {
    /// Replaces the record of a peer.
    pub(super) fn store(&mut self, peer: PublicKey, record: Record) {
        self.map.remove(&peer).iter().for_each(|old| self.index.count(peer, old, false));
        if !record.is_blank() {
            self.index.count(peer, &record, true);
            self.map.insert(peer, record);
        }
    }

    pub(in crate::membership) fn get(&self, peer: &PublicKey) -> Option<&Record> {
        self.map.get(peer)
    }

    /// Returns the peer's record, if `selects` accepts its state.
    pub(in crate::membership) fn get_if(
        &self,
        peer: &PublicKey,
        selects: fn(RecordState) -> bool,
    ) -> Option<&Record> {
        self.get(peer).filter(|it| selects(it.state()))
    }

    /// Returns the number of stored records whose state `selects` accepts.
    pub(in crate::membership) fn count(&self, selects: fn(RecordState) -> bool) -> usize {
        let states = RecordState::ALL.into_iter().filter(|it| selects(*it));
        states.map(|it| self.index.states[it as usize]).sum()
    }

    /// Returns the stored records whose state `selects` accepts, by id.
    pub(in crate::membership) fn select(
        &self,
        selects: fn(RecordState) -> bool,
    ) -> impl Iterator<Item = &Record> {
        let is_needed = |it: RecordState| selects(it) && self.index.states[it as usize] > 0;
        let has_listed = RecordState::ALL.into_iter().any(|it| it.is_listed() && is_needed(it));
        let all = has_listed.then(|| self.map.values()).into_iter().flatten();
        let unlisted = (!has_listed).then_some(&self.index.unlisted).into_iter().flatten();
        let candidates = all.chain(unlisted.map(|peer| &self.map[peer]));
        candidates.filter(move |it| selects(it.state())).take(self.count(selects))
    }

    /// Returns the gone or retired peers whose state `selects` accepts, by id.
    pub(in crate::membership) fn absent(
        &self,
        selects: fn(RecordState) -> bool,
    ) -> impl Iterator<Item = GonePeer<'_>> {
        self.select(selects).filter_map(Record::absent)
    }

    /// Returns each suspect, and since when it is in doubt.
    pub(in crate::membership) fn suspects(&self) -> impl Iterator<Item = (&PublicKey, Moment)> {
        let suspects = self.map.iter().filter_map(|(peer, it)| Some((peer, it.doubted_at()?)));
        suspects.take(self.index.suspects)
    }

    /// Returns the records that have a wait, which may have ended.
    pub(super) fn with_wait(&self) -> impl Iterator<Item = (&PublicKey, &Record)> {
        self.map.iter().filter(|(_, it)| it.wait().is_some()).take(self.index.waits)
    }

    /// Returns the peers that have been missing since a restart or an isolation, and may still appear.
    pub(in crate::membership) fn awaited(&self, now: Duration) -> impl Iterator<Item = &PublicKey> {
        let is_running = move |it: &Record| it.wait().is_some_and(|it| it.is_running(now));
        self.with_wait().filter(move |(_, it)| is_running(it)).map(|(peer, _)| peer)
    }

    /// Returns the peers that are redialled, including those that have left.
    pub(super) fn redialled(&self) -> impl Iterator<Item = (&Record, &Redial)> {
        self.index
            .redialled
            .iter()
            .map(|peer| &self.map[peer])
            .filter_map(|it| Some((it, it.redial()?)))
    }

    pub(super) fn n_redialled(&self) -> usize {
        self.index.redialled.len()
    }

    /// Returns the last entries of the peers that vanished without a leave, and are redialled.
    pub(in crate::membership) fn sought(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.redialled().filter(|(it, _)| it.search().is_some()).map(|(it, _)| it.entry())
    }

    /// Returns the lost peers that are due for a recall.
    pub(super) fn to_recall(&self) -> impl Iterator<Item = &Record> {
        self.select(|it| it == RecordState::Lost)
            .filter(|it| it.recalls().is_wanted())
            .take(self.index.wanted)
    }

    pub(super) fn n_to_recall(&self) -> usize {
        self.index.wanted
    }

    pub(in crate::membership) fn is_suspect(&self, peer: &PublicKey) -> bool {
        self.index.suspects > 0 && self.get(peer).is_some_and(|it| it.doubted_at().is_some())
    }

    fn n_out_of_reach(&self) -> usize {
        self.index.states[RecordState::OutOfReach as usize]
    }

    pub(in crate::membership) fn has_out_of_reach(&self) -> bool {
        self.n_out_of_reach() > 0
    }

    pub(in crate::membership) fn is_out_of_reach(&self, peer: &PublicKey) -> bool {
        self.has_out_of_reach() && self.get_if(peer, |it| it == RecordState::OutOfReach).is_some()
    }

    pub(in crate::membership) fn is_gone(&self, peer: &PublicKey) -> bool {
        self.get_if(peer, RecordState::is_gone).is_some()
    }

    /// Returns whether the peer vanished without a leave, and is redialled.
    pub(in crate::membership) fn is_sought(&self, peer: &PublicKey) -> bool {
        self.get(peer).and_then(Record::search).is_some()
    }

    pub(in crate::membership) fn redial_of(&self, peer: &PublicKey) -> Option<&Redial> {
        self.get(peer)?.redial()
    }

    /// Returns the last entry of a peer that is redialled.
    pub(in crate::membership) fn entry_to_redial(&self, peer: &PublicKey) -> Option<&Entry> {
        self.get(peer).filter(|it| it.redial().is_some()).map(|it| &**it.entry())
    }

    /// Returns whether the peer was reported lost after `heard`.
    pub(in crate::membership) fn was_lost_after(&self, peer: &PublicKey, heard: Moment) -> bool {
        self.get_if(peer, |it| it == RecordState::Lost).is_some_and(|it| it.since() > heard)
    }

    /// Returns the last entry of a removed peer, or of a peer of an earlier run.
    pub(in crate::membership) fn last_entry(&self, peer: &PublicKey) -> Option<&Entry> {
        let record = self.get_if(peer, |it| it.is_departed() || it == RecordState::Undecided);
        record.map(|it| &**it.entry())
    }

    /// Returns the leave of a remembered peer, if it is newer than the announcement `seq`.
    pub(in crate::membership) fn leave_after(
        &self,
        peer: &PublicKey,
        seq: u64,
    ) -> Option<&SignedLeave> {
        self.get_if(peer, RecordState::is_excused)?.leave().filter(|leave| leave.seq > seq)
    }

    /// Returns the entries that are not out of reach.
    pub(in crate::membership) fn reachable<'a>(
        &self,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a Arc<Entry>> {
        table.iter().filter(|entry| !self.is_out_of_reach(&entry.announcement.node_id))
    }

    pub(in crate::membership) fn has_reachable(&self, table: &Table) -> bool {
        table.len() > self.n_out_of_reach()
    }

    /// Returns how many of the reachable entries are unverified.
    pub(in crate::membership) fn n_unverified(&self, table: &Table) -> usize {
        match self.has_out_of_reach() {
            true => self.reachable(table).filter(|entry| entry.verified.is_none()).count(),
            false => table.n_unverified(),
        }
    }

    /// Asserts that the index is right, and that the records agree with the table.
    #[cfg(test)]
    pub(in crate::membership) fn check_invariants(&self, table: &Table) {
        let mut index = Index::default();
        for (peer, record) in &self.map {
            index.count(*peer, record, true);
            assert!(!record.is_blank() && record.entry().node_id() == *peer);
            assert_eq!(record.state().is_listed(), table.contains(peer), "{record:?}");
        }
        assert_eq!(index, self.index);
        assert!(index.redialled.len() <= super::redial::MAX_LOST);
        let bounded = [RecordState::is_departed, RecordState::is_retired];
        assert!(bounded.into_iter().all(|it| self.count(it) <= super::retention::MAX_GONE));
    }
}
