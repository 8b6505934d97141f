#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(all(feature = "blobs", feature = "daemon", feature = "dht", feature = "test-util")),
    allow(dead_code, unreachable_pub, reason = "some of it serves only what is left out")
)]

// A layer imports only from the layers below it, and modules of one layer do not import each other.
// `cargo xtask architecture` checks both.

// Layer 5
mod api;
// Layer 4
mod runtime;
// Layer 3
mod bootstrap;
mod gossip;
mod rpc;
// Layer 2
mod net;
mod store;
// Layer 1 is the crate id-core.

#[cfg(test)]
mod testing;

pub use id_client::{
    self, Hubs, crypto_provider,
    id_proto::{
        BootstrapList, HostPort, Network, Peer, PeerEvent, PeerRef, PeerState, RegisterError, Seed,
        Standing, StandingState, TagError, Tags, Ticket,
    },
};
pub use id_core::{AccessList, Role, gossip::wire::MAX_MESSAGE_LEN, membership::MembershipConfig};
pub use iroh;
pub use iroh_gossip::api::Event as GossipEvent;

#[cfg(feature = "blobs")]
pub use crate::store::blobs::BlobStore;
pub use crate::{
    api::{builder::Builder, discovery::Discovery, invitation::Invitation, loss::PEER_LOST},
    bootstrap::DhtBootstrap,
    gossip::{GossipError, GossipReceiver, GossipSender, GossipTopic},
    net::{
        announce::AnnounceAddrs,
        relay_preset::{MAX_RELAYS, ParseRelayError, Relay},
        supervisor::TaskFailure,
    },
    runtime::{
        acceptor::Connections,
        config::NodeConfig,
        error::{NoMatch, NobodyMet, NodeError},
        events::PeerEvents,
        gate::{ConnectMemberError, MembersOnly, NOT_A_MEMBER},
        node::{NetworkChanges, SecretSettings, enrolment::EnrolError},
    },
    store::data_dir::{DataDir, DataDirError},
};

// Paths that only the daemon and its tests need.

#[doc(hidden)]
pub use crate::api::internals as daemon;
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub use crate::api::untrusted;
