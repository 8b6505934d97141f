//! Who is there: the table of peers, and every decision about it.
//!
//! Sans-IO. [`Membership::handle`] takes an [`Event`] and the time, and returns [`Effect`]s for the
//! actor to perform. The same events at the same times give the same effects, whoever drives them:
//! the actor, a test or a simulation.
//!
//! Here are the state, what happens upon which event, what readers get to see, and how a peer is removed. Each module has
//! one decision:
//!
//! - `admission`: whether a statement is accepted, within the budgets of `accounts` and the memory of `tombstones`.
//! - `table`: the peers, and who goes when there is no room.
//! - `detection`, `suspicions`: who is dead. `presence`: who counts as there, and who is remembered.
//! - `dials`: who is dialled, and why. `syncs`, `anti_entropy`: whose table is asked for.
//! - `neighbours`: what follows when they come and go, and when an operator changes lists or names.
//! - `own`: what we say, when, and under which number. `duplicate`: what another node says in our name.
//! - `view`: what readers see, and why a peer is listed or isn't.

mod accounts;
mod admission;
mod anti_entropy;
mod detection;
mod dials;
mod duplicate;
mod event;
#[cfg(test)]
pub(crate) mod memo;
mod neighbours;
mod own;
mod presence;
mod refusals;
mod suspicions;
mod syncs;
mod table;
#[cfg(test)]
mod tests;
mod tombstones;
mod united;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use detection::CHECK_TIMEOUT;
pub(crate) use detection::{bits, spread};
pub use event::{Effect, Event, RemovalReason, SyncEnd, Verdict};
use id_client::AddressPolicy;
use id_proto::{
    PeerAnnouncement, SignedAnnouncement, Source, Statement, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl, SecretKey},
    limits::MAX_INTRODUCERS,
};
pub use own::OwnFacts;
pub use presence::stated;
pub use table::{Entry, Share};
pub use view::{Introducer, View};

use self::{
    accounts::{Accounts, Budget},
    dials::Dials,
    duplicate::Duplicates,
    neighbours::Joining,
    own::{AnnounceSchedule, Seq, sign, within_limits},
    presence::Presence,
    refusals::Refusals,
    suspicions::Suspicions,
    syncs::Syncs,
    table::Table,
    tombstones::{MAX_DEPARTED, Tombstones},
    view::{DialTimes, Knowledge},
};
pub(crate) use self::{
    dials::DialReason, event::Removal, own::floor_without_record, presence::REMEMBER_GONE,
    table::Dialled,
};
pub use self::{
    event::{MembershipConfig, Moment, Now},
    refusals::Refusal,
    view::Stats,
};
use crate::core::reconnect::{PartitionHealer, RetryPriority};
use crate::core::{access::AccessList, at_relays, event::PeerEvent, rate_limit::Bucket};

/// At how many relays a peer is looked for. Origin: twice as many as can be configured.
const MAX_RELAYS: usize = 8;

/// How a view differs from the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// In nothing.
    Nothing,
    /// In what was counted. Somebody who sends garbage causes it as often as they like.
    Counters,
    /// In who is there.
    Peers,
}

/// Dials of peers that are only said to be there.
#[derive(Debug)]
struct Verification {
    next: Duration,
    /// The introducer of the last one that was dialled.
    last_of: Option<PublicKey>,
}

/// The state of one node's view of its network.
#[derive(Debug)]
pub struct Membership {
    key: SecretKey,
    me: PublicKey,
    config: MembershipConfig,
    facts: OwnFacts,
    tags: Tags,
    /// The version of the network's keyring that it says it has.
    keyring: Option<u64>,
    own: SignedAnnouncement,
    seq: Seq,
    table: Table,
    tombstones: Tombstones,
    accounts: Accounts,
    /// Shared with views; a change copies it if one is held.
    refusals: Arc<Refusals>,
    configured: Arc<BTreeSet<PublicKey>>,
    /// Those of them that answer from another network.
    elsewhere: BTreeSet<PublicKey>,
    policy: Arc<AddressPolicy>,
    /// The relays that our own endpoint may use.
    relays: Vec<RelayUrl>,
    access: Arc<AccessList>,
    neighbours: BTreeSet<PublicKey>,
    /// Those of them that aren't heard.
    silent: BTreeSet<PublicKey>,
    /// When some of them announced that they are at other addresses.
    moved: BTreeMap<PublicKey, Duration>,
    /// Those whose connections lead to where they were.
    dead_links: Vec<PublicKey>,
    /// Peers that were ours, or are configured, and have answered from another network.
    found_elsewhere: Vec<EndpointAddr>,
    suspicions: Suspicions,
    presence: Presence,
    duplicates: Duplicates,
    last_death: Option<Duration>,
    orphan_checks: Bucket,
    /// The last peer that was dialled since nobody may be left who watches it.
    last_orphan: PublicKey,
    joining: Joining,
    dials: Dials,
    syncs: Syncs,
    healer: PartitionHealer,
    schedule: AnnounceSchedule,
    next_sweep: Duration,
    verification: Verification,
    /// What is to be done for the event that is being taken in.
    effects: Vec<Effect>,
    /// When something happened last.
    last_event: Duration,
    /// What happened to peers then.
    events: Vec<PeerEvent>,
    stats: Stats,
    /// The counters of the last view.
    shown: Stats,
    changed: bool,
    leaving: bool,
}

impl Membership {
    /// The membership of a node that knows nobody. `seq_floor` is the highest sequence number that
    /// an earlier run may have used.
    pub fn new(
        key: SecretKey,
        config: MembershipConfig,
        facts: OwnFacts,
        seq_floor: u64,
        now: Now,
    ) -> (Self, Vec<Effect>) {
        let mut effects = Vec::new();
        let mut seq = Seq::new(seq_floor);
        let me = key.public();
        let interval = within_limits(config.announce_interval);
        let said = (&facts, &Tags::default(), None);
        let own = sign(&key, &config, said, interval, seq.next(now, &mut effects), now);
        let mut table = Table::new(config.max_entries);
        config.configured.iter().for_each(|peer| table.protect(*peer));
        let membership = Self {
            me,
            key,
            facts,
            tags: Tags::default(),
            keyring: None,
            own,
            seq,
            table,
            tombstones: Tombstones::new(MAX_DEPARTED),
            accounts: Accounts::new(config.max_entries),
            refusals: Arc::default(),
            configured: Arc::new(config.configured.clone()),
            elsewhere: BTreeSet::new(),
            policy: Arc::new(config.address_policy.clone()),
            relays: Vec::new(),
            access: Arc::new(config.access.clone()),
            neighbours: BTreeSet::new(),
            silent: BTreeSet::new(),
            moved: BTreeMap::new(),
            dead_links: Vec::new(),
            found_elsewhere: Vec::new(),
            suspicions: Suspicions::default(),
            presence: Presence::new(),
            duplicates: Duplicates::new(now.mono),
            last_death: None,
            orphan_checks: Bucket::default(),
            last_orphan: me,
            joining: Joining::default(),
            dials: Dials::new(config.max_probes),
            syncs: Syncs::new(config.sync_gap, config.verify_gap.is_some()),
            healer: PartitionHealer::new(me),
            schedule: AnnounceSchedule::new(now),
            next_sweep: now.mono + config.sweep_interval(),
            verification: Verification { next: now.mono, last_of: None },
            effects: Vec::new(),
            last_event: now.mono,
            events: Vec::new(),
            stats: Stats::default(),
            shown: Stats::default(),
            changed: true,
            leaving: false,
            config,
        };
        (membership, effects)
    }

    /// Takes in one event. The effects are to be performed in their order.
    pub fn handle(&mut self, event: Event<'_>, now: Now) -> Vec<Effect> {
        self.take_in(event, now);
        self.take_effects()
    }

    pub(crate) fn take_in(&mut self, event: Event<'_>, now: Now) {
        self.last_event = now.mono;
        self.events.clear();
        match event {
            Event::Gossip { message, from } => self.on_gossip(message, from, now),
            Event::Told { item, by } => self.on_told(item, by, now),
            Event::Handed { signed, by } => self.on_handed(signed, by, now),
            Event::Synced { peer, end } => self.on_synced(peer, end, now),
            Event::Probed { peer, answer } => self.on_probed(peer, answer, now),
            Event::NeighbourUp(peer) => self.on_neighbour_up(peer, now),
            Event::NeighbourDown(peer) => self.on_neighbour_down(peer, now),
            Event::Lagged => self.on_lagged(),
            Event::OwnChanged(facts) => self.on_own_changed(facts, now),
            Event::PolicyChanged(policy) => self.on_policy_changed(policy),
            Event::AccessChanged(access) => self.on_access_changed(access, now),
            Event::ConfiguredChanged(peers) => self.on_configured_changed(peers),
            Event::Tick => {}
            Event::Leaving => self.leave(now),
        }
        self.run_due(now);
    }

    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Neighbours whose connections are to be given up, because they lead nowhere. Returned once.
    pub(crate) fn take_dead_links(&mut self) -> Vec<PublicKey> {
        std::mem::take(&mut self.dead_links)
    }

    /// The peers that have answered from another network since the last call. Their secret may have been replaced.
    pub(crate) fn take_found_elsewhere(&mut self) -> Vec<EndpointAddr> {
        std::mem::take(&mut self.found_elsewhere)
    }

    /// When [`Event::Tick`] is due, if nothing happens before.
    pub fn next_deadline(&self) -> Duration {
        let sweep = self.next_sweep;
        if self.leaving {
            return sweep;
        }
        let sync = self.syncs.due(&self.neighbours, &self.table);
        let verification = Some(self.verification.next).filter(|_| self.has_to_verify());
        let suspect = self.suspicions.due(self.table.len() + 1);
        let lost = self.healer.due().map(|due| due.max(self.dials.lost_until()));
        let others = [sync, lost, verification, suspect, self.presence.due()];
        let next = sweep.min(self.schedule.next_due());
        others.into_iter().flatten().fold(next, Duration::min)
    }

    /// What happened to peers by the last event that was taken in. Returned once.
    pub(crate) fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    /// How many peers the table holds.
    pub fn table_size(&self) -> usize {
        self.table.len()
    }

    /// Those who went without a goodbye, and may come back.
    pub fn lost(&self) -> impl Iterator<Item = &SignedAnnouncement> {
        self.healer.iter().map(|entry| &entry.announcement)
    }

    /// How [`Membership::view`] differs from the last one that was taken.
    pub fn news(&self) -> News {
        match (self.changed, self.stats == self.shown) {
            (true, _) => News::Peers,
            (false, false) => News::Counters,
            (false, true) => News::Nothing,
        }
    }

    /// An immutable copy of what there is to know. Cheap per entry: entries are shared.
    pub fn view(&mut self) -> View {
        self.changed = false;
        self.shown = self.stats.clone();
        View {
            own: self.own.clone(),
            entries: self.present().cloned().collect(),
            neighbours: self.neighbours.iter().copied().collect(),
            isolated: self.is_isolated(),
            n_unverified: self.n_unverified(),
            introducers: self.shares(),
            stats: self.stats.clone(),
            knowledge: self.knowledge(),
        }
    }

    fn knowledge(&mut self) -> Knowledge {
        Knowledge {
            suspicions: self.suspicions.counts,
            presence: self.shown_presence(),
            duplicate: self.duplicates.shown(self.last_event).cloned(),
            configured: self.configured.clone(),
            elsewhere: self.elsewhere.clone(),
            accounts: self.accounts.clone(),
            n_introducers: self.table.n_introducers(),
            tombstones: self.tombstones.show(self.last_event),
            missing: self.healer.missing().clone(),
            refusals: self.refusals.clone(),
            dials: DialTimes {
                under_way: self.dials.under_way().copied().collect(),
                next_sweep: self.next_sweep,
                sweep_interval: self.config.sweep_interval(),
                next_verification: self.config.verify_gap.map(|_| self.verification.next),
                policy: Some(self.policy.clone()),
            },
        }
    }

    /// What may be dialled of the addresses that the peer announces.
    pub fn dialable(&self, announcement: &PeerAnnouncement) -> EndpointAddr {
        self.policy.select(announcement.endpoint_addr())
    }

    /// Notes which relays our own endpoint may use, the first few of them.
    pub(crate) fn set_relays(&mut self, relays: Vec<RelayUrl>) {
        self.relays = relays.into_iter().take(MAX_RELAYS).collect();
    }

    /// Where to look for a peer that isn't heard, and was last said to be at `addr`.
    pub(crate) fn search_addr(&self, addr: EndpointAddr) -> EndpointAddr {
        at_relays(addr, &self.relays)
    }

    fn shares(&self) -> Vec<Introducer> {
        let shares = self.table.shares(MAX_INTRODUCERS).into_iter();
        let left = |share: Share| {
            let left = |budget| self.accounts.left(&share.introducer, budget, self.last_event);
            let (room, squeeze) = (left(Budget::Insert), left(Budget::Evict));
            Introducer { share, room, squeeze, dials: left(Budget::Dial) }
        };
        shares.map(left).collect()
    }

    fn on_lagged(&mut self) {
        self.stats.lagged += 1;
        self.syncs.want();
    }

    /// What was learned before may be dialled elsewhere now.
    fn on_policy_changed(&mut self, policy: AddressPolicy) {
        if *self.policy != policy {
            self.policy = Arc::new(policy);
            let entries = self.table.iter().cloned();
            self.effects.extend(entries.map(|entry| Effect::Learned { entry, is_new: false }));
        }
    }

    fn run_due(&mut self, now: Now) {
        if now.mono >= self.next_sweep {
            self.next_sweep = now.mono + self.config.sweep_interval();
            self.sweep(now);
        }
        self.observe_presence(now);
        self.decide(now);
        self.probe(now);
        // Another announcement would take the leave back.
        if self.leaving {
            return;
        }
        if self.schedule.is_due(now) {
            self.announce(now);
        } else if self.schedule.is_renewal_due(now) {
            self.refresh_local_record(now);
        }
        self.verify(now);
        self.sync(now);
        if now.mono >= self.dials.lost_until()
            && let Some(entry) = self.healer.start(self.table.len() + 1, now)
        {
            let addr = self.search_addr(self.dialable(&entry.announcement));
            self.dial(addr, DialReason::Lost, now.mono);
        }
    }

    /// Whether the rest of `by`'s answer is worth reading: not if it tells more than it has budget for, nor if it
    /// is asked no more.
    pub fn wants_more_of(&self, by: &PublicKey) -> bool {
        self.syncs.is_wanted(by)
    }

    /// Whether there is a topic to find neighbours in, and reason to.
    pub(crate) fn is_in_topic(&self) -> bool {
        self.config.gossip && !self.leaving
    }

    /// What was counted, by name.
    #[cfg(test)]
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let suspicions::Counts { raised, refuted } = self.suspicions.counts;
        let said = [("suspicions", raised), ("refutations", refuted)];
        let said = said.map(|(name, n)| (name.to_owned(), n));
        self.stats.counters().into_iter().chain(said).collect()
    }

    /// The neighbours in the topic.
    pub(crate) fn neighbours(&self) -> &BTreeSet<PublicKey> {
        &self.neighbours
    }

    /// What it says of itself.
    #[cfg(test)]
    pub(crate) fn own_announcement(&self) -> &SignedAnnouncement {
        &self.own
    }

    /// What it tells whoever asks.
    #[cfg(test)]
    pub(crate) fn to_wire(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = id_proto::PeerEntry<SignedAnnouncement>> + '_ {
        let own = id_proto::PeerEntry {
            announcement: self.own.clone(),
            age: Duration::ZERO,
            source: Source::Own,
            verified_age: None,
        };
        std::iter::once(own).chain(self.present().map(move |entry| entry.to_wire(now)))
    }

    /// Those peers of the table that aren't out of reach.
    fn present(&self) -> impl Iterator<Item = &Arc<Entry>> {
        let is_present = |entry: &&Arc<Entry>| !self.presence.is_out_of_reach(&entry.node_id());
        self.table.iter().filter(is_present)
    }

    /// How many of them never answered a dial of ours.
    fn n_unverified(&self) -> usize {
        match self.presence.is_anybody_out_of_reach() {
            true => self.present().filter(|entry| entry.verified.is_none()).count(),
            false => self.table.n_unverified(),
        }
    }

    /// Which version of the network's keyring a peer says that it has.
    #[cfg(test)]
    pub(crate) fn keyring_of(&self, peer: &PublicKey) -> Option<u64> {
        self.table.get(peer)?.announcement.keyring()
    }

    pub(crate) fn entry(&self, peer: &PublicKey) -> Option<&Entry> {
        self.table.get(peer).map(|entry| &**entry)
    }

    /// The peers of the table.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.table.iter()
    }

    /// Whether the peer answered a dial of ours at `now`, as a member of our network.
    pub(crate) fn was_answered(&self, peer: &PublicKey, now: Duration) -> bool {
        self.table.get(peer).is_some_and(|entry| entry.verified == Some(now))
    }

    /// Notes that a peer is in another part of the network, which is about to be ours: what it tells is
    /// news to our part.
    pub(crate) fn note_other_part(&mut self, peer: PublicKey, now: Now) {
        self.healer.returned(peer, now.mono);
        self.pass_on(peer, peer, now);
    }

    /// Looks for peers that an earlier run knew as for those that were lost.
    pub(crate) fn remember(&mut self, peers: Vec<SignedAnnouncement>, now: Now) {
        for peer in peers {
            let (id, heard) = (peer.node_id, Moment::before(now.mono, peer.lifetime()));
            if id != self.me && self.access.admits(&id) {
                let entry = Arc::new(Entry::new(peer, Source::Gossip, id, heard));
                self.lose(&entry, RetryPriority::Answered, now.mono, now);
            }
        }
    }

    /// Takes a peer out of the table: the one place that does. It is remembered, so that nothing old brings it back, and
    /// looked for if it may come back itself.
    fn remove(&mut self, peer: PublicKey, why: Removal, now: Now) {
        let Some(entry) = self.table.remove(&peer) else { return };
        self.suspicions.clear(&peer);
        self.changed = true;
        self.stats.count_removal(why);
        self.note_removed(&entry, why, now);
        self.effects.push(Effect::Forgotten { peer, reason: why.into() });
        match why {
            Removal::Evicted | Removal::Denied => return,
            Removal::Left { seq } => self.tombstones.remember(&entry, seq, why, now),
            _ => self.tombstones.remember(&entry, entry.announcement.seq, why, now),
        }
        if why == Removal::Suspected && self.neighbours.contains(&peer) {
            self.lose(&entry, RetryPriority::Neighbour, now.mono, now);
        } else if why.is_silence() && entry.verified.is_some() {
            // Whoever never answered may be made up, and isn't looked for.
            self.lose(&entry, RetryPriority::Answered, now.mono, now);
        }
    }

    /// Looks for the peer from `ask_from` on. Without gossip there is nothing that could be joined again.
    fn lose(&mut self, entry: &Arc<Entry>, priority: RetryPriority, ask_from: Duration, now: Now) {
        if self.config.gossip {
            self.healer.lose(entry, priority, ask_from, self.table.len() + 1, now.mono);
        }
    }
}
