//! The connections to backends.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use id_settings::service::{Address, Host};
use iroh::Endpoint;
use tokio::net::TcpStream;

use super::{
    lock,
    race::{ATTEMPT_DELAY, first_ok},
};

/// Longer than any caller's own timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The maker of all connections to backends.
#[derive(Debug)]
pub(super) struct Connector {
    endpoint: Endpoint,
    /// The addresses on which the node listens for `forward`. Connecting to one could loop.
    forwarded: Arc<Mutex<BTreeSet<SocketAddr>>>,
}

/// Keeps the connector from an address until it is dropped.
#[derive(Debug)]
pub(super) struct Exclusion(Arc<Mutex<BTreeSet<SocketAddr>>>, SocketAddr);

impl Drop for Exclusion {
    fn drop(&mut self) {
        lock(&self.0).remove(&self.1);
    }
}

impl Connector {
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, forwarded: Arc::default() }
    }

    /// Returns the addresses of this node's endpoint.
    pub(super) fn own_ips(&self) -> BTreeSet<IpAddr> {
        self.endpoint.addr().ip_addrs().map(SocketAddr::ip).collect()
    }

    pub(super) fn exclude(&self, addr: SocketAddr) -> Exclusion {
        lock(&self.forwarded).insert(addr);
        Exclusion(self.forwarded.clone(), addr)
    }

    /// Connects to a backend. Needs a timeout.
    pub(super) async fn connect(&self, address: &Address) -> io::Result<TcpStream> {
        let (ips, delay) = match &address.host {
            Host::Name(name) => (self.lookup(name).await?, ATTEMPT_DELAY),
            // A busy backend on 127.0.0.1 must not lose its clients to another program on `::1`.
            _ => (address.ips(), Duration::MAX),
        };
        let attempts = ips.into_iter().map(|ip| self.connect_to((ip, address.port).into()));
        let attempts: Vec<_> = attempts.collect();
        first_ok(attempts, delay).await.map_err(|errors| {
            errors.into_iter().next().unwrap_or_else(|| io::Error::other("the name has no address"))
        })
    }

    async fn lookup(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let resolver = self.endpoint.dns_resolver().map_err(io::Error::other)?;
        let found = resolver.lookup_ipv4_ipv6(name.to_owned(), LOOKUP_TIMEOUT).await;
        let ips = found.map_err(|_| io::Error::other("cannot resolve the name"))?;
        // Connecting to 0.0.0.0, which filters return for blocked names, would reach this machine.
        Ok(ips.map(|it| it.to_canonical()).filter(|it| !it.is_unspecified()).collect())
    }

    async fn connect_to(&self, addr: SocketAddr) -> io::Result<TcpStream> {
        if lock(&self.forwarded).contains(&addr) {
            return Err(io::Error::other("`id-cli forward` listens on the backend's port"));
        }
        TcpStream::connect(addr).await
    }
}
