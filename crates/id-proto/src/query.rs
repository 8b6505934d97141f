//! RPC responses and their items.
//!
//! A list consists of length-prefixed items, each a versioned enum. A reader skips an item of an
//! unknown version and keeps the rest of the response.

use std::{borrow::Borrow, fmt, time::Duration};

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

use crate::{
    announcement::{SignedAnnouncement, UnverifiedAnnouncement, claimed_author, decode_key},
    blob::BlobsPage,
    error::{BadSignature, DecodeError},
    items::Items,
    limits::{MAX_ENTRY_LEN, MAX_ERROR_LEN, MAX_LIST_LEN, MAX_RESPONSE_LEN},
    network::NetworkTag,
    wire,
};

/// A response of `id/meta/1`. Later releases append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MetaResponse {
    /// The request failed. Valid for any request; the connection stays open.
    Error(ErrorResponse),
    /// The response to `Whoami`.
    Whoami(WhoamiResponse),
    /// One page of the response to `ListPeers`, `States`, `Forget`, `Keyring`, `ChangeSecrets`,
    /// `Authenticate`, `Sync`, `Join`, `ChangeRoster`, `Tags`, `Reconcile`, `Paths`, `Routes`,
    /// `ListAllPeers` or `Snapshot`. The request determines the type of the items.
    Peers(PeersPage),
    /// The response to `Status`: an encoded [`StatusReport`].
    Status(ByteBuf),
    /// The response to `Introducers`: an encoded [`crate::IntroducersReport`].
    Introducers(ByteBuf),
    /// The response to `Explain`: an encoded [`crate::Explanation`].
    Explanation(ByteBuf),
    /// The response to `Discover`: an encoded [`crate::DiscoverReport`].
    Discovered(ByteBuf),
    /// One page of the response to `List` or `Find`.
    Blobs(BlobsPage),
    /// The response to `Get`: an encoded [`crate::NamedBlob`].
    Blob(ByteBuf),
    /// The response to `Put`, `Delete`, `Rename` and `Copy`: an encoded [`crate::NameChange`].
    Changed(ByteBuf),
}

impl MetaResponse {
    /// Encodes the response, without its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Decodes at most [`MAX_RESPONSE_LEN`] bytes, strictly.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes, MAX_RESPONSE_LEN, 10)
    }

    /// Creates an error response. The message is truncated to [`MAX_ERROR_LEN`] bytes.
    pub fn error(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self::Error(ErrorResponse::new(code, message))
    }
}

/// The reason why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorResponse {
    /// An [`ErrorCode`]'s number.
    pub code: u16,
    /// A human-readable description. Untrusted: sanitize it before printing.
    pub message: String,
}

impl ErrorResponse {
    pub(crate) fn new(code: ErrorCode, message: impl fmt::Display) -> Self {
        let mut message = message.to_string();
        message.truncate(message.floor_char_boundary(MAX_ERROR_LEN));
        Self { code: code.number(), message }
    }

    /// Returns the error code.
    pub fn code(&self) -> ErrorCode {
        ErrorCode::from(self.code)
    }
}

/// The machine-readable reason in an [`ErrorResponse`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// The server does not support the request or its version.
    Unsupported,
    /// The request is invalid.
    Malformed,
    /// The request exceeds the server's size limit.
    TooLarge,
    /// The network is private and the proof of membership is missing or invalid.
    NotMember,
    /// The caller exceeded a rate limit, or the server is overloaded. Retry later.
    Busy,
    /// The server failed.
    Internal,
    /// The request is restricted to the server's operators.
    NotOperator,
    /// The request is restricted to the server's operators and authorized writers.
    NotWriter,
    /// The name does not exist, or the blob has no name.
    NotFound,
    /// The name refers to another blob, and the request did not allow replacing it.
    NameTaken,
    /// The server does not store the blob to be named.
    NoBlob,
    /// The server has reached its limit of names or blobs.
    Full,
    /// A code defined by a later release.
    Other(u16),
}

impl ErrorCode {
    /// Returns the number on the wire.
    pub const fn number(self) -> u16 {
        match self {
            Self::Unsupported => 1,
            Self::Malformed => 2,
            Self::TooLarge => 3,
            Self::NotMember => 4,
            Self::Busy => 5,
            Self::Internal => 6,
            Self::NotOperator => 7,
            Self::NotWriter => 8,
            Self::NotFound => 9,
            Self::NameTaken => 10,
            Self::NoBlob => 11,
            Self::Full => 12,
            Self::Other(number) => number,
        }
    }
}

impl From<u16> for ErrorCode {
    fn from(number: u16) -> Self {
        match number {
            1 => Self::Unsupported,
            2 => Self::Malformed,
            3 => Self::TooLarge,
            4 => Self::NotMember,
            5 => Self::Busy,
            6 => Self::Internal,
            7 => Self::NotOperator,
            8 => Self::NotWriter,
            9 => Self::NotFound,
            10 => Self::NameTaken,
            11 => Self::NoBlob,
            12 => Self::Full,
            other => Self::Other(other),
        }
    }
}

/// The server's identity and protocol versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoamiResponse {
    /// The [`crate::version::ProtocolVersion`] numbers that the server supports. Sent to
    /// non-members too.
    pub protocol_versions: Vec<u16>,
    /// An encoded [`About`]; `None` for a caller that is not a member of a private network.
    pub about: Option<ByteBuf>,
}

/// A node's description of itself, sent only to members.
#[derive(Debug, Clone)]
pub struct About<A> {
    /// The node's endpoint id.
    pub node_id: PublicKey,
    /// The node's program and version.
    pub agent: String,
    /// The tag of the node's network.
    pub network_tag: NetworkTag,
    /// The enabled features: `gossip`, `dht`, …
    pub features: Vec<String>,
    /// The number of peers in the node's table, excluding the node.
    pub table_size: u64,
    /// The node's latest announcement.
    pub announcement: A,
}

impl About<SignedAnnouncement> {
    /// Encodes the item for [`WhoamiResponse::about`].
    pub fn encode(&self) -> ByteBuf {
        ByteBuf::from(wire::encode(&wire::About::V1(wire::AboutV1 {
            node_id: *self.node_id.as_bytes(),
            agent: &self.agent,
            network_tag: self.network_tag.0,
            features: self.features.iter().map(String::as_str).collect(),
            table_size: self.table_size,
            announcement: Bytes::new(self.announcement.bytes()),
        })))
    }
}

impl About<UnverifiedAnnouncement> {
    /// Decodes the item; the announcement's signature is not yet checked.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::About::V1(v1) = wire::decode(bytes, MAX_RESPONSE_LEN, 1)?;
        check_len(&v1.features, "features")?;
        Ok(Self {
            node_id: decode_key(&v1.node_id, "node_id")?,
            agent: v1.agent.to_owned(),
            network_tag: NetworkTag(v1.network_tag),
            features: v1.features.into_iter().map(str::to_owned).collect(),
            table_size: v1.table_size,
            announcement: UnverifiedAnnouncement::decode(v1.announcement)?,
        })
    }
}

/// The way in which the responder learned of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The entry is the responder's own.
    Own,
    /// The announcement arrived by gossip.
    Gossip,
    /// The announcement arrived by RPC from this peer.
    Told(PublicKey),
}

/// A peer table entry: a signed announcement and the responder's unsigned metadata.
#[derive(Debug, Clone)]
pub struct PeerEntry<A> {
    /// The announcement.
    pub announcement: A,
    /// The time since the responder last heard from the peer.
    pub age: Duration,
    /// The way in which the responder learned of the peer.
    pub source: Source,
    /// The time since the responder last dialled the peer successfully, if ever.
    pub verified_age: Option<Duration>,
}

impl<A: Borrow<SignedAnnouncement>> PeerEntry<A> {
    /// Encodes the entry as an item of a page.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&wire::PeerEntry::V1(wire::PeerEntryV1 {
            signed: Bytes::new(self.announcement.borrow().bytes()),
            age_ms: millis(self.age),
            source: match self.source {
                Source::Own => wire::Source::Own,
                Source::Gossip => wire::Source::Gossip,
                Source::Told(by) => wire::Source::Told(*by.as_bytes()),
            },
            verified_age_ms: self.verified_age.map(millis),
        }))
    }
}

/// A page item whose announcement is still encoded, which is enough to detect duplicates.
///
/// Decoding the announcement takes about 100 times as long, mostly to decompress the author's key.
#[derive(Debug, Clone, Copy)]
pub struct SealedEntry<'a> {
    /// The announcement's signature and body, undecoded.
    pub signed: &'a [u8],
    /// The time since the responder last heard from the peer.
    pub age: Duration,
    /// The time since the responder last dialled the peer successfully, if ever.
    pub verified_age: Option<Duration>,
    source: wire::Source,
}

impl<'a> SealedEntry<'a> {
    /// Decodes a page item, without decoding the announcement or validating the source's key.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let wire::PeerEntry::V1(v1) = wire::decode(bytes, MAX_ENTRY_LEN, 1)?;
        Ok(Self {
            signed: v1.signed,
            age: Duration::from_millis(v1.age_ms),
            verified_age: v1.verified_age_ms.map(Duration::from_millis),
            source: v1.source,
        })
    }

    /// Returns the claimed author, which may not be a valid key, or `None` if it cannot be read.
    pub fn claimed_author(&self) -> Option<[u8; 32]> {
        claimed_author(self.signed)
    }

    /// Returns the announcement's network tag, without decoding the rest.
    pub fn claimed_tag(&self) -> Option<NetworkTag> {
        UnverifiedAnnouncement::claimed_tag(self.signed)
    }

    /// Returns the peer in [`Source::Told`], if that is the source. The id may not be a valid key.
    pub fn claimed_teller(&self) -> Option<[u8; 32]> {
        match self.source {
            wire::Source::Told(by) => Some(by),
            wire::Source::Own | wire::Source::Gossip => None,
        }
    }

    /// Decodes the rest; the announcement's signature is not yet checked.
    pub fn open(self) -> Result<PeerEntry<UnverifiedAnnouncement>, DecodeError> {
        Ok(PeerEntry {
            announcement: UnverifiedAnnouncement::decode(self.signed)?,
            age: self.age,
            source: match self.source {
                wire::Source::Own => Source::Own,
                wire::Source::Gossip => Source::Gossip,
                wire::Source::Told(by) => Source::Told(decode_key(&by, "source")?),
            },
            verified_age: self.verified_age,
        })
    }
}

impl PeerEntry<UnverifiedAnnouncement> {
    /// Decodes an item of a page; the announcement's signature is not yet checked.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        SealedEntry::decode(bytes)?.open()
    }

    /// Checks the announcement's signature.
    pub fn verify(self) -> Result<PeerEntry<SignedAnnouncement>, BadSignature> {
        Ok(PeerEntry {
            announcement: self.announcement.verify()?,
            age: self.age,
            source: self.source,
            verified_age: self.verified_age,
        })
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// One page of a response: a sequence of length-prefixed items.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeersPage {
    items: Items,
    /// Whether another page follows. A stream that ends after `true` is truncated.
    pub more: bool,
}

/// Bytes in a page besides its items: the variant, the items' length (a varint of at most three
/// bytes within [`MAX_RESPONSE_LEN`]) and `more`.
pub(crate) const PAGE_OVERHEAD: usize = 1 + 3 + 1;

impl PeersPage {
    /// Appends an item if it still fits into [`MAX_RESPONSE_LEN`]. Returns whether it did.
    #[must_use]
    pub fn push(&mut self, item: &[u8]) -> bool {
        self.items.push(item, MAX_RESPONSE_LEN - PAGE_OVERHEAD)
    }

    /// Returns the encoded items. Ends after the first error, which is an invalid length prefix.
    pub fn items(&self) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
        self.items.iter()
    }
}

/// A node's status, as shown by `id-cli status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusReport {
    /// The node's uptime, in seconds.
    pub uptime_secs: u64,
    /// The number of peers in the node's table, excluding the node.
    pub table_size: u64,
    /// The node's gossip neighbours.
    pub neighbours: Vec<PublicKey>,
    /// Whether the node has no neighbours.
    pub isolated: bool,
    /// The latest status of each discovery channel: `(channel, status)`.
    pub channels: Vec<(String, String)>,
    /// The counters since startup: `(name, count)`.
    pub counters: Vec<(String, u64)>,
}

impl StatusReport {
    /// Encodes the report for [`MetaResponse::Status`].
    pub fn encode(&self) -> ByteBuf {
        let pairs = self.channels.iter().map(|(channel, what)| (channel.as_str(), what.as_str()));
        ByteBuf::from(wire::encode(&wire::StatusReport::V1(wire::StatusV1 {
            uptime_secs: self.uptime_secs,
            table_size: self.table_size,
            neighbours: self.neighbours.iter().map(|id| Bytes::new(id.as_bytes())).collect(),
            isolated: self.isolated,
            channels: pairs.collect(),
            counters: self.counters.iter().map(|(name, n)| (name.as_str(), *n)).collect(),
        })))
    }

    /// Decodes a report.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::StatusReport::V1(v1) = wire::decode(bytes, MAX_RESPONSE_LEN, 1)?;
        check_len(&v1.neighbours, "neighbours")?;
        check_len(&v1.channels, "channels")?;
        check_len(&v1.counters, "counters")?;
        let neighbours = v1.neighbours.iter().map(|id| {
            let id = id.as_ref().try_into();
            let id = id.map_err(|_| DecodeError::OutOfBounds { field: "neighbours" })?;
            decode_key(id, "neighbours")
        });
        Ok(Self {
            uptime_secs: v1.uptime_secs,
            table_size: v1.table_size,
            neighbours: neighbours.collect::<Result<_, _>>()?,
            isolated: v1.isolated,
            channels: v1.channels.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect(),
            counters: v1.counters.iter().map(|(name, n)| (name.to_string(), *n)).collect(),
        })
    }
}

/// Bounds a list's length, because items grow when decoded: an empty string takes 1 byte on the
/// wire and 24 in memory.
pub(crate) fn check_len<T>(list: &[T], field: &'static str) -> Result<(), DecodeError> {
    match list.len() {
        0..=MAX_LIST_LEN => Ok(()),
        _ => Err(DecodeError::OutOfBounds { field }),
    }
}
