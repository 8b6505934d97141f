//! Renders the peers of an `id` network as JSON, JSON Lines, TSV, DOT, GraphML or SVG.
//!
//! All formats are written from one [`Document`], which has a [`Row`] for each peer, and list the
//! same peers in the same order. [`json`], [`jsonl`], [`tsv`], [`dot`], [`graphml`] and [`svg`] each
//! have a `render` function, and [`json::parse`] reads a document back. Text from peers is
//! untrusted: [`sanitize`] and [`xml`] escape it, and [`text`] formats values for display.
//!
//! The crate does no I/O of its own and reads no clock: the caller supplies the [`std::io::Write`]
//! and the time.
#![forbid(unsafe_code)]

pub mod events;
pub mod json;
pub mod jsonl;
pub mod model;

pub mod dot;
pub mod graphml;
pub mod svg;
pub mod tsv;

pub mod sanitize;
pub mod text;
pub mod xml;

mod direct;
mod gone;
mod handed;
mod presence;
mod read;
mod row;
mod selection;
mod services;
mod tags;

#[cfg(any(test, feature = "test-util"))]
pub mod samples;

pub use gone::how_gone;
pub use handed::Handed;
pub use model::{Document, Header, Tool};
pub use presence::PresenceCounts;
pub use read::{MAX_EDGES, check_version};
pub use row::Row;
pub use services::{DepartedHost, add_last_hosts, health_symbol, health_word, is_intermittent};
pub use tags::{IP_TAG, PORT_TAG};
