//! An id node as a library: [`id_discovery`] on a dedicated iroh endpoint, plus the HTTP server and
//! the settings of the `id-node` binary.
//!
//! [`Node::spawn`] starts a node on the caller's endpoint; [`endpoint::bind`] creates a suitable
//! one. [`Node::events`] reports membership changes, and [`Node::discovery`] has the peers and
//! the settings that can change while the node runs.
//!
//! The `http` feature adds the module `http`, and the `settings` feature adds `settings`;
//! `program` has both. The library installs no logger and no signal handlers.
#![cfg_attr(not(feature = "program"), forbid(unsafe_code))]

#[cfg(feature = "settings")]
#[doc(hidden)]
pub mod beacon;
#[cfg(feature = "settings")]
#[doc(hidden)]
pub mod duration;
pub mod endpoint;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "settings")]
#[doc(hidden)]
pub mod output_queue;
#[cfg(any(feature = "http", feature = "settings"))]
#[doc(hidden)]
pub mod probe;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod program;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod relay;
#[cfg(feature = "settings")]
#[cfg_attr(not(feature = "program"), allow(dead_code, reason = "only the node hosts services"))]
#[doc(hidden)]
pub mod services;
#[cfg(feature = "settings")]
pub mod settings;
#[cfg(any(feature = "http", feature = "settings"))]
#[doc(hidden)]
pub mod shown;
#[cfg(feature = "settings")]
#[doc(hidden)]
pub mod system_service;
#[cfg(feature = "test-util")]
pub mod untrusted;

#[cfg(feature = "program")]
mod cli;
#[cfg(any(feature = "http", feature = "settings"))]
#[cfg_attr(not(feature = "http"), allow(dead_code, reason = "the DNS server needs only a part"))]
mod client_pool;
#[cfg(any(feature = "http", feature = "settings"))]
mod http_address;
mod node;

pub use id_discovery::{self, NodeConfig, PeerEvent, PeerEvents, id_client, iroh};

#[cfg(feature = "program")]
#[doc(hidden)]
pub use crate::node::DaemonOptions;
pub use crate::node::{Node, Observer};

/// The package version and, if known, the source commit: `0.1.1+05d117e`.
#[doc(hidden)]
pub const VERSION: &str = match option_env!("ID_PROGRAM_VERSION") {
    Some(version) => version,
    None => id_discovery::daemon::VERSION,
};

/// Terminal detection, shared by the binaries.
#[cfg(feature = "settings")]
pub mod terminal {
    use std::{env, io::IsTerminal};

    /// Returns whether `stream` is a terminal that supports escape sequences.
    pub fn takes_escapes(stream: &impl IsTerminal) -> bool {
        stream.is_terminal() && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
    }

    /// Returns whether output to `stream` should be coloured. Honours
    /// [`NO_COLOR`](https://no-color.org).
    pub fn is_coloured(stream: &impl IsTerminal) -> bool {
        takes_escapes(stream) && env::var_os("NO_COLOR").is_none_or(|wish| wish.is_empty())
    }
}
