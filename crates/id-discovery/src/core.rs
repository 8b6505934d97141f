//! Layer 1: the protocol as state machines.
//!
//! Nothing here does I/O, reads a clock or uses global randomness. Time and seeds are arguments, so
//! the runtime and the simulator drive the same code. [`overlay::Core`] is the entry point.

pub(crate) mod access;
pub(crate) mod backoff;
pub(crate) mod counters;
pub(crate) mod event;
pub(crate) mod failure_detector;
pub(crate) mod keyring;
pub(crate) mod keyring_sync;
pub mod membership;
pub(crate) mod overlay;
pub(crate) mod rate_limit;
pub(crate) mod reconnect;

use id_proto::iroh_base::{EndpointAddr, RelayUrl, TransportAddr};

/// Whether a node is a member of its network or only watches it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Announces itself and answers queries.
    Member,
    /// Says nothing and answers nothing.
    Observer,
}

/// Where to look for a peer that was last said to be at `addr`, by whoever uses `relays`. Its relay may be gone, and it then is
/// at another one: at one of ours, if anywhere that we know of. So is a peer of whom only the id is known.
pub fn at_relays(mut addr: EndpointAddr, relays: &[RelayUrl]) -> EndpointAddr {
    if addr.is_empty() || addr.relay_urls().next().is_some() {
        addr.addrs.extend(relays.iter().cloned().map(TransportAddr::Relay));
    }
    addr
}
