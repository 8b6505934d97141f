//! Spreads changes of the roster over the gossip links. Sans-IO.
//!
//! After each change, a node sends its neighbours a [`RosterUpdate`] with its summary. Admission
//! records are included, in batches, so a join or a renewal opens no connection. Any other change
//! is only signalled, without delay, and the neighbour pulls it, because secrets are sent only in
//! responses to requests.
//!
//! If a neighbour's roster still differs after the batches, it is reported to the [`Schedule`]. A
//! neighbour gets its requests instead of updates until it has sent an update itself, so that a
//! late or lost greeting delays no revocation.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::{
    iroh_base::PublicKey,
    roster::{SignedRecord, Summary},
};
use serde::{Deserialize, Serialize};

use super::schedule::Schedule;
use crate::{Bucket, Rate, keyring::Secrets, roster::Roster, timings::ROSTER_SYNC};

/// Maximum number of records in an update. Origin: that many of the longest joins fit into a frame.
pub(crate) const MAX_RECORDS: usize = 14;
/// Maximum number of records that are queued for one neighbour. Origin: it holds ten joins a second
/// for two of the longest gaps between batches, and the resulting updates use half the burst of
/// [`VERIFICATION_RATE`].
const MAX_QUEUED: usize = 4 * MAX_RECORDS;
/// The number of batches that may be sent without a gap. Origin: an invitation and the join that
/// uses it should not be delayed.
const BATCH_BURST: u32 = 3;
/// The gap between batches is `ROSTER_SYNC.batch_gap` for each multiple of this many records in the
/// roster.
const RECORDS_PER_BATCH_GAP: u32 = 12;
/// The largest factor by which the size of the roster extends the gap between batches.
const MAX_BATCH_GAP_FACTOR: u32 = 4;

/// The rate at which a neighbour's updates are verified. Origin: it is twice the highest rate at
/// which batches are sent.
const VERIFICATION_RATE: Rate = Rate { burst: 8, gap: Duration::from_millis(250) };
/// If a neighbour has more records, and no new record arrives for this many gaps between batches,
/// the node pulls from it. Origin: a guess; the missing records usually arrive over other links.
const BATCH_GAPS_BEFORE_PULL: u32 = 2;
/// The number of this node's earlier summaries that are remembered. Origin: it covers the changes
/// of a few seconds while many nodes join.
const MAX_FORMER: usize = 32;

/// A message that reports the state of a node's roster and keyrings to a neighbour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterUpdate {
    pub(crate) kind: UpdateKind,
    pub(crate) summary: Summary,
    pub(crate) n_records: u32,
    /// The new admissions, unverified.
    pub(crate) records: Vec<Vec<u8>>,
}

impl RosterUpdate {
    /// Returns whether the update may be delayed, so that it can share a packet with other messages
    /// to the neighbour.
    pub(crate) fn can_wait(&self) -> bool {
        self.kind != UpdateKind::Partial && !self.records.is_empty()
    }
}

/// The action that an update requests from its receiver. The variants are serialized by position,
/// so new ones must be appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum UpdateKind {
    /// Merge the records. The updates of one batch together hold the whole change.
    Complete,
    /// Pull the change.
    Partial,
    /// Merge the records, and respond with an update: the sender does not know the receiver's
    /// state.
    Greeting,
}

#[derive(Debug, Default)]
pub(super) struct RosterLinks {
    links: BTreeMap<PublicKey, RosterLink>,
    /// The summary and the number of records at the last change.
    own: Option<(Summary, u32)>,
    changed_at: Duration,
    /// This node's earlier summaries, the newest first. A neighbour that reports one of them has
    /// nothing new.
    former: VecDeque<Summary>,
    batches: Bucket,
    /// When a difference last caused a pull.
    repaired_at: Duration,
}

#[derive(Debug, Default)]
struct RosterLink {
    /// Whether the neighbour has sent an update.
    has_updates: bool,
    greeted_at: Option<Duration>,
    /// Whether the neighbour was on the roster at the last change. Only then does it get records.
    is_listed: bool,
    /// The kind of the update that is waiting to be sent.
    pending: Option<UpdateKind>,
    /// Whether that update is sent at once instead of with the next batch.
    is_urgent: bool,
    records: Vec<SignedRecord>,
    /// The time for which the last `Sync` notice to this neighbour was scheduled, which may be in
    /// the future. Only neighbours that send no updates get notices.
    notice_at: Duration,
    verified: Bucket,
    /// The neighbour's last summary.
    reported: Option<Summary>,
    difference: Option<Difference>,
}

/// A neighbour's state that this node has never had.
#[derive(Debug)]
struct Difference {
    summary: Summary,
    n_records: u32,
    since: Duration,
    updated_at: Duration,
}

impl RosterLink {
    fn queue_update(&mut self, kind: UpdateKind, is_urgent: bool) {
        self.pending = self.pending.max(Some(kind));
        self.is_urgent |= is_urgent;
    }

    /// Takes the pending updates for this neighbour, and returns the kind and the records of each.
    fn take_pending(&mut self) -> Vec<(UpdateKind, Vec<Vec<u8>>)> {
        let is_urgent = std::mem::take(&mut self.is_urgent);
        let Some(mut kind) = self.pending.take() else { return Vec::new() };
        let records = if self.is_listed { std::mem::take(&mut self.records) } else { Vec::new() };
        // A neighbour does not report that it has caught up, so its outdated summary would cause a
        // needless pull. A greeting makes it respond with its new summary.
        if kind == UpdateKind::Complete && self.difference.is_some() && !records.is_empty() {
            kind = UpdateKind::Greeting;
        }
        let encode = |part: &[SignedRecord]| part.iter().map(|it| it.bytes().to_vec()).collect();
        let mut parts: Vec<Vec<_>> = records.chunks(MAX_RECORDS).map(encode).collect();
        // An update with records may be delayed to share a packet. An urgent greeting may signal a
        // revocation, so it is sent separately, without records.
        parts.extend((is_urgent && kind == UpdateKind::Greeting).then(Vec::new));
        let last = (kind, parts.pop().unwrap_or_default());
        parts.into_iter().map(|it| (UpdateKind::Complete, it)).chain([last]).collect()
    }

    fn greet(&mut self, now: Duration) {
        if self.greeted_at.is_none() {
            self.greeted_at = Some(now);
            self.queue_update(UpdateKind::Greeting, true);
            self.notice_at = now + ROSTER_SYNC.greeting;
        }
    }
}

impl RosterLinks {
    /// Records the current neighbours, and greets the new ones. A node with neither roster nor
    /// keyring sends nothing.
    pub(super) fn set_neighbours(
        &mut self,
        all: &[PublicKey],
        secrets: &Secrets,
        schedule: &mut Schedule,
        now: Duration,
    ) {
        self.own.get_or_insert_with(|| (secrets.summary(), n_records(secrets.roster())));
        self.links.retain(|peer, _| all.binary_search(peer).is_ok());
        let has_state = secrets.roster().is_some() || secrets.keyring().is_some();
        for peer in all {
            let link = self.links.entry(*peer).or_default();
            if has_state && link.greeted_at.is_none() {
                link.greet(now);
                schedule.pull(*peer, now + ROSTER_SYNC.greeting);
            }
        }
    }

    /// Returns whether `peer` is a neighbour that sends updates.
    pub(super) fn has_updates_of(&self, peer: &PublicKey) -> bool {
        self.links.get(peer).is_some_and(|it| it.has_updates)
    }

    /// Returns the neighbours whose last update had `summary`.
    pub(super) fn agreeing(&self, summary: Summary) -> impl Iterator<Item = &PublicKey> {
        self.links.iter().filter(move |(_, it)| it.reported == Some(summary)).map(|(peer, _)| peer)
    }

    /// Forgets the summaries that the neighbours have reported, since they may be outdated.
    pub(super) fn forget_reports(&mut self) {
        self.links.values_mut().for_each(|it| it.reported = None);
    }

    pub(super) fn has_updates(&self) -> bool {
        self.links.values().any(|it| it.has_updates)
    }

    /// Spreads a change, which came from `source` unless this node made it. `unix` is in seconds.
    pub(super) fn on_change(
        &mut self,
        source: Option<PublicKey>,
        secrets: &Secrets,
        schedule: &mut Schedule,
        (now, unix): (Duration, u64),
    ) {
        let own = secrets.summary();
        let before = self.own.replace((own, n_records(secrets.roster()))).map(|it| it.0);
        let admissions = before
            .filter(|it| (it.roster, it.keyrings) == (own.roster, own.keyrings))
            .and_then(|it| secrets.roster()?.admissions_since(it.records));
        self.former.truncate(MAX_FORMER - 1);
        before.into_iter().for_each(|summary| self.former.push_front(summary));
        self.changed_at = now;

        for (peer, link) in &mut self.links {
            let is_source = Some(*peer) == source;
            link.greet(now);
            link.difference.take_if(|it| it.summary == own);
            link.is_listed = secrets.is_listed(peer, unix);
            // A new member often has neighbours before its admission record has reached them.
            let is_new = link.greeted_at.is_some_and(|at| now < at + ROSTER_SYNC.admission);
            match &admissions {
                None => link.queue_update(UpdateKind::Partial, true),
                Some(_) if is_source && link.reported == Some(own) => {}
                Some(_) if is_source => link.queue_update(UpdateKind::Complete, false),
                Some(new)
                    if (link.is_listed || is_new)
                        && link.records.len() + new.len() <= MAX_QUEUED =>
                {
                    link.records.extend(new.iter().cloned());
                    if link.is_listed {
                        link.queue_update(UpdateKind::Complete, false);
                    }
                }
                // The neighbour has to pull instead: either its queue is full, or it is not on the
                // roster and must be authorized first.
                Some(_) => {
                    link.records.clear();
                    link.queue_update(UpdateKind::Partial, false);
                }
            }
            if !link.has_updates && !is_source {
                if link.notice_at < now {
                    link.notice_at = now.max(link.notice_at + ROSTER_SYNC.notice_gap);
                }
                schedule
                    .notify((*peer).into(), admissions.as_ref().map_or(now, |_| link.notice_at));
            }
        }
    }

    /// Queues an update that tells a neighbour to pull from this node. Returns `false` if the peer
    /// is not a neighbour that exchanges updates, and needs a `Sync` notice instead.
    pub(super) fn notify(&mut self, peer: &PublicKey) -> bool {
        let link = self.links.get_mut(peer).filter(|it| it.has_updates);
        link.map(|it| it.queue_update(UpdateKind::Partial, false)).is_some()
    }

    /// Handles a neighbour's update, and returns whether its records have changed the roster.
    pub(super) fn on_update(
        &mut self,
        peer: PublicKey,
        update: RosterUpdate,
        secrets: &mut Secrets,
        schedule: &mut Schedule,
        (now, unix): (Duration, u64),
    ) -> bool {
        // A revoked operator could deliver records that contest its removal.
        if secrets.is_revoked(&peer) {
            return false;
        }
        let RosterUpdate { kind, summary: theirs, n_records, records } = update;
        let link = self.links.entry(peer).or_default();
        if !std::mem::replace(&mut link.has_updates, true) {
            schedule.cancel(&peer);
        }
        link.reported = Some(theirs);
        // The neighbour may have missed this node's greeting.
        if kind == UpdateKind::Greeting || link.greeted_at.is_none() {
            link.queue_update(UpdateKind::Complete, true);
            link.greeted_at.get_or_insert(now);
        }
        let hashes: Vec<_> = records.iter().map(|it| SignedRecord::hash_of(it)).collect();
        link.records.retain(|it| !hashes.contains(&it.hash()));
        let has_changed = theirs.roster == secrets.summary().roster
            && !records.is_empty()
            && link.verified.take(VERIFICATION_RATE, now)
            && secrets.merge_admissions(&peer, &records, unix);
        let own = secrets.summary();
        if theirs == own {
            link.records.clear();
            link.pending.take_if(|it| *it == UpdateKind::Complete && !link.is_urgent);
        }
        let since = link.difference.take().map_or(now, |it| it.since);
        if theirs == own || self.former.contains(&theirs) {
            return has_changed;
        }
        if kind == UpdateKind::Partial
            || (theirs.roster, theirs.keyrings) != (own.roster, own.keyrings)
        {
            schedule.on_peer_summary(peer, [theirs, own], now);
        } else {
            link.difference =
                Some(Difference { summary: theirs, n_records, since, updated_at: now });
        }
        has_changed
    }

    /// Returns when [`Self::poll`] has work to do.
    pub(super) fn due(&self) -> Option<Duration> {
        let updates = self.links.values().filter_map(|it| self.update_due(it));
        updates.chain(self.links.values().filter_map(|it| self.repair_due(it))).min()
    }

    fn n_own_records(&self) -> u32 {
        self.own.map_or(0, |(_, n_records)| n_records)
    }

    fn batch_rate(&self) -> Rate {
        let gap = ROSTER_SYNC.batch_gap
            * (self.n_own_records() / RECORDS_PER_BATCH_GAP).clamp(1, MAX_BATCH_GAP_FACTOR);
        Rate { burst: BATCH_BURST, gap }
    }

    fn update_due(&self, link: &RosterLink) -> Option<Duration> {
        let batch_at = self.batches.next_in(self.batch_rate(), Duration::ZERO);
        link.pending.map(|_| if link.is_urgent { Duration::ZERO } else { batch_at })
    }

    fn repair_due(&self, link: &RosterLink) -> Option<Duration> {
        let (difference, (_, n_own)) = link.difference.as_ref().zip(self.own)?;
        // One pull usually removes the differences to all neighbours.
        let since = difference.since.max(self.repaired_at);
        let quiet_since = difference.updated_at.max(self.changed_at).max(since);
        let due = match difference.n_records > n_own {
            true => since.max(self.changed_at) + BATCH_GAPS_BEFORE_PULL * self.batch_rate().gap,
            false => quiet_since + ROSTER_SYNC.quiet,
        };
        Some(due.min(since + ROSTER_SYNC.max_pull_delay))
    }

    /// Queues a pull if a difference has lasted, and returns the updates to send now.
    pub(super) fn poll(
        &mut self,
        secrets: &Secrets,
        schedule: &mut Schedule,
        now: Duration,
    ) -> Vec<(PublicKey, RosterUpdate)> {
        if self.due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        let (summary, n_records) = (secrets.summary(), n_records(secrets.roster()));
        let is_due = |due: Option<Duration>| due.is_some_and(|at| now >= at);
        let lasting = self.links.iter().filter(|(_, it)| is_due(self.repair_due(it)));
        let oldest = lasting.min_by_key(|(_, it)| it.difference.as_ref().map(|it| it.since));
        if let Some(peer) = oldest.map(|(peer, _)| *peer)
            && let Some(theirs) = self.links.get_mut(&peer).and_then(|it| it.difference.take())
        {
            schedule.on_peer_summary(peer, [theirs.summary, summary], now);
            self.repaired_at = now;
        }
        let is_waiting = |it: &RosterLink| it.pending.is_some() && !it.is_urgent;
        let is_batch =
            self.links.values().any(is_waiting) && self.batches.take(self.batch_rate(), now);
        let mut updates = Vec::new();
        for (peer, link) in self.links.iter_mut().filter(|(_, it)| it.is_urgent || is_batch) {
            let parts = link.take_pending().into_iter().filter(|_| !secrets.is_revoked(peer));
            let update = |(kind, records)| RosterUpdate { kind, summary, n_records, records };
            updates.extend(parts.map(|it| (*peer, update(it))));
        }
        updates
    }
}

fn n_records(roster: Option<&Roster>) -> u32 {
    roster.map_or(0, |it| it.records().len() as u32)
}
