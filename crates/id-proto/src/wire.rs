//! Wire representations of the public types, used only by their `encode` and `decode` methods.
//!
//! Every enum is append-only, and a variant's position is its number (docs/internals/protocol.md).

use std::{
    fmt,
    marker::PhantomData,
    net::{SocketAddr, SocketAddrV4, SocketAddrV6},
};

use iroh_base::TransportAddr;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{SeqAccess, Visitor},
};
use serde_bytes::{ByteBuf, Bytes};

use crate::{
    error::DecodeError,
    keyring::SecretState,
    limits::{MAX_ADDR_LEN, MAX_LIST_LEN},
    tag_set::TagDigest,
    tags::is_inline_tag,
};

#[derive(Serialize, Deserialize)]
pub(crate) enum AnnouncementBody<'a> {
    #[serde(borrow)]
    V1(AnnouncementV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AnnouncementV1<'a> {
    pub(crate) node_id: [u8; 32],
    pub(crate) name: Option<&'a str>,
    pub(crate) blob_count: u64,
    pub(crate) timestamp_secs: u64,
    pub(crate) seq: u64,
    pub(crate) network_tag: [u8; 16],
    pub(crate) interval_secs: u32,
    #[serde(borrow)]
    pub(crate) addrs: Vec<&'a Bytes>,
    pub(crate) agent: &'a str,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum LeaveBody {
    V1(LeaveV1),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LeaveV1 {
    pub(crate) node_id: [u8; 32],
    pub(crate) timestamp_secs: u64,
    pub(crate) seq: u64,
    pub(crate) network_tag: [u8; 16],
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SuspicionBody {
    V1(SuspicionV1),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SuspicionV1 {
    pub(crate) node_id: [u8; 32],
    pub(crate) timestamp_secs: u64,
    pub(crate) seq: u64,
    pub(crate) network_tag: [u8; 16],
    pub(crate) suspect: [u8; 32],
    pub(crate) suspect_seq: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Gossip<'a> {
    Announce(#[serde(borrow)] &'a Bytes),
    Leave(#[serde(borrow)] &'a Bytes),
    Suspect(#[serde(borrow)] &'a Bytes),
    Retract(#[serde(borrow)] &'a Bytes),
}

impl<'a> Gossip<'a> {
    /// Returns the signed statement.
    pub(crate) fn signed(&self) -> &'a Bytes {
        let (Self::Announce(signed)
        | Self::Leave(signed)
        | Self::Suspect(signed)
        | Self::Retract(signed)) = self;
        signed
    }
}

/// The prefix that all statement bodies share: the variant number and the author's id.
#[derive(Deserialize)]
pub(crate) enum Head {
    V1([u8; 32]),
}

/// The prefix of an [`AnnouncementBody`], up to its network tag.
#[derive(Deserialize)]
pub(crate) enum AnnouncementHead<'a> {
    V1(#[serde(borrow)] ([u8; 32], Option<&'a str>, [u64; 3]), [u8; 16]),
}

#[derive(Serialize, Deserialize)]
enum Addr<'a> {
    Relay(&'a str),
    V4([u8; 4], u16),
    V6([u8; 16], u16),
    /// Extension: the author's capability bits.
    Capabilities(u64),
    /// Extension: some of the author's tags, as key-value pairs.
    #[serde(borrow)]
    Tags(Vec<(&'a str, &'a str)>),
    /// Extension: the version of the author's keyring.
    Keyring(u64),
    /// Extension: the author's failure timeout, in milliseconds.
    FailureTimeout(u32),
    /// Extension: the digest of all of the author's tags. If it is present, the `Tags` items
    /// contain only some of them.
    TagDigest([u8; 16]),
}

/// Number of [`Addr`] variants that are addresses. Address decoding skips the others unread.
const N_ADDR_KINDS: usize = 3;
/// Number of [`Addr`] variants, extensions included.
const N_ITEM_KINDS: usize = 8;

/// Capability bit: the author refutes suspicions.
pub(crate) const REFUTES: u64 = 1;

#[derive(Serialize, Deserialize)]
pub(crate) enum About<'a> {
    #[serde(borrow)]
    V1(AboutV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AboutV1<'a> {
    pub(crate) node_id: [u8; 32],
    pub(crate) agent: &'a str,
    pub(crate) network_tag: [u8; 16],
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) features: Vec<&'a str>,
    pub(crate) table_size: u64,
    #[serde(borrow)]
    pub(crate) announcement: &'a Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum PeerEntry<'a> {
    #[serde(borrow)]
    V1(PeerEntryV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PeerEntryV1<'a> {
    #[serde(borrow)]
    pub(crate) signed: &'a Bytes,
    pub(crate) age_ms: u64,
    pub(crate) source: Source,
    pub(crate) verified_age_ms: Option<u64>,
}

#[cfg(feature = "service")]
#[derive(Serialize, Deserialize)]
pub(crate) enum StatedPeer<'a> {
    #[serde(borrow)]
    V1(StatedPeerV1<'a>),
}

#[cfg(feature = "service")]
#[derive(Serialize, Deserialize)]
pub(crate) struct StatedPeerV1<'a> {
    #[serde(borrow)]
    pub(crate) entry: &'a Bytes,
    pub(crate) state: &'a str,
    pub(crate) gone_for_ms: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Source {
    Own,
    Gossip,
    Told([u8; 32]),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum StatusReport<'a> {
    #[serde(borrow)]
    V1(StatusV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StatusV1<'a> {
    pub(crate) uptime_secs: u64,
    pub(crate) table_size: u64,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) neighbours: Vec<&'a Bytes>,
    pub(crate) isolated: bool,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) channels: Vec<(&'a str, &'a str)>,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) counters: Vec<(&'a str, u64)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum IntroducersReport<'a> {
    #[serde(borrow)]
    V1(IntroducersV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IntroducersV1<'a> {
    pub(crate) table_size: u64,
    pub(crate) n_introducers: u64,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) introducers: Vec<&'a Bytes>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Introducer {
    V1(IntroducerV1),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IntroducerV1 {
    pub(crate) node_id: [u8; 32],
    pub(crate) neighbour: bool,
    pub(crate) n_entries: u64,
    pub(crate) n_unverified: u64,
    pub(crate) quota: u64,
    pub(crate) room: u32,
    pub(crate) squeeze: u32,
    pub(crate) dials: u32,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Explanation<'a> {
    #[serde(borrow)]
    V1(ExplanationV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ExplanationV1<'a> {
    pub(crate) node_id: [u8; 32],
    pub(crate) listed: bool,
    #[serde(borrow)]
    pub(crate) entry: Option<&'a Bytes>,
    pub(crate) neighbour: bool,
    pub(crate) configured: bool,
    #[serde(borrow)]
    pub(crate) introducer: Option<&'a Bytes>,
    pub(crate) author_budget: Option<AuthorBudget>,
    #[serde(borrow)]
    pub(crate) last_dial: Option<LastDial<'a>>,
    #[serde(borrow)]
    pub(crate) next_dial: Option<NextDial<'a>>,
    #[serde(borrow)]
    pub(crate) last_refusal: Option<LastRefusal<'a>>,
    #[serde(borrow)]
    pub(crate) departed: Option<Departed<'a>>,
    pub(crate) lost: Option<Lost>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct AuthorBudget {
    pub(crate) left: u32,
    pub(crate) next_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LastDial<'a> {
    pub(crate) age_ms: u64,
    pub(crate) end: &'a str,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NextDial<'a> {
    pub(crate) in_ms: u64,
    pub(crate) why: &'a str,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LastRefusal<'a> {
    pub(crate) age_ms: u64,
    pub(crate) reason: &'a str,
    pub(crate) by: Option<[u8; 32]>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Departed<'a> {
    pub(crate) age_ms: u64,
    pub(crate) reason: &'a str,
    pub(crate) seq: u64,
    pub(crate) forgotten_in_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Lost {
    pub(crate) age_ms: u64,
    pub(crate) given_up_in_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum DiscoverReport<'a> {
    #[serde(borrow)]
    V1(DiscoverReportV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct DiscoverReportV1<'a> {
    pub(crate) n_new: u64,
    pub(crate) n_newer: u64,
    pub(crate) n_known: u64,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) refused: Vec<(&'a str, u64)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum NamedBlob<'a> {
    #[serde(borrow)]
    V1(NamedBlobV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NamedBlobV1<'a> {
    pub(crate) name: &'a str,
    pub(crate) hash: [u8; 32],
    pub(crate) size: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum NameChange {
    V1(NameChangeV1),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct NameChangeV1 {
    pub(crate) hash: [u8; 32],
    pub(crate) size: u64,
    pub(crate) n_names: u64,
    pub(crate) replaced: Option<[u8; 32]>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum KeyringBody<'a> {
    #[serde(borrow)]
    V1(KeyringV1<'a>),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct KeyringV1<'a> {
    pub(crate) operator: [u8; 32],
    pub(crate) version: u64,
    pub(crate) topic: &'a str,
    #[serde(borrow, deserialize_with = "bounded_list")]
    pub(crate) secrets: Vec<(&'a str, SecretState)>,
    /// Concatenated node ids, as in `members`.
    #[serde(borrow)]
    pub(crate) excluded: &'a Bytes,
    #[serde(borrow)]
    pub(crate) members: &'a Bytes,
    pub(crate) stolen: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Ticket<'a> {
    #[serde(borrow)]
    V1(TicketV1<'a>),
    V2(TicketV2),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TicketV2 {
    pub(crate) roster: [u8; 32],
    pub(crate) key: [u8; 32],
    pub(crate) peers: Vec<TicketPeer>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TicketV1<'a> {
    pub(crate) network_tag: [u8; 16],
    pub(crate) peers: Vec<TicketPeer>,
    #[serde(borrow)]
    pub(crate) invitation: Option<(&'a str, &'a str)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TicketPeer {
    pub(crate) node_id: [u8; 32],
    pub(crate) addrs: Vec<ByteBuf>,
}

/// Deserializes a list, keeping at most [`MAX_LIST_LEN`] + 1 items so that overflow is detectable.
/// Serde's default would allocate by the claimed length: up to 1 MiB for 64 KiB of input.
pub(crate) fn bounded_list<'de, D, T>(from: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    struct BoundedList<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedList<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
            let mut kept = Vec::new();
            while let Some(item) = list.next_element()? {
                if kept.len() <= MAX_LIST_LEN {
                    kept.push(item);
                }
            }
            Ok(kept)
        }
    }

    from.deserialize_seq(BoundedList(PhantomData))
}

/// Encoded length of a variant number. No enum has more than 128 variants.
pub(crate) const VARIANT_LEN: usize = 1;

/// Returns the length of the shortest varint encoding of `number`.
pub(crate) fn varint_len(number: usize) -> usize {
    (usize::BITS - number.leading_zeros()).div_ceil(7).max(1) as usize
}

/// Encodes any wire type.
pub(crate) fn encode<T: Serialize>(wire: &T) -> Vec<u8> {
    postcard::to_stdvec(wire).expect("a wire type encodes into memory")
}

/// Decodes a wire enum with `n_variants` known variants. Rejects input longer than `max`, unknown
/// variants and trailing bytes.
pub(crate) fn decode<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    max: usize,
    n_variants: usize,
) -> Result<T, DecodeError> {
    match postcard::take_from_bytes::<u32>(bytes) {
        Ok((number, _)) if bytes.len() <= max && number as usize >= n_variants => {
            Err(DecodeError::UnknownVersion { number })
        }
        _ => decode_exactly(bytes, max),
    }
}

/// Decodes any wire type. Rejects input longer than `max`, and trailing bytes.
pub(crate) fn decode_exactly<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    max: usize,
) -> Result<T, DecodeError> {
    if bytes.len() > max {
        return Err(DecodeError::TooLong { len: bytes.len(), max });
    }
    let (wire, rest) = crate::portable::take_from_bytes(bytes).map_err(DecodeError::Malformed)?;
    match rest.len() {
        0 => Ok(wire),
        len => Err(DecodeError::TrailingBytes { len }),
    }
}

/// Encodes an address. Returns `None` if it is too long or the protocol has no variant for it.
pub(crate) fn encode_addr(addr: &TransportAddr) -> Option<Vec<u8>> {
    let bytes = match addr {
        TransportAddr::Relay(url) => encode(&Addr::Relay(url.as_str())),
        TransportAddr::Ip(SocketAddr::V4(v4)) => encode(&Addr::V4(v4.ip().octets(), v4.port())),
        TransportAddr::Ip(SocketAddr::V6(v6)) => encode(&Addr::V6(v6.ip().octets(), v6.port())),
        _ => return None,
    };
    (bytes.len() <= MAX_ADDR_LEN).then_some(bytes)
}

/// Decodes an address. Returns `Ok(None)` for an unknown variant or an unparsable relay URL,
/// because a statement's validity must not depend on a URL parser.
pub(crate) fn decode_addr(bytes: &[u8]) -> Result<Option<TransportAddr>, DecodeError> {
    let addr = match decode(bytes, MAX_ADDR_LEN, N_ADDR_KINDS) {
        Ok(Addr::Relay(url)) => return Ok(url.parse().ok().map(TransportAddr::Relay)),
        Ok(Addr::V4(ip, port)) => TransportAddr::Ip(SocketAddrV4::new(ip.into(), port).into()),
        Ok(Addr::V6(ip, port)) => {
            TransportAddr::Ip(SocketAddrV6::new(ip.into(), port, 0, 0).into())
        }
        Ok(_) | Err(DecodeError::UnknownVersion { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    Ok(Some(addr))
}

/// Encodes the extension item with the author's capability bits.
pub(crate) fn capabilities(bits: u64) -> Vec<u8> {
    encode(&Addr::Capabilities(bits))
}

/// Returns the capability bits in an item of the address list; none for other items.
pub(crate) fn decode_capabilities(addr: &[u8]) -> u64 {
    match decode(addr, MAX_ADDR_LEN, N_ITEM_KINDS) {
        Ok(Addr::Capabilities(bits)) => bits,
        _ => 0,
    }
}

/// Encodes the extension item with the author's keyring version.
pub(crate) fn keyring(version: u64) -> Vec<u8> {
    encode(&Addr::Keyring(version))
}

/// Returns the keyring version in an item of the address list, if it has one.
pub(crate) fn decode_keyring(addr: &[u8]) -> Option<u64> {
    match decode(addr, MAX_ADDR_LEN, N_ITEM_KINDS) {
        Ok(Addr::Keyring(version)) => Some(version),
        _ => None,
    }
}

/// Encodes the extension item with the author's failure timeout.
pub(crate) fn failure_timeout(millis: u32) -> Vec<u8> {
    encode(&Addr::FailureTimeout(millis))
}

/// Returns the failure timeout in an item of the address list, in milliseconds.
pub(crate) fn decode_failure_timeout(addr: &[u8]) -> Option<u32> {
    match decode(addr, MAX_ADDR_LEN, N_ITEM_KINDS) {
        Ok(Addr::FailureTimeout(millis)) => Some(millis),
        _ => None,
    }
}

/// Encodes the extension item with the digest of the author's tags.
pub(crate) fn tag_digest(digest: TagDigest) -> Vec<u8> {
    encode(&Addr::TagDigest(digest.0))
}

/// Returns the tag digest in an item of the address list, if it has one.
pub(crate) fn decode_tag_digest(addr: &[u8]) -> Option<TagDigest> {
    match decode(addr, MAX_ADDR_LEN, N_ITEM_KINDS) {
        Ok(Addr::TagDigest(digest)) => Some(TagDigest(digest)),
        _ => None,
    }
}

/// Packs tags into as few extension items as possible.
pub(crate) fn tags<'a>(tags: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Vec<u8>> {
    let mut items: Vec<Vec<(&str, &str)>> = Vec::new();
    for tag in tags {
        let fits = |item: &mut Vec<_>| {
            item.push(tag);
            let fits = encode(&Addr::Tags(item.clone())).len() <= MAX_ADDR_LEN;
            if !fits {
                item.pop();
            }
            fits
        };
        if !items.last_mut().is_some_and(fits) {
            items.push(vec![tag]);
        }
    }
    items.into_iter().map(|item| encode(&Addr::Tags(item))).collect()
}

/// Returns the valid tags in an item of the address list.
pub(crate) fn decode_tags(addr: &[u8]) -> Vec<(&str, &str)> {
    match decode(addr, MAX_ADDR_LEN, N_ITEM_KINDS) {
        Ok(Addr::Tags(tags)) => tags.into_iter().filter(|tag| is_inline_tag(*tag)).collect(),
        _ => Vec::new(),
    }
}
