//! Roster records and their signatures.

use std::{cell::Cell, fmt, sync::Arc};

use ed25519_dalek::VerifyingKey;
use iroh_base::{PublicKey, SecretKey};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use crate::{
    announcement::{decode_author, decode_key},
    error::{DecodeError, SignError},
    limits::{MAX_KEPT, MAX_NAME_LEN, MAX_RECORD_LEN, MAX_TOPIC_LEN},
    network::NetworkTag,
    signed::SIGNATURE_LEN,
    wire,
};

const DOMAIN: &[u8] = b"id-roster-v1:";
const VOUCHER_DOMAIN: &[u8] = b"id-voucher-v1:";

/// The start of each [`RosterId::join_alpn`].
pub const JOIN_ALPN_PREFIX: &[u8] = b"id/join/";
const JOIN_CONTEXT: &str = "id 2027-01-01 join hint";
/// Origin: too many bytes to guess by handshakes.
const JOIN_HASH_LEN: usize = 8;

/// The BLAKE3 hash of a signed record.
pub type RecordHash = [u8; 32];

/// The identifier of a roster: the hash of its [`RecordAction::Found`] record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RosterId(pub RecordHash);

impl RosterId {
    /// The id that a founding record is signed for, since it cannot contain its own hash.
    pub const UNFOUNDED: Self = Self([0; 32]);

    /// Returns the additional ALPN by which a caller tells `sponsor` that it wants to join. Only a
    /// member or the holder of an invitation can compute it.
    pub fn join_alpn(&self, sponsor: &PublicKey) -> Vec<u8> {
        let hash = blake3::derive_key(JOIN_CONTEXT, &[self.0, *sponsor.as_bytes()].concat());
        [JOIN_ALPN_PREFIX, &hash[..JOIN_HASH_LEN]].concat()
    }
}

impl fmt::Display for RosterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for RosterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RosterId({self})")
    }
}

/// An entry of a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key that signs the record.
    pub author: PublicKey,
    /// The creation time by the author's clock, in Unix seconds.
    pub time: u64,
    /// The record's effect.
    pub action: RecordAction,
}

/// The effect of a [`Record`]. Unless stated otherwise, the author is an operator's node id.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordAction {
    /// Starts a roster. The author is the key that signed the network's keyrings so far.
    Found {
        /// The first operator.
        founder: PublicKey,
        /// The network at the time.
        network: NetworkTag,
        /// The topic's name.
        topic: String,
    },
    /// Admits or renames a member.
    Admit {
        /// The member.
        node: PublicKey,
        /// The name that is reserved for it.
        name: Option<String>,
    },
    /// Makes a member an operator.
    AddOperator {
        /// The member.
        node: PublicKey,
    },
    /// Ends an operator's authority. It stays a member.
    RemoveOperator {
        /// The operator.
        node: PublicKey,
        /// The hashes of its records that stay valid, at most [`MAX_KEPT`].
        kept: Vec<[u8; 32]>,
    },
    /// Revokes a node or an invitation permanently.
    Revoke {
        /// The node id or invitation key.
        key: PublicKey,
        /// The hashes of an operator's records that stay valid, or the ids of an invitation's
        /// members that stay. At most [`MAX_KEPT`].
        kept: Vec<[u8; 32]>,
    },
    /// Lets the holder of a key admit itself.
    Invite {
        /// The public key of the [`RosterInvitation`](super::RosterInvitation).
        key: PublicKey,
        /// The member's name, or the prefix of the members' names.
        name: Option<String>,
        /// The Unix time after which members refuse the invitation.
        expires: u64,
        /// For a reusable invitation, the seconds after which a member expires unless it renews its
        /// record. `None` for a single-use one.
        lease_secs: Option<u32>,
    },
    /// Uses an invitation, or renews a lease. The author is the joining node.
    Join {
        /// The invitation's consent.
        voucher: Voucher,
        /// The name to use if the invitation has none.
        name: Option<String>,
    },
}

/// An invitation key's signature over a roster id and a node id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voucher {
    invitation: PublicKey,
    signature: [u8; SIGNATURE_LEN],
}

impl Voucher {
    /// Lets `node` use the invitation with this key.
    pub fn sign(invitation: &SecretKey, roster: RosterId, node: &PublicKey) -> Self {
        let signature = invitation.sign(&Self::message(roster, node)).to_bytes();
        Self { invitation: invitation.public(), signature }
    }

    /// Returns the invitation's public key.
    pub fn invitation(&self) -> PublicKey {
        self.invitation
    }

    fn is_valid(&self, roster: RosterId, node: &PublicKey) -> bool {
        let (message, signature) = (Self::message(roster, node), (&self.signature).into());
        decode_invitation(self.invitation.as_bytes())
            .is_ok_and(|(_, key)| key.verify_strict(&message, &signature).is_ok())
    }

    fn message(roster: RosterId, node: &PublicKey) -> Vec<u8> {
        [VOUCHER_DOMAIN, &roster.0, node.as_bytes()].concat()
    }
}

/// Decompresses an invitation's key. That is half the cost of reading a stored join, and all members
/// of a reusable invitation name the same key, so the last one is cached.
fn decode_invitation(bytes: &[u8; 32]) -> Result<(PublicKey, VerifyingKey), DecodeError> {
    thread_local!(static LAST: Cell<Option<(PublicKey, VerifyingKey)>> = const { Cell::new(None) });
    let cached = LAST.get().filter(|(key, _)| key.as_bytes() == bytes);
    LAST.set(cached.or_else(|| decode_author(bytes).ok()));
    LAST.get().ok_or(DecodeError::OutOfBounds { field: "key" })
}

#[derive(Serialize, Deserialize)]
enum RecordBody<'a> {
    V1 {
        author: [u8; 32],
        time: u64,
        #[serde(borrow)]
        action: WireAction<'a>,
    },
}

#[derive(Serialize, Deserialize)]
enum WireAction<'a> {
    Found([u8; 32], [u8; 16], &'a str),
    Admit([u8; 32], Option<&'a str>),
    AddOperator([u8; 32]),
    RemoveOperator([u8; 32], &'a Bytes),
    Revoke([u8; 32], &'a Bytes),
    Invite([u8; 32], Option<&'a str>, u64, Option<u32>),
    Join([u8; 32], &'a Bytes, Option<&'a str>),
}

impl Record {
    fn encode(&self) -> Vec<u8> {
        let action = match &self.action {
            RecordAction::Found { founder, network, topic } => {
                WireAction::Found(*founder.as_bytes(), network.0, topic)
            }
            RecordAction::Admit { node, name } => {
                WireAction::Admit(*node.as_bytes(), name.as_deref())
            }
            RecordAction::AddOperator { node } => WireAction::AddOperator(*node.as_bytes()),
            RecordAction::RemoveOperator { node, kept } => {
                WireAction::RemoveOperator(*node.as_bytes(), Bytes::new(kept.as_flattened()))
            }
            RecordAction::Revoke { key, kept } => {
                WireAction::Revoke(*key.as_bytes(), Bytes::new(kept.as_flattened()))
            }
            RecordAction::Invite { key, name, expires, lease_secs } => {
                WireAction::Invite(*key.as_bytes(), name.as_deref(), *expires, *lease_secs)
            }
            RecordAction::Join { voucher, name } => {
                let signature = Bytes::new(&voucher.signature);
                WireAction::Join(*voucher.invitation.as_bytes(), signature, name.as_deref())
            }
        };
        wire::encode(&RecordBody::V1 { author: *self.author.as_bytes(), time: self.time, action })
    }

    /// Also returns the author's decompressed key.
    fn decode(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        let RecordBody::V1 { author, time, action } = wire::decode(body, MAX_RECORD_LEN, 1)?;
        let key = |bytes| decode_key(&bytes, "key");
        let owned = |name: Option<&str>| name.map(str::to_owned);
        let list = |bytes: &Bytes| match bytes.as_chunks() {
            (kept, []) => Ok(kept.to_vec()),
            _ => Err(DecodeError::OutOfBounds { field: "kept" }),
        };
        let action = match action {
            WireAction::Found(founder, network, topic) => RecordAction::Found {
                founder: key(founder)?,
                network: NetworkTag(network),
                topic: topic.to_owned(),
            },
            WireAction::Admit(node, name) => {
                RecordAction::Admit { node: key(node)?, name: owned(name) }
            }
            WireAction::AddOperator(node) => RecordAction::AddOperator { node: key(node)? },
            WireAction::RemoveOperator(node, kept) => {
                RecordAction::RemoveOperator { node: key(node)?, kept: list(kept)? }
            }
            WireAction::Revoke(id, kept) => {
                RecordAction::Revoke { key: key(id)?, kept: list(kept)? }
            }
            WireAction::Invite(id, name, expires, lease_secs) => {
                RecordAction::Invite { key: key(id)?, name: owned(name), expires, lease_secs }
            }
            WireAction::Join(invitation, signature, name) => {
                let signature = signature[..].try_into();
                let signature =
                    signature.map_err(|_| DecodeError::OutOfBounds { field: "voucher" })?;
                let voucher = Voucher { invitation: decode_invitation(&invitation)?.0, signature };
                RecordAction::Join { voucher, name: owned(name) }
            }
        };
        let (author, author_key) =
            decode_author(&author).map_err(|_| DecodeError::OutOfBounds { field: "author" })?;
        let record = Self { author, time, action };
        match record.invalid_field() {
            Some(field) => Err(DecodeError::OutOfBounds { field }),
            None => Ok((record, author_key)),
        }
    }

    fn invalid_field(&self) -> Option<&'static str> {
        let is_name = |name: &str| {
            (1..=MAX_NAME_LEN).contains(&name.len()) && !name.chars().any(char::is_control)
        };
        match &self.action {
            RecordAction::Found { topic, .. } => {
                (!(1..=MAX_TOPIC_LEN).contains(&topic.len())).then_some("topic")
            }
            RecordAction::Admit { name, .. }
            | RecordAction::Invite { name, .. }
            | RecordAction::Join { name, .. } => {
                (!name.as_deref().is_none_or(is_name)).then_some("name")
            }
            RecordAction::RemoveOperator { kept, .. } | RecordAction::Revoke { kept, .. } => {
                (kept.len() > MAX_KEPT).then_some("kept")
            }
            RecordAction::AddOperator { .. } => None,
        }
    }

    /// Returns the message to sign. It includes the roster id, which the body omits.
    fn message(&self, roster: RosterId, body: &[u8]) -> Vec<u8> {
        let is_founding = matches!(self.action, RecordAction::Found { .. });
        let roster = if is_founding { RosterId::UNFOUNDED } else { roster };
        [DOMAIN, &roster.0, body].concat()
    }
}

/// A [`Record`] with valid signatures for one roster, and its original bytes. Cheap to clone.
#[derive(Clone)]
pub struct SignedRecord(Arc<Inner>);

struct Inner {
    bytes: Box<[u8]>,
    hash: RecordHash,
    record: Record,
}

impl SignedRecord {
    /// Signs a record of `roster`, whose author is `key`.
    ///
    /// # Errors
    ///
    /// Fails if a field is out of bounds.
    pub fn sign(
        roster: RosterId,
        action: RecordAction,
        time: u64,
        key: &SecretKey,
    ) -> Result<Self, SignError> {
        let record = Record { author: key.public(), time, action };
        if let Some(field) = record.invalid_field() {
            return Err(SignError::OutOfBounds { field });
        }
        let body = record.encode();
        let signature = key.sign(&record.message(roster, &body)).to_bytes();
        Ok(Self::new(&[&signature[..], &body].concat(), record))
    }

    /// Decodes at most [`MAX_RECORD_LEN`] bytes, and checks that they are signed for `roster`.
    pub fn decode(roster: RosterId, bytes: &[u8]) -> Result<Self, DecodeError> {
        let (signed, key) = Self::decode_with_key(bytes)?;
        let (signature, body) = bytes.split_first_chunk().expect("the length was checked");
        let message = signed.message(roster, body);
        let is_valid = key.verify_strict(&message, &signature.into()).is_ok()
            && match &signed.action {
                RecordAction::Found { .. } => signed.hash() == roster.0,
                RecordAction::Join { voucher, .. } => voucher.is_valid(roster, &signed.author),
                _ => true,
            };
        is_valid.then_some(signed).ok_or(DecodeError::OutOfBounds { field: "signature" })
    }

    /// Decodes a record without checking its signatures. Use it only for records that were checked
    /// before they were stored.
    pub fn decode_stored(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with_key(bytes).map(|(record, _)| record)
    }

    fn decode_with_key(bytes: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        if bytes.len() > MAX_RECORD_LEN {
            return Err(DecodeError::TooLong { len: bytes.len(), max: MAX_RECORD_LEN });
        }
        let too_short = DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd);
        let (record, key) = Record::decode(bytes.get(SIGNATURE_LEN..).ok_or(too_short)?)?;
        Ok((Self::new(bytes, record), key))
    }

    fn new(bytes: &[u8], record: Record) -> Self {
        Self(Arc::new(Inner { bytes: bytes.into(), hash: Self::hash_of(bytes), record }))
    }

    /// Returns the hash of an encoded record, without decoding it.
    pub fn hash_of(bytes: &[u8]) -> RecordHash {
        blake3::hash(bytes).into()
    }

    /// Returns the original bytes: signature and body.
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the hash of [`Self::bytes`].
    pub fn hash(&self) -> RecordHash {
        self.0.hash
    }
}

impl std::ops::Deref for SignedRecord {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0.record
    }
}

impl PartialEq for SignedRecord {
    fn eq(&self, other: &Self) -> bool {
        self.0.hash == other.0.hash
    }
}

impl Eq for SignedRecord {}

impl fmt::Debug for SignedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.record.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROSTER: RosterId = RosterId([7; 32]);

    fn key(seed: u8) -> SecretKey {
        SecretKey::from_bytes(&[seed; 32])
    }

    fn join(voucher: Voucher) -> SignedRecord {
        SignedRecord::sign(ROSTER, RecordAction::Join { voucher, name: None }, 1, &key(2)).unwrap()
    }

    #[test]
    fn record_is_bound_to_its_roster() {
        let action = RecordAction::Admit { node: key(2).public(), name: Some("db".to_owned()) };
        let signed = SignedRecord::sign(ROSTER, action, 1, &key(1)).unwrap();
        assert_eq!(*SignedRecord::decode(ROSTER, signed.bytes()).unwrap(), *signed);
        assert!(SignedRecord::decode(RosterId([8; 32]), signed.bytes()).is_err());
        for at in 0..signed.bytes().len() {
            let mut bytes = signed.bytes().to_vec();
            bytes[at] ^= 1;
            assert!(SignedRecord::decode(ROSTER, &bytes).is_err(), "{at}");
        }
    }

    #[test]
    fn founding_record_must_hash_to_the_id() {
        let (founder, network) = (key(2).public(), NetworkTag([1; 16]));
        let action = RecordAction::Found { founder, network, topic: "office".to_owned() };
        let signed = SignedRecord::sign(RosterId::UNFOUNDED, action, 1, &key(1)).unwrap();
        assert!(SignedRecord::decode(RosterId(signed.hash()), signed.bytes()).is_ok());
        assert!(SignedRecord::decode(ROSTER, signed.bytes()).is_err());
    }

    #[test]
    fn voucher_is_bound_to_node_and_roster() {
        let decode = |voucher| SignedRecord::decode(ROSTER, join(voucher).bytes());
        assert!(decode(Voucher::sign(&key(9), ROSTER, &key(2).public())).is_ok());
        assert!(decode(Voucher::sign(&key(9), ROSTER, &key(3).public())).is_err());
        assert!(decode(Voucher::sign(&key(9), RosterId([8; 32]), &key(2).public())).is_err());
    }

    #[test]
    fn voucher_is_checked_against_its_own_key_after_any_other() {
        let valid = Voucher::sign(&key(9), ROSTER, &key(2).public());
        let forged = Voucher { invitation: key(8).public(), ..valid.clone() };
        let is_valid =
            |it: &Voucher| SignedRecord::decode(ROSTER, join(it.clone()).bytes()).is_ok();
        assert_eq!([&valid, &forged, &valid].map(is_valid), [true, false, true]);
    }

    #[test]
    fn join_alpn_follows_the_specification() {
        let sponsor = key(1).public();
        let input = [&[7; 32][..], sponsor.as_bytes()].concat();
        let hash = blake3::derive_key("id 2027-01-01 join hint", &input);
        assert_eq!(ROSTER.join_alpn(&sponsor), [b"id/join/", &hash[..8]].concat());
    }

    #[test]
    fn longest_record_fits_the_limit() {
        let revoke = |n| {
            let action = RecordAction::Revoke { key: key(2).public(), kept: vec![[1; 32]; n] };
            SignedRecord::sign(ROSTER, action, u64::MAX, &key(1))
        };
        assert!(SignedRecord::decode(ROSTER, revoke(MAX_KEPT).unwrap().bytes()).is_ok());
        assert_eq!(revoke(MAX_KEPT + 1), Err(SignError::OutOfBounds { field: "kept" }));
    }
}
