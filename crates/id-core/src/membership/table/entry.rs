//! A listed peer's announcement, and how this node has come by it.

use std::time::Duration;

use id_proto::{
    FailKind, Peer, PeerEntry, SignedAnnouncement, Source, Statement, Watchers, hub,
    iroh_base::PublicKey,
};

use super::participation::Participation;
use crate::{
    Bucket,
    failure_detector::FailureTimeout,
    membership::{Moment, TagState},
};

/// The result of a dial by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum DialEnd {
    /// The peer answered.
    Answered,
    /// The peer answered as a member of another network, or with another id.
    OtherNetwork,
    /// The dial or the request failed.
    Failed(FailKind),
}

impl DialEnd {
    /// Returns the result as applications see it.
    pub(in crate::membership) fn result(self) -> Result<(), FailKind> {
        match self {
            Self::Answered => Ok(()),
            Self::OtherNetwork => Err(FailKind::NotMember),
            Self::Failed(kind) => Err(kind),
        }
    }

    /// Returns the stable lower-case name.
    pub(in crate::membership) fn as_str(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::OtherNetwork => "other_network",
            Self::Failed(kind) => kind.as_str(),
        }
    }
}

/// The result of a dial, and its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) struct Dialled {
    pub(in crate::membership) at: Moment,
    pub(in crate::membership) end: DialEnd,
}

/// This node's record of one peer. It is immutable: an update replaces it, and readers keep the old
/// one.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The newest signed announcement.
    pub announcement: SignedAnnouncement,
    /// How the first announcement arrived.
    pub source: Source,
    /// The neighbour that delivered the first announcement, or the peer whose table listed it. A
    /// peer that was then a neighbour, configured or dialled is its own introducer.
    pub introducer: PublicKey,
    /// When the peer was last heard, by this node or by the peer whose table listed it.
    pub heard: Moment,
    /// Like `heard`, but excluding this node's own dials. It is [`Moment::NEVER`] if the peer was
    /// heard only by such dials.
    pub(in crate::membership) relayed: Moment,
    /// When the peer last answered a dial by this node, on the clock of [`Now::mono`](crate::Now::mono).
    pub verified: Option<Duration>,
    /// The earliest time to verify the peer, if it is unverified.
    pub(in crate::membership) verify_at: Moment,
    /// The result of the last dial since the peer entered the table.
    pub(in crate::membership) last_dial: Option<Dialled>,
    /// The rate limit on the peer's announcements.
    pub(in crate::membership) author: Bucket,
    /// The announced failure timeout in milliseconds, as on the wire. It is cached because each
    /// poll of a link reads it.
    pub(in crate::membership) timeout_millis: u32,
    /// The announced watchers, cached because each scan of the table reads them.
    pub(crate) watchers: Option<Watchers>,
    /// The peer's part in failure detection, cached for the same scans.
    pub(in crate::membership) participation: Participation,
    /// Whether the announcement has the hub tag, or has a tag set that may contain it. Searches for
    /// hubs skip all other entries.
    pub(crate) may_be_hub: bool,
    /// Whether the announcement has its tag set.
    pub(crate) tags: TagState,
}

impl Entry {
    /// Creates the entry of an unverified peer.
    pub fn new(
        announcement: SignedAnnouncement,
        source: Source,
        introducer: PublicKey,
        heard: Moment,
    ) -> Self {
        Self {
            timeout_millis: announcement.failure_timeout().as_millis() as u32,
            watchers: announcement.watchers(),
            participation: Participation::of(&announcement),
            may_be_hub: announcement.tag(hub::TAG).is_some() || announcement.tag_digest().is_some(),
            tags: TagState::of(&announcement),
            announcement,
            source,
            introducer,
            heard,
            relayed: Moment::NEVER,
            verified: None,
            verify_at: Moment::at(Duration::ZERO),
            last_dial: None,
            author: Bucket::default(),
        }
    }

    /// Returns the entry with this result of its last dial.
    #[cfg(feature = "test-util")]
    pub fn dialled(self, end: Result<(), FailKind>) -> Self {
        let end = end.map_or_else(DialEnd::Failed, |()| DialEnd::Answered);
        Self { last_dial: Some(Dialled { at: Moment::at(Duration::ZERO), end }), ..self }
    }

    /// Returns the entry with the local state of `old`, which it replaces.
    pub(in crate::membership) fn after(self, old: &Self) -> Self {
        Self {
            heard: self.heard.max(old.heard),
            relayed: self.relayed.max(old.relayed),
            // Listed singly, because `..old.clone()` would copy the old announcement.
            source: old.source,
            introducer: old.introducer,
            verified: old.verified,
            verify_at: old.verify_at,
            last_dial: old.last_dial,
            author: old.author,
            ..self
        }
    }

    /// Returns the peer's id.
    pub fn node_id(&self) -> PublicKey {
        self.announcement.node_id
    }

    /// Returns the tag of the secret under which the announcement was made.
    pub(crate) fn tag(&self) -> id_proto::NetworkTag {
        self.announcement.network_tag
    }

    /// Returns whether applications see no difference between two entries of one peer.
    pub(crate) fn looks_like(&self, other: &SignedAnnouncement) -> bool {
        let (a, b) = (&self.announcement, other);
        (&a.name, a.blob_count, &a.addrs, &a.agent) == (&b.name, b.blob_count, &b.addrs, &b.agent)
            && a.tags() == b.tags()
    }

    /// Returns whether the peer names `node` as a watcher.
    pub(in crate::membership) fn names(&self, node: &PublicKey) -> bool {
        self.watchers.is_some_and(|watchers| watchers.contains(node))
    }

    /// Returns the failure timeout that the peer asks for.
    pub(in crate::membership) fn timeout(&self) -> FailureTimeout {
        FailureTimeout::new(Duration::from_millis(self.timeout_millis.into())).unwrap_or_default()
    }

    /// Estimates the last sign of life of a peer that came into doubt at `doubted_at`. Its
    /// neighbours have heard it until shortly before, which is later than its last announcement.
    pub(in crate::membership) fn last_sign_of_life(&self, doubted_at: Moment) -> Moment {
        let detection = self.timeout().step() + self.timeout().silence();
        self.heard.max(Moment::before(doubted_at.mono(), detection))
    }

    /// Returns the peer as applications see it while it is present.
    pub fn peer(&self) -> Peer {
        Peer::new(self.announcement.clone())
    }

    /// Returns whether the peer is hidden from applications until its tags arrive.
    pub fn is_held(&self) -> bool {
        matches!(self.tags, TagState::Held { .. })
    }

    /// Returns whether the peer is unverified and delivered its first announcement itself. The
    /// other peers in the table may then not know it.
    pub(in crate::membership) fn is_self_introduced(&self) -> bool {
        let is_heard = self.source == Source::Gossip && self.introducer == self.node_id();
        is_heard && self.verified.is_none()
    }

    /// Returns whether the peer's next announcement is late. A single lost message can cause that.
    pub fn is_overdue(&self, now: Duration) -> bool {
        self.heard.age(now) > self.overdue_after()
    }

    /// Returns when the peer becomes overdue, or `now` if it already is.
    pub fn overdue_at(&self, now: Duration) -> Duration {
        now + self.overdue_after().saturating_sub(self.heard.age(now))
    }

    /// Returns whether gossip delivers the peer's announcements on schedule, regardless of dials.
    pub(in crate::membership) fn is_relayed(&self, now: Duration) -> bool {
        self.relayed.age(now) <= self.overdue_after()
    }

    pub(super) fn overdue_after(&self) -> Duration {
        Duration::from_secs(self.announcement.interval_secs.into()) * 3 / 2
    }

    /// Returns whether the peer has been silent for longer than its announcement's lifetime.
    pub fn is_stale(&self, now: Duration) -> bool {
        self.heard.age(now) > self.announcement.lifetime()
    }

    /// Returns the result of the last dial since the peer entered the table, if there was one.
    pub fn last_dial(&self) -> Option<Result<(), FailKind>> {
        self.last_dial.map(|dialled| dialled.end.result())
    }

    /// Returns the time of the last dial, if the peer did not accept this node as a member.
    pub(crate) fn refused_at(&self) -> Option<Duration> {
        self.last_dial
            .filter(|it| it.end.result() == Err(FailKind::NotMember))
            .map(|it| it.at.mono())
    }

    /// Returns the entry in wire form, with its ages at `now`.
    pub fn to_wire(&self, now: Duration) -> PeerEntry<SignedAnnouncement> {
        self.to_wire_with(self.announcement.clone(), now)
    }

    /// Like [`Self::to_wire`], with an announcement that may be borrowed.
    pub(crate) fn to_wire_with<A>(&self, announcement: A, now: Duration) -> PeerEntry<A> {
        let verified_age = self.verified.map(|at| now.saturating_sub(at));
        PeerEntry { announcement, age: self.heard.age(now), source: self.source, verified_age }
    }
}

#[cfg(test)]
mod tests {
    /// Every 16 bytes in an entry add a megabyte to a full table.
    #[test]
    #[cfg(target_pointer_width = "64")]
    fn entry_stays_small() {
        assert!(size_of::<super::Entry>() <= 168, "{}", size_of::<super::Entry>());
    }
}
