//! Wire types of id's peer discovery protocol.
//!
//! A node describes itself in a [`PeerAnnouncement`], signs it ([`Signed`]), and broadcasts it on a
//! gossip topic ([`GossipMessage`]). Other nodes forward the signed bytes in RPC responses
//! ([`MetaResponse`]), so every receiver can verify them. The `service` feature adds the requests
//! and their irpc service, `MetaRequest`. `docs/internals/protocol.md` specifies every byte.
//!
//! This crate does no I/O, reads no clock and spawns no tasks. It encodes, decodes and verifies.
//! Accepting a valid announcement depends on the receiver's state, and is left to its peer table.
#![forbid(unsafe_code)]

pub mod hub;
pub mod limits;
pub mod roster;
pub mod services;
pub mod version;

mod address_policy;
mod announcement;
mod blob;
mod discover;
mod error;
mod event;
mod explain;
mod host;
mod items;
mod keyring;
#[cfg(feature = "service")]
mod list_all;
mod message;
mod mode;
#[cfg(feature = "service")]
mod names;
mod network;
#[cfg(feature = "service")]
mod paths;
mod peer;
mod peer_name;
mod portable;
mod query;
#[cfg(feature = "service")]
mod receipt;
#[cfg(feature = "service")]
mod reconcile;
mod request_error;
mod seed;
#[cfg(feature = "service")]
mod service;
mod signed;
#[cfg(feature = "service")]
mod snapshot;
mod standing;
mod state;
#[cfg(feature = "service")]
mod states;
mod suspicion;
mod tag_filter;
#[doc(hidden)]
pub mod tag_list;
mod tag_set;
mod tags;
#[cfg(feature = "service")]
mod tags_request;
mod ticket;
#[cfg(feature = "service")]
mod watch;
mod watchers;
mod wire;

pub use address_policy::AddressPolicy;
pub use announcement::{
    Extensions, Leave, PeerAnnouncement, SignedAnnouncement, SignedLeave, UnverifiedAnnouncement,
    UnverifiedLeave,
};
pub use blob::{BlobHash, BlobKey, BlobName, BlobsPage, IfTaken, Match, NameChange, NamedBlob};
pub use discover::DiscoverReport;
pub use error::{
    BadSignature, DecodeError, NetworkError, ParseBlobError, ParsePeerError, SignError,
};
pub use event::{PeerEvent, RegisterError};
pub use explain::{
    AuthorBudget, Departed, Explanation, Introducer, IntroducersReport, LastDial, LastRefusal,
    Lost, NextDial, Word,
};
pub use host::HostPort;
pub use iroh_base;
pub use keyring::{Exclusion, Keyring, KeyringSecret, SecretChange, SecretState, SignedKeyring};
#[doc(hidden)]
pub use keyring::{MAX_HISTORY, MAX_TRUSTED};
#[cfg(feature = "service")]
pub use list_all::ListAllPeersRequest;
pub use message::GossipMessage;
pub use mode::{FileMode, NamedFile};
#[cfg(feature = "service")]
pub use names::{
    CopyRequest, DeleteRequest, FindRequest, GetRequest, ListRequest, PutRequest, RenameRequest,
};
pub use network::{DEFAULT_SECRET, DEFAULT_TOPIC, MembershipProof, Network, NetworkTag};
#[cfg(feature = "service")]
pub use paths::{PathsRequest, PeerPath, PeerRoute, RoutesRequest};
pub use peer::{Peer, PeerTags};
pub use peer_name::{is_same_name, name_key};
#[doc(hidden)]
pub use portable::take_portably;
pub use query::{
    About, ErrorCode, ErrorResponse, MetaResponse, PeerEntry, PeersPage, SealedEntry, Source,
    StatusReport, WhoamiResponse,
};
#[cfg(feature = "service")]
pub use receipt::{HeldSecret, Inquiry, Nonce, Receipt, ReceiptRequest, RollCallRequest};
#[cfg(feature = "service")]
pub use reconcile::{IdRange, PartSummary, RangeQuery, RangeSummary, ReconcileRequest};
pub use request_error::{AskError, FailKind};
pub use seed::{BootstrapList, Seed};
#[cfg(feature = "service")]
pub use service::{
    AuthenticateRequest, BeaconRequest, ChangeRosterRequest, ChangeSecretsRequest, DiscoverRequest,
    ExplainRequest, ForgetRequest, IntroducersRequest, JoinRequest, KeyringRequest,
    ListPeersRequest, MetaMessage, MetaRequest, RpcRequest, StatesRequest, StatusRequest,
    SyncRequest, WhoamiRequest,
};
pub use signed::{Signed, Statement, Unverified};
#[cfg(feature = "service")]
pub use snapshot::{HeldAge, HeldParts, HeldTable, SnapshotItem, SnapshotRequest, TableHashes};
pub use standing::{Standing, StandingState};
pub use state::PeerState;
#[cfg(feature = "service")]
pub use states::StatedPeer;
pub use suspicion::{
    Retraction, SignedRetraction, SignedSuspicion, Suspicion, UnverifiedRetraction,
    UnverifiedSuspicion,
};
pub use tag_filter::TagFilter;
pub use tag_set::{TagDigest, TagSet};
pub use tags::{TagError, Tags};
#[cfg(feature = "service")]
pub use tags_request::TagsRequest;
pub use ticket::{INVISIBLE, Invitation, PeerRef, Ticket};
#[cfg(feature = "service")]
pub use watch::{WatchItem, WatchRequest};
pub use watchers::{IdPrefix, Watchers};

/// Runs the README's example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
