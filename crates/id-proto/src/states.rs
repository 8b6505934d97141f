//! Which peers of a node aren't simply there, and since when.

use std::time::Duration;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::Bytes;

use crate::{
    announcement::{SignedAnnouncement, UnverifiedAnnouncement, decode_key},
    error::{BadSignature, DecodeError},
    keyring::SecretChange,
    limits::{MAX_KEYRING_LEN, MAX_REQUEST_LEN, MAX_STATED_LEN},
    network::MembershipProof,
    query::{PeerEntry, millis},
    state::PeerState,
    wire,
};

/// Requests that came after [`MetaRequest`](crate::MetaRequest), of which programs may match every variant. On the wire they
/// are further variants of the same enum.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LaterRequest {
    /// Which of your peers are suspected or gone? Answered by pages of [`StatedPeer`]s.
    States(StatesRequest),
    /// Forget this peer, which is gone. Only for the node's operators. Answered by a page that holds the peer, if it was
    /// known.
    Forget(ForgetRequest),
    /// Which secrets does your network have? Answered by pages: see [`KeyringRequest`].
    Keyring(KeyringRequest),
    /// Change the secrets of your network. Only for who may read the node's data directory. Answered as `Keyring`.
    ChangeSecrets(ChangeSecretsRequest),
    /// Requests the server's proof of membership. The response is one page with the proof as its only item.
    Authenticate(AuthenticateRequest),
}

/// The numbers of the variants.
const STATES: u32 = 13;
const FORGET: u32 = 14;
const KEYRING: u32 = 15;
const CHANGE_SECRETS: u32 = 16;
const AUTHENTICATE: u32 = 17;

/// Asks for the peers that are suspected or gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatesRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// How many the caller wants at most.
    pub max_entries: u32,
}

/// Asks a node to forget a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    node_id: [u8; 32],
}

impl ForgetRequest {
    /// Asks to forget `node_id`.
    pub fn new(proof: Option<MembershipProof>, node_id: &PublicKey) -> Self {
        Self { proof, node_id: *node_id.as_bytes() }
    }

    /// Whom it is about. An error if it is nobody: the bytes came undecoded.
    pub fn node_id(&self) -> Result<PublicKey, DecodeError> {
        decode_key(&self.node_id, "node_id")
    }
}

/// Asks for the network's [`Keyring`](crate::Keyring). The first item of the answer are the ids of the operators whose keyrings the
/// node takes over, behind each other. Those behind it are the parts of its signed keyring; none, if it has no newer one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringRequest {
    /// Proof of membership, by whichever secret of the network the caller knows.
    pub proof: Option<MembershipProof>,
    /// The version that the caller has; 0 if it has none.
    pub version: u64,
}

/// Asks a node to change the secrets of its network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSecretsRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// What is to be changed.
    pub change: SecretChange,
}

/// A request for mutual authentication. The server's proof is [`Network::prove`](crate::Network::prove) with the roles swapped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthenticateRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

impl LaterRequest {
    /// The proof of membership that comes with it.
    pub fn proof(&self) -> Option<&MembershipProof> {
        match self {
            Self::States(request) => request.proof.as_ref(),
            Self::Forget(request) => request.proof.as_ref(),
            Self::Keyring(request) => request.proof.as_ref(),
            Self::ChangeSecrets(request) => request.proof.as_ref(),
            Self::Authenticate(request) => request.proof.as_ref(),
        }
    }

    /// Encodes the request, without its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::States(request) => wire::encode(&(STATES, request)),
            Self::Forget(request) => wire::encode(&(FORGET, request)),
            Self::Keyring(request) => wire::encode(&(KEYRING, request)),
            Self::ChangeSecrets(request) => wire::encode(&(CHANGE_SECRETS, request)),
            Self::Authenticate(request) => wire::encode(&(AUTHENTICATE, request)),
        }
    }

    /// Decodes at most [`MAX_REQUEST_LEN`] bytes, strictly, or [`MAX_KEYRING_LEN`] of [`Self::ChangeSecrets`], which may name all nodes.
    /// [`DecodeError::UnknownVersion`] is a request of a later release.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (number, body) = postcard::take_from_bytes(bytes).map_err(DecodeError::Malformed)?;
        let max = if number == CHANGE_SECRETS { MAX_KEYRING_LEN } else { MAX_REQUEST_LEN };
        if bytes.len() > max {
            return Err(DecodeError::TooLong { len: bytes.len(), max });
        }
        match number {
            STATES => whole(body).map(Self::States),
            FORGET => whole(body).map(Self::Forget),
            KEYRING => whole(body).map(Self::Keyring),
            CHANGE_SECRETS => whole(body).map(Self::ChangeSecrets),
            AUTHENTICATE => whole(body).map(Self::Authenticate),
            number => Err(DecodeError::UnknownVersion { number }),
        }
    }
}

fn whole<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match postcard::take_from_bytes(bytes).map_err(DecodeError::Malformed)? {
        (value, []) => Ok(value),
        (_, rest) => Err(DecodeError::TrailingBytes { len: rest.len() }),
    }
}

/// A peer that is suspected or gone: an item of the answer to [`LaterRequest::States`].
#[derive(Debug, Clone)]
pub struct StatedPeer<A> {
    /// The last announcement that was heard of it, and how the responder knew it.
    pub entry: PeerEntry<A>,
    /// Where it is, as far as the responder knows.
    pub state: PeerState,
    /// For how long it is gone; zero for a peer that is there.
    pub gone_for: Duration,
}

impl StatedPeer<SignedAnnouncement> {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        let entry = self.entry.encode();
        wire::encode(&wire::StatedPeer::V1(wire::StatedPeerV1 {
            entry: Bytes::new(&entry),
            state: self.state.as_str(),
            gone_for_ms: millis(self.gone_for),
        }))
    }
}

impl StatedPeer<UnverifiedAnnouncement> {
    /// Decodes an item of a page; the announcement's signature is not yet checked. `None` if this release doesn't know the
    /// state.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>, DecodeError> {
        let wire::StatedPeer::V1(v1) = wire::decode(bytes, MAX_STATED_LEN, 1)?;
        let entry = PeerEntry::decode(v1.entry)?;
        let gone_for = Duration::from_millis(v1.gone_for_ms);
        Ok(PeerState::from_name(v1.state).map(|state| Self { entry, state, gone_for }))
    }

    /// Checks the announcement's signature.
    pub fn verify(self) -> Result<StatedPeer<SignedAnnouncement>, BadSignature> {
        Ok(StatedPeer { entry: self.entry.verify()?, state: self.state, gone_for: self.gone_for })
    }
}
