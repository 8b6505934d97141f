//! Renders the peers of an `id` network as JSON, JSON Lines, TSV, DOT, GraphML or SVG.
//!
//! All formats are written from one [`Document`], defined in [`model`], and list the same peers in
//! the same order. [`json`], [`jsonl`], [`tsv`], [`dot`], [`graphml`] and [`svg`] each have a
//! `render` function. Text from peers is untrusted: [`sanitize`] and [`xml`] escape it, and
//! [`text`] formats values for display.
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

mod agreement;
mod direct;
mod extras;
mod gone;
mod handed;
mod presence;
mod selection;
mod services;
mod shown;

#[cfg(any(test, feature = "test-util"))]
pub mod samples;

pub use agreement::{Agreement, Check, View};
pub use extras::{Extras, IP_TAG, PORT_TAG, TagTable};
pub use gone::{Absence, GonePeer};
pub use handed::{Handed, HandedOver};
pub use model::{Document, Header, Peer, Status, Tool};
pub use presence::PresenceCounts;
pub use services::{add_last_hosts, health_symbol, health_word, is_intermittent};
#[doc(hidden)]
pub use shown::NodeListing;
