//! What happens to a membership, and what it wants done.

use std::{collections::BTreeSet, num::NonZeroU64, sync::Arc, time::Duration};

use id_client::{AddressPolicy, FailKind};
use id_proto::{
    Network, NetworkTag, Source, Statement, UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
    limits,
};

use super::{OwnFacts, refusals::Refusal, table::Entry};
use crate::core::access::AccessList;

/// What happens.
#[derive(Debug)]
pub enum Event<'a> {
    /// A gossip message arrived.
    Gossip {
        /// The message, undecoded.
        message: &'a [u8],
        /// The neighbour that delivered it, who needn't be its author.
        from: PublicKey,
    },
    /// A peer's answer to a query named a peer.
    Told {
        /// The item of the answer, undecoded.
        item: &'a [u8],
        /// Whose answer it was.
        by: PublicKey,
    },
    /// An operator of ours hands a peer over.
    Handed {
        /// The signed announcement, undecoded.
        signed: &'a [u8],
        /// Which operator.
        by: PublicKey,
    },
    /// A sync has ended.
    Synced {
        /// With whom.
        peer: PublicKey,
        /// How.
        end: SyncEnd,
    },
    /// A probe has ended.
    Probed {
        /// Whom it went to; the handshake has authenticated it.
        peer: PublicKey,
        /// Its own newest announcement, or why there is none.
        answer: Result<UnverifiedAnnouncement, FailKind>,
    },
    /// A gossip neighbour came.
    NeighbourUp(PublicKey),
    /// A gossip neighbour went.
    NeighbourDown(PublicKey),
    /// Gossip messages were lost on their way to us.
    Lagged,
    /// Something that we say of ourselves may have changed.
    OwnChanged(OwnFacts),
    /// Which announced addresses may be dialled has changed.
    PolicyChanged(AddressPolicy),
    /// Whom to have to do with has changed.
    AccessChanged(Arc<AccessList>),
    /// Whom our operator names to join through has changed.
    ConfiguredChanged(BTreeSet<PublicKey>),
    /// [`super::Membership::next_deadline`] has come.
    Tick,
    /// The node shuts down. Nothing is announced any more.
    Leaving,
}

/// How a sync has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncEnd {
    /// The whole table arrived.
    Complete,
    /// It didn't, or not all of it. It may the next time.
    Failed,
    /// The peer has no table for us: it runs another program, or another release.
    NoSource,
}

/// What is to be done.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Send to the gossip topic.
    Broadcast(Vec<u8>),
    /// Dial the peer, at these addresses if there are any, ask who it is, and report by [`Event::Probed`], exactly once and within 10 s.
    /// A report that gets lost costs one of the slots for a minute.
    Probe(EndpointAddr),
    /// Ask the peer for its table, and report by [`Event::Told`] and, exactly once and also if the
    /// peer vanishes, by [`Event::Synced`]. Until then there is no other sync; a report that
    /// gets lost is given up after two minutes.
    SyncFrom(PublicKey),
    /// Make the peer a gossip neighbour: it is alive, and gossip doesn't connect us.
    Join(PublicKey),
    /// A peer is new, or there is news of it: its addresses can be dialled.
    Learned {
        /// What is now known of it.
        entry: Arc<Entry>,
        /// Whether the table lacked it.
        is_new: bool,
    },
    /// A peer is no longer in the table.
    Forgotten {
        /// Who.
        peer: PublicKey,
        /// Why.
        reason: RemovalReason,
    },
    /// Tell whoever handed a peer over what came of it: once for each [`Event::Handed`].
    Judged(Verdict),
    /// Make durable, before the next effect, that sequence numbers up to this one may be used.
    ReserveSeq(u64),
}

/// What came of an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is believed; the table lacked its author.
    New,
    /// It is believed, and replaces an older one.
    Newer,
    /// It isn't believed.
    Refused(Refusal),
}

/// Why a peer is no longer in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// It said so itself.
    Left,
    /// It was stale and didn't answer a probe.
    ProbeFailed,
    /// The table is full, and it was the least certain.
    Evicted,
    /// It was stale, had never answered, and whoever had brought it had brought so many dead ones
    /// that it wasn't worth a dial.
    Unasked,
    /// Our operator's lists don't admit it, or not the one on whose word alone it was there.
    Denied,
}

impl RemovalReason {
    /// Every reason.
    pub const ALL: [Self; 5] =
        [Self::Left, Self::ProbeFailed, Self::Evicted, Self::Unasked, Self::Denied];

    /// The stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::ProbeFailed => "probe_failed",
            Self::Evicted => "evicted",
            Self::Unasked => "unasked",
            Self::Denied => "denied",
        }
    }
}

/// How an announcement came to us, and by whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provenance {
    /// By gossip; this neighbour delivered it.
    Gossip(PublicKey),
    /// This peer told it, in answer to a query.
    Told(PublicKey),
    /// This operator of ours handed it over.
    Imported(PublicKey),
    /// From its author, whom we had dialled.
    Dialled,
}

impl Provenance {
    /// How it is told to others.
    pub(super) fn source(self) -> Source {
        match self {
            Self::Gossip(_) | Self::Dialled => Source::Gossip,
            Self::Told(by) | Self::Imported(by) => Source::Told(by),
        }
    }

    /// Whether it answers a question of ours. An answer names each author once, so it can't be a flood.
    pub(super) fn is_asked_for(self) -> bool {
        matches!(self, Self::Told(_) | Self::Dialled)
    }

    /// Who is held to it, if anybody.
    pub(super) fn introducer(self) -> Option<PublicKey> {
        match self {
            Self::Gossip(by) | Self::Told(by) | Self::Imported(by) => Some(by),
            Self::Dialled => None,
        }
    }
}

/// Why a peer is removed. Programs know it as [`RemovalReason`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// It said so itself, by this sequence number.
    Left {
        seq: u64,
    },
    /// It was stale and didn't answer a probe.
    ProbeFailed,
    /// Those who watched it don't hear it any more, and it didn't refute that.
    Suspected,
    Evicted,
    Unasked,
    Denied,
}

impl Removal {
    /// Whether the peer fell silent.
    pub(super) fn is_silence(self) -> bool {
        matches!(self, Self::ProbeFailed | Self::Suspected)
    }

    /// The stable lower-case name.
    pub(super) fn as_str(self) -> &'static str {
        if self == Self::Suspected { "suspected" } else { RemovalReason::from(self).as_str() }
    }
}

impl From<Removal> for RemovalReason {
    fn from(why: Removal) -> Self {
        match why {
            Removal::Left { .. } => Self::Left,
            Removal::ProbeFailed | Removal::Suspected => Self::ProbeFailed,
            Removal::Evicted => Self::Evicted,
            Removal::Unasked => Self::Unasked,
            Removal::Denied => Self::Denied,
        }
    }
}

// The knobs of a membership, each with its origin.

/// Longest time between two looks for stale peers. Origin: protocol.md; a look at 65,536 entries
/// takes a millisecond.
const MAX_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// What a membership is told once.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// Announcements for other networks are refused.
    pub network_tag: NetworkTag,
    /// Whether there is a gossip topic to be isolated from.
    pub gossip: bool,
    /// Shortest time between two announcements of ours that nothing caused. Default: 30 s.
    pub announce_interval: Duration,
    /// How many announcements per second we ask the network to send us. Default: 1.
    ///
    /// Origin: each costs 0.7 kB with all that gossip adds; neighbours notice deaths without them.
    pub max_received_per_sec: NonZeroU64,
    /// Most entries of the table. Default: 65,536. Origin: about 72 MiB; 1.1 kB each were measured.
    pub max_entries: usize,
    /// Most peers that nobody verified and that one peer may bring while we have just joined and the
    /// table has room. Default: 8,192.
    ///
    /// Origin: about 9 MiB, which a liar next to a joiner costs it; more than most networks have, and
    /// of larger ones the other neighbours bring their parts.
    pub max_joining: usize,
    /// Most probes at the same time. Default: 64. Origin: a guess; each is a QUIC handshake.
    pub max_probes: usize,
    /// Shortest time between two dials that only find out whether a peer that we were told of is
    /// there; none to dial nobody for that. Default: 1 s.
    ///
    /// Origin: a guess; a dial costs both ends half a millisecond, and a network of a thousand is
    /// verified in a quarter of an hour.
    pub verify_gap: Option<Duration>,
    /// Which announced addresses may be dialled at first. Default: as if we were nowhere.
    pub address_policy: AddressPolicy,
    /// Peers that an operator has named; they are never evicted. Default: none.
    pub configured: BTreeSet<PublicKey>,
    /// Whom to have to do with at first. Default: everybody.
    pub access: AccessList,
    /// Shortest time between two syncs. Default: 1 s. Origin: what a node answers to one caller; of
    /// 40 nodes that start within 4 s, the last ones need two syncs to know all.
    pub sync_gap: Duration,
    /// What announcements say of our program.
    pub agent: String,
}

impl MembershipConfig {
    /// The defaults, for `network`.
    pub fn new(network: &Network) -> Self {
        Self {
            network_tag: network.tag(),
            gossip: true,
            announce_interval: Duration::from_secs(30),
            max_received_per_sec: NonZeroU64::MIN,
            max_entries: 65_536,
            max_joining: 8192,
            max_probes: 64,
            verify_gap: Some(Duration::from_secs(1)),
            address_policy: AddressPolicy::new(network),
            configured: BTreeSet::new(),
            access: AccessList::default(),
            sync_gap: Duration::from_secs(1),
            agent: concat!("id-node/", env!("ID_VERSION")).to_owned(),
        }
    }

    /// How often stale peers are looked for: after half the staleness of a peer like us, and every
    /// 60 s at least, because other peers may announce more often than we do.
    pub fn sweep_interval(&self) -> Duration {
        let half = self.announce_interval * (limits::STALE_INTERVALS / 2);
        half.clamp(Duration::from_secs(1), MAX_SWEEP_INTERVAL)
    }

    /// Checks what ends up in announcements.
    ///
    /// # Errors
    ///
    /// The name of the field that is out of its bounds.
    pub fn check(&self) -> Result<(), &'static str> {
        let interval = u32::try_from(self.announce_interval.as_secs()).unwrap_or(u32::MAX);
        match self {
            _ if !limits::INTERVAL_SECS.contains(&interval) => Err("announce_interval"),
            config if config.agent.len() > limits::MAX_AGENT_LEN => Err("agent"),
            config if config.max_entries == 0 => Err("max_entries"),
            config if config.max_probes == 0 => Err("max_probes"),
            config if config.verify_gap.is_some_and(|gap| gap.is_zero()) => Err("verify_gap"),
            _ => Ok(()),
        }
    }
}

// Time: now, a moment in the past of a node, and how long a statement is valid.

/// The time, as an argument.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// A clock that only grows; its zero means nothing. Ages and expiry run on it.
    pub mono: Duration,
    /// Time since the Unix epoch, by a clock that may be wrong and may jump.
    pub unix: Duration,
}

/// A moment on the clock of [`Now::mono`], in nanoseconds. It may be before the clock's zero:
/// a node that has just started is told of peers that were last heard before it was there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(i64);

impl Moment {
    /// The moment that lies `age` before `now`.
    pub fn before(now: Duration, age: Duration) -> Self {
        Self(nanos(now).saturating_sub(nanos(age)))
    }

    /// How long ago it is; zero if it is yet to come.
    pub fn age(self, now: Duration) -> Duration {
        Duration::from_nanos(nanos(now).saturating_sub(self.0).try_into().unwrap_or(0))
    }
}

/// Saturates after 292 years.
fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// How long the statement isn't refused for its age. A clock may be behind by as much as it may be ahead.
pub(super) fn valid_for<T: Statement>(claimed: &T, now: Now) -> Duration {
    let last = Duration::from_secs(claimed.timestamp_secs())
        .saturating_add(claimed.lifetime())
        .saturating_add(limits::MAX_CLOCK_SKEW);
    // To the second, as timestamps are.
    let end = last.saturating_add(Duration::from_secs(1));
    end.saturating_sub(Duration::from_secs(now.unix.as_secs()))
}
