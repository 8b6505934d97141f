//! One node under test, its clock, and scripted peers.

use std::time::Duration;

use id_proto::{
    Extensions, FailKind, GossipMessage, Leave, Network, PeerAnnouncement, PeerEntry, PeerEvent,
    SignedAnnouncement, SignedLeave, Source, Statement, Tags, UnverifiedAnnouncement,
    iroh_base::{PublicKey, SecretKey},
};

use crate::{
    failure_detector::Findings,
    interface::{Input, Output, TopicOutput},
    membership::{
        Entry, Membership, MembershipConfig, Now, OwnFacts, Refusal, RemovalReason, SyncEnd,
    },
};

/// Unix time at the zero of the node's own clock.
pub(in crate::membership) const UNIX_START: Duration = Duration::from_secs(1_800_000_000);

pub(in crate::membership) const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(super) const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns the defaults without verification, so that a test sees only the dials that it causes.
pub(super) fn config() -> MembershipConfig {
    MembershipConfig { verify_gap: None, ..MembershipConfig::new(&Network::public()) }
}

/// The gap that gives one verification per second while verification is not urgent.
pub(super) const VERIFY_GAP: Duration = Duration::from_micros(1_000_020 / 60);

pub(super) fn facts() -> OwnFacts {
    OwnFacts { name: Some("me".to_owned()), blob_count: 0, addrs: Vec::new() }
}

pub(super) fn secret(seed: u16) -> SecretKey {
    let mut bytes = [7; 32];
    bytes[..2].copy_from_slice(&seed.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

/// Starts a membership, and returns it with its first outputs.
pub(super) fn start(
    key: SecretKey,
    config: MembershipConfig,
    facts: OwnFacts,
    seq_floor: u64,
    now: Now,
) -> (Membership, Vec<Output>) {
    let mut node = Membership::start(key, config, facts, seq_floor, now);
    let outputs = node.take_outputs();
    (node, outputs)
}

impl Membership {
    /// Handles one input, and returns its outputs.
    pub(super) fn handle(&mut self, input: Input<'_>, now: Now) -> Vec<Output> {
        self.take(input, now);
        self.take_outputs()
    }
}

/// A scripted peer.
#[derive(Debug, Clone)]
pub(in crate::membership) struct Peer {
    pub(in crate::membership) key: SecretKey,
    pub(in crate::membership) interval_secs: u32,
    pub(in crate::membership) network: Network,
    pub(in crate::membership) seq: u64,
}

impl Peer {
    /// Creates the peer for `seed`. Seed 0 is the node under test.
    pub(in crate::membership) fn new(seed: u16) -> Self {
        assert_ne!(seed, 0);
        Self { key: secret(seed), interval_secs: 30, network: Network::public(), seq: 100 }
    }

    pub(in crate::membership) fn id(&self) -> PublicKey {
        self.key.public()
    }

    /// Returns its next announcement, unsigned.
    pub(super) fn draft(&mut self, now: Now) -> PeerAnnouncement {
        self.seq += 1;
        PeerAnnouncement {
            node_id: self.id(),
            name: None,
            blob_count: 0,
            timestamp_secs: now.unix.as_secs(),
            seq: self.seq,
            network_tag: self.network.tag(),
            interval_secs: self.interval_secs,
            addrs: Vec::new(),
            agent: "test".to_owned(),
        }
    }

    pub(super) fn sign(&self, draft: PeerAnnouncement) -> SignedAnnouncement {
        SignedAnnouncement::sign_with(draft, Extensions::new(&Tags::default()), &self.key).unwrap()
    }

    pub(in crate::membership) fn announce(&mut self, now: Now) -> SignedAnnouncement {
        let draft = self.draft(now);
        self.sign(draft)
    }

    pub(in crate::membership) fn leave(&mut self, now: Now) -> SignedLeave {
        self.seq += 1;
        let leave = Leave {
            node_id: self.id(),
            timestamp_secs: now.unix.as_secs(),
            seq: self.seq,
            network_tag: self.network.tag(),
        };
        SignedLeave::sign(leave, &self.key).unwrap()
    }
}

/// Returns the same statement, signed with another key.
pub(super) fn forge<T: Statement>(signed: &[u8]) -> Vec<u8> {
    let body = &signed[64..];
    let signature = secret(9999).sign(&[T::DOMAIN, body].concat());
    [&signature.to_bytes(), body].concat()
}

/// Wraps arbitrary bytes in a gossip message of any variant.
pub(super) fn gossip_message(variant: u8, signed: &[u8]) -> Vec<u8> {
    let len = u16::try_from(signed.len()).unwrap();
    // The length is a varint: seven bits in each byte, the lowest first.
    let prefix = match len {
        0..128 => vec![variant, len as u8],
        128.. => vec![variant, len as u8 | 0x80, (len >> 7) as u8],
    };
    [&prefix, signed].concat()
}

pub(super) fn unverified(signed: &SignedAnnouncement) -> UnverifiedAnnouncement {
    UnverifiedAnnouncement::decode(signed.bytes()).unwrap()
}

/// A larger table has its invariants checked only once in this many events, since the check reads
/// all entries.
const LARGE: usize = 256;

/// The node under test and its clock. Checks the invariants after every event.
pub(super) struct World {
    pub(super) node: Membership,
    pub(super) now: Now,
    /// The outputs of the start.
    pub(super) first: Vec<Output>,
    n_events: usize,
    /// The peer events of the last input.
    pub(super) events: Vec<PeerEvent>,
}

impl World {
    /// Creates a node that has just started, with the default configuration and no neighbour.
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(configure: impl FnOnce(&mut MembershipConfig)) -> Self {
        let mut config = config();
        configure(&mut config);
        let now = Now { mono: Duration::ZERO, unix: UNIX_START };
        let (node, first) = start(secret(0), config, facts(), 0, now);
        Self { node, now, first, n_events: 0, events: Vec::new() }
    }

    /// Creates a node with one neighbour that has announced itself and synced.
    pub(super) fn settled() -> Self {
        Self::settled_with(|_| {})
    }

    pub(super) fn settled_with(configure: impl FnOnce(&mut MembershipConfig)) -> Self {
        let mut world = Self::with(configure);
        let neighbour = world.neighbour();
        world.tick();
        world.handle(Input::NeighbourUp(neighbour));
        world.handle(Input::Synced { peer: neighbour, end: SyncEnd::Complete });
        world
    }

    /// Returns the neighbour of a settled node. It is not in the table.
    pub(super) fn neighbour(&self) -> PublicKey {
        secret(1000).public()
    }

    /// Advances the clock without running timers.
    pub(super) fn advance(&mut self, by: Duration) {
        self.now.mono += by;
        self.now.unix += by;
    }

    pub(super) fn handle(&mut self, input: Input<'_>) -> Vec<Output> {
        self.node.out.outputs.retain(|it| !matches!(it, Output::Emit(_)));
        self.events.clear();
        self.node.take(input, self.now);
        let outputs = self.take_outputs();
        self.n_events += 1;
        if self.node.table_size() <= LARGE || self.n_events.is_multiple_of(LARGE) {
            self.node.check_invariants(self.now);
        }
        outputs
    }

    /// Reports that a neighbour has fallen silent or recovered.
    pub(super) fn silence(&mut self, peer: PublicKey, is_silent: bool) -> Vec<Output> {
        let (silent, recovered) =
            if is_silent { (vec![peer], vec![]) } else { (vec![], vec![peer]) };
        self.node.on_findings(&Findings { silent, recovered, pings: Vec::new() }, self.now);
        self.take_outputs()
    }

    /// Takes the node's outputs, and moves the peer events among them to [`Self::events`].
    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        for output in self.node.take_outputs() {
            match output {
                Output::Emit(event) => self.events.push(event),
                output => outputs.push(output),
            }
        }
        outputs
    }

    pub(super) fn tick(&mut self) -> Vec<Output> {
        self.handle(Input::Tick)
    }

    /// Advances to `mono`, with a tick at every deadline. Returns the outputs and their times.
    pub(super) fn run_until(&mut self, mono: Duration) -> Vec<(Duration, Output)> {
        let mut done = Vec::new();
        while self.node.next_deadline() <= mono {
            let wait = self.node.next_deadline().saturating_sub(self.now.mono);
            self.advance(wait);
            done.extend(self.tick().into_iter().map(|output| (self.now.mono, output)));
        }
        self.advance(mono.saturating_sub(self.now.mono));
        done
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Vec<(Duration, Output)> {
        self.run_until(self.now.mono + time)
    }

    /// Delivers a gossip message from the neighbour.
    pub(super) fn gossip(&mut self, message: &[u8]) -> Vec<Output> {
        let from = self.neighbour();
        self.handle(Input::Gossip { message, from })
    }

    /// Delivers an announcement from the neighbour `from`.
    pub(super) fn hear_from(
        &mut self,
        from: PublicKey,
        announcement: &SignedAnnouncement,
    ) -> Vec<Output> {
        self.handle(Input::Gossip { message: &GossipMessage::announce(announcement), from })
    }

    pub(super) fn hear(&mut self, announcement: &SignedAnnouncement) -> Vec<Output> {
        self.gossip(&GossipMessage::announce(announcement))
    }

    pub(super) fn hear_leave(&mut self, leave: &SignedLeave) -> Vec<Output> {
        self.gossip(&GossipMessage::leave(leave))
    }

    /// Delivers a sync entry that the neighbour last heard `age` ago.
    pub(super) fn told(&mut self, announcement: &SignedAnnouncement, age: Duration) -> Vec<Output> {
        let announcement = announcement.clone();
        let entry = PeerEntry { announcement, age, source: Source::Gossip, verified_age: None };
        let by = self.neighbour();
        self.handle(Input::Told { item: &entry.encode(), by })
    }

    /// Delivers a fresh announcement of the peer, and asserts that it is accepted.
    pub(super) fn meet(&mut self, peer: &mut Peer) -> SignedAnnouncement {
        let announcement = peer.announce(self.now);
        self.hear(&announcement);
        assert!(self.has(peer));
        announcement
    }

    pub(super) fn probe_fails(&mut self, peer: &Peer) -> Vec<Output> {
        self.handle(Input::Probed { peer: peer.id(), answer: Err(FailKind::Timeout) })
    }

    pub(super) fn probe_answers(
        &mut self,
        peer: &Peer,
        answer: &SignedAnnouncement,
    ) -> Vec<Output> {
        self.handle(Input::Probed { peer: peer.id(), answer: Ok(unverified(answer)) })
    }

    pub(super) fn has(&self, peer: &Peer) -> bool {
        self.node.table.contains(&peer.id())
    }

    pub(super) fn entry(&self, peer: &Peer) -> &Entry {
        self.node.table.get(&peer.id()).expect("the peer is in the table")
    }

    pub(super) fn refused(&self, reason: Refusal) -> u64 {
        self.node.out.stats.refused(reason)
    }

    pub(super) fn n_refused(&self) -> u64 {
        Refusal::ALL.iter().map(|reason| self.refused(*reason)).sum()
    }
}

pub(super) fn probed(outputs: &[Output]) -> Vec<PublicKey> {
    let probe = |output: &Output| match output {
        Output::Probe(addr) => Some(addr.id),
        _ => None,
    };
    outputs.iter().filter_map(probe).collect()
}

pub(super) fn asked_for_table(outputs: &[Output]) -> Vec<PublicKey> {
    let sync = |output: &Output| match output {
        Output::SyncFrom(peer) => Some(*peer),
        _ => None,
    };
    outputs.iter().filter_map(sync).collect()
}

pub(super) fn forgotten(outputs: &[Output]) -> Vec<(PublicKey, RemovalReason)> {
    let forgotten = |output: &Output| match output {
        Output::Forgotten { peer, reason } => Some((*peer, *reason)),
        _ => None,
    };
    outputs.iter().filter_map(forgotten).collect()
}

/// Returns the broadcast announcements.
pub(super) fn announced(outputs: &[Output]) -> Vec<PeerAnnouncement> {
    let announcement = |output: &Output| match output {
        Output::Topic(TopicOutput::Broadcast(bytes)) => match GossipMessage::decode(bytes).unwrap()
        {
            GossipMessage::Announce(announcement) => Some(announcement.claimed().clone()),
            _ => None,
        },
        _ => None,
    };
    outputs.iter().filter_map(announcement).collect()
}

pub(super) fn outputs_of(done: Vec<(Duration, Output)>) -> Vec<Output> {
    done.into_iter().map(|(_, output)| output).collect()
}
