//! An RPC client and a crawler for networks of id nodes.
//!
//! - [`Client`] queries one peer for its identity, status or peer table. A [`Session`] sends
//!   several requests over one connection.
//! - [`Crawler`] queries peers breadth first, within [`Limits`] that are finite by default. A
//!   running [`Crawl`] yields [`CrawlEvent`]s, and ends in a [`CrawlReport`] that accounts for
//!   every peer found.
//! - [`Past`] caches the responses of an earlier crawl, to resume or refresh it.
//! - [`Transport`] abstracts the network for a crawl. The `test-util` feature adds an in-memory
//!   implementation in the `memory` module. [`CrawlState`] is the crawl as a sans-IO state machine.
//!
//! ```no_run
//! use futures::TryStreamExt;
//! use id_client::{Client, Crawler, Limits};
//!
//! # async fn example(
//! #     endpoint: iroh::Endpoint,
//! #     peer: iroh::EndpointAddr,
//! # ) -> Result<(), id_client::AskError> {
//! let client = Client::new(endpoint.clone());
//! let entries = client.list_peers(peer.clone()).try_collect::<Vec<_>>().await?;
//! println!("{} entries, every signature checked", entries.len());
//!
//! let limits = Limits { max_depth: 2.into(), ..Limits::default() };
//! let report = Crawler::builder(endpoint).seeds([peer]).limits(limits).start().run().await;
//! println!("{:?}", report.summary());
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - The caller binds and closes the endpoint. Only [`Endpoints`], for crawls of thousands of
//!   peers, binds more through a function of the caller's, and closes these in tasks of its own.
//! - No other task is spawned. All futures and streams are `Send + 'static`, and dropping one
//!   cancels its request. Signatures in long responses are verified on tokio's blocking threads,
//!   one page for each core at a time; in browsers, on the page's thread.
//! - An announcement is accepted only with a valid signature, the expected network tag and a
//!   plausible timestamp. See [`RejectReason`].
//! - A length claimed by a peer never determines an allocation. See [`frame`].
//! - Announced addresses in local networks are dialled only as [`AddressPolicy`] allows.
//! - A peer's failure is recorded in the report, and never fails the crawl.
//! - Nothing is printed, and no file is written.
#![forbid(unsafe_code)]

mod address_policy;
mod client;
mod clock;
mod crawl;
mod endpoints;
mod entry;
mod error;
pub mod frame;
#[cfg(any(test, feature = "test-util"))]
pub mod memory;
mod misdial;
mod quic;
mod transport;
#[cfg(feature = "test-util")]
pub mod untrusted;
mod verification;

pub use address_policy::AddressPolicy;
pub use client::{Client, MAX_ENTRIES, Pong, Session, ToldKeyring, Whoami};
pub use crawl::{
    Agreement, Alone, Answer, Ask, Crawl, CrawlEvent, CrawlReport, CrawlState, CrawledPeer,
    Crawler, Depth, DialOutcome, Dialled, FailStage, Graph, Limits, MAX_ANSWERED_SHARE,
    MAX_ATTEMPTS, MAX_FORGED, MAX_PARKED, MAX_PUT_OFF, MAX_VIA, MIN_ASKED_ALONE, Named, Past,
    PeerStatus, RejectReason, StopReason, Summary, Told, Use, View,
};
pub use endpoints::{Endpoints, MAX_DIALLED};
pub use error::{AskError, FailKind};
pub use id_proto;
pub use iroh;
pub use misdial::{connect, is_misdialled};
pub use quic::{
    compatible_crypto_provider, crypto_provider, for_questions, limited_transport, transport_config,
};
pub use transport::{PathKind, Reply, Route, Transport};
pub use verification::{CheckedPage, UncheckedPage};

/// Compiles the README's example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
