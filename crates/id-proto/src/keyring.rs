//! Keyrings: the current and former secrets of a private network, signed by an operator.
//!
//! A keyring contains the secrets, so it travels only over authenticated connections between
//! members, never by gossip. Each node adopts the newest keyring signed by an operator that it
//! trusts.

use std::{collections::BTreeSet, fmt, sync::Arc};

use iroh_base::{PublicKey, SecretKey, Signature};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

use crate::{
    announcement::decode_key,
    error::{DecodeError, NetworkError, SignError},
    limits::{MAX_KEYRING_LEN, MAX_KEYRING_VERSION, MAX_SECRETS, MAX_TOPIC_LEN},
    network::Network,
    signed::SIGNATURE_LEN,
    wire,
};

/// Maximum number of secrets in a node's history. Origin: it suffices for a weekly rotation over
/// twenty years.
pub const MAX_HISTORY: usize = 1024;
/// Maximum number of operators that a node trusts. Origin: a guess; a network has one or two.
pub const MAX_TRUSTED: usize = 64;

const DOMAIN: &[u8] = b"id-keyring-v1:";
const ID_LEN: usize = 32;

/// A secret's stage in a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretState {
    /// Nodes have left the secret's network, and keep it only to recognize members that missed the
    /// rotation.
    Removed,
    /// Nodes join the secret's network in addition to the current one.
    Accepted,
    /// The current secret, which new tickets carry. A keyring has exactly one.
    Used,
}

/// A secret of a network.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyringSecret {
    /// The topic's secret.
    pub secret: String,
    /// The secret's stage in the rotation.
    pub state: SecretState,
}

/// The secrets of a private network. `Debug` shows none.
#[derive(Clone, PartialEq, Eq)]
pub struct Keyring {
    /// The operator that signed the keyring.
    pub operator: PublicKey,
    /// The creation time in Unix milliseconds: strictly increasing, from 1 to
    /// [`MAX_KEYRING_VERSION`].
    pub version: u64,
    /// The topic's name.
    pub topic: String,
    /// The secrets, oldest first, at most [`MAX_SECRETS`]. Exactly one is [`SecretState::Used`].
    pub secrets: Vec<KeyringSecret>,
    /// The revoked nodes.
    pub excluded: BTreeSet<PublicKey>,
    /// The nodes that may fetch new secrets by proving an old one.
    pub members: BTreeSet<PublicKey>,
    /// The number of compromised secrets, counted from the oldest. A caller that proves only one of
    /// these receives the keyring only if it is in `members`.
    pub n_stolen: usize,
}

impl Keyring {
    /// Derives the network of each secret, in order.
    ///
    /// # Errors
    ///
    /// Fails if the topic or a secret is empty or too long.
    pub fn networks(&self) -> Result<Vec<(Network, SecretState)>, NetworkError> {
        let derive = |it: &KeyringSecret| Ok((Network::derive(&self.topic, &it.secret)?, it.state));
        self.secrets.iter().map(derive).collect()
    }

    /// Returns the current secret.
    pub fn used(&self) -> Option<&str> {
        let used = self.secrets.iter().find(|it| it.state == SecretState::Used);
        used.map(|it| it.secret.as_str())
    }

    fn encode(&self) -> Vec<u8> {
        let secrets = self.secrets.iter().map(|it| (it.secret.as_str(), it.state)).collect();
        let (excluded, members) = (joined(&self.excluded), joined(&self.members));
        wire::encode(&wire::KeyringBody::V1(wire::KeyringV1 {
            operator: *self.operator.as_bytes(),
            version: self.version,
            topic: &self.topic,
            secrets,
            excluded: Bytes::new(&excluded),
            members: Bytes::new(&members),
            stolen: self.n_stolen as u64,
        }))
    }

    /// Verifies and decodes a body. The signature is checked before the ids, which may number
    /// thousands.
    fn decode(body: &[u8], signature: &[u8; SIGNATURE_LEN]) -> Result<Self, DecodeError> {
        let wire::KeyringBody::V1(v1) = wire::decode(body, MAX_KEYRING_LEN, 1)?;
        let operator = decode_key(&v1.operator, "operator")?;
        let verified = operator.verify(&[DOMAIN, body].concat(), &Signature::from_bytes(signature));
        verified.map_err(|_| DecodeError::OutOfBounds { field: "signature" })?;
        let secrets = v1.secrets.into_iter();
        let keyring = Self {
            operator,
            version: v1.version,
            topic: v1.topic.to_owned(),
            secrets: secrets
                .map(|(secret, state)| KeyringSecret { secret: secret.to_owned(), state })
                .collect(),
            excluded: ids(v1.excluded, "excluded")?,
            members: ids(v1.members, "members")?,
            n_stolen: usize::try_from(v1.stolen).unwrap_or(usize::MAX),
        };
        match keyring.invalid_field() {
            Some(field) => Err(DecodeError::OutOfBounds { field }),
            None => Ok(keyring),
        }
    }

    fn invalid_field(&self) -> Option<&'static str> {
        let fits = |text: &str| (1..=MAX_TOPIC_LEN).contains(&text.len());
        let n_used = self.secrets.iter().filter(|it| it.state == SecretState::Used).count();
        let have_valid_lengths = self.secrets.iter().all(|it| fits(&it.secret));
        let are_all_different = (1..self.secrets.len()).all(|n| {
            !self.secrets[..n].iter().any(|earlier| earlier.secret == self.secrets[n].secret)
        });
        if !(1..=MAX_KEYRING_VERSION).contains(&self.version) {
            return Some("version");
        }
        if !fits(&self.topic) {
            return Some("topic");
        }
        let are_valid = self.secrets.len() <= MAX_SECRETS
            && n_used == 1
            && have_valid_lengths
            && are_all_different;
        if !are_valid {
            return Some("secrets");
        }
        (self.n_stolen > self.secrets.len()).then_some("stolen")
    }
}

pub(crate) fn joined(ids: &BTreeSet<PublicKey>) -> Vec<u8> {
    ids.iter().flat_map(|id| *id.as_bytes()).collect()
}

pub(crate) fn ids(bytes: &[u8], field: &'static str) -> Result<BTreeSet<PublicKey>, DecodeError> {
    let (ids, rest) = bytes.as_chunks::<ID_LEN>();
    if !rest.is_empty() {
        return Err(DecodeError::OutOfBounds { field });
    }
    ids.iter().map(|id| decode_key(id, field)).collect()
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states: Vec<_> = self.secrets.iter().map(|it| it.state).collect();
        f.debug_struct("Keyring")
            .field("operator", &self.operator)
            .field("version", &self.version)
            .field("topic", &self.topic)
            .field("secrets", &states)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for KeyringSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyringSecret").field("state", &self.state).finish_non_exhaustive()
    }
}

/// A [`Keyring`] with a valid signature by its operator. Cheap to clone.
///
/// The receiver must still decide whether it trusts that operator.
#[derive(Clone, PartialEq, Eq)]
pub struct SignedKeyring {
    bytes: Arc<[u8]>,
    keyring: Arc<Keyring>,
}

impl SignedKeyring {
    /// Signs `keyring` with its operator's key.
    ///
    /// # Errors
    ///
    /// Fails if `key` is not the operator's, or if a field is out of bounds.
    pub fn sign(keyring: Keyring, key: &SecretKey) -> Result<Self, SignError> {
        if keyring.operator != key.public() {
            return Err(SignError::NotTheAuthor);
        }
        if let Some(field) = keyring.invalid_field() {
            return Err(SignError::OutOfBounds { field });
        }
        let body = keyring.encode();
        let len = SIGNATURE_LEN + body.len();
        if len > MAX_KEYRING_LEN {
            return Err(SignError::TooLong { len, max: MAX_KEYRING_LEN });
        }
        let signature = key.sign(&[DOMAIN, &body].concat()).to_bytes();
        Ok(Self { bytes: [&signature[..], &body].concat().into(), keyring: Arc::new(keyring) })
    }

    /// Decodes at most [`MAX_KEYRING_LEN`] bytes, and checks the signature.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_KEYRING_LEN {
            return Err(DecodeError::TooLong { len: bytes.len(), max: MAX_KEYRING_LEN });
        }
        let too_short = DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd);
        let (signature, body) = bytes.split_first_chunk().ok_or(too_short)?;
        let keyring = Arc::new(Keyring::decode(body, signature)?);
        Ok(Self { bytes: bytes.into(), keyring })
    }

    /// Returns the original bytes: signature and body.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::ops::Deref for SignedKeyring {
    type Target = Keyring;

    fn deref(&self) -> &Keyring {
        &self.keyring
    }
}

impl fmt::Debug for SignedKeyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.keyring.fmt(f)
    }
}

/// An operator's change to the secrets of a network.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretChange {
    /// Accepts another secret. The node generates one if none is given.
    Add(Option<String>),
    /// Makes the newest accepted secret the current one.
    Use,
    /// Leaves the networks of all secrets except the current one.
    Remove,
    /// Revokes nodes, and accepts a new secret that only confirmed members can fetch.
    Exclude(Exclusion),
}

/// The revoked and the confirmed nodes of a [`SecretChange::Exclude`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusion {
    excluded: ByteBuf,
    members: ByteBuf,
}

impl Exclusion {
    /// Creates an exclusion that revokes `excluded` permanently. Nodes other than `members` must
    /// then prove the new secret.
    pub fn new(excluded: &BTreeSet<PublicKey>, members: &BTreeSet<PublicKey>) -> Self {
        Self { excluded: joined(excluded).into(), members: joined(members).into() }
    }

    /// Returns the revoked nodes, or an error if an id is invalid.
    pub fn excluded(&self) -> Result<BTreeSet<PublicKey>, DecodeError> {
        ids(&self.excluded, "excluded")
    }

    /// Returns the confirmed members, or an error if an id is invalid.
    pub fn members(&self) -> Result<BTreeSet<PublicKey>, DecodeError> {
        ids(&self.members, "members")
    }
}

impl fmt::Debug for SecretChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Add(_) => "Add",
            Self::Use => "Use",
            Self::Remove => "Remove",
            Self::Exclude(_) => "Exclude",
        })
    }
}

impl fmt::Debug for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exclusion").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u8) -> SecretKey {
        SecretKey::from_bytes(&[seed; 32])
    }

    fn keyring(secrets: &[(&str, SecretState)]) -> Keyring {
        let secrets = secrets.iter();
        Keyring {
            operator: key(1).public(),
            version: 1_800_000_000_000,
            topic: "office".to_owned(),
            secrets: secrets
                .map(|(secret, state)| KeyringSecret {
                    secret: (*secret).to_owned(),
                    state: *state,
                })
                .collect(),
            excluded: [key(9).public()].into(),
            members: [key(2).public(), key(3).public()].into(),
            n_stolen: 1,
        }
    }

    #[test]
    fn signed_keyring_round_trips_and_rejects_tampering() {
        use SecretState::{Accepted, Removed, Used};
        let all = keyring(&[("hunter1", Removed), ("hunter2", Used), ("hunter3", Accepted)]);
        let signed = SignedKeyring::sign(all.clone(), &key(1)).unwrap();
        assert_eq!(*SignedKeyring::decode(signed.bytes()).unwrap(), all);
        assert_eq!(signed.used(), Some("hunter2"));
        assert!(!format!("{signed:?}").contains("hunter"), "{signed:?}");
        assert_eq!(SignedKeyring::sign(all, &key(2)), Err(SignError::NotTheAuthor));
        for index in [0, SIGNATURE_LEN + 40, signed.bytes().len() - 1] {
            let mut bytes = signed.bytes().to_vec();
            bytes[index] ^= 1;
            assert!(SignedKeyring::decode(&bytes).is_err(), "{index}");
        }
        assert!(SignedKeyring::decode(&signed.bytes()[..SIGNATURE_LEN]).is_err());
    }

    #[test]
    fn secrets_must_be_unique_with_one_in_use() {
        use SecretState::{Accepted, Used};
        let many: Vec<String> = (0..=MAX_SECRETS).map(|n| n.to_string()).collect();
        let many: Vec<_> = many.iter().map(|it| (it.as_str(), Accepted)).collect();
        let wrong = [&[][..], &[("a", Accepted)], &[("a", Used), ("b", Used)], &[("", Used)]];
        for secrets in wrong.into_iter().chain([&[("a", Used), ("a", Accepted)][..], &many]) {
            let signed = SignedKeyring::sign(keyring(secrets), &key(1));
            assert_eq!(signed, Err(SignError::OutOfBounds { field: "secrets" }), "{secrets:?}");
        }
    }
}
