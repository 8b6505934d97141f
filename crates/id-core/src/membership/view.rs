//! Immutable snapshots of a membership, and the explanations that are derived from them.
//!
//! `peers` reads the state of each peer from its record.

pub(super) mod peers;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    AddressPolicy, AuthorBudget, Departed, Explanation, IdRange, IntroducersReport, LastDial,
    LastRefusal, Lost, NetworkTag, NextDial, PeerEntry, SignedAnnouncement, Source, Statement,
    Word, iroh_base::PublicKey,
};

use super::{
    ConfiguredPeers, Entry, Share, Stats,
    liveness::suspicions::SuspicionCounts,
    peers::{Record, Records, Redial},
    table::{
        Dialled,
        budgets::{Budget, Budgets, author_rate},
        duplicate::Duplicate,
        refusals::{Refusal, Refusals, Refused},
        tombstones::{Tombstone, TombstoneSnapshot},
    },
    tags::TagSnapshot,
};
use crate::{SecretRules, timings::RECONNECT};

/// A snapshot of a membership. Readers may hold it for any time without blocking the writer.
#[derive(Debug, Clone)]
pub struct View {
    /// This node's newest announcement.
    pub own: SignedAnnouncement,
    /// The peers, sorted by node id.
    pub entries: Vec<Arc<Entry>>,
    /// The neighbours in the gossip topic.
    pub neighbours: Vec<PublicKey>,
    /// Whether gossip is on, but no neighbour is responsive.
    pub isolated: bool,
    /// The number of peers that never answered a dial by this node.
    pub n_unverified: usize,
    /// The introducers with the most entries, in descending order.
    pub introducers: Vec<Introducer>,
    /// The counters since the start.
    pub stats: Stats,
    /// The internal state that explanations need.
    pub knowledge: Knowledge,
}

/// An introducer's share of the table, and its remaining budgets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Introducer {
    /// Its share of the table.
    pub share: Share,
    /// How many more unverified peers it may add while the table has room.
    pub room: u32,
    /// How many more it may add once the table or its quota is full.
    pub squeeze: u32,
    /// How many more dials of its unverified peers may fail.
    pub dials: u32,
}

/// The numbers of configured bootstrap peers that are heard and unheard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootstrapPeers {
    pub heard: u64,
    pub unheard: u64,
}

impl View {
    /// Returns the rules of the served secrets.
    pub fn rules(&self) -> &SecretRules {
        &self.knowledge.rules
    }

    /// Returns whether the node uses or accepts the secret with this tag.
    pub fn accepts(&self, tag: NetworkTag) -> bool {
        self.rules().get(tag).map_or(tag == self.own.network_tag, |it| !it.is_removed)
    }

    /// Returns the view for the holders of one secret, in which this node's announcement has that
    /// secret's tag. Returns `None` if the node does not serve the secret.
    pub fn under(self: &Arc<Self>, tag: NetworkTag) -> Option<Arc<Self>> {
        if tag == self.own.network_tag {
            return Some(self.clone());
        }
        let own = self.knowledge.own_under.iter().find(|it| it.network_tag == tag)?.clone();
        Some(Arc::new(Self { own, ..Self::clone(self) }))
    }

    /// Returns this node's entry and then the peers' in wire form, with their ages at `now`.
    pub fn to_wire(&self, now: Duration) -> impl Iterator<Item = PeerEntry<SignedAnnouncement>> {
        let entries = self.entries.iter().map(move |entry| entry.to_wire(now));
        std::iter::once(own_entry(self.own.clone())).chain(entries)
    }

    /// Returns the same entries in the order of their ids, without cloning the announcements.
    pub fn to_sorted_wire(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = PeerEntry<&SignedAnnouncement>> + Send {
        let at = self.entries.partition_point(|it| it.announcement.node_id < self.own.node_id);
        let to_wire = move |nth: usize| {
            let entry = &self.entries[nth];
            entry.to_wire_with(&entry.announcement, now)
        };
        let after = (at..self.entries.len()).map(to_wire);
        (0..at).map(to_wire).chain([own_entry(&self.own)]).chain(after)
    }

    /// Returns the peers in `range`.
    pub fn entries_in(&self, range: IdRange) -> &[Arc<Entry>] {
        range.select(&self.entries, |entry| &entry.announcement.node_id)
    }

    /// Encodes the entries in `range`, this node's first. It is lazy and clones nothing, since
    /// there may be tens of thousands.
    pub fn encoded_entries(
        &self,
        range: IdRange,
        now: Duration,
    ) -> impl Iterator<Item = Vec<u8>> + '_ {
        self.to_borrowed_wire(range, now).map(|entry| entry.encode())
    }

    /// Returns the entries in `range` in wire form, this node's first.
    pub fn to_borrowed_wire(
        &self,
        range: IdRange,
        now: Duration,
    ) -> impl Iterator<Item = PeerEntry<&SignedAnnouncement>> + Send {
        let own = range.select(std::slice::from_ref(&self.own), |own| &own.node_id);
        let peers =
            self.entries_in(range).iter().map(move |it| it.to_wire_with(&it.announcement, now));
        own.iter().map(own_entry).chain(peers)
    }

    /// Returns how many suspicions this node has raised, and how many of itself it has refuted.
    #[doc(hidden)]
    pub fn suspicions(&self) -> (u64, u64) {
        let counts = self.knowledge.suspicions;
        (counts.raised, counts.refuted)
    }

    /// Returns whether the peer is in this partition: it is a neighbour, or gossip delivers its
    /// announcements on schedule.
    pub fn hears(&self, peer: &PublicKey, now: Duration) -> bool {
        self.neighbours.binary_search(peer).is_ok()
            || self.entry(peer).is_some_and(|entry| entry.is_relayed(now))
    }

    /// Returns the number of peers whose last dial did not fail, or zero if the node is isolated.
    #[doc(hidden)]
    pub fn n_reachable(&self) -> usize {
        let may_answer = |entry: &&Arc<Entry>| entry.last_dial().is_none_or(|end| end.is_ok());
        if self.isolated { 0 } else { self.entries.iter().filter(may_answer).count() }
    }

    /// Returns how many configured bootstrap peers are inside and outside this node's partition.
    #[doc(hidden)]
    pub fn bootstrap_peers(&self, now: Duration) -> BootstrapPeers {
        let mut peers = BootstrapPeers::default();
        for peer in self.configured() {
            if self.hears(peer, now) { peers.heard += 1 } else { peers.unheard += 1 }
        }
        peers
    }

    /// Returns whether the network has a secret.
    pub(crate) fn is_private(&self) -> bool {
        self.knowledge.is_private
    }

    /// Returns the configured bootstrap peers.
    pub(crate) fn configured(&self) -> impl Iterator<Item = &PublicKey> {
        self.knowledge.configured.iter().filter(|peer| **peer != self.own.node_id)
    }

    /// Returns whether the peer's last refused statement had a timestamp out of range.
    #[doc(hidden)]
    pub fn is_misdated(&self, peer: &PublicKey) -> bool {
        let last = self.knowledge.refusals.last(peer);
        last.is_some_and(|it| matches!(it.reason, Refusal::Expired | Refusal::FutureDated))
    }

    /// Returns the configured peers that answer from another network.
    pub fn elsewhere(&self) -> &BTreeSet<PublicKey> {
        self.knowledge.configured.elsewhere()
    }

    /// Returns another node with this node's key, if one was heard recently.
    #[doc(hidden)]
    pub fn duplicate(&self) -> Option<&Duplicate> {
        self.knowledge.duplicate.as_ref()
    }
}

/// The internal state in a view. Its parts are small, or shared with other views.
#[derive(Debug, Clone, Default)]
pub struct Knowledge {
    pub(super) is_private: bool,
    pub(super) rules: Arc<SecretRules>,
    /// This node's announcement under each served secret but the one in use.
    pub(super) own_under: Vec<SignedAnnouncement>,
    pub(super) configured: ConfiguredPeers,
    pub(super) budgets: Budgets,
    pub(super) n_introducers: usize,
    pub(super) tombstones: TombstoneSnapshot,
    pub(super) refusals: Arc<Refusals>,
    pub(super) dials: DialTimes,
    pub(crate) suspicions: SuspicionCounts,
    pub(super) records: Arc<Records>,
    /// Whether a table has arrived since the last isolation, and no other is needed.
    pub(super) has_joined: bool,
    pub(super) has_ever_synced: bool,
    pub(super) neighbour_limit: Option<PublicKey>,
    pub(super) tags: TagSnapshot,
    /// Another node with this node's key.
    pub(crate) duplicate: Option<Duplicate>,
}

/// The dials in flight, and the schedule of the next ones.
#[derive(Debug, Clone, Default)]
pub(super) struct DialTimes {
    pub(super) in_flight: BTreeSet<PublicKey>,
    pub(super) next_sweep: Duration,
    pub(super) sweep_interval: Duration,
    /// The earliest time of the next verification; `None` if none is planned.
    pub(super) next_verification: Option<Duration>,
    pub(super) policy: Option<Arc<AddressPolicy>>,
}

/// The announcement interval that is assumed for an author that is not in the table. Origin: this
/// is the default interval.
const USUAL_INTERVAL_SECS: u32 = 30;

impl View {
    /// Returns the report on introducers, with their budgets at `now`.
    pub fn introducers_report(&self, now: Duration) -> IntroducersReport {
        let listed = self.introducers.iter().map(|it| self.introducer(it.share, now));
        IntroducersReport {
            table_size: self.entries.len() as u64,
            n_introducers: self.knowledge.n_introducers as u64,
            introducers: listed.collect(),
        }
    }

    /// Explains why `peer` is or is not listed, with ages at `now`.
    pub fn explain(&self, peer: &PublicKey, now: Duration) -> Explanation<SignedAnnouncement> {
        let known = &self.knowledge;
        let entry = self.entry(peer);
        let record = known.records.get(peer);
        let missing = record.and_then(Record::search).filter(|missing| {
            let is_silent = entry.is_none_or(|entry| entry.is_overdue(now));
            is_silent && now < missing.since + RECONNECT.lost_for
        });
        let gone = known.tombstones.get(peer).filter(|gone| now < gone.until);
        let refused = known.refusals.last(peer);
        let own = (*peer == self.own.node_id).then(|| own_entry(self.own.clone()));
        let last =
            record.filter(|it| missing.is_some() || it.absent().is_some()).map(Record::entry);
        let held = entry.or(last);
        // Without an entry, the sender of the last refused statement stands in for the introducer.
        let by = entry.map(|it| it.introducer).or_else(|| refused?.by).filter(|by| by != peer);
        let of_lost = missing.and_then(|it| it.last_dial.or(last?.last_dial));
        let dials = [of_lost, entry.and_then(|it| it.last_dial), gone.and_then(|it| it.last_dial)];
        let last_dial = dials.into_iter().flatten().max_by_key(|it| it.at);
        Explanation {
            node_id: *peer,
            is_listed: entry.is_some() || own.is_some(),
            entry: own.or_else(|| held.map(|it| it.to_wire(now))),
            is_neighbour: self.neighbours.contains(peer),
            is_configured: known.configured.contains(peer),
            introducer: by.map(|by| self.introducer(self.share_of(&by), now)),
            author_budget: author_budget(known.is_private, entry, gone, now),
            last_dial: last_dial.map(|dialled| dial_to_wire(dialled, now)),
            next_dial: self.next_dial(peer, entry, missing, now),
            last_refusal: refused.map(|refused| refusal_to_wire(refused, now)),
            departed: gone.map(|gone| tombstone_to_wire(gone, now)),
            lost: missing.map(|missing| Lost {
                age: now.saturating_sub(missing.since),
                given_up_in: (missing.since + RECONNECT.lost_for).saturating_sub(now),
            }),
        }
    }

    /// Returns the peer's entry.
    pub fn entry(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        let index = self.entries.binary_search_by_key(peer, |entry| entry.node_id());
        index.ok().and_then(|index| self.entries.get(index))
    }

    /// Returns an introducer's share. Reads every entry, unless the share is among the largest.
    fn share_of(&self, introducer: &PublicKey) -> Share {
        let large = self.introducers.iter().find(|it| it.share.introducer == *introducer);
        if let Some(large) = large {
            return large.share;
        }
        let brought = self.entries.iter().filter(|entry| entry.introducer == *introducer);
        Share {
            introducer: *introducer,
            n_entries: brought.clone().count(),
            n_unverified: brought.filter(|entry| entry.verified.is_none()).count(),
        }
    }

    fn introducer(&self, share: Share, now: Duration) -> id_proto::Introducer {
        let budgets = &self.knowledge.budgets;
        let left = |budget| budgets.left(&share.introducer, budget, now);
        id_proto::Introducer {
            node_id: share.introducer,
            is_neighbour: self.neighbours.contains(&share.introducer),
            n_entries: share.n_entries as u64,
            n_unverified: share.n_unverified as u64,
            quota: budgets.quota().into(),
            room: left(Budget::Insert),
            squeeze: left(Budget::Evict),
            dials: left(Budget::Dial),
        }
    }

    /// Predicts the next dial of the peer. An isolated node redials lost peers, but neither probes
    /// nor verifies.
    fn next_dial(
        &self,
        peer: &PublicKey,
        entry: Option<&Arc<Entry>>,
        missing: Option<&Redial>,
        now: Duration,
    ) -> Option<NextDial> {
        let dials = &self.knowledge.dials;
        if dials.in_flight.contains(peer) {
            return Some(NextDial { after: Duration::ZERO, why: word("under_way") });
        }
        let in_table = entry.filter(|_| !self.isolated);
        let candidates = [
            missing.map(|missing| (missing.dial_at, "lost")),
            in_table.map(|entry| (dials.probe_at(entry, now), "silent")),
            in_table.and_then(|entry| Some((dials.verification_at(entry)?, "verify"))),
        ];
        let first = candidates.into_iter().flatten().min_by_key(|(at, _)| *at);
        first.map(|(at, why)| NextDial { after: at.saturating_sub(now), why: word(why) })
    }
}

impl DialTimes {
    /// Returns the earliest probe of a peer that stays silent: the first sweep after it becomes
    /// stale.
    fn probe_at(&self, entry: &Entry, now: Duration) -> Duration {
        let stale_at = (now + entry.announcement.lifetime()).saturating_sub(entry.heard.age(now));
        let last_sweep = self.next_sweep.saturating_sub(self.sweep_interval);
        if stale_at < last_sweep {
            // The peer is waiting for a slot or for its introducer's budget.
            return now;
        }
        let interval = self.sweep_interval.as_nanos().max(1);
        let n_sweeps = (stale_at - last_sweep).as_nanos() / interval + 1;
        last_sweep + self.sweep_interval * u32::try_from(n_sweeps).unwrap_or(u32::MAX)
    }

    /// Returns the earliest time to verify the peer, if it is unverified and has a dialable
    /// address.
    fn verification_at(&self, entry: &Entry) -> Option<Duration> {
        let next = self.next_verification.filter(|_| entry.verified.is_none())?;
        let policy = self.policy.as_ref()?;
        let can_be_dialled = entry.announcement.addrs.iter().any(|addr| policy.allows(addr));
        can_be_dialled.then(|| entry.verify_at.mono().max(next))
    }
}

fn own_entry<A>(announcement: A) -> PeerEntry<A> {
    PeerEntry { announcement, age: Duration::ZERO, source: Source::Own, verified_age: None }
}

fn author_budget(
    is_private: bool,
    entry: Option<&Arc<Entry>>,
    gone: Option<&Tombstone>,
    now: Duration,
) -> Option<AuthorBudget> {
    let of_entry = entry.map(|entry| (entry.author, entry.announcement.interval_secs));
    let of_gone = gone.map(|gone| (gone.author, USUAL_INTERVAL_SECS));
    let (bucket, interval_secs) = of_entry.or(of_gone)?;
    let rate = author_rate(is_private, interval_secs);
    Some(AuthorBudget { left: bucket.left(rate, now), next_in: bucket.next_in(rate, now) })
}

fn dial_to_wire(dialled: Dialled, now: Duration) -> LastDial {
    LastDial { age: dialled.at.age(now), end: word(dialled.end.as_str()) }
}

fn refusal_to_wire(refused: Refused, now: Duration) -> LastRefusal {
    let age = now.saturating_sub(refused.at);
    LastRefusal { age, reason: word(refused.reason.as_str()), by: refused.by }
}

fn tombstone_to_wire(gone: &Tombstone, now: Duration) -> Departed {
    Departed {
        age: now.saturating_sub(gone.at),
        reason: word(gone.reason.as_str()),
        seq: gone.seq,
        forgotten_in: gone.until.saturating_sub(now),
    }
}

fn word(text: &'static str) -> Word {
    Word::new(text).expect("built-in names are valid words")
}
