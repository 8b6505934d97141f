//! Recognises a machine that returns under its name with a new identity, as a pod does.
//!
//! A name alone proves nothing: two machines may share one, and the loss of either must show. A
//! peer succeeds another only if its identity is new and the two did not run side by side.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{iroh_base::PublicKey, name_key};

use crate::membership::Entry;

/// How long a crashed peer may seem alive after its successor has joined. Origin: neighbours
/// suspect it within 3 s.
const CRASH_OVERLAP: Duration = Duration::from_secs(5);
/// How long a peer may take to leave after its successor has joined. Origin: twice the grace period
/// of a rolling update in Kubernetes.
const LEAVE_OVERLAP: Duration = Duration::from_secs(60);

/// For each name, the live peer that last joined under it with a new identity.
#[derive(Debug, Default)]
pub(super) struct Newcomers(BTreeMap<String, Newcomer>);

#[derive(Debug)]
struct Newcomer {
    id: PublicKey,
    /// `None` if it was in the first table that this node read, and may have joined long ago.
    joined_at: Option<Duration>,
}

impl Newcomers {
    pub(super) fn insert(&mut self, entry: &Entry, joined_at: Option<Duration>) {
        if let Some(name) = &entry.announcement.name {
            self.0.insert(name_key(name), Newcomer { id: entry.node_id(), joined_at });
        }
    }

    /// Removes a peer that has gone or changed its name.
    pub(super) fn remove(&mut self, entry: &Entry) {
        if let Some(name) = &entry.announcement.name
            && self.0.get(&name_key(name)).is_some_and(|it| it.id == entry.node_id())
        {
            self.0.remove(&name_key(name));
        }
    }

    /// Returns whether a newcomer has the name of `entry`.
    pub(super) fn has_namesake(&self, entry: &Entry) -> bool {
        self.namesake(entry).is_some()
    }

    /// Records that `entry` was alive until about `now`, which may rule out its namesake.
    pub(super) fn on_suspected(&mut self, entry: &Entry, now: Duration) {
        let has_overlapped = |it: &Newcomer| it.joined_at.is_none_or(|at| now > at + CRASH_OVERLAP);
        if let Some(name) = &entry.announcement.name
            && self.namesake(entry).is_some_and(has_overlapped)
        {
            self.0.remove(&name_key(name));
        }
    }

    /// Returns the successor of a peer that has just gone.
    pub(super) fn successor(
        &self,
        entry: &Entry,
        has_left: bool,
        now: Duration,
    ) -> Option<PublicKey> {
        let newcomer = self.namesake(entry)?;
        let joined_for = now.saturating_sub(newcomer.joined_at?);
        let is_successor = match has_left {
            true => joined_for <= LEAVE_OVERLAP,
            false => joined_for <= entry.heard.age(now) + CRASH_OVERLAP,
        };
        is_successor.then_some(newcomer.id)
    }

    fn namesake(&self, entry: &Entry) -> Option<&Newcomer> {
        let name = entry.announcement.name.as_ref()?;
        self.0.get(&name_key(name)).filter(|it| it.id != entry.node_id())
    }
}
