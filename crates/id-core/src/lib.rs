//! Layer 1: the protocol as state machines.
//!
//! Nothing here does I/O, reads a clock or uses global randomness. Time and seeds are arguments, so
//! the runtime and the simulator drive the same code. [`overlay::Core`] is the entry point for the
//! peers, and [`trust::Trust`] for the roster and the secrets.

pub(crate) mod access;
pub(crate) mod backoff;
pub(crate) mod counters;
mod entitlements;
pub(crate) mod failure_detector;
pub(crate) mod hubs;
mod interface;
pub(crate) mod keyring;
pub mod membership;
pub(crate) mod overlay;
pub(crate) mod rate_limit;
pub(crate) mod reconcile;
pub(crate) mod reconnect;
pub(crate) mod roster;
pub(crate) mod rotation;
pub(crate) mod scale;
pub(crate) mod standing;
pub(crate) mod timings;
pub(crate) mod trust;

pub use id_proto::{Peer, PeerEvent, RegisterError};

pub use self::entitlements::Entitlements;
pub(crate) use self::{
    access::AccessList,
    backoff::with_jitter,
    counters::Counts,
    membership::{Now, View},
    rate_limit::{Bucket, PeerBuckets, Rate, make_room},
    trust::KeyringHint,
};

use id_proto::iroh_base::{EndpointAddr, RelayUrl, TransportAddr};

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
