//! The address of a backend, and the connections to it.

use std::{
    collections::BTreeSet,
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use iroh::Endpoint;
use tokio::net::TcpStream;

use super::{
    lock,
    race::{ATTEMPT_DELAY, first_ok},
};

/// Longer than any caller's own timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of a host name. Origin: RFC 1035.
const MAX_NAME_LEN: usize = 253;

/// The address that an operator has declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: Host,
    pub(super) port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Host {
    /// 127.0.0.1, or else `::1`.
    Localhost,
    Ip(IpAddr),
    Name(String),
}

impl Address {
    /// Parses `PORT` or `HOST:PORT`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (host, port) = match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
            (Ok(SocketAddr::V6(addr)), _) if addr.scope_id() != 0 => return None,
            (Ok(addr), _) => (Host::of_ip(addr.ip().to_canonical())?, addr.port()),
            (_, Some((name, port))) => (Host::of_name(name)?, port.parse().ok()?),
            (_, None) => (Host::Localhost, text.parse().ok()?),
        };
        (port != 0).then_some(Self { host, port })
    }

    /// Returns whether the backend is on this machine's loopback.
    pub(super) fn is_local(&self) -> bool {
        self.ips().first().is_some_and(IpAddr::is_loopback)
    }

    /// Returns whether the declaration names `addr`.
    pub(super) fn covers(&self, addr: SocketAddr) -> bool {
        self.port == addr.port() && self.ips().contains(&addr.ip())
    }

    /// Returns the addresses that need no lookup.
    fn ips(&self) -> Vec<IpAddr> {
        match self.host {
            Host::Localhost => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            Host::Ip(ip) => vec![ip],
            Host::Name(_) => Vec::new(),
        }
    }
}

impl Host {
    fn of_ip(ip: IpAddr) -> Option<Self> {
        (!ip.is_unspecified() && !ip.is_multicast()).then_some(Self::Ip(ip))
    }

    fn of_name(name: &str) -> Option<Self> {
        if name.eq_ignore_ascii_case("localhost") {
            return Some(Self::Localhost);
        }
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
        };
        let mut labels = name.strip_suffix('.').unwrap_or(name).rsplit('.');
        // The resolver would read `10.1` as an address.
        let is_number = labels.clone().next()?.bytes().all(|it| it.is_ascii_digit());
        (name.len() <= MAX_NAME_LEN && !is_number && labels.all(is_label))
            .then(|| Self::Name(name.to_owned()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Localhost => write!(f, "localhost:{}", self.port),
            Host::Ip(ip) => SocketAddr::new(*ip, self.port).fmt(f),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_local() {
        for (text, shown, is_local) in [
            ("80", "localhost:80", true),
            ("LocalHost:80", "localhost:80", true),
            ("127.0.0.2:80", "127.0.0.2:80", true),
            ("[::1]:80", "[::1]:80", true),
            ("172.17.0.2:80", "172.17.0.2:80", false),
            ("my_db.lan.:80", "my_db.lan.:80", false),
        ] {
            let address = Address::parse(text).unwrap();
            assert_eq!((address.to_string().as_str(), address.is_local()), (shown, is_local));
        }
        for text in [
            "",
            "0",
            "db",
            "db:0",
            ":80",
            "0.0.0.0:80",
            "[::]:80",
            "::1:80",
            "10.1:80",
            "a b:80",
            "http://db:80",
            "[fe80::1%2]:80",
        ] {
            assert_eq!(Address::parse(text), None, "{text}");
        }
    }
}
