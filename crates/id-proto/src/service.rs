//! The irpc service of `id/meta/1`: its requests and their response channels.

use iroh_base::PublicKey;
use irpc::{
    channel::{SendError, mpsc, oneshot},
    rpc_requests,
};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    announcement::{SignedAnnouncement, decode_key},
    error::DecodeError,
    items::Items,
    keyring::SecretChange,
    limits::{MAX_KEYRING_LEN, MAX_REQUEST_LEN},
    list_all::ListAllPeersRequest,
    names::{
        CopyRequest, DeleteRequest, FindRequest, GetRequest, ListRequest, PutRequest, RenameRequest,
    },
    network::MembershipProof,
    paths::{PathsRequest, RoutesRequest},
    query::MetaResponse,
    receipt::{ReceiptRequest, RollCallRequest},
    reconcile::ReconcileRequest,
    roster::{BucketDigests, Summary},
    snapshot::SnapshotRequest,
    tags_request::TagsRequest,
    watch::WatchRequest,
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
            const N_VARIANTS: usize = [$(stringify!($variant)),*].len();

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

service! {
    /// A request of `id/meta/1`, and the protocol's irpc service.
    ///
    /// Later releases append variants, both here and to [`MetaMessage`]. Match either with a
    /// wildcard arm.
    #[non_exhaustive]
    pub enum MetaRequest (message = MetaMessage, response = MetaResponse) {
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
        /// Requests the roster records and keyrings that the caller lacks, in the pages of a
        /// [`SyncResponse`](crate::roster::SyncResponse).
        Sync(SyncRequest) => mpsc,
        /// Uses an invitation. The response is that of `Sync`, with the whole roster.
        Join(JoinRequest) => mpsc,
        /// Changes the roster. Requires read access to the node's data directory. The response is
        /// that of `Sync`, without records.
        ChangeRoster(ChangeRosterRequest) => mpsc,
        /// Requests the full tags of announcements that contain only a digest of them, in pages of
        /// [`TagSet`](crate::TagSet)s.
        Tags(TagsRequest) => mpsc,
        /// Requests summaries and entries of parts of the peer table, in pages.
        Reconcile(ReconcileRequest) => mpsc,
        /// Requests the addresses at which the server has reached its peers, in pages of
        /// [`PeerPath`](crate::PeerPath)s. Only for callers on the server's machine.
        Paths(PathsRequest) => mpsc,
        /// Requests the kind and round-trip time of the server's paths, in pages of
        /// [`PeerRoute`](crate::PeerRoute)s. Only for callers on the server's machine.
        Routes(RoutesRequest) => mpsc,
        /// Requests the peer table like `ListPeers`. The response also includes the peers that the
        /// server lists only under a removed secret, if the request has that secret's tag.
        ListAllPeers(ListAllPeersRequest) => mpsc,
        /// Requests the table like `ListAllPeers`, without the entries that the caller holds, and
        /// optionally with the status and the states of the same moment.
        Snapshot(SnapshotRequest) => mpsc,
        /// Reports that the caller yields to another node with its key. The response is one empty
        /// page.
        Beacon(BeaconRequest) => oneshot,
        /// Requests the peer list and all its later changes, in pages of
        /// [`WatchItem`](crate::WatchItem)s.
        Watch(WatchRequest) => mpsc,
        /// Requests the [`Receipt`](crate::Receipt)s of the server and of its peers, in pages as
        /// they arrive. Requires read access to the node's data directory.
        RollCall(RollCallRequest) => mpsc,
        /// Requests the server's [`Receipt`](crate::Receipt). The response is one page with it as
        /// its only item.
        Receipt(ReceiptRequest) => mpsc,
    }
}

/// Another name for [`MetaRequest`].
pub type RpcRequest = MetaRequest;

/// The variant numbers of [`MetaRequest::ChangeSecrets`] and [`MetaRequest::ChangeRoster`].
const CHANGE_SECRETS: u32 = 16;
const CHANGE_ROSTER: u32 = 20;

impl MetaRequest {
    /// Decodes a request strictly.
    ///
    /// The size limit is [`MAX_REQUEST_LEN`], or [`MAX_KEYRING_LEN`] for [`Self::ChangeSecrets`]
    /// and [`Self::ChangeRoster`], which may list every member. A request of a later release is
    /// [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let max = match postcard::take_from_bytes(bytes) {
            Ok((CHANGE_SECRETS | CHANGE_ROSTER, _)) => MAX_KEYRING_LEN,
            _ => MAX_REQUEST_LEN,
        };
        wire::decode(bytes, max, Self::N_VARIANTS)
    }
}

/// A request for the server's identity and protocol versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WhoamiRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// A request for the peer table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPeersRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// The maximum number of entries to return.
    pub max_entries: u32,
}

/// A request for the server's [`StatusReport`](crate::StatusReport).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// A request for the server's [`IntroducersReport`](crate::IntroducersReport).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntroducersRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// A request for the server's [`Explanation`](crate::Explanation) of one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    node_id: [u8; 32],
}

impl ExplainRequest {
    /// Creates a request about `node_id`.
    pub fn new(proof: Option<MembershipProof>, node_id: &PublicKey) -> Self {
        Self { proof, node_id: *node_id.as_bytes() }
    }

    /// Returns the peer's id, or an error if the received bytes are not a valid key.
    pub fn node_id(&self) -> Result<PublicKey, DecodeError> {
        decode_key(&self.node_id, "node_id")
    }
}

/// The request by which a node that yields to another with its key shows that it still runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeaconRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// A signed announcement of the caller that is older than the other node's.
    pub beacon: ByteBuf,
}

/// A request that submits signed announcements to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoverRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    items: Items,
}

/// Bytes in a request besides its items: the variant, the proof, and the items' length (a varint of
/// at most two bytes within [`MAX_REQUEST_LEN`]).
const DISCOVER_OVERHEAD: usize = 1 + 33 + 2;

impl DiscoverRequest {
    /// Creates an empty request.
    pub fn new(proof: Option<MembershipProof>) -> Self {
        Self { proof, items: Items::default() }
    }

    /// Appends an announcement if it still fits into [`MAX_REQUEST_LEN`], and returns whether it
    /// did. Any announcement fits into an empty request.
    #[must_use]
    pub fn push(&mut self, announcement: &SignedAnnouncement) -> bool {
        self.items.push(announcement.bytes(), MAX_REQUEST_LEN - DISCOVER_OVERHEAD)
    }

    /// Returns the encoded announcements. Ends after the first error, which is an invalid length
    /// prefix.
    pub fn items(&self) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
        self.items.iter()
    }
}

/// A request for the suspected and departed peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatesRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// The maximum number of entries to return.
    pub max_entries: u32,
}

/// A request to remove the record of a departed peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    node_id: [u8; 32],
}

impl ForgetRequest {
    /// Creates a request to forget `node_id`.
    pub fn new(proof: Option<MembershipProof>, node_id: &PublicKey) -> Self {
        Self { proof, node_id: *node_id.as_bytes() }
    }

    /// Returns the peer's id, or an error if the received bytes are not a valid key.
    pub fn node_id(&self) -> Result<PublicKey, DecodeError> {
        decode_key(&self.node_id, "node_id")
    }
}

/// A request for the network's [`Keyring`](crate::Keyring).
///
/// The response's first item is the concatenated ids of the operators that the server trusts. The
/// remaining items are the chunks of its signed keyring, and are absent unless that is newer than
/// `version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringRequest {
    /// Proof of membership, made with any of the network's secrets.
    pub proof: Option<MembershipProof>,
    /// The version of the caller's keyring, or 0 if it has none.
    pub version: u64,
}

/// A request to change the network's secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSecretsRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// The change to apply.
    pub change: SecretChange,
}

/// A request for mutual authentication. The server's proof is
/// [`Network::prove`](crate::Network::prove) with the roles swapped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthenticateRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
}

/// A request for the roster records and keyrings that the caller lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncRequest {
    /// Proof of membership, made with the caller's current secret.
    pub proof: Option<MembershipProof>,
    /// Proofs made with its other secrets, including removed ones.
    pub more_proofs: Vec<MembershipProof>,
    /// The caller's state.
    pub summary: Summary,
    /// The digests of the caller's records. If `None`, the request only notifies the server of the
    /// caller's state: the server responds with just its header, and then requests what it lacks
    /// from the caller.
    pub buckets: Option<BucketDigests>,
}

/// A request for admission to a roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Ignored, since the caller has no secret yet.
    pub proof: Option<MembershipProof>,
    /// The caller's signed [`Join`](crate::roster::RecordAction::Join) record.
    pub record: ByteBuf,
}

/// A request to change the roster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRosterRequest {
    /// Ignored, since the caller's key authorizes the request.
    pub proof: Option<MembershipProof>,
    /// An encoded [`RosterChange`](crate::roster::RosterChange).
    pub change: ByteBuf,
}
