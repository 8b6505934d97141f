//! The peers that a node passes on to its next run.

use std::{sync::Arc, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, Source};

use super::{Evidence, Peers, Record, RecordState};
use crate::membership::{Entry, Moment, Table};

/// Maximum number of unverified peers that are saved. Origin: they then take at most half of the
/// file's capacity.
const MAX_UNVERIFIED: usize = 1024;

/// The state in which a peer is saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedState {
    /// The peer was in the table.
    Present,
    /// The peer is listed in a public network, but a stranger could have invented it.
    Unverified,
    /// The peer was absent, in this state.
    Gone(PeerState),
}

/// A saved peer: its announcement, its state, and a time that refers to the start of that state.
pub type SavedPeer = (SignedAnnouncement, SavedState, Duration);

impl From<PeerState> for SavedState {
    fn from(state: PeerState) -> Self {
        if state.is_present() { Self::Present } else { Self::Gone(state) }
    }
}

impl SavedState {
    /// Returns the name under which the state is stored. A reader skips a name that it does not
    /// know.
    pub fn name(self) -> &'static str {
        match self {
            Self::Present => PeerState::Here.as_str(),
            Self::Unverified => "unverified",
            Self::Gone(state) => state.as_str(),
        }
    }

    /// Parses the result of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        let unverified = (name == Self::Unverified.name()).then_some(Self::Unverified);
        unverified.or_else(|| PeerState::from_name(name).map(Self::from))
    }

    /// Returns the state in which the next run begins.
    pub(super) fn restored(self) -> RecordState {
        match self {
            Self::Unverified => RecordState::Unverified,
            Self::Gone(PeerState::Lost) => RecordState::Lost,
            Self::Gone(PeerState::Replaced) => RecordState::Replaced,
            Self::Gone(PeerState::Left) => RecordState::Left,
            Self::Gone(PeerState::Revoked) => RecordState::Revoked,
            Self::Present | Self::Gone(_) => RecordState::Undecided,
        }
    }
}

impl Peers {
    /// Restores a peer of an earlier run, whose state has this `age`. A missing peer does not expire
    /// yet, because the retention may still be changed.
    pub(in crate::membership) fn restore(
        &mut self,
        (announcement, state, age): SavedPeer,
        now: Duration,
    ) {
        let (peer, since) = (announcement.node_id, Moment::before(now, age));
        let entry = Arc::new(Entry::new(announcement, Source::Gossip, peer, since));
        self.apply(&peer, Evidence::Saved { entry, state, since }, now);
        self.retain(&peer, now);
    }

    /// Returns the peers to persist for the next run, the most important first, with their states
    /// and the time since each went.
    pub(in crate::membership) fn to_save<'a>(
        &'a self,
        table: &'a Table,
        now: Duration,
    ) -> impl Iterator<Item = (&'a SignedAnnouncement, SavedState, Duration)> {
        let is_awaited = move |it: &Record| it.wait().is_some_and(|it| it.is_running(now));
        let absent = move |it: &'a Record| {
            // A loss is only presumed while the peer is awaited, so the next run must wait again.
            let state = it.state().shown().filter(|_| !is_awaited(it));
            let state = SavedState::Gone(state.unwrap_or(PeerState::OutOfReach));
            (&it.entry().announcement, state, it.since().age(now))
        };
        let is_trusted = |entry: &&Arc<Entry>| self.is_private || entry.verified.is_some();
        let listed = table.iter().filter(is_trusted).map(move |entry| {
            let out_of_reach = self.get_if(&entry.node_id(), RecordState::is_gone);
            out_of_reach.map_or((&entry.announcement, SavedState::Present, Duration::ZERO), absent)
        });
        let earlier =
            self.select(|it| it == RecordState::Unverified).filter(move |it| is_awaited(it));
        let unverified =
            table.iter().filter(move |it| !is_trusted(it)).chain(earlier.map(Record::entry));
        let unverified =
            unverified.map(|it| (&it.announcement, SavedState::Unverified, Duration::ZERO));
        let gone = self
            .select(RecordState::is_departed)
            .chain(self.select(|it| it == RecordState::Undecided));
        let retired = self.select(RecordState::is_retired).map(absent);
        gone.map(absent).chain(listed).chain(retired).chain(unverified.take(MAX_UNVERIFIED))
    }
}
