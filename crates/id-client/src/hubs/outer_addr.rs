//! Discovery of the endpoint's external address, which peers need for NAT hole punching.
//!
//! The hubs report this address. iroh's own address discovery is not used, because it needs a
//! second UDP port and a certificate at the relay.

use std::{net::SocketAddr, time::Duration};

use futures::future::select_ok;
use id_proto::{
    hub::{self, Hub},
    iroh_base::{EndpointAddr, TransportAddr},
};
use iroh::{Endpoint, endpoint::ConnectOptions};
use n0_future::time::timeout;

use super::{Hubs, connect_direct_first, head_start::subnet};
use crate::quic::transport_config;

/// Timeout for requesting the external address. Origin: it allows for a handshake through the
/// relay, followed by the setup of a direct path.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a hub's response. Origin: the longest IPv6 address with a port has 47
/// characters.
const MAX_LEN: usize = 64;

impl Hubs {
    /// Requests the endpoint's UDP address from the hubs, and offers it to peers as a direct path.
    /// Returns `None` if no hub outside the LAN is reached by UDP.
    #[doc(hidden)]
    pub async fn observe(&self, endpoint: &Endpoint) -> Option<SocketAddr> {
        let mut hubs = self.list();
        // A hub on the same LAN would report the endpoint's internal address.
        let own = self.without_own(endpoint.addr());
        let is_on_lan = |hub: &Hub| own.ip_addrs().any(|it| subnet(it) == subnet(&hub.addr));
        hubs.retain(|hub| hub.id != endpoint.id() && !is_on_lan(hub));
        // A hub with any other private address may do so too, so prefer those with global ones.
        if hubs.iter().any(is_global) {
            hubs.retain(is_global);
        }
        let requests: Vec<_> =
            hubs.into_iter().map(|hub| Box::pin(request(endpoint, hub))).collect();
        let first = (!requests.is_empty()).then(|| select_ok(requests))?;
        let (addr, _) = timeout(TIMEOUT, first).await.ok()?.ok()?;
        self.offer(endpoint, addr).await;
        Some(addr)
    }

    /// Adds `addr`, at which a hub sees the endpoint, to the endpoint's external addresses, so that
    /// peers can try it as a direct path. It replaces the previous one of the same IP version.
    #[doc(hidden)]
    pub async fn offer(&self, endpoint: &Endpoint, addr: SocketAddr) {
        // A hub on this machine reports loopback, which no peer can use.
        let own = self.without_own(endpoint.addr());
        if addr.ip().is_loopback() || own.ip_addrs().any(|it| *it == addr) {
            return;
        }
        let before = replace(&mut self.lock().outer, addr);
        if before != Some(addr) {
            if let Some(before) = before {
                endpoint.remove_external_addr(&before).await;
            }
            endpoint.add_external_addr(addr).await;
        }
    }

    /// Removes the addresses that stem from the hubs from the endpoint's own address: the relay URL
    /// and the external addresses. These must not appear in announcements.
    #[doc(hidden)]
    pub fn without_own(&self, mut addr: EndpointAddr) -> EndpointAddr {
        let outer = self.lock().outer.clone();
        addr.addrs.retain(|it| matches!(it, TransportAddr::Ip(it) if !outer.contains(it)));
        addr
    }
}

/// Makes `addr` the newest of the `outer` addresses. Returns the previous one of its IP version.
fn replace(outer: &mut Vec<SocketAddr>, addr: SocketAddr) -> Option<SocketAddr> {
    let is_same_family = |it: &SocketAddr| it.is_ipv4() == addr.is_ipv4();
    let before = outer.iter().copied().rfind(is_same_family);
    if before != Some(addr) {
        outer.retain(|it| !is_same_family(it) || Some(*it) == before);
        outer.push(addr);
    }
    before
}

fn is_global(hub: &Hub) -> bool {
    crate::AddressPolicy::is_global(hub.addr.ip())
}

async fn request(endpoint: &Endpoint, hub: Hub) -> Result<SocketAddr, ()> {
    let options = ConnectOptions::new().with_transport_config(transport_config());
    let addr = EndpointAddr::new(hub.id).with_ip_addr(hub.addr);
    let connection =
        connect_direct_first(endpoint, addr, hub::ALPN, options).await.map_err(drop)?;
    let text = connection.accept_uni().await.map_err(drop)?.read_to_end(MAX_LEN).await;
    let addr: SocketAddr =
        str::from_utf8(&text.map_err(drop)?).map_err(drop)?.parse().map_err(drop)?;
    (!addr.ip().is_unspecified() && !addr.ip().is_multicast()).then_some(addr).ok_or(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ip_version_keeps_its_last_two_addresses() {
        let [a, b, c, v6] =
            ["44.1.0.1:1", "44.1.0.1:2", "44.1.0.1:3", "[2a0a::1]:1"].map(|it| it.parse().unwrap());
        let mut outer = Vec::new();
        let replaced = [a, v6, b, c, c, v6].map(|addr| replace(&mut outer, addr));
        assert_eq!(replaced, [None, None, Some(a), Some(b), Some(c), Some(v6)]);
        assert_eq!(outer, [v6, b, c]);
    }
}
