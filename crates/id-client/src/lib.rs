//! An RPC client and a crawler for networks of id nodes.
//!
//! Start with a [`Target`]: this machine's node, a ticket or an address.
//!
//! - **List the peers.** `Target::peers` returns a complete list, or fails. `Target::list` also
//!   returns gone peers, and an incomplete list, so check its [`Verdict`]. Its [`PeerList`] has a
//!   [`Peer`] for each; all three types serialise.
//! - **Follow the changes.** `Target::watch` yields the list, and then each [`PeerEvent`].
//! - **Crawl a network.** `Target::crawl` queries peers breadth first, within [`Limits`] that are
//!   finite by default. [`Crawler`] has more options: a running [`Crawl`] yields [`CrawlEvent`]s,
//!   and ends in a [`CrawlReport`] that accounts for every peer found.
//! - **Query one peer.** [`Client`] requests its identity, status or peer table. A [`Session`]
//!   sends several requests over one connection.
//! - [`advanced`] contains the types and functions that few programs need to import.
//!
//! ```no_run
//! use id_client::{Limits, Target, iroh::Endpoint};
//!
//! # async fn example(ticket: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let target: Target = ticket.parse()?;
//! let endpoint = Endpoint::bind(&target).await?;
//! println!("{} peers, every signature checked", target.peers(&endpoint).await?.len());
//! println!("{:?}", target.crawl(&endpoint, Limits::default()).await?.summary());
//! endpoint.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - The caller binds and closes the endpoint. The exception is [`Endpoints`], for crawls of
//!   thousands of peers. It binds more endpoints through a function that the caller provides, and
//!   closes them in background tasks.
//! - Apart from that, only the preset [`Hubs`] spawns tasks, which end with its endpoint. The
//!   futures and streams of a [`Client`] are `Send + 'static`, and dropping one cancels its
//!   request. Signatures in long responses are verified on tokio's blocking threads, up to one page
//!   per core at a time. In browsers, they are verified on the web page's thread.
//! - An announcement is accepted only with a valid signature, the expected network tag and a
//!   plausible timestamp. See [`RejectReason`]. This machine's node has verified the signatures that
//!   it sends through its socket, so they are not verified again.
//! - A length claimed by a peer never determines an allocation. See [`frame`].
//! - Announced addresses in local networks are dialled only as [`AddressPolicy`] allows.
//! - [`Target`] never reports an incomplete list as complete. See [`Verdict`].
//! - A peer's failure is recorded in the report, and never fails the crawl.
//! - Nothing is printed, and no file is written. Only [`Target::local`] reads a node's files.
#![cfg_attr(not(windows), forbid(unsafe_code))]

mod appraisal;
mod baseline;
mod client;
mod clock;
mod crawl;
#[doc(hidden)]
pub mod default_route;
mod endpoints;
mod entry;
pub mod frame;
mod gauge;
mod handshake;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
#[doc(hidden)]
pub mod hosts;
mod hubs;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
#[doc(hidden)]
pub mod local;
#[cfg(any(test, feature = "test-util"))]
pub mod memory;
mod misdial;
mod names;
mod per_process;
mod quic;
mod start_node;
mod target;
mod transport;
#[cfg(feature = "test-util")]
pub mod untrusted;
mod verdict;
mod verification;
mod wait;

#[doc(no_inline)]
pub use advanced::*;
pub use client::Client;
pub use crawl::{CrawlEvent, CrawlReport, CrawledPeer, Crawler, Depth, Limits, PeerStatus};
pub use hubs::Hubs;
pub use id_proto;
pub use id_proto::{AskError, FailKind, Standing, StandingState};
pub use id_proto::{
    Network, Peer, PeerEvent, PeerState,
    services::{Health, Offer},
};
pub use iroh;
pub use target::{
    PeerList, Target,
    watch::{Watch, WatchEvent},
};
pub use verdict::Verdict;

/// Custom transports, the details of reports, and endpoint settings.
///
/// [`Transport`] abstracts the network for a crawl. The `test-util` feature adds an in-memory
/// implementation in the `memory` module.
pub mod advanced {
    pub use id_proto::AddressPolicy;

    pub use crate::{
        client::{MAX_ENTRIES, Pong, Session, Whoami},
        crawl::{Crawl, RejectReason, StopReason, Summary},
        endpoints::{Endpoints, MAX_DIALLED},
        quic::{compatible_crypto_provider, crypto_provider, transport_config},
        target::ParseTargetError,
        transport::{PathKind, Reply, Route, Transport},
    };
}

/// What the other crates of this project need. It is not a stable interface.
#[doc(hidden)]
pub mod internals {
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    pub use crate::hubs::mux::{Effect, Link, Packet, Routes};
    pub use crate::{
        appraisal::Appraisal,
        client::ToldKeyring,
        crawl::{
            Agreement, Alone, Answer, DialOutcome, Dialled, FailStage, Graph, Named, Past, Told,
            Use, View,
        },
        gauge::{Recovery, gauged},
        handshake::is_dial_marker,
        hubs::{Login, Uplinks, connect_direct_first, subnet, with_head_start},
        misdial::{connect, connect_watched, is_misdialled},
        names::{
            Directory, MAX_KNOWN, NameError, NameMatch, Purpose, is_called, is_id, taken_name,
        },
        per_process::PerProcess,
        quic::{for_questions, limited_transport, request_transport},
        start_node::StartNode,
        target::start::Need,
        wait::Wait,
    };
}

/// Compiles the README's example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
