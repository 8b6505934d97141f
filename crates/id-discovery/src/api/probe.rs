//! The test of whether an announced address leads to its node.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use id_client::{AddressPolicy, default_route};
use id_proto::iroh_base::TransportAddr;

/// Timeout of a handshake. Origin: QUIC retransmits after one second.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);

/// Returns whether an announced address may be probed. Clouds serve credentials at a link-local
/// one.
pub fn may_probe(policy: &AddressPolicy, addr: SocketAddr) -> bool {
    let is_link_local = matches!(addr.ip().to_canonical(), IpAddr::V4(ip) if ip.is_link_local());
    !is_link_local && policy.allows(&TransportAddr::Ip(addr)) && default_route::allows(addr)
}
