//! The irpc service of `id/meta/1`: its requests and their response channels.

use iroh_base::PublicKey;
use irpc::{
    channel::{SendError, mpsc, oneshot},
    rpc_requests,
};
use serde::{Deserialize, Serialize};

use crate::{
    announcement::{SignedAnnouncement, decode_key},
    error::DecodeError,
    items::Items,
    keyring::SecretChange,
    limits::{MAX_KEYRING_LEN, MAX_REQUEST_LEN},
    names::{
        CopyRequest, DeleteRequest, FindRequest, GetRequest, ListRequest, PutRequest, RenameRequest,
    },
    network::MembershipProof,
    query::RpcResponse,
    wire,
};

/// Defines an irpc service from its requests and their channels: `oneshot` for a single response,
/// `mpsc` for pages. A variant's position is its number on the wire.
macro_rules! service {
    (
        $(#[$attr:meta])*
        pub enum $service:ident (message = $message:ident, response = $response:ident) {
            $($(#[$doc:meta])* $variant:ident($request:ident) => $channel:ident,)*
        }
    ) => {
        #[rpc_requests(message = $message)]
        $(#[$attr])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $service {
            $($(#[$doc])* #[rpc(tx = $channel::Sender<$response>)] $variant($request),)*
        }

        impl $service {
            pub(crate) const N_VARIANTS: usize = [$(stringify!($variant)),*].len();

            /// Returns the caller's proof of membership.
            pub fn proof(&self) -> Option<&MembershipProof> {
                match self {
                    $(Self::$variant(request) => request.proof.as_ref(),)*
                }
            }

            /// Encodes the request, without its length prefix.
            pub fn encode(&self) -> Vec<u8> {
                wire::encode(self)
            }
        }

        impl $message {
            /// Responds with `error`. An error is a valid response to every request.
            pub async fn refuse(self, error: $response) -> Result<(), SendError> {
                match self {
                    $(Self::$variant(message) => message.tx.send(error).await,)*
                }
            }
        }
    };
}
pub(crate) use service;

service! {
    /// A request of `id/meta/1`, and the protocol's irpc service.
    ///
    /// Later releases append variants, both here and to the service's [`irpc::Service::Message`]
    /// type. Match either with a wildcard arm.
    #[non_exhaustive]
    pub enum RpcRequest (message = RequestMessage, response = RpcResponse) {
        /// Requests the server's identity and protocol versions.
        Whoami(WhoamiRequest) => oneshot,
        /// Requests the peer table, in pages. The server's own entry comes first.
        ListPeers(ListPeersRequest) => mpsc,
        /// Requests the server's status and counters.
        Status(StatusRequest) => oneshot,
        /// Requests the peers that introduced the table's entries, with their quotas.
        Introducers(IntroducersRequest) => oneshot,
        /// Requests the server's state for one peer.
        Explain(ExplainRequest) => oneshot,
        /// Submits announcements to the server's table. Operators only.
        Discover(DiscoverRequest) => oneshot,
        /// Maps a name to a blob that the server stores. Writers only.
        Put(PutRequest) => oneshot,
        /// Looks up a blob by name or hash.
        Get(GetRequest) => oneshot,
        /// Requests the blob names in byte order, in pages.
        List(ListRequest) => mpsc,
        /// Removes a name. Writers only.
        Delete(DeleteRequest) => oneshot,
        /// Replaces a blob's name by another. Writers only.
        Rename(RenameRequest) => oneshot,
        /// Adds another name for a blob. Writers only.
        Copy(CopyRequest) => oneshot,
        /// Searches the names for a substring. The response is paged, best match first.
        Find(FindRequest) => mpsc,
        /// Requests the suspected and departed peers, in pages of
        /// [`StatedPeer`](crate::StatedPeer)s.
        States(StatesRequest) => mpsc,
        /// Removes the record of a departed peer. Operators only. The response is one page, which
        /// contains the peer if it was known.
        Forget(ForgetRequest) => mpsc,
        /// Requests the network's keyring, in pages: see [`KeyringRequest`].
        Keyring(KeyringRequest) => mpsc,
        /// Changes the network's secrets. Requires read access to the node's data directory. The
        /// response is that of `Keyring`.
        ChangeSecrets(ChangeSecretsRequest) => mpsc,
        /// Requests the server's proof of membership. The response is one page with the proof as
        /// its only item.
        Authenticate(AuthenticateRequest) => oneshot,
    }
}

/// The variant number of [`RpcRequest::ChangeSecrets`].
const CHANGE_SECRETS: u32 = 16;

impl RpcRequest {
    /// Decodes a request strictly.
    ///
    /// The size limit is [`MAX_REQUEST_LEN`], or [`MAX_KEYRING_LEN`] for [`Self::ChangeSecrets`],
    /// which may list every member. A request of a later release is
    /// [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let max = match postcard::take_from_bytes(bytes) {
            Ok((CHANGE_SECRETS, _)) => MAX_KEYRING_LEN,
            _ => MAX_REQUEST_LEN,
        };
        wire::decode(bytes, max, Self::N_VARIANTS)
    }
}

/// Asks who answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoamiRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// Asks for the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPeersRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// How many entries the caller wants at most.
    pub max_entries: u32,
}

/// Asks for the node's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// Asks who brought the peers of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntroducersRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// Asks what the node knows of one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    node_id: [u8; 32],
}

impl ExplainRequest {
    /// Asks about `node_id`.
    pub fn new(proof: Option<MembershipProof>, node_id: &PublicKey) -> Self {
        Self { proof, node_id: *node_id.as_bytes() }
    }

    /// Whom it is about. An error if it is nobody: the bytes came undecoded.
    pub fn node_id(&self) -> Result<PublicKey, DecodeError> {
        decode_key(&self.node_id, "node_id")
    }
}

/// Hands announcements to a node: as many signed originals as fit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoverRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    items: Items,
}

/// What such a request takes besides its items: variant, proof, length of the items. The length of
/// what fits into [`MAX_REQUEST_LEN`] is a varint of at most two bytes.
const DISCOVER_OVERHEAD: usize = 1 + 33 + 2;

impl DiscoverRequest {
    /// One that hands over nothing yet.
    pub fn new(proof: Option<MembershipProof>) -> Self {
        Self { proof, items: Items::default() }
    }

    /// Appends an announcement if it still fits into [`MAX_REQUEST_LEN`]. Returns whether it did; an
    /// empty request has room for any.
    #[must_use]
    pub fn push(&mut self, announcement: &SignedAnnouncement) -> bool {
        self.items.push(announcement.bytes(), MAX_REQUEST_LEN - DISCOVER_OVERHEAD)
    }

    /// The announcements, undecoded. Ends after the first error, which is a length that lies.
    pub fn items(&self) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
        self.items.iter()
    }
}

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
