//! The peer table and every decision about it.
//!
//! Sans-IO: a `Membership` takes an `Input` and the time, and queues the `Output`s to perform. The
//! same inputs at the same times give the same outputs.
//!
//! Components own the state. They take inputs and return decisions, or append to the `outbox`.
//!
//! | module | decides |
//! |---|---|
//! | `peers` | the state of each known peer, and its events, waits and redials |
//! | `liveness` | which peers are suspected, challenged and removed |
//! | `announce` | what this node signs, and when |
//! | `sync` | when a neighbour's table is fetched |
//! | `table` | which statements are accepted, and which peers are stored |
//! | `dials` | when a dial starts, and which budget is charged for it |
//! | `tags` | which large tags are fetched and held |
//! | `secrets` | which entries outlast a change of the secret, and which tag this node signs |
//! | `restart` | which of these activities are suspended while a large network restarts |
//! | `checkpoint` | when the peers are saved for the next run |
//! | `view` | what readers get |
//!
//! The first four know nothing of a `Membership`, which connects them in `wiring`. `topology`
//! handles changes of the `neighbours`, and `facade` the calls of the overlay and the runtime.
//!
//! Terms used in these modules:
//!
//! - A *step* is the unit of the failure detector's timers, one second by default.
//! - A *watcher* is one of the two neighbours that a node names in its announcement.
//! - A *recall* is a broadcast that requests a new announcement from one peer.
//! - A *surge* is a period in which so many peers join that announcements are sent in batches.

mod announce;
mod beacons;
mod checkpoint;
mod config;
mod dials;
mod event;
mod facade;
#[cfg(feature = "test-util")]
pub mod fuzz;
mod liveness;
mod neighbours;
mod outbox;
mod peers;
mod restart;
mod secrets;
mod statement;
mod sync;
mod table;
mod tags;
#[cfg(test)]
mod tests;

mod topology;
mod view;
mod wiring;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    AddressPolicy, NetworkTag,
    iroh_base::{PublicKey, RelayUrl, SecretKey},
};

#[cfg(test)]
pub(crate) use self::table::decode_cache;
pub(crate) use self::tags::TagState;
use self::{
    announce::{Announcer, jitter},
    dials::{Dials, configured::ConfiguredPeers, verifier::Verifier},
    event::Removal,
    liveness::Liveness,
    neighbours::Neighbours,
    outbox::Outbox,
    peers::{Peers, RetryPriority},
    restart::Restart,
    secrets::Outdated,
    sync::{Syncs, audits::Audits, digests::TableDigest},
    table::{
        Table,
        budgets::{Budget, Budgets},
        participation::Participation,
        tombstones::{MAX_DEPARTED, Tombstones},
    },
    tags::TagSets,
    view::DialTimes,
};
pub use self::{
    announce::{OwnFacts, seq::floor_without_record},
    beacons::BeaconResult,
    checkpoint::{Checkpoint, Checkpoints},
    dials::DialReason,
    event::{ProbeResult, SyncEnd, Verdict},
    outbox::News,
    peers::{PeerIps, SavedPeer, SavedState},
    sync::digests::TableStatus,
    table::ById,
    tags::TagRequest,
    wiring::Links,
};
pub use self::{
    config::MembershipConfig,
    event::{Moment, Now, RemovalReason},
    outbox::Stats,
    table::{Entry, Share, refusals::Refusal},
    view::{Introducer, Knowledge, View, peers::stated},
};
use crate::{
    AccessList, Bucket, SecretRules,
    gossip::gate::Neighbourhood,
    interface::{Input, Output},
    roster::ReservedNames,
};

/// The membership state machine of one node in one network.
#[derive(Debug)]
pub struct Membership {
    me: PublicKey,
    config: MembershipConfig,
    rules: Arc<SecretRules>,
    neighbourhood: Neighbourhood,
    outdated: Outdated,
    /// The access list of the secret that admits the most peers.
    access: Arc<AccessList>,
    names: ReservedNames,
    /// The listed peers that have announced a name which the roster does not reserve. Only these
    /// peers can conflict with the name of a new member.
    unreserved: BTreeSet<PublicKey>,
    policy: Arc<AddressPolicy>,
    /// The relays that the local endpoint may use.
    relays: Vec<RelayUrl>,
    /// Whether the DHT shows that this node's connection works, although it has no peers.
    is_online: bool,
    /// Whether the node has left the topic to another node with its key.
    is_on_standby: bool,
    /// The rate limit for the beacons that this node broadcasts for callers.
    beacons: Bucket,
    announcer: Announcer,
    table: Table,
    /// The digest of the unsuspected peers.
    digest: TableDigest,
    tombstones: Tombstones,
    peers: Peers,
    neighbours: Neighbours,
    configured: ConfiguredPeers,
    liveness: Liveness,
    dials: Dials,
    /// When to look for stale peers and expired state next.
    next_sweep: Duration,
    verifier: Verifier,
    syncs: Syncs,
    budgets: Budgets,
    audits: Audits,
    tags: TagSets,
    restart: Option<Restart>,
    out: Outbox,
    /// The time of the last event, which is also the time of views.
    last_event: Duration,
}

impl Membership {
    /// Creates a membership with an empty table. `seq_floor` is the highest sequence number that an
    /// earlier run may have used. The first outputs wait for [`Self::take_outputs`].
    pub fn start(
        key: SecretKey,
        config: MembershipConfig,
        facts: OwnFacts,
        seq_floor: u64,
        now: Now,
    ) -> Self {
        let (me, mut out) = (key.public(), Outbox::default());
        out.changed = true;
        let seed = blake3::derive_key("id 2026-12-26 verification sample", &key.to_bytes());
        let audit_seed = blake3::keyed_hash(&seed, &now.unix.as_nanos().to_le_bytes());
        let mut table = Table::new(config.max_entries);
        config.configured.iter().for_each(|peer| table.protect(*peer));
        let access = Arc::new(config.access.clone());
        Self {
            me,
            rules: SecretRules::only(config.network_tag, access.clone()).into(),
            neighbourhood: Neighbourhood::default(),
            outdated: Outdated::default(),
            access,
            names: ReservedNames::default(),
            unreserved: BTreeSet::new(),
            policy: Arc::new(config.address_policy.clone()),
            relays: Vec::new(),
            announcer: Announcer::new(key, &config, facts, seq_floor, now, &mut out),
            table,
            digest: TableDigest::default(),
            tombstones: Tombstones::new(MAX_DEPARTED),
            peers: Peers::default(),
            neighbours: Neighbours::default(),
            configured: ConfiguredPeers::new(config.configured.clone()),
            liveness: Liveness::new(me),
            dials: Dials::default(),
            next_sweep: now.mono + config.sweep_interval(),
            verifier: Verifier::new(config.verify_gap, seed, now.mono),
            syncs: Syncs::new(config.sync_gap, config.verify_gap.is_some(), jitter::of_node(&me)),
            budgets: Budgets::new(config.max_entries),
            audits: Audits::new(audit_seed.into()),
            tags: TagSets::new(me),
            restart: None,
            is_online: false,
            is_on_standby: false,
            beacons: Bucket::default(),
            out,
            last_event: now.mono,
            config,
        }
    }

    /// Handles one input, and leaves its outputs for [`Self::take_outputs`].
    pub(crate) fn take(&mut self, input: Input<'_>, now: Now) {
        self.take_under(self.tag(), input, now);
    }

    /// Like [`Self::take`], for an input whose carrier has proved the secret with this tag.
    pub(crate) fn take_under(&mut self, tag: NetworkTag, input: Input<'_>, now: Now) {
        self.last_event = now.mono;
        match input {
            Input::Gossip { message, from } => self.on_gossip(tag, message, from, now),
            Input::Told { item, by } => self.on_sync_entry(tag, item, by, now),
            Input::Handed { signed, by } => self.on_import(tag, signed, by, now),
            Input::Synced { peer, end } => self.on_synced(peer, end, now),
            Input::Probed { peer, answer } => self.on_probed(tag, peer, answer, now),
            Input::Beacon { signed, by } => self.on_beacon(tag, signed, by, now),
            Input::BeaconSent { peer, result } => self.on_beacon_sent(peer, result, now),
            Input::NeighbourUp(peer) => self.on_neighbour_up(peer, now),
            Input::NeighbourDown(peer) => self.on_neighbour_down(peer, now),
            Input::Lagged => {
                self.out.stats.lagged += 1;
                self.syncs.want();
            }
            Input::OwnChanged(facts) => self.announcer.set_facts(facts, now),
            Input::PolicyChanged(policy) => self.on_policy_changed(policy),
            Input::AccessChanged(access) => self.on_access_changed(access, now),
            Input::Configured(peers) => self.on_configured_changed(peers.into_keys().collect()),
            Input::Tick => {}
            Input::Leaving => self.announcer.leave(now, &mut self.out),
            input => debug_assert!(false, "the overlay handles {input:?}"),
        }
        self.run_due(now);
    }

    /// Takes the queued outputs. The caller must perform them in order.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.out.outputs)
    }

    /// Returns when [`Input::Tick`] is due, unless another input comes first.
    pub(crate) fn next_deadline(&self) -> Duration {
        let sweep = self.next_sweep;
        if self.announcer.is_leaving() {
            return sweep;
        }
        let health = self.liveness.health();
        let sync = self.next_sync().map(|it| it.due);
        let verification = self.verifier.due(&self.table).filter(|_| !self.is_isolated());
        let verification = verification.map(|due| due.max(health.optional_dial_at()));
        let doubt = self.liveness.due().into_iter().chain(self.peers.recalls_due()).min();
        let doubt = doubt.filter(|_| self.neighbours.hears_any());
        let dial = self.next_dial(self.last_event).map(|(due, _)| due);
        let others =
            [sync, dial, verification, doubt, self.peers.isolation_due(), self.tags.next_expiry()];
        let next = sweep.min(self.announcer.next_due());
        let next = self.restart.as_ref().map_or(next, |it| next.min(it.until));

        others.into_iter().flatten().fold(next, Duration::min)
    }

    /// Runs the timers of all components.
    fn run_due(&mut self, now: Now) {
        if now.mono >= self.next_sweep {
            self.sweep(now);
        }
        self.expire_tags(now);
        self.observe_isolation(now);
        // Another announcement would undo the leave.
        if self.announcer.is_leaving() {
            return;
        }
        self.review_restart(now.mono);

        // An isolated node cannot tell a peer's failure from its own, so it runs no failure
        // detection.
        if self.neighbours.hears_any() {
            self.detect_failures(now);
            self.recall_lost(now);
        }
        self.announce(now);
        self.sync(now.mono);
        if now.mono >= self.liveness.health().optional_dial_at() {
            self.verify(now);
        }
        self.run_dials(now.mono);
    }

    /// Expires old state, and queues stale peers for a probe.
    fn sweep(&mut self, now: Now) {
        self.next_sweep = now.mono + self.config.sweep_interval();
        self.peers.end_redials(|_| true, now.mono);
        self.tombstones.expire(now);

        self.budgets.expire(now.mono);
        self.audits.expire(now.mono);
        self.syncs.expire(now.mono);
        self.liveness.expire(now.mono);
        self.out.changed |= self.peers.expire(&self.names, now.mono)
            | self.neighbours.expire(now.mono)
            | self.announcer.duplicates.expire(now.mono);
        let stale = self.table.iter().filter(|it| it.is_stale(now.mono));
        for peer in stale.map(|it| it.node_id()).collect::<Vec<_>>() {
            self.queue_probe(peer, DialReason::Stale, now.mono);
        }
        self.prune_dials(now);
    }

    /// Returns how [`Membership::view`] would differ from the last view.
    pub fn news(&self) -> News {
        self.out.news()
    }

    /// Returns an immutable snapshot. Entries are shared, not copied.
    pub fn view(&mut self) -> View {
        let now = self.last_event;
        let introducer = |share: Share| {
            let left = |budget| self.budgets.left(&share.introducer, budget, now);
            let (room, squeeze) = (left(Budget::Insert), left(Budget::Evict));
            Introducer { share, room, squeeze, dials: left(Budget::Dial) }
        };
        View {
            own: self.announcer.own().clone(),
            entries: self.peers.reachable(&self.table).cloned().collect(),
            neighbours: self.neighbours.all().iter().copied().collect(),
            isolated: self.is_isolated(),
            n_unverified: self.peers.n_unverified(&self.table),
            introducers: self.table.shares().into_iter().map(introducer).collect(),
            stats: self.out.publish(),
            knowledge: self.knowledge(),
        }
    }

    fn knowledge(&mut self) -> Knowledge {
        Knowledge {
            is_private: self.is_private(),
            rules: self.rules.clone(),
            own_under: self.announcer.own_under_others().to_vec(),
            suspicions: self.out.suspicions,
            records: self.peers.snapshot(),
            has_joined: self.peers.has_joined(),
            has_ever_synced: self.peers.has_ever_synced(),
            neighbour_limit: self.neighbours.limit(),
            tags: self.tags.snapshot(),
            duplicate: self.announcer.duplicates.shown(self.last_event).cloned(),
            configured: self.configured.clone(),
            budgets: self.budgets.clone(),
            n_introducers: self.table.n_introducers(),
            tombstones: self.tombstones.snapshot(self.last_event),
            refusals: self.out.refusals.clone(),
            dials: DialTimes {
                in_flight: self.dials.in_flight.keys().copied().collect(),
                next_sweep: self.next_sweep,
                sweep_interval: self.config.sweep_interval(),
                next_verification: self.verifier.due(&self.table),
                policy: Some(self.policy.clone()),
            },
        }
    }
}
