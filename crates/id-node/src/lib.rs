//! An id node as a library: [`id_discovery`] on a dedicated iroh endpoint, plus the HTTP server of
//! the `id-node` binary.
//!
//! [`Node::spawn`] starts a node on the caller's endpoint; [`endpoint::bind`] creates a suitable
//! one. [`Node::events`] reports membership changes, and [`Node::discovery`] has the peers and
//! the settings that can change while the node runs.
//!
//! The `http` feature adds the module `http`. The library installs no logger and no signal handlers.
#![cfg_attr(not(feature = "program"), forbid(unsafe_code))]

#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod program;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod relay;
#[cfg(feature = "program")]
#[doc(hidden)]
pub mod services;
#[cfg(feature = "test-util")]
pub mod untrusted;

#[cfg(feature = "program")]
mod cli;
#[cfg(feature = "http")]
mod client_pool;
mod node;

pub use id_discovery::{self, NodeConfig, PeerEvent, PeerEvents, id_client, iroh};

#[cfg(feature = "program")]
#[doc(hidden)]
pub use crate::node::DaemonOptions;
pub use crate::node::Node;

/// Creates iroh endpoints as the binaries configure them.
pub mod endpoint {
    #[doc(inline)]
    pub use id_discovery::daemon::endpoint::{EndpointOptions, bind};
}
