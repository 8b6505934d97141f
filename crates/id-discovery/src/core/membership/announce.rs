//! Signs this node's announcements, suspicions and leave.
//!
//! `schedule` decides when the next announcement is due, `seq` numbers it, and `jitter` keeps nodes
//! out of step.

pub(super) mod jitter;
pub(super) mod schedule;
pub(super) mod seq;

use std::{num::NonZeroU64, time::Duration};

use id_proto::{
    GossipMessage, Keyring, Leave, NetworkTag, PeerAnnouncement, Retraction, SignedAnnouncement,
    SignedLeave, SignedRetraction, SignedSuspicion, Statement, Suspicion, Tags, Watchers,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
    limits,
};

use self::{schedule::AnnounceSchedule, seq::Seq};
use super::{
    Effect, Event, Membership, MembershipConfig, Now, Outbox, Table,
    table::duplicate::{Duplicates, Response},
};
use crate::core::{failure_detector::FailureTimeout, scale::JOIN_TIME};

/// The fewest and most announcements of which one is periodic; the others report a change. Origin:
/// in a small network, periodic ones reveal partitions soon. In a large one they would be most of
/// the traffic, and anti-entropy repairs tables at less cost.
const MIN_HEARTBEATS: u64 = 2;
const MAX_HEARTBEATS: u64 = 16;
/// Between these limits, that number grows by one for this many peers. Origin: periodic
/// announcements then cost 30 nodes 180 B/s each, and 100 nodes 60 B/s.
const PEERS_PER_HEARTBEAT: u64 = 4;
/// The number of peers from which it grows. Origin: up to here, the default interval is about as long.
const GROWS_FROM: u64 = 16;

/// The announced properties of a node that may change while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnFacts {
    /// The node's name. More than [`limits::MAX_NAME_LEN`] bytes cause a panic.
    pub name: Option<String>,
    /// The number of blobs that the node holds.
    pub blob_count: u64,
    /// The node's addresses, most useful first. Addresses that do not fit are omitted.
    pub addrs: Vec<TransportAddr>,
}

/// The neighbours that a broadcast would reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    Nobody,
    /// None responds. This node may be receiving nothing, and must not seem alive then.
    Silent,
    Responsive,
}

/// The source of all statements that this node signs.
#[derive(Debug)]
pub(super) struct Announcer {
    signer: Signer,
    min_interval: Duration,
    max_received_per_sec: NonZeroU64,
    /// The current announcement.
    own: SignedAnnouncement,
    /// The announcement that peers hold. `own` is newer while a change waits for the rate limit.
    last_broadcast: SignedAnnouncement,
    /// The watchers in `last_broadcast`, which each poll of the links needs.
    named: Option<Watchers>,
    /// The peers that a takeover awaits. They count for the interval, or all of them would repeat
    /// their announcements at that of an empty network.
    pub(super) n_expected: usize,
    seq: Seq,
    schedule: AnnounceSchedule,
    pub(super) duplicates: Duplicates,
    /// Whether an announcement was withheld from silent neighbours.
    has_withheld: bool,
    /// While the first announcement waits for lasting neighbours: the peer that forwarded the join.
    forwarder: Option<PublicKey>,
    is_leaving: bool,
}

impl Announcer {
    pub(super) fn new(
        key: SecretKey,
        config: &MembershipConfig,
        facts: OwnFacts,
        seq_floor: u64,
        now: Now,
        out: &mut Outbox,
    ) -> Self {
        let signer = Signer {
            key,
            network_tag: config.network_tag,
            agent: config.agent.clone(),
            facts,
            tags: Tags::default(),
            keyring: None,
            timeout: FailureTimeout::default(),
            watchers: config.gossip.then(Watchers::default),
        };
        let mut seq = Seq::new(seq_floor);
        let own = signer.sign(config.announce_interval, seq.next(now, out), now);
        Self {
            last_broadcast: own.clone(),
            named: own.watchers(),
            n_expected: 0,
            own,
            signer,
            min_interval: config.announce_interval,
            max_received_per_sec: config.max_received_per_sec,
            seq,
            schedule: AnnounceSchedule::new(now),
            duplicates: Duplicates::new(now.mono),
            has_withheld: false,
            forwarder: None,
            is_leaving: false,
        }
    }

    pub(super) fn own(&self) -> &SignedAnnouncement {
        &self.own
    }

    pub(super) fn last_broadcast(&self) -> &SignedAnnouncement {
        &self.last_broadcast
    }

    pub(super) fn named(&self) -> Option<Watchers> {
        self.named
    }

    /// Sets the watchers that the next announcement names.
    pub(super) fn set_watchers(&mut self, watchers: Watchers) {
        self.signer.watchers = self.signer.watchers.and(Some(watchers));
    }

    pub(super) fn forwarder(&self) -> Option<PublicKey> {
        self.forwarder
    }

    /// Postpones the first broadcast until `at`.
    pub(super) fn defer_first(&mut self, at: Duration) {
        if self.schedule.last_sent().is_none() {
            self.schedule.defer(at);
        }
    }

    /// Ends that wait by `at`.
    pub(super) fn stop_waiting(&mut self, at: Duration) {
        self.schedule.resume_by(at);
    }

    /// Postpones the first broadcast until `at`, whatever else has ended its wait.
    pub(super) fn await_turn(&mut self, at: Duration) {
        self.schedule.await_turn(at);
    }

    pub(super) fn announce_by(&mut self, at: Duration) {
        self.schedule.want(at);
    }

    /// Returns whether a recall of `seq` needs a response. A recent announcement may have crossed it.
    pub(super) fn is_recalled(&self, seq: u64, now: Duration) -> bool {
        let is_recent = |at| now < at + self.signer.timeout.step();
        seq >= self.last_broadcast.seq || !self.schedule.last_sent().is_some_and(is_recent)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    pub(super) fn set_facts(&mut self, facts: OwnFacts, now: Now) {
        if std::mem::replace(&mut self.signer.facts, facts) != self.signer.facts {
            self.schedule.on_change(now);
        }
    }

    /// Schedules an announcement after a stall in which peers may have removed this node. Their
    /// suspicions may never arrive.
    pub(super) fn on_stall(&mut self, length: Duration, now: Now) {
        if length >= self.signer.timeout.silence() + self.signer.timeout.refutation() {
            self.schedule.on_change(now);
        }
    }

    /// Sends the announcement that was withheld from silent neighbours, if any.
    pub(super) fn on_connected(&mut self, now: Now) {
        if std::mem::take(&mut self.has_withheld) {
            self.refute(now);
        }
    }

    /// Announces this node to its first neighbour. If that was isolated too, the
    /// [watchers](super::liveness::challenges) cause another announcement once a larger network is in reach.
    pub(super) fn on_first_neighbour(&mut self, peer: &PublicKey, now: Now) {
        self.set_watchers([peer.into()].into_iter().collect());
        self.schedule.want(now.mono);
    }

    /// Schedules an announcement that refutes a suspicion.
    pub(super) fn refute(&mut self, now: Now) {
        self.schedule.refute(self.signer.timeout, now);
    }

    /// Returns when [`Self::poll`] next has work to do.
    pub(super) fn next_due(&self) -> Duration {
        self.schedule.next_due()
    }

    /// Broadcasts an announcement if one is due. A change that must wait for the rate limit of
    /// gossip is signed anyway, so that queries see it.
    pub(super) fn poll(&mut self, table: &Table, audience: Audience, now: Now, out: &mut Outbox) {
        if self.schedule.is_due(now) {
            self.forwarder = None;
            // A node that has received a suspicion is not deaf.
            let is_refutation = self.schedule.is_refuting();
            self.has_withheld = audience == Audience::Silent && !is_refutation;
            self.renew(table, now, out);
            let seed = jitter::bits(&self.own.node_id) ^ self.own.seq;
            let was_sent = audience != Audience::Nobody && !self.has_withheld;
            self.schedule.announced(self.interval(table), seed, was_sent, now);
            if !self.has_withheld {
                (self.last_broadcast, self.named) = (self.own.clone(), self.own.watchers());
                out.stats.announced += 1;
                out.broadcast(GossipMessage::announce(&self.own), is_refutation);
            }
        } else if self.schedule.is_renewal_due(now) {
            self.renew(table, now, out);
        }
    }

    /// Signs a new announcement without broadcasting it.
    fn renew(&mut self, table: &Table, now: Now, out: &mut Outbox) {
        let seq = self.seq.next(now, out);
        self.own = self.signer.sign(self.interval(table), seq, now);
        self.schedule.renewed();
        out.changed = true;
    }

    /// Returns the announcement interval. It grows with the table, which bounds the rate at which
    /// each node receives announcements. Unverified peers count only up to a limit, or thousands of
    /// Sybil identities could silence the network.
    fn interval(&self, table: &Table) -> Duration {
        let n_peers = table.len().max(self.n_expected).min(table.n_credible()) as u64;
        let growth = n_peers.saturating_sub(GROWS_FROM) / PEERS_PER_HEARTBEAT;
        let heartbeats = (MIN_HEARTBEATS + growth).min(MAX_HEARTBEATS);
        let by_budget = (heartbeats * n_peers).div_ceil(self.max_received_per_sec.get());
        // The node must not be stale before its failure timeout, even at the end of an interval.
        let by_timeout = match self.signer.timeout > FailureTimeout::default() {
            true => self.signer.timeout.get() / (limits::STALE_INTERVALS - 1),
            false => Duration::ZERO,
        };
        clamp_interval(self.min_interval.max(Duration::from_secs(by_budget)).max(by_timeout))
    }

    /// Broadcasts a suspicion of the author of `of`, and returns it.
    pub(super) fn suspect(
        &mut self,
        of: &PeerAnnouncement,
        now: Now,
        out: &mut Outbox,
    ) -> Suspicion {
        let draft =
            Suspicion { seq: self.seq.next(now, out), ..self.draft(of.node_id, of.seq, now) };
        let signed = SignedSuspicion::sign(draft.clone(), &self.signer.key).expect("in bounds");
        out.broadcast(GossipMessage::suspect(&signed), true);
        out.suspicions.raised += 1;
        draft
    }

    /// Broadcasts the retraction of a suspicion.
    pub(super) fn retract(&mut self, of: &PeerAnnouncement, now: Now, out: &mut Outbox) {
        let seq = self.seq.next(now, out);
        self.send_retraction(Suspicion { seq, ..self.draft(of.node_id, of.seq, now) }, out);
    }

    /// Broadcasts a retraction that cancels no suspicion, but makes the peer announce itself.
    pub(super) fn recall(&self, peer: PublicKey, seq: u64, now: Now, out: &mut Outbox) {
        self.send_retraction(self.draft(peer, seq, now), out);
    }

    fn send_retraction(&self, draft: Suspicion, out: &mut Outbox) {
        let signed = SignedRetraction::sign(Retraction(draft), &self.signer.key);
        out.broadcast(GossipMessage::retract(&signed.expect("in bounds")), true);
    }

    fn draft(&self, suspect: PublicKey, suspect_seq: u64, now: Now) -> Suspicion {
        let (node_id, network_tag) = (self.own.node_id, self.signer.network_tag);
        let timestamp_secs = now.unix.as_secs();
        Suspicion { node_id, timestamp_secs, suspect, suspect_seq, seq: 0, network_tag }
    }

    /// Stops announcing, without a leave.
    pub(super) fn fall_silent(&mut self) {
        self.is_leaving = true;
    }

    /// Broadcasts a leave.
    pub(super) fn leave(&mut self, now: Now, out: &mut Outbox) {
        self.is_leaving = true;
        // Peers would remove the duplicate, which is still running.
        if self.duplicates.yields_to_duplicate(now.mono) {
            return;
        }
        let leave = Leave {
            node_id: self.own.node_id,
            timestamp_secs: now.unix.as_secs(),
            seq: self.seq.next(now, out),
            network_tag: self.signer.network_tag,
        };
        let signed = SignedLeave::sign(leave, &self.signer.key).expect("always in bounds");
        out.broadcast(GossipMessage::leave(&signed), true);
    }

    /// Returns whether `seq` is at most the last sequence number that this node used.
    pub(super) fn has_used(&self, seq: u64) -> bool {
        seq <= self.seq.last
    }

    /// Handles a newer, verified announcement with this node's key that was received `age` ago.
    pub(super) fn on_duplicate(
        &mut self,
        theirs: &PeerAnnouncement,
        age: Duration,
        table: &Table,
        now: Now,
        out: &mut Outbox,
    ) {
        self.seq.last = self.seq.last.max(theirs.seq);
        out.changed = true;
        let sent_at = self.schedule.last_sent();
        match self.duplicates.on_announcement(theirs, &self.own, age, sent_at, now.mono) {
            Response::Answer => {
                self.refute(now);
                self.schedule.confirm_later(now);
            }
            Response::Yield(until) => {
                self.schedule.hold(until);
                let beacon =
                    self.signer.sign(self.interval(table), theirs.seq.saturating_sub(1), now);
                out.push(Effect::Broadcast(GossipMessage::announce(&beacon)));
            }
            Response::Ignore => {}
        }
    }

    /// Returns whether an outdated announcement comes from the known duplicate, judged by its
    /// addresses.
    pub(super) fn is_duplicate_beacon(&self, theirs: &PeerAnnouncement, age: Duration) -> bool {
        self.duplicates.is_at(&theirs.addrs)
            && theirs.addrs != self.own.addrs
            && age < theirs.lifetime()
    }

    /// Stops yielding, and refutes the duplicate's leave.
    pub(super) fn on_duplicate_leave(&mut self, seq: u64, now: Now) {
        self.seq.last = self.seq.last.max(seq);
        self.duplicates.stop_yielding();
        self.schedule.hold(Duration::ZERO);
        self.refute(now);
    }
}

impl Membership {
    /// Delays a newcomer's announcement until it has other neighbours than `by`. A node that has
    /// restarted may be a suspect, and cannot wait.
    pub(crate) fn on_forwarded(&mut self, by: PublicKey, now: Duration) {
        let has_run = self.lost().next().is_some() && !self.is_first_run();
        let is_new = !has_run && self.announcer.schedule.last_sent().is_none();
        if is_new && self.announcer.forwarder.is_none() && self.takeover.is_none() {
            self.announcer.forwarder = Some(by);
            self.syncs.surge.on_own_join(now);
            self.announcer.schedule.defer(now + 2 * JOIN_TIME);
        }
    }

    pub(crate) fn announces_relay(&self) -> bool {
        self.announcer.signer.facts.addrs.iter().any(TransportAddr::is_relay)
    }

    /// Replaces the announced tags.
    pub(crate) fn set_tags(&mut self, tags: Tags, now: Now) {
        self.tags.retire(&self.announcer.own);
        if std::mem::replace(&mut self.announcer.signer.tags, tags) != self.announcer.signer.tags {
            self.announcer.schedule.on_change(now);
            if self.is_private() {
                self.announcer.schedule.expedite(now);
            }
        }
        self.take_in(Event::Tick, now);
    }

    /// Sets the tags before the first broadcast, without scheduling another one.
    pub(crate) fn begin_with_tags(&mut self, tags: Tags, now: Now) -> Vec<Effect> {
        if !tags.is_empty() {
            self.announcer.signer.tags = tags;
            self.announcer.renew(&self.table, now, &mut self.out);
        }
        self.take_effects()
    }

    /// Sets the keyring version before the first broadcast, and before any caller reads the table.
    pub(crate) fn begin_with_keyring(&mut self, version: u64, now: Now) -> Vec<Effect> {
        self.announcer.signer.keyring = Some(version);
        self.announcer.renew(&self.table, now, &mut self.out);
        self.take_effects()
    }

    /// Returns the keyring version that this node announces.
    pub(crate) fn keyring(&self) -> Option<u64> {
        self.announcer.signer.keyring
    }

    /// Sets the announced keyring version. It is broadcast at once only if `is_news` or if it
    /// reports a save, because peers rate-limit each author.
    pub(crate) fn set_keyring(&mut self, version: Option<u64>, is_news: bool, now: Now) {
        let before = std::mem::replace(&mut self.announcer.signer.keyring, version);
        if before != version && (is_news || before == Some(Keyring::UNSAVED)) {
            self.announcer.schedule.on_change(now);
        }
        self.take_in(Event::Tick, now);
    }

    /// Sets and announces this node's failure timeout.
    pub(crate) fn set_failure_timeout(&mut self, timeout: FailureTimeout, now: Now) {
        self.detector.set_timeout(timeout);
        if std::mem::replace(&mut self.announcer.signer.timeout, timeout) != timeout {
            self.announcer.schedule.on_change(now);
        }
    }
}

/// Clamps an interval to the range that the protocol allows.
fn clamp_interval(interval: Duration) -> Duration {
    let (min, max) = limits::INTERVAL_SECS.into_inner();
    interval.clamp(Duration::from_secs(min.into()), Duration::from_secs(max.into()))
}

/// The key, and the contents of the next announcement.
#[derive(Debug)]
struct Signer {
    key: SecretKey,
    network_tag: NetworkTag,
    agent: String,
    facts: OwnFacts,
    tags: Tags,
    /// The version of the network's keyring that this node holds.
    keyring: Option<u64>,
    timeout: FailureTimeout,
    /// `None` without gossip.
    watchers: Option<Watchers>,
}

impl Signer {
    /// Signs an announcement. Omits addresses that do not fit or that the protocol cannot encode.
    fn sign(&self, interval: Duration, seq: u64, now: Now) -> SignedAnnouncement {
        let interval = clamp_interval(interval);
        let Self { tags, keyring, watchers, key, .. } = self;
        let timeout = self.timeout.get();
        let sign = |it| {
            SignedAnnouncement::sign_with_watchers(it, tags, *keyring, timeout, *watchers, key)
        };
        let mut announcement = PeerAnnouncement {
            node_id: self.key.public(),
            name: self.facts.name.clone(),
            blob_count: self.facts.blob_count,
            timestamp_secs: now.unix.as_secs(),
            seq,
            network_tag: self.network_tag,
            // Rounded up, so that peers do not expect the next announcement too early.
            interval_secs: interval.as_secs() as u32 + u32::from(interval.subsec_nanos() > 0),
            addrs: Vec::new(),
            agent: self.agent.clone(),
        };
        for addr in &self.facts.addrs {
            announcement.addrs.push(addr.clone());
            if sign(announcement.clone()).is_err() {
                announcement.addrs.pop();
            }
        }
        sign(announcement).expect("name, agent and tags were checked before")
    }
}
