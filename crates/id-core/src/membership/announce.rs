//! Signs this node's announcements, suspicions and leave.
//!
//! `schedule` decides when the next announcement is due, `seq` numbers it, and `jitter` keeps nodes
//! out of step. `watchers` chooses the neighbours that it names, and `signer` builds it.

pub(super) mod jitter;
pub(super) mod schedule;
pub(super) mod seq;
mod signer;
mod watchers;

use std::{num::NonZeroU64, time::Duration};

use id_proto::{
    GossipMessage, Leave, NetworkTag, PeerAnnouncement, Retraction, SignedAnnouncement,
    SignedLeave, SignedRetraction, SignedSuspicion, Statement, Suspicion, Tags, Watchers,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
    limits,
};

use self::{
    schedule::AnnounceSchedule,
    seq::Seq,
    signer::{Signer, clamp_interval},
};
use super::{
    MembershipConfig, Now, Outbox, Table,
    statement::Recall,
    table::duplicate::{Duplicates, Response, SKIPPED},
};
use crate::{SecretRules, failure_detector::FailureTimeout, timings::SURGE};

/// The bounds of the interval factor k: periodic announcements use at most 1/k of the target rate
/// at which a node receives announcements, which leaves the rest for changes. Origin: in a small
/// network, frequent announcements reveal partitions soon. In a large one they would be most of the
/// traffic, and anti-entropy repairs tables at less cost.
const MIN_INTERVAL_FACTOR: u64 = 2;
const MAX_INTERVAL_FACTOR: u64 = 16;
/// Between its bounds, the interval factor grows by one for this many peers. Origin: periodic
/// announcements then cost each node 180 B/s in a network of 30, and 60 B/s in a network of 100.
const PEERS_PER_FACTOR_INCREMENT: u64 = 4;
/// The number of peers above which the interval factor grows. Origin: at this size, the minimum
/// factor gives about the default interval.
const FACTOR_GROWS_FROM_PEERS: u64 = 16;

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
    /// No neighbour responds. This node may be unable to receive, and must then not announce itself
    /// as alive.
    Silent,
    Responsive,
}

/// The source of all statements that this node signs.
#[derive(Debug)]
pub(super) struct Announcer {
    signer: Signer,
    min_interval: Duration,
    max_received_per_sec: NonZeroU64,
    /// The current announcement under each served secret, the one in use first. They have the same
    /// sequence number. A caller gets the one with the tag of its own secret.
    own: Vec<SignedAnnouncement>,
    /// The tag of the statements that this node broadcasts.
    tag: NetworkTag,
    /// The announcement that peers hold. `own` is newer while a change waits for the rate limit.
    last_broadcast: SignedAnnouncement,
    /// The watchers in `last_broadcast`, cached because each poll of the links reads them.
    named: Option<Watchers>,
    /// The number of peers in the last run, while a large network restarts. The interval is
    /// computed for at least this many, or all nodes would announce at the short interval of an
    /// empty network.
    pub(super) n_expected: usize,
    seq: Seq,
    schedule: AnnounceSchedule,
    pub(super) duplicates: Duplicates,
    /// Whether an announcement was withheld from silent neighbours.
    has_withheld: bool,
    /// The peer that forwarded this node's join. It is set while the first announcement waits for
    /// other neighbours, which it can name as watchers.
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
            agent: config.agent.clone(),
            facts,
            tags: Tags::default(),
            timeout: FailureTimeout::default(),
            keyring: None,
            watchers: config.gossip.then(Watchers::default),
        };
        let mut seq = Seq::new(seq_floor);
        let own =
            signer.sign(config.network_tag, config.announce_interval, seq.next(now, out), now);
        Self {
            tag: config.network_tag,
            named: own.watchers(),
            last_broadcast: own.clone(),
            own: vec![own],
            n_expected: 0,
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

    /// Returns the current announcement under the secret in use.
    pub(super) fn own(&self) -> &SignedAnnouncement {
        &self.own[0]
    }

    /// Returns the current announcement under each of the other served secrets.
    pub(super) fn own_under_others(&self) -> &[SignedAnnouncement] {
        &self.own[1..]
    }

    /// Returns the announcement that the peers hold.
    pub(super) fn broadcast(&self) -> &SignedAnnouncement {
        &self.last_broadcast
    }

    /// Sets the served secrets, and the tag of further broadcasts. The sequence number stays, so
    /// that the peers' digests do.
    pub(super) fn set_secrets(
        &mut self,
        rules: &SecretRules,
        tag: NetworkTag,
        table: &Table,
        now: Now,
    ) {
        let sign = |tag| self.signer.sign(tag, self.interval(table), self.own().seq, now);
        let own = rules.secrets().iter().map(|secret| {
            let held = self.own.iter().find(|it| it.network_tag == secret.tag);
            held.cloned().unwrap_or_else(|| sign(secret.tag))
        });
        (self.own, self.tag) = (own.collect(), tag);
    }

    /// Schedules an announcement of a private network after `delay`, unless one is due earlier.
    pub(super) fn announce_in(&mut self, delay: Duration, now: Now) {
        self.schedule.expedite_after(delay, now);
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

    /// Lets a postponed first broadcast go out at `at`, if it was postponed for longer.
    pub(super) fn stop_waiting(&mut self, at: Duration) {
        self.schedule.resume_by(at);
    }

    /// Returns whether this node must respond to a recall of its announcement `seq`. It need not if
    /// it has just broadcast a newer announcement, which may have crossed the recall in transit.
    pub(super) fn needs_recall_response(&self, seq: u64, now: Duration) -> bool {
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

    /// Schedules an announcement after a stall that was long enough for peers to remove this node.
    /// The node cannot wait to refute their suspicions, since it may never receive them.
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

    /// Announces this node to its first neighbour. If that neighbour was isolated too, the node
    /// announces itself again once new [watchers](super::liveness::challenges) connect it to a
    /// larger network.
    pub(super) fn on_first_neighbour(&mut self, peer: &PublicKey, now: Now) {
        self.set_watchers([peer.into()].into_iter().collect());
        self.schedule.want(now.mono);
    }

    /// Lets the next statements overtake those of a stand-in, which may have run with this node's
    /// key while the peers did not hear this node.
    pub(super) fn overtake_stand_in(&mut self, now: Now) {
        self.seq.follow_clock(now.mono);
    }

    /// Responds to a recall.
    pub(super) fn on_recalled(&mut self, now: Now) {
        self.overtake_stand_in(now);
        self.refute(now);
    }

    /// Schedules an announcement that refutes a suspicion.
    pub(super) fn refute(&mut self, now: Now) {
        self.schedule.refute(self.signer.timeout, now);
    }

    /// Refutes a suspicion of this node's announcement `seq`, even if a newer one is out: a peer's
    /// rate limit may have dropped that.
    ///
    /// A hostile accuser names a `seq` that does not exist yet. Peers that receive the refutation
    /// first then cannot tell that the suspicion is outdated, so it is refuted twice.
    pub(super) fn on_suspected(&mut self, seq: u64, now: Now) {
        if !self.has_used(seq) {
            self.schedule.repeat_refutation(self.signer.timeout, now);
        }
        self.refute(now);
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
            // A refutation is never withheld: the suspicion has shown that this node can receive.
            let is_refutation = self.schedule.is_refuting();
            self.has_withheld = audience == Audience::Silent && !is_refutation;
            self.renew(table, now, out);
            let seed = jitter::bits(&self.own().node_id) ^ self.own().seq;
            let was_sent = audience != Audience::Nobody && !self.has_withheld;
            self.schedule.announced(self.interval(table), seed, was_sent, now);
            if !self.has_withheld {
                self.last_broadcast = self.own_for_broadcast(table, now);
                self.named = self.last_broadcast.watchers();
                out.stats.announced += 1;
                out.broadcast(GossipMessage::announce(&self.last_broadcast), is_refutation);
            }
        } else if self.schedule.is_renewal_due(now) {
            self.renew(table, now, out);
        }
    }

    /// Returns the current announcement under the tag of this node's broadcasts.
    fn own_for_broadcast(&self, table: &Table, now: Now) -> SignedAnnouncement {
        let held = self.own.iter().find(|it| it.network_tag == self.tag).cloned();
        held.unwrap_or_else(|| {
            self.signer.sign(self.tag, self.interval(table), self.own().seq, now)
        })
    }

    /// Signs a new announcement, without broadcasting it.
    fn renew(&mut self, table: &Table, now: Now, out: &mut Outbox) {
        let (seq, interval) = (self.seq.next(now, out), self.interval(table));
        for own in &mut self.own {
            *own = self.signer.sign(own.network_tag, interval, seq, now);
        }
        out.changed = true;
        self.schedule.renewed();
    }

    /// Returns the announcement interval. It grows with the table, which bounds the rate at which
    /// each node receives announcements. Unverified peers count only up to a limit, or thousands of
    /// Sybil identities could silence the network.
    fn interval(&self, table: &Table) -> Duration {
        let n_peers = table.len().max(self.n_expected).min(table.n_credible()) as u64;
        let growth = n_peers.saturating_sub(FACTOR_GROWS_FROM_PEERS) / PEERS_PER_FACTOR_INCREMENT;
        let factor = (MIN_INTERVAL_FACTOR + growth).min(MAX_INTERVAL_FACTOR);
        let by_budget = (factor * n_peers).div_ceil(self.max_received_per_sec.get());
        // The node must not be stale before its failure timeout, even at the end of an interval.
        let by_timeout = match self.signer.timeout > FailureTimeout::default() {
            true => self.signer.timeout.get() / (limits::STALE_INTERVALS - 1),
            false => Duration::ZERO,
        };
        clamp_interval(self.min_interval.max(Duration::from_secs(by_budget)).max(by_timeout))
    }

    /// Broadcasts a suspicion of the announcement `known_seq` of `peer`.
    pub(super) fn suspect(&mut self, peer: PublicKey, known_seq: u64, now: Now, out: &mut Outbox) {
        let seq = self.seq.next(now, out);
        let signed = SignedSuspicion::sign(self.draft(peer, known_seq, seq, now), &self.signer.key);
        out.broadcast(GossipMessage::suspect(&signed.expect("in bounds")), true);
        out.suspicions.raised += 1;
    }

    /// Broadcasts the retraction of a suspicion.
    pub(super) fn retract(&mut self, peer: PublicKey, known_seq: u64, now: Now, out: &mut Outbox) {
        let seq = self.seq.next(now, out);
        self.send_retraction(self.draft(peer, known_seq, seq, now), out);
    }

    /// Broadcasts a retraction that cancels no suspicion, but makes the peer announce itself.
    pub(super) fn recall(&self, peer: PublicKey, known_seq: u64, now: Now, out: &mut Outbox) {
        self.send_retraction(self.draft(peer, known_seq, Recall::WIRE_SEQ, now), out);
    }

    fn send_retraction(&self, draft: Suspicion, out: &mut Outbox) {
        let signed = SignedRetraction::sign(Retraction(draft), &self.signer.key);
        out.broadcast(GossipMessage::retract(&signed.expect("in bounds")), true);
    }

    fn draft(&self, suspect: PublicKey, suspect_seq: u64, seq: u64, now: Now) -> Suspicion {
        let (node_id, timestamp_secs) = (self.own().node_id, now.unix.as_secs());
        Suspicion { node_id, timestamp_secs, suspect, suspect_seq, seq, network_tag: self.tag }
    }

    /// Stops announcing, and broadcasts a leave.
    pub(super) fn leave(&mut self, now: Now, out: &mut Outbox) {
        self.is_leaving = true;
        self.send_leave(now, out);
    }

    pub(super) fn send_leave(&mut self, now: Now, out: &mut Outbox) {
        // The leave would make peers remove the other node with this key, which is still running.
        if self.duplicates.yields_to_duplicate(now.mono) {
            return;
        }
        let (node_id, timestamp_secs) = (self.own().node_id, now.unix.as_secs());
        let leave =
            Leave { node_id, timestamp_secs, seq: self.seq.next(now, out), network_tag: self.tag };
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
        match self.duplicates.on_announcement(theirs, &self.own[0], age, sent_at, now.mono) {
            Response::Answer => {
                self.seq.last = self.seq.last.saturating_add(SKIPPED);
                self.refute(now);
                self.schedule.confirm_later(now);
            }
            Response::Yield(until) => {
                self.schedule.hold(until);
                let seq = theirs.seq.saturating_sub(1);
                let beacon = self.signer.sign(self.tag, self.interval(table), seq, now);
                out.broadcast(GossipMessage::announce(&beacon), false);
                self.duplicates.beacon = Some(beacon);
            }
            Response::Ignore => {}
        }
    }

    /// Returns whether an outdated announcement comes from the known duplicate, judged by its
    /// addresses.
    pub(super) fn is_duplicate_beacon(&self, theirs: &PeerAnnouncement, age: Duration) -> bool {
        self.duplicates.is_at(&theirs.addrs)
            && theirs.addrs != self.own().addrs
            && age < theirs.lifetime()
    }

    /// Handles a leave from another node with this node's key: resumes announcing, and refutes the
    /// leave.
    pub(super) fn on_duplicate_leave(&mut self, seq: u64, now: Now) {
        self.seq.last = self.seq.last.max(seq);
        self.duplicates.stop_yielding();
        self.schedule.hold(Duration::ZERO);
        self.refute(now);
    }

    /// Resumes announcing, because a peer no longer lists the other node with this node's key.
    pub(super) fn take_over(&mut self, now: Now) {
        self.duplicates.on_takeover(now.mono);
        // Pass that node's leave, which this node has missed, but not by the mark of a response.
        self.on_duplicate_leave(self.seq.last.saturating_add(SKIPPED / 2), now);
    }

    /// Handles the notice that `by` has forwarded this node's join. Delays the first announcement
    /// until the node has neighbours other than `by`, unless it was sent or delayed already. Returns
    /// whether it has done so.
    pub(super) fn on_forwarded(&mut self, by: PublicKey, now: Duration) -> bool {
        let is_first = self.schedule.last_sent().is_none() && self.forwarder.is_none();
        if is_first {
            self.forwarder = Some(by);
            self.schedule.defer(now + 2 * SURGE.join);
        }
        is_first
    }

    pub(super) fn announces_relay(&self) -> bool {
        self.signer.facts.addrs.iter().any(TransportAddr::is_relay)
    }

    /// Replaces the announced tags. A private network gets the change sooner.
    pub(super) fn set_tags(&mut self, tags: Tags, is_private: bool, now: Now) {
        if std::mem::replace(&mut self.signer.tags, tags) != self.signer.tags {
            self.schedule.on_change(now);
            if is_private {
                self.schedule.expedite(now);
            }
        }
    }

    /// Sets the tags before the first broadcast, without scheduling another one.
    pub(super) fn begin_with_tags(
        &mut self,
        tags: Tags,
        table: &Table,
        now: Now,
        out: &mut Outbox,
    ) {
        if !tags.is_empty() {
            self.signer.tags = tags;
            self.renew(table, now, out);
        }
    }

    /// Returns the keyring version that this node announces.
    pub(super) fn keyring(&self) -> Option<u64> {
        self.signer.keyring
    }

    /// Sets the keyring version of the next announcement. Only the first node with a keyring, for
    /// which it `is_news`, announces itself for that.
    pub(super) fn set_keyring(&mut self, version: Option<u64>, is_news: bool, now: Now) {
        if std::mem::replace(&mut self.signer.keyring, version) != version && is_news {
            self.schedule.on_change(now);
        }
    }

    pub(super) fn set_failure_timeout(&mut self, timeout: FailureTimeout, now: Now) {
        if std::mem::replace(&mut self.signer.timeout, timeout) != timeout {
            self.schedule.on_change(now);
        }
    }
}
