//! Diagnostic responses: the introducers of a node's table, and its state for one peer.
//!
//! Except for announcements, these are unverifiable claims of the responder.

use std::{fmt, time::Duration};

use iroh_base::PublicKey;
use serde_bytes::{ByteBuf, Bytes};

use crate::{
    announcement::{SignedAnnouncement, UnverifiedAnnouncement, decode_key},
    error::{BadSignature, DecodeError},
    limits::{
        MAX_ENTRY_LEN, MAX_EXPLANATION_LEN, MAX_INTRODUCERS, MAX_REASON_CODE_LEN, MAX_RESPONSE_LEN,
    },
    query::{PeerEntry, millis},
    wire,
};

/// A stable machine-readable token, such as a rejection reason: 1 to [`MAX_REASON_CODE_LEN`] lower-case
/// letters, digits and underscores. Safe to print.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Word(String);

impl Word {
    /// Validates `text` as a word.
    pub fn new(text: &str) -> Option<Self> {
        let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        let is_word = (1..=MAX_REASON_CODE_LEN).contains(&text.len()) && text.bytes().all(is_plain);
        is_word.then(|| Self(text.to_owned()))
    }

    /// Returns the word as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn decode(text: &str, field: &'static str) -> Result<Self, DecodeError> {
        Self::new(text).ok_or(DecodeError::OutOfBounds { field })
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The introducers of a node's table: the response to `Introducers`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntroducersReport {
    /// The number of peers in the table.
    pub table_size: u64,
    /// The total number of introducers, including any omitted from the list.
    pub n_introducers: u64,
    /// The introducers with the most entries, in descending order; at most [`MAX_INTRODUCERS`].
    pub introducers: Vec<Introducer>,
}

/// One introducer's share of a table, and its remaining budgets.
///
/// A peer's introducer is the neighbour that first delivered its announcement, or the node that
/// first listed it. A peer that needed no introduction is its own introducer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Introducer {
    /// The introducer's id.
    pub node_id: PublicKey,
    /// Whether the introducer is a gossip neighbour.
    pub is_neighbour: bool,
    /// The number of table entries that it introduced.
    pub n_entries: u64,
    /// The number of these entries that the responder has never dialled successfully.
    pub n_unverified: u64,
    /// The number of unverified entries above which each new one is charged to
    /// [`Introducer::squeeze`].
    pub quota: u64,
    /// The remaining budget for unverified entries while the table has room.
    pub room: u32,
    /// The remaining budget for unverified entries when the table or the quota is full.
    pub squeeze: u32,
    /// The remaining budget for failed dials to peers that it introduced.
    pub dials: u32,
}

/// A node's state for one peer: the response to `Explain`.
#[derive(Debug, Clone)]
pub struct Explanation<A> {
    /// The peer.
    pub node_id: PublicKey,
    /// Whether the peer is in the table, and so in the response to `ListPeers`.
    pub is_listed: bool,
    /// The peer's table entry, if the peer is listed or lost.
    pub entry: Option<PeerEntry<A>>,
    /// Whether the peer is a gossip neighbour. Neighbours are never evicted.
    pub is_neighbour: bool,
    /// Whether the responder's operator configured the peer. Such peers are never evicted.
    pub is_configured: bool,
    /// The peer's introducer or, for an unlisted peer, the sender of the rejected statement.
    pub introducer: Option<Introducer>,
    /// The state of the peer's announcement rate limiter, if the responder has one for it.
    pub author_budget: Option<AuthorBudget>,
    /// The result of the responder's last dial to the peer.
    pub last_dial: Option<LastDial>,
    /// The next scheduled dial.
    pub next_dial: Option<NextDial>,
    /// The last rejected statement that claimed the peer as its author.
    pub last_refusal: Option<LastRefusal>,
    /// The tombstone, kept for a while after the peer left or was removed.
    pub departed: Option<Departed>,
    /// The reconnect state, present while the responder tries to reach the lost peer.
    pub lost: Option<Lost>,
}

/// The state of an author's announcement rate limiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthorBudget {
    /// The number of announcements that would be accepted now.
    pub left: u32,
    /// The time until the next announcement would be accepted; zero if `left` is positive.
    pub next_in: Duration,
}

/// The result of a dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastDial {
    /// The time since the dial ended.
    pub age: Duration,
    /// `answered`, or the reason for the failure.
    pub end: Word,
}

/// A scheduled dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextDial {
    /// The earliest start, from now; the dial may then be queued. Zero while it is in progress.
    pub after: Duration,
    /// The reason for the dial.
    pub why: Word,
}

/// A rejected statement. It may be forged, because the signature is checked last and most
/// rejections happen earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastRefusal {
    /// The time since the rejection.
    pub age: Duration,
    /// The name of the rejection's counter.
    pub reason: Word,
    /// The peer that delivered the statement, unless it came from dialling the author.
    pub by: Option<PublicKey>,
}

/// The tombstone of a departed peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Departed {
    /// The time since the departure.
    pub age: Duration,
    /// The reason for the removal.
    pub reason: Word,
    /// Statements up to this sequence number are rejected.
    pub seq: u64,
    /// The time until the tombstone expires.
    pub forgotten_in: Duration,
}

/// The reconnect state of a lost peer, which is dialled periodically.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lost {
    /// The time since the peer was lost.
    pub age: Duration,
    /// The time until reconnect attempts stop.
    pub given_up_in: Duration,
}

impl IntroducersReport {
    /// Encodes the report for [`crate::MetaResponse::Introducers`], truncated to
    /// [`MAX_INTRODUCERS`].
    pub fn encode(&self) -> ByteBuf {
        let introducers = self.introducers.iter().take(MAX_INTRODUCERS);
        let items: Vec<_> = introducers.map(Introducer::encode).collect();
        ByteBuf::from(wire::encode(&wire::IntroducersReport::V1(wire::IntroducersV1 {
            table_size: self.table_size,
            n_introducers: self.n_introducers,
            introducers: items.iter().map(|item| Bytes::new(item)).collect(),
        })))
    }

    /// Decodes a report, skipping introducers of unknown versions.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::IntroducersReport::V1(v1) = wire::decode(bytes, MAX_RESPONSE_LEN, 1)?;
        if v1.introducers.len() > MAX_INTRODUCERS {
            return Err(DecodeError::OutOfBounds { field: "introducers" });
        }
        let introducers = v1.introducers.iter().map(|item| Introducer::decode(item));
        let known = introducers.filter(|it| !matches!(it, Err(DecodeError::UnknownVersion { .. })));
        Ok(Self {
            table_size: v1.table_size,
            n_introducers: v1.n_introducers,
            introducers: known.collect::<Result<_, _>>()?,
        })
    }
}

impl Introducer {
    fn encode(&self) -> Vec<u8> {
        wire::encode(&wire::Introducer::V1(wire::IntroducerV1 {
            node_id: *self.node_id.as_bytes(),
            neighbour: self.is_neighbour,
            n_entries: self.n_entries,
            n_unverified: self.n_unverified,
            quota: self.quota,
            room: self.room,
            squeeze: self.squeeze,
            dials: self.dials,
        }))
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::Introducer::V1(v1) = wire::decode(bytes, MAX_ENTRY_LEN, 1)?;
        Ok(Self {
            node_id: decode_key(&v1.node_id, "introducer")?,
            is_neighbour: v1.neighbour,
            n_entries: v1.n_entries,
            n_unverified: v1.n_unverified,
            quota: v1.quota,
            room: v1.room,
            squeeze: v1.squeeze,
            dials: v1.dials,
        })
    }
}

impl Explanation<SignedAnnouncement> {
    /// Encodes the explanation for [`crate::MetaResponse::Explanation`].
    pub fn encode(&self) -> ByteBuf {
        let entry = self.entry.as_ref().map(PeerEntry::encode);
        let introducer = self.introducer.as_ref().map(Introducer::encode);
        ByteBuf::from(wire::encode(&wire::Explanation::V1(wire::ExplanationV1 {
            node_id: *self.node_id.as_bytes(),
            listed: self.is_listed,
            entry: entry.as_deref().map(Bytes::new),
            neighbour: self.is_neighbour,
            configured: self.is_configured,
            introducer: introducer.as_deref().map(Bytes::new),
            author_budget: self.author_budget.map(AuthorBudget::to_wire),
            last_dial: self.last_dial.as_ref().map(LastDial::to_wire),
            next_dial: self.next_dial.as_ref().map(NextDial::to_wire),
            last_refusal: self.last_refusal.as_ref().map(LastRefusal::to_wire),
            departed: self.departed.as_ref().map(Departed::to_wire),
            lost: self.lost.map(Lost::to_wire),
        })))
    }
}

impl Explanation<UnverifiedAnnouncement> {
    /// Decodes at most [`MAX_EXPLANATION_LEN`] bytes without verifying the announcement. Fails if
    /// the announcement's author is not `node_id`.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::Explanation::V1(v1) = wire::decode(bytes, MAX_EXPLANATION_LEN, 1)?;
        let node_id = decode_key(&v1.node_id, "node_id")?;
        let entry = v1.entry.map(|entry| PeerEntry::<UnverifiedAnnouncement>::decode(entry));
        let entry = entry.transpose()?;
        if entry.as_ref().is_some_and(|it| it.announcement.claimed().node_id != node_id) {
            return Err(DecodeError::OutOfBounds { field: "entry" });
        }
        Ok(Self {
            node_id,
            is_listed: v1.listed,
            entry,
            is_neighbour: v1.neighbour,
            is_configured: v1.configured,
            introducer: decode_introducer(v1.introducer)?,
            author_budget: v1.author_budget.map(AuthorBudget::of_wire),
            last_dial: v1.last_dial.map(LastDial::of_wire).transpose()?,
            next_dial: v1.next_dial.map(NextDial::of_wire).transpose()?,
            last_refusal: v1.last_refusal.map(LastRefusal::of_wire).transpose()?,
            departed: v1.departed.map(Departed::of_wire).transpose()?,
            lost: v1.lost.map(Lost::of_wire),
        })
    }

    /// Checks the announcement's signature.
    pub fn verify(self) -> Result<Explanation<SignedAnnouncement>, BadSignature> {
        Ok(Explanation {
            node_id: self.node_id,
            is_listed: self.is_listed,
            entry: self.entry.map(PeerEntry::verify).transpose()?,
            is_neighbour: self.is_neighbour,
            is_configured: self.is_configured,
            introducer: self.introducer,
            author_budget: self.author_budget,
            last_dial: self.last_dial,
            next_dial: self.next_dial,
            last_refusal: self.last_refusal,
            departed: self.departed,
            lost: self.lost,
        })
    }
}

/// Decodes an optional introducer. Returns `None` for an unknown version.
fn decode_introducer(item: Option<&Bytes>) -> Result<Option<Introducer>, DecodeError> {
    match item.map(|item| Introducer::decode(item)).transpose() {
        Err(DecodeError::UnknownVersion { .. }) => Ok(None),
        other => other,
    }
}

impl AuthorBudget {
    fn to_wire(self) -> wire::AuthorBudget {
        wire::AuthorBudget { left: self.left, next_ms: millis(self.next_in) }
    }

    fn of_wire(wire: wire::AuthorBudget) -> Self {
        Self { left: wire.left, next_in: Duration::from_millis(wire.next_ms) }
    }
}

impl LastDial {
    fn to_wire(&self) -> wire::LastDial<'_> {
        wire::LastDial { age_ms: millis(self.age), end: self.end.as_str() }
    }

    fn of_wire(wire: wire::LastDial<'_>) -> Result<Self, DecodeError> {
        let end = Word::decode(wire.end, "last_dial")?;
        Ok(Self { age: Duration::from_millis(wire.age_ms), end })
    }
}

impl NextDial {
    fn to_wire(&self) -> wire::NextDial<'_> {
        wire::NextDial { in_ms: millis(self.after), why: self.why.as_str() }
    }

    fn of_wire(wire: wire::NextDial<'_>) -> Result<Self, DecodeError> {
        let why = Word::decode(wire.why, "next_dial")?;
        Ok(Self { after: Duration::from_millis(wire.in_ms), why })
    }
}

impl LastRefusal {
    fn to_wire(&self) -> wire::LastRefusal<'_> {
        wire::LastRefusal {
            age_ms: millis(self.age),
            reason: self.reason.as_str(),
            by: self.by.map(|by| *by.as_bytes()),
        }
    }

    fn of_wire(wire: wire::LastRefusal<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            age: Duration::from_millis(wire.age_ms),
            reason: Word::decode(wire.reason, "last_refusal")?,
            by: wire.by.map(|by| decode_key(&by, "last_refusal")).transpose()?,
        })
    }
}

impl Departed {
    fn to_wire(&self) -> wire::Departed<'_> {
        wire::Departed {
            age_ms: millis(self.age),
            reason: self.reason.as_str(),
            seq: self.seq,
            forgotten_in_ms: millis(self.forgotten_in),
        }
    }

    fn of_wire(wire: wire::Departed<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            age: Duration::from_millis(wire.age_ms),
            reason: Word::decode(wire.reason, "departed")?,
            seq: wire.seq,
            forgotten_in: Duration::from_millis(wire.forgotten_in_ms),
        })
    }
}

impl Lost {
    fn to_wire(self) -> wire::Lost {
        wire::Lost { age_ms: millis(self.age), given_up_in_ms: millis(self.given_up_in) }
    }

    fn of_wire(wire: wire::Lost) -> Self {
        Self {
            age: Duration::from_millis(wire.age_ms),
            given_up_in: Duration::from_millis(wire.given_up_in_ms),
        }
    }
}
