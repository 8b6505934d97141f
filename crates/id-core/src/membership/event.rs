//! The values that a membership's inputs and outputs carry, and its notion of time.

use std::time::Duration;

use id_proto::{FailKind, Source, Statement, UnverifiedAnnouncement, iroh_base::PublicKey, limits};

use super::Refusal;

/// The announcement with which a peer answered a dial, or the reason for the failure.
pub type ProbeResult = Result<UnverifiedAnnouncement, FailKind>;

/// The outcome of a sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncEnd {
    /// The whole table arrived.
    Complete,
    /// The table did not arrive, or only in part. A retry may succeed.
    Failed,
    /// The peer serves no table: it runs another program or implementation.
    NoSource,
}

/// The result of checking an announcement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It was accepted, and its author is new to the table.
    New,
    /// It was accepted, and replaces an older one.
    Newer,
    /// It was refused.
    Refused(Refusal),
}

/// The reason for removing a peer from the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// It sent a leave.
    Left,
    /// It was stale and failed a probe, or did not refute a suspicion.
    ProbeFailed,
    /// It was evicted from a full table.
    Evicted,
    /// It was stale and unverified, and timed out waiting for a probe: its introducer had supplied
    /// too many dead peers.
    Unasked,
    /// The access lists deny it, or the only peer that vouched for it.
    Denied,
}

impl RemovalReason {
    /// All reasons.
    pub const ALL: [Self; 5] =
        [Self::Left, Self::ProbeFailed, Self::Evicted, Self::Unasked, Self::Denied];

    /// Returns the stable lower-case name.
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

/// The path by which a statement arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Provenance {
    /// This neighbour delivered it by gossip.
    Gossip(PublicKey),
    /// This peer listed it in a sync response.
    Synced(PublicKey),
    /// This operator imported it.
    Imported(PublicKey),
    /// Its author sent it in response to a dial.
    Dialled,
}

impl Provenance {
    /// Returns the source as it is reported on the wire.
    pub(super) fn source(self) -> Source {
        match self {
            Self::Gossip(_) | Self::Dialled => Source::Gossip,
            Self::Synced(by) | Self::Imported(by) => Source::Told(by),
        }
    }

    /// Returns whether this node requested it. A response lists each author once, so it cannot be a
    /// flood.
    pub(super) fn is_solicited(self) -> bool {
        matches!(self, Self::Synced(_) | Self::Dialled)
    }

    /// Returns the peer that is charged for it, if any.
    pub(super) fn introducer(self) -> Option<PublicKey> {
        match self {
            Self::Gossip(by) | Self::Synced(by) | Self::Imported(by) => Some(by),
            Self::Dialled => None,
        }
    }
}

/// The internal reason for a removal. The public [`RemovalReason`] is coarser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    /// It sent a leave with this sequence number.
    Left {
        seq: u64,
    },
    /// It was stale and failed a probe.
    ProbeFailed,
    /// It did not refute a confirmed suspicion.
    Suspected,
    Evicted,
    Unasked,
    Denied,
}

impl Removal {
    /// Returns whether the peer was removed for silence.
    pub(super) fn is_silence(self) -> bool {
        matches!(self, Self::ProbeFailed | Self::Suspected)
    }

    /// Returns the stable lower-case name.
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

/// The current time, which the driver supplies.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// A monotonic clock with an arbitrary zero. Ages and timers use it.
    pub mono: Duration,
    /// The time since the Unix epoch. This clock may be wrong and may jump.
    pub unix: Duration,
}

/// An instant on the clock of [`Now::mono`], in nanoseconds. It may be negative: a node that has
/// just started learns of peers that were last heard before its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(i64);

impl Moment {
    /// Precedes every other instant. It takes half the space of an `Option`.
    pub(super) const NEVER: Self = Self(i64::MIN);

    /// Returns the instant that lies `age` before `now`.
    pub fn before(now: Duration, age: Duration) -> Self {
        Self(nanos(now).saturating_sub(nanos(age)))
    }

    pub(crate) fn at(mono: Duration) -> Self {
        Self(nanos(mono))
    }

    /// Returns the instant on the monotonic clock, or zero if it precedes the clock's start.
    pub(crate) fn mono(self) -> Duration {
        Duration::from_nanos(self.0.try_into().unwrap_or(0))
    }

    /// Returns the time since this instant, or zero if it is in the future.
    pub fn age(self, now: Duration) -> Duration {
        Duration::from_nanos(nanos(now).saturating_sub(self.0).try_into().unwrap_or(0))
    }
}

/// Converts to nanoseconds, saturating after 292 years.
fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Returns the time until the statement expires. The author's clock may be behind by as much as it
/// may be ahead.
pub(super) fn valid_for<T: Statement>(claimed: &T, now: Now) -> Duration {
    let last = Duration::from_secs(claimed.timestamp_secs())
        .saturating_add(claimed.lifetime())
        .saturating_add(limits::MAX_CLOCK_SKEW);
    // Timestamps have a resolution of one second.
    let end = last.saturating_add(Duration::from_secs(1));
    end.saturating_sub(Duration::from_secs(now.unix.as_secs()))
}
