//! What readers see: an immutable copy of the membership.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    accounts::{Accounts, Budget},
    admission::author_rate,
    duplicate::Duplicate,
    event::{Removal, RemovalReason},
    presence::ShownPresence,
    refusals::{Refusal, Refusals, Refused},
    suspicions::Counts,
    table::{Dialled, Entry, Share},
    tombstones::{ShownTombstones, Tombstone},
};
use crate::core::reconnect::{LOST_FOR, Missing};
use id_client::AddressPolicy;
use id_proto::{
    AuthorBudget, Departed, Explanation, IntroducersReport, LastDial, LastRefusal, Lost, NextDial,
    PeerEntry, SignedAnnouncement, Source, Statement, Word, iroh_base::PublicKey,
};

/// The membership at one moment. Readers hold it as long as they like and never block the writer.
#[derive(Debug, Clone)]
pub struct View {
    /// The node's own newest announcement.
    pub own: SignedAnnouncement,
    /// The peers, by node id.
    pub entries: Vec<Arc<Entry>>,
    /// The neighbours in the gossip topic.
    pub neighbours: Vec<PublicKey>,
    /// Whether there is a topic, but no neighbour in it.
    pub isolated: bool,
    /// How many of the peers never answered our own dial.
    pub n_unverified: usize,
    /// Those who brought the most peers, the largest share first.
    pub introducers: Vec<Introducer>,
    /// What was counted so far.
    pub stats: Stats,
    /// What explanations are made of.
    pub(crate) knowledge: Knowledge,
}

/// An introducer's share of the table, and what it may still bring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Introducer {
    /// Its share.
    pub share: Share,
    /// How many peers that nobody verified it may add while the table has room.
    pub room: u32,
    /// How many it may add when the table has none, or it has filled its part.
    pub squeeze: u32,
    /// How many more dials on its word may fail.
    pub dials: u32,
}

/// How many peers our operator names to join through.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootstrapPeers {
    pub heard: u64,
    pub unheard: u64,
}

impl View {
    /// The node's own entry first, then the peers', as they are told to others at `now`.
    pub fn to_wire(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = PeerEntry<SignedAnnouncement>> + '_ {
        let entries = self.entries.iter().map(move |entry| entry.to_wire(now));
        std::iter::once(self.own_entry()).chain(entries)
    }

    /// How often this node told the network that a peer is silent, and how often others said so of it.
    #[doc(hidden)]
    pub fn suspicions(&self) -> (u64, u64) {
        let counts = self.knowledge.suspicions;
        (counts.raised, counts.refuted)
    }

    /// Whether the peer is in our part of the network, as far as this view tells: a neighbour, or somebody of
    /// whom the topic brings news as often as it promised.
    pub(crate) fn hears(&self, peer: &PublicKey, now: Duration) -> bool {
        self.neighbours.binary_search(peer).is_ok()
            || self.entry(peer).is_some_and(|entry| entry.is_relayed(now))
    }

    /// How many peers the node could reach now, as far as it knows: none, if it hears no neighbour; else those that
    /// didn't fail to answer its last dial.
    #[doc(hidden)]
    pub fn n_reachable(&self) -> usize {
        let may_answer = |entry: &&Arc<Entry>| entry.last_dial().is_none_or(|end| end.is_ok());
        if self.isolated { 0 } else { self.entries.iter().filter(may_answer).count() }
    }

    /// Of the peers that our operator names to join through, those that are in our part of the network, and those
    /// that aren't, or aren't there.
    #[doc(hidden)]
    pub fn bootstrap_peers(&self, now: Duration) -> BootstrapPeers {
        let mut peers = BootstrapPeers::default();
        for peer in self.knowledge.configured.iter().filter(|peer| **peer != self.own.node_id) {
            if self.hears(peer, now) { peers.heard += 1 } else { peers.unheard += 1 }
        }
        peers
    }

    /// Those whom our operator names to join through, and who answer from another network.
    pub(crate) fn elsewhere(&self) -> &BTreeSet<PublicKey> {
        &self.knowledge.elsewhere
    }

    /// Another node that has this one's identity, if one was heard within the hour.
    #[doc(hidden)]
    pub fn duplicate(&self) -> Option<&Duplicate> {
        self.knowledge.duplicate.as_ref()
    }

    pub(super) fn own_entry(&self) -> PeerEntry<SignedAnnouncement> {
        PeerEntry {
            announcement: self.own.clone(),
            age: Duration::ZERO,
            source: Source::Own,
            verified_age: None,
        }
    }
}

// What a view knows besides its entries, for those who ask why a peer is listed or isn't.

/// What a view knows besides its entries. Its parts are small, or shared with other views.
#[derive(Debug, Clone, Default)]
pub(crate) struct Knowledge {
    /// Those whom our operator names, and who answer from another network.
    pub(super) elsewhere: BTreeSet<PublicKey>,
    pub(super) configured: Arc<BTreeSet<PublicKey>>,
    pub(super) accounts: Accounts,
    pub(super) n_introducers: usize,
    pub(super) tombstones: ShownTombstones,
    pub(super) missing: BTreeMap<PublicKey, Missing>,
    pub(super) refusals: Arc<Refusals>,
    pub(super) dials: DialTimes,
    pub(crate) suspicions: Counts,
    pub(crate) presence: ShownPresence,
    /// Another node with this one's identity.
    pub(crate) duplicate: Option<Duplicate>,
}

/// Which dials are under way, and when the next ones come.
#[derive(Debug, Clone, Default)]
pub(super) struct DialTimes {
    pub(super) under_way: BTreeSet<PublicKey>,
    pub(super) next_sweep: Duration,
    pub(super) sweep_interval: Duration,
    /// When somebody may be verified next; `None` if nobody ever is.
    pub(super) next_verification: Option<Duration>,
    pub(super) policy: Option<Arc<AddressPolicy>>,
}

// What was counted since the start.

/// Counters of a membership; they only grow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Announcements of ours.
    pub announced: u64,
    /// Announcements of others that were believed.
    pub believed: u64,
    /// Tables that were asked for.
    pub syncs: u64,
    /// Times that gossip told us it had lost messages.
    pub lagged: u64,
    /// Probes that were answered.
    pub probes_answered: u64,
    /// Probes that were not.
    pub probes_failed: u64,
    /// Dials to find out whether a peer that we were only told of is there.
    pub verifications: u64,
    refused: [u64; Refusal::ALL.len()],
    removed: [u64; 5],
    removed_suspected: u64,
}

impl Stats {
    /// How many statements were refused for `reason`.
    pub fn refused(&self, reason: Refusal) -> u64 {
        self.refused[reason as usize]
    }

    /// How many peers were removed because they didn't refute that they are silent: several nodes had said so, or our own
    /// dial had confirmed it.
    pub fn removed_suspected(&self) -> u64 {
        self.removed_suspected
    }

    /// How many entries were removed for `reason`.
    pub fn removed(&self, reason: RemovalReason) -> u64 {
        self.removed[reason as usize]
    }

    /// Every counter by its stable name.
    pub fn counters(&self) -> Vec<(String, u64)> {
        let mut counters: Vec<_> = [
            ("announced", self.announced),
            ("believed", self.believed),
            ("syncs", self.syncs),
            ("lagged", self.lagged),
            ("probes_answered", self.probes_answered),
            ("probes_failed", self.probes_failed),
            ("verifications", self.verifications),
            ("removed_left", self.removed(RemovalReason::Left)),
            ("removed_probe_failed", self.removed(RemovalReason::ProbeFailed)),
            ("removed_suspected", self.removed_suspected),
            ("removed_evicted", self.removed(RemovalReason::Evicted)),
            ("removed_unasked", self.removed(RemovalReason::Unasked)),
            ("removed_denied", self.removed(RemovalReason::Denied)),
        ]
        .map(|(name, count)| (name.to_owned(), count))
        .into();
        let refused = Refusal::ALL.iter().map(|r| (r.as_str().to_owned(), self.refused(*r)));
        counters.extend(refused);
        counters
    }

    /// What both have counted.
    pub(crate) fn plus(mut self, other: &Self) -> Self {
        let own = [
            &mut self.announced,
            &mut self.believed,
            &mut self.syncs,
            &mut self.lagged,
            &mut self.probes_answered,
            &mut self.probes_failed,
            &mut self.verifications,
            &mut self.removed_suspected,
        ];
        let others = [
            other.announced,
            other.believed,
            other.syncs,
            other.lagged,
            other.probes_answered,
            other.probes_failed,
            other.verifications,
            other.removed_suspected,
        ];
        own.into_iter().zip(others).for_each(|(own, other)| *own += other);
        self.refused.iter_mut().zip(other.refused).for_each(|(own, other)| *own += other);
        self.removed.iter_mut().zip(other.removed).for_each(|(own, other)| *own += other);
        self
    }

    pub(super) fn count_refusal(&mut self, reason: Refusal) {
        self.refused[reason as usize] += 1;
    }

    pub(super) fn count_removal(&mut self, why: Removal) {
        match why {
            Removal::Suspected => self.removed_suspected += 1,
            why => self.removed[RemovalReason::from(why) as usize] += 1,
        }
    }
}

// Why a peer is in the table, or isn't: what a view can say of any one.

/// At which interval an author is taken to announce who isn't in the table. Origin: the default.
const USUAL_INTERVAL_SECS: u32 = 30;

impl View {
    /// Who brought the peers, as others are told it at `now`.
    pub fn introducers_report(&self, now: Duration) -> IntroducersReport {
        let listed = self.introducers.iter().map(|it| self.introducer(it.share, now));
        IntroducersReport {
            table_size: self.entries.len() as u64,
            n_introducers: self.knowledge.n_introducers as u64,
            introducers: listed.collect(),
        }
    }

    /// What is known of `peer`, and why it is in the table or isn't, as others are told it at `now`.
    pub fn explain(&self, peer: &PublicKey, now: Duration) -> Explanation<SignedAnnouncement> {
        let known = &self.knowledge;
        let entry = self.entry(peer);
        let missing = known.missing.get(peer).filter(|missing| {
            let is_silent = entry.is_none_or(|entry| entry.is_overdue(now));
            is_silent && now < missing.since + LOST_FOR
        });
        let gone = known.tombstones.get(peer).filter(|gone| now < gone.until);
        let refused = known.refusals.last(peer);
        Explanation {
            node_id: *peer,
            is_listed: entry.is_some() || *peer == self.own.node_id,
            entry: self.held(peer, entry, missing, now),
            is_neighbour: self.neighbours.contains(peer),
            is_configured: known.configured.contains(peer),
            introducer: self.introducer_of(peer, entry, refused, now),
            author_budget: author_budget(entry, gone, now),
            last_dial: last_dial(entry, missing, gone).map(|dialled| told_dial(dialled, now)),
            next_dial: self.next_dial(peer, entry, missing, now),
            last_refusal: refused.map(|refused| told_refusal(refused, now)),
            departed: gone.map(|gone| told_departed(gone, now)),
            lost: missing.map(|missing| Lost {
                age: now.saturating_sub(missing.since),
                given_up_in: (missing.since + LOST_FOR).saturating_sub(now),
            }),
        }
    }

    /// The peer's entry.
    pub fn entry(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        let index = self.entries.binary_search_by_key(peer, |entry| entry.node_id());
        index.ok().and_then(|index| self.entries.get(index))
    }

    fn held(
        &self,
        peer: &PublicKey,
        entry: Option<&Arc<Entry>>,
        missing: Option<&Missing>,
        now: Duration,
    ) -> Option<PeerEntry<SignedAnnouncement>> {
        if *peer == self.own.node_id {
            return Some(self.own_entry());
        }
        let held = entry.or_else(|| missing.map(|missing| &missing.entry));
        let held = held.or_else(|| self.gone_entry(peer));
        held.map(|entry| entry.to_wire(now))
    }

    /// Who brought the peer, or else what was refused of it; nobody, if it vouches for itself.
    fn introducer_of(
        &self,
        peer: &PublicKey,
        entry: Option<&Arc<Entry>>,
        refused: Option<Refused>,
        now: Duration,
    ) -> Option<id_proto::Introducer> {
        let brought = entry.map(|entry| entry.introducer);
        let by = match entry {
            Some(_) => brought,
            None => refused.and_then(|refused| refused.by),
        };
        let by = by.filter(|by| by != peer)?;
        Some(self.introducer(self.share_of(&by), now))
    }

    /// Reads every entry, if it isn't one of the largest.
    fn share_of(&self, introducer: &PublicKey) -> Share {
        let large = self.introducers.iter().find(|it| it.share.introducer == *introducer);
        large.map_or_else(|| self.counted_share_of(introducer), |it| it.share)
    }

    fn counted_share_of(&self, introducer: &PublicKey) -> Share {
        let brought = self.entries.iter().filter(|entry| entry.introducer == *introducer);
        Share {
            introducer: *introducer,
            n_entries: brought.clone().count(),
            n_unverified: brought.filter(|entry| entry.verified.is_none()).count(),
        }
    }

    fn introducer(&self, share: Share, now: Duration) -> id_proto::Introducer {
        let accounts = &self.knowledge.accounts;
        let left = |budget| accounts.left(&share.introducer, budget, now);
        id_proto::Introducer {
            node_id: share.introducer,
            is_neighbour: self.neighbours.contains(&share.introducer),
            n_entries: share.n_entries as u64,
            n_unverified: share.n_unverified as u64,
            quota: accounts.quota().into(),
            room: left(Budget::Insert),
            squeeze: left(Budget::Evict),
            dials: left(Budget::Dial),
        }
    }

    /// Who is isolated looks for the lost, and neither probes nor verifies anybody.
    fn next_dial(
        &self,
        peer: &PublicKey,
        entry: Option<&Arc<Entry>>,
        missing: Option<&Missing>,
        now: Duration,
    ) -> Option<NextDial> {
        let dials = &self.knowledge.dials;
        if dials.under_way.contains(peer) {
            return Some(NextDial { after: Duration::ZERO, why: word("under_way") });
        }
        let in_table = entry.filter(|_| !self.isolated);
        let candidates = [
            missing.map(|missing| (missing.ask_at, "lost")),
            in_table.map(|entry| (dials.probe_at(entry, now), "silent")),
            in_table.and_then(|entry| Some((dials.verification_at(entry)?, "verify"))),
        ];
        let first = candidates.into_iter().flatten().min_by_key(|(at, _)| *at);
        first.map(|(at, why)| NextDial { after: at.saturating_sub(now), why: word(why) })
    }
}

impl DialTimes {
    /// When the peer is probed at the earliest if it stays silent: at the first look for stale peers
    /// behind its staleness.
    fn probe_at(&self, entry: &Entry, now: Duration) -> Duration {
        let stale_at = (now + entry.announcement.lifetime()).saturating_sub(entry.heard.age(now));
        let last_sweep = self.next_sweep.saturating_sub(self.sweep_interval);
        if stale_at < last_sweep {
            // It waits for a slot, or for its introducer's word to be good again.
            return now;
        }
        let interval = self.sweep_interval.as_nanos().max(1);
        let n_sweeps = (stale_at - last_sweep).as_nanos() / interval + 1;
        last_sweep + self.sweep_interval * u32::try_from(n_sweeps).unwrap_or(u32::MAX)
    }

    /// When it may be dialled to verify it, if that is still to be done and can be.
    fn verification_at(&self, entry: &Entry) -> Option<Duration> {
        let next = self.next_verification.filter(|_| entry.verified.is_none())?;
        let policy = self.policy.as_ref()?;
        let can_be_dialled = entry.announcement.addrs.iter().any(|addr| policy.allows(addr));
        can_be_dialled.then(|| entry.verify_at.max(next))
    }
}

fn author_budget(
    entry: Option<&Arc<Entry>>,
    gone: Option<&Tombstone>,
    now: Duration,
) -> Option<AuthorBudget> {
    let of_entry = entry.map(|entry| (entry.author, entry.announcement.interval_secs));
    let of_gone = gone.map(|gone| (gone.author, USUAL_INTERVAL_SECS));
    let (bucket, interval_secs) = of_entry.or(of_gone)?;
    let rate = author_rate(interval_secs);
    Some(AuthorBudget { left: bucket.left(rate, now), next_in: bucket.next_in(rate, now) })
}

fn last_dial(
    entry: Option<&Arc<Entry>>,
    missing: Option<&Missing>,
    gone: Option<&Tombstone>,
) -> Option<Dialled> {
    let of_missing = missing.and_then(|missing| missing.last_dial.or(missing.entry.last_dial));
    let of_entry = entry.and_then(|entry| entry.last_dial);
    let of_gone = gone.and_then(|gone| gone.last_dial);
    [of_missing, of_entry, of_gone].into_iter().flatten().max_by_key(|dialled| dialled.at)
}

fn told_dial(dialled: Dialled, now: Duration) -> LastDial {
    LastDial { age: now.saturating_sub(dialled.at), end: word(dialled.end.as_str()) }
}

fn told_refusal(refused: Refused, now: Duration) -> LastRefusal {
    let age = now.saturating_sub(refused.at);
    LastRefusal { age, reason: word(refused.reason.as_str()), by: refused.by }
}

fn told_departed(gone: &Tombstone, now: Duration) -> Departed {
    Departed {
        age: now.saturating_sub(gone.at),
        reason: word(gone.reason.as_str()),
        seq: gone.seq,
        forgotten_in: gone.until.saturating_sub(now),
    }
}

fn word(text: &'static str) -> Word {
    Word::new(text).expect("our own words are words")
}
