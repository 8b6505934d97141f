#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(all(feature = "blobs", feature = "daemon", feature = "dht", feature = "test-util")),
    allow(dead_code, unreachable_pub, reason = "some of it serves only what is left out")
)]

pub mod access;
#[cfg(feature = "daemon")]
pub mod checkup;
pub mod config;
pub mod data_dir;
pub mod membership;
pub mod text;

mod acceptor;
mod actor;
mod address_book;
mod advertise;
#[cfg(feature = "blobs")]
mod blobs;
mod bootstrap;
mod bucket;
mod counts;
mod discovery;
mod events;
mod handover;
mod host;
mod hosts;
mod interfaces;
mod networks;
mod overlay;
mod registration;
mod relays;
#[cfg(feature = "dht")]
mod rendezvous;
mod rotation;
mod service;
mod shared;
mod sought;
#[cfg(test)]
mod testing;
mod topic;
#[cfg(feature = "test-util")]
pub mod untrusted;

pub use acceptor::Connections;
pub use access::AccessList;
#[cfg(feature = "blobs")]
pub use blobs::BlobStore;
pub use config::{AnnounceAddrs, DhtBootstrap, NodeConfig, Role};
pub use discovery::{Builder, Discovery, NobodyMet, NodeError};
pub use events::{PeerEvent, PeerEvents};
pub use id_client::{
    self, crypto_provider,
    id_proto::{
        BootstrapList, HostPort, Network, PeerRef, PeerState, Seed, TagError, Tags, Ticket,
    },
};
pub use iroh;
pub use iroh_gossip::api::Event as GossipEvent;
pub use registration::RegisterError;
pub use topic::{GossipError, GossipReceiver, GossipSender, GossipTopic, MAX_MESSAGE_LEN};

pub use crate::{events::Peer, handover::ReloadEnd};

/// What the program `id-node` reads of a node. It changes with every release: nothing here is promised to anybody else.
#[doc(hidden)]
pub mod daemon {
    pub use crate::{
        actor::PROBE_TIMEOUT,
        advertise::MAX_ADVERTISED,
        bootstrap::dns::oneshot::{check_names, resolve_seed},
        discovery::Acceptor,
        hosts::{HostConfig, MAX_SEEDS},
        interfaces::interface_index,
        membership::stated,
        rotation::{NetworkChanges, Reader, Rotation, SecretSettings},
        service::{Answerer, n_tasks},
    };

    /// The package version and, if known, the source commit: `0.1.1+05d117e`.
    pub const VERSION: &str = env!("ID_VERSION");
}
