//! External addresses that the operator configures, such as a published container port or a 1:1 NAT address.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::{HostPort, iroh_base::TransportAddr, limits::MAX_ADDRS};
use iroh::{Endpoint, dns::DnsResolver};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::net::{hosts::lookup_ips, interfaces::NameServers};

/// Maximum number of advertised addresses. Origin: leaves room for a relay and one interface address.
pub const MAX_ADVERTISED: usize = MAX_ADDRS - 2;
/// Maximum delay of startup by the first lookup. Origin: covers one retransmitted query.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between lookups. Origin: half the usual TTL of dynamic DNS records.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Interval while a name does not resolve. Origin: the TTL of Kubernetes' records.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The current advertised addresses of an endpoint. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Advertised(Arc<RwLock<Vec<SocketAddr>>>);

impl Advertised {
    /// Returns the advertised addresses followed by `others`, without duplicates and cut to [`MAX_ADDRS`].
    pub(crate) fn prepend_to(&self, others: Vec<TransportAddr>) -> Vec<TransportAddr> {
        let advertised = self.0.read().unwrap_or_else(PoisonError::into_inner);
        distinct(advertised.iter().copied().map(TransportAddr::Ip).chain(others), MAX_ADDRS)
    }

    fn replace(&self, addrs: Vec<SocketAddr>) -> Vec<SocketAddr> {
        std::mem::replace(&mut self.0.write().unwrap_or_else(PoisonError::into_inner), addrs)
    }
}

/// An error from [`Advertiser::start`].
#[derive(Debug)]
pub(crate) enum AdvertiseError {
    TooMany,
    EndpointClosed,
}

/// Handle of the task that keeps the advertised addresses current.
#[derive(Debug, Default)]
pub(crate) struct Advertiser {
    pub(crate) addrs: Advertised,
    _task: Option<AbortOnDropHandle<()>>,
}

impl Advertiser {
    /// Starts advertising `hosts`. Waits briefly for the first lookup, so that the first announcement and ticket are complete.
    pub(crate) async fn start(
        endpoint: &Endpoint,
        hosts: &[HostPort],
        supervisor: &super::Supervisor,
    ) -> Result<Self, AdvertiseError> {
        match hosts.len() {
            0 => return Ok(Self::default()),
            1..=MAX_ADVERTISED => {}
            _ => return Err(AdvertiseError::TooMany),
        }
        let resolver = endpoint.dns_resolver().map_err(|_| AdvertiseError::EndpointClosed)?.clone();
        let entry =
            |host: &HostPort| Entry { host: host.clone(), addrs: Vec::new(), has_failed: false };
        let addrs = Advertised::default();
        let refresher = Refresher {
            endpoint: endpoint.clone(),
            entries: hosts.iter().map(entry).collect(),
            addrs: addrs.clone(),
        };
        let (resolved, mut first_lookup) = watch::channel(());
        let task = supervisor.spawn_restarting("advertiser", move || {
            refresher.clone().run(resolver.clone(), resolved.clone())
        });
        let _ = timeout(STARTUP_TIMEOUT, first_lookup.changed()).await;
        Ok(Self { addrs, _task: Some(task) })
    }
}

#[derive(Clone)]
struct Refresher {
    endpoint: Endpoint,
    entries: Vec<Entry>,
    addrs: Advertised,
}

impl Refresher {
    async fn run(mut self, resolver: DnsResolver, resolved: watch::Sender<()>) {
        let mut servers = NameServers::new();
        self.refresh(&resolver).await;
        let _ = resolved.send(());
        while self.entries.iter().any(|entry| entry.host.ip().is_none()) {
            let has_failed = self.entries.iter().any(|entry| entry.has_failed);
            tokio::select! {
                () = sleep(if has_failed { RETRY_INTERVAL } else { REFRESH_INTERVAL }) => {}
                () = servers.changed(&resolver) => {}
            }
            // The resolver caches negative responses for up to an hour.
            resolver.clear_cache();
            self.refresh(&resolver).await;
        }
    }

    /// Publishes each result as it arrives, so that a slow name delays no other.
    async fn refresh(&mut self, resolver: &DnsResolver) {
        let mut lookups = FuturesUnordered::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let host = entry.host.clone();
            lookups.push(async move { (index, lookup_ips(resolver, host.host()).await) });
        }
        while let Some((index, ips)) = lookups.next().await {
            self.entries[index].update(ips, &self.endpoint.bound_sockets());
            self.publish().await;
        }
    }

    async fn publish(&self) {
        // Round robin, so that a name with many records displaces no other entry.
        let nth = |n| self.entries.iter().filter_map(move |entry| entry.addrs.get(n).copied());
        let new = distinct((0..MAX_ADVERTISED).flat_map(nth), MAX_ADVERTISED);
        let old = self.addrs.replace(new.clone());
        for addr in new.iter().filter(|addr| !old.contains(addr)) {
            info!(%addr, "advertising address");
            self.endpoint.add_external_addr(*addr).await;
        }
        for addr in old.iter().filter(|addr| !new.contains(addr)) {
            self.endpoint.remove_external_addr(addr).await;
        }
    }
}

/// A configured host and its last known addresses.
#[derive(Clone)]
struct Entry {
    host: HostPort,
    addrs: Vec<SocketAddr>,
    has_failed: bool,
}

impl Entry {
    /// Records a lookup. The addresses outlast an outage of the name server, but not the removal of their records.
    fn update(&mut self, ips: Result<Vec<IpAddr>, String>, bound: &[SocketAddr]) {
        if let Ok(ips) = &ips {
            self.addrs = ips.iter().filter_map(|ip| self.socket_addr(*ip, bound)).collect();
        }
        let error = match &ips {
            Err(error) => Some(error.as_str()),
            Ok(ips) if ips.is_empty() => Some("no A or AAAA record"),
            Ok(_) if self.addrs.is_empty() => {
                Some("only loopback addresses, or an IP version that is not bound")
            }
            Ok(_) => None,
        };
        if let Some(error) = error.filter(|_| !self.has_failed) {
            warn!(host = %self.host, error, "cannot resolve the advertised address; retrying");
        }
        self.has_failed = error.is_some();
    }

    /// Adds the port. Skips records that cannot lead to a bound socket, such as Debian's 127.0.1.1 for the host's own name.
    fn socket_addr(&self, ip: IpAddr, bound: &[SocketAddr]) -> Option<SocketAddr> {
        let socket = bound.iter().find(|socket| socket.is_ipv4() == ip.is_ipv4());
        let socket = match self.host.ip() {
            Some(_) => socket.or(bound.first())?,
            None => socket.filter(|socket| !ip.is_loopback() || socket.ip().is_loopback())?,
        };
        Some(SocketAddr::new(ip, self.host.port().unwrap_or(socket.port())))
    }
}

/// Returns the first `max` distinct items in their order.
fn distinct<T: PartialEq>(items: impl Iterator<Item = T>, max: usize) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if kept.len() < max && !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u8) -> SocketAddr {
        ([10, 0, 0, n], 7).into()
    }

    #[test]
    fn advertised_addresses_come_first_and_survive_the_cut() {
        let advertised = Advertised::default();
        advertised.replace(vec![addr(99), addr(2)]);
        let all = advertised.prepend_to((1..=8).map(addr).map(TransportAddr::Ip).collect());
        assert_eq!(all, [99, 2, 1, 3, 4, 5, 6, 7].map(addr).map(TransportAddr::Ip));
    }

    #[test]
    fn entry_follows_usable_records_and_outlasts_an_outage() {
        let bound = ["0.0.0.0:7".parse().unwrap()];
        let mut entry =
            Entry { host: "a.test".parse().unwrap(), addrs: Vec::new(), has_failed: false };
        let ips = ["10.0.0.1", "127.0.1.1", "fd00::1"].map(|ip| ip.parse().unwrap());
        entry.update(Ok(ips.into()), &bound);
        assert_eq!((&entry.addrs[..], entry.has_failed), (&[addr(1)][..], false));
        entry.update(Err("timeout".to_owned()), &bound);
        assert_eq!((&entry.addrs[..], entry.has_failed), (&[addr(1)][..], true));
        entry.update(Ok(Vec::new()), &bound);
        assert!(entry.addrs.is_empty());
    }
}
