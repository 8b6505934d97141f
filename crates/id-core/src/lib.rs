//! The protocol of `id-discovery` as state machines.
//!
//! **This crate is internal.** Any release may change any of its items. Programs use `id-discovery`.
//!
//! Nothing here does I/O, reads a clock or uses global randomness. Time and seeds are arguments, so
//! the runtime and the simulator drive the same code. [`overlay::Core`] is the entry point for the
//! peers, [`trust::Trust`] for the roster and the secrets, and [`gossip::mesh::Mesh`] for a topic.
#![forbid(unsafe_code)]

pub mod gossip;
pub mod hubs;
pub mod keyring;
pub mod membership;
pub mod overlay;
pub mod reconcile;
pub mod roll_call;
pub mod roster;
pub mod standing;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
pub mod trust;

mod access;
mod backoff;
mod counters;
mod entitlements;
mod failure_detector;
mod interface;
mod rate_limit;
mod reconnect;
mod rotation;
mod scale;
#[cfg(test)]
mod simulation;
mod timings;

use id_proto::iroh_base::{EndpointAddr, RelayUrl, TransportAddr};

pub use self::{
    access::AccessList,
    backoff::{Backoff, is_brief, with_jitter},
    counters::{Counts, Named},
    entitlements::Entitlements,
    failure_detector::{FailureTimeout, LinkCounters},
    membership::{Now, View},
    rate_limit::{Bucket, PeerBuckets, Rate, make_room},
    rotation::{Follow, SecretRule, SecretRules, Served},
    scale::{LARGE, MeshPolicy},
    trust::KeyringHint,
};

/// The package version and, if known, the source commit: `0.1.1+05d117e`.
pub const VERSION: &str = env!("ID_VERSION");

/// Whether a node is a member of its network or only observes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Announces itself and serves requests.
    Member,
    /// Lists peers, but does not announce itself or serve requests.
    Observer,
}

/// Adds `relays` to the address of a peer that uses a relay or has no known address.
///
/// The peer's last relay may have failed, in which case it has probably moved to one of ours.
pub fn at_relays(mut addr: EndpointAddr, relays: &[RelayUrl]) -> EndpointAddr {
    if addr.is_empty() || addr.relay_urls().next().is_some() {
        addr.addrs.extend(relays.iter().cloned().map(TransportAddr::Relay));
    }
    addr
}
