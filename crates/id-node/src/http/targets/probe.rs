//! Locates a peer's HTTP server by asking the server at each candidate address for its node id.
//!
//! The request has a fixed path and never contains the id, so a server cannot pass by echoing it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use hyper::{Request, header::HOST};
use id_client::{AddressPolicy, Client};
use id_discovery::daemon::{Responder, fetch_head, probe::may_probe, responds_at};
use id_proto::iroh_base::{PublicKey, TransportAddr};
use iroh::Endpoint;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};

use super::{
    book::{Check, Found},
    listener::ip_of,
};

/// The header of `/livez` that names the node.
pub(in crate::http) const ID_HEADER: &str = "id-node-id";

/// Timeout of a request or dial. Origin: two round trips between continents, with a margin.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// How long better candidates are awaited after one has succeeded. Origin: RFC 8305's connection
/// attempt delay.
const PREFERENCE_DELAY: Duration = Duration::from_millis(250);

/// A snapshot of the node's state for one round of checks.
#[derive(Debug)]
pub(super) struct Prober {
    endpoint: Endpoint,
    policy: AddressPolicy,
    /// The IP address from which each peer last responded, which may be long ago.
    places: BTreeMap<PublicKey, IpAddr>,
}

impl Prober {
    pub(super) fn new(endpoint: Endpoint, responder: &Responder) -> Self {
        let policy = AddressPolicy::new(&responder.network).open(&endpoint.addr());
        Self { endpoint, policy, places: responder.routes.places() }
    }

    /// Returns the best address of the peer's HTTP server, or `None` if no address is proven.
    pub(super) async fn locate(&self, check: &Check) -> Option<Found> {
        let Check { peer, listener, last, .. } = check;
        if let Some(addr) = *last
            && node_at(addr).await == Some(*peer)
        {
            return Some(Found::Http(addr));
        }
        let at = |ip| SocketAddr::new(ip, listener.port);
        let mut search = Search::new(*peer);
        let announced = listener.candidates().map(at).filter(|addr| may_probe(&self.policy, *addr));
        if let Some(addr) = search.best_of(announced.collect()).await {
            return Some(Found::Http(addr));
        }
        let (ips, paths) = self.quic_ips(check).await;
        let proven: Vec<_> = ips.into_iter().map(at).collect();
        if let Some(addr) = search.best_of(proven.clone()).await {
            return Some(Found::Http(addr));
        }
        let is_plausible =
            |addr: &SocketAddr| listener.covers(addr.ip()) && !search.foreign.contains(addr);
        for addr in proven.into_iter().filter(is_plausible) {
            if self.is_direct(check, addr.ip(), &paths).await {
                return Some(Found::Quic(addr));
            }
        }
        None
    }

    /// Returns whether `ip` is more than a router through which the nodes have punched a hole.
    async fn is_direct(&self, check: &Check, ip: IpAddr, paths: &[SocketAddr]) -> bool {
        // A peer behind NAT announces an inner address, and that before its router's.
        let inner = check.listener.announced.iter().find(|it| !AddressPolicy::is_global(**it));
        let is_first = check.listener.announced.first() == Some(&ip);
        if check.peer == self.endpoint.id() || inner.is_none_or(|it| is_first && *it == ip) {
            return true;
        }
        let Some(path) = paths.iter().find(|it| it.ip().to_canonical() == ip) else { return false };
        timeout(TIMEOUT, responds_at(&self.endpoint, check.peer, *path)).await == Ok(true)
    }

    /// Returns the IP addresses at which the peer is known to respond by QUIC, and the current paths.
    async fn quic_ips(
        &self,
        Check { peer, listener, .. }: &Check,
    ) -> (Vec<IpAddr>, Vec<SocketAddr>) {
        if *peer == self.endpoint.id() {
            let bound = self.endpoint.addr();
            let own = listener.candidates().chain(bound.addrs.iter().filter_map(ip_of));
            return (own.filter(|ip| !ip.is_loopback()).collect(), Vec::new());
        }
        let client = Client::new(self.endpoint.clone()).with_timeout(TIMEOUT);
        let paths = client.connect((*peer).into()).await.map(|it| it.paths()).unwrap_or_default();
        let place = self.places.get(peer).filter(|ip| listener.announced.contains(ip));
        let socket = |path: &TransportAddr| match path {
            TransportAddr::Ip(addr) => Some(*addr),
            _ => None,
        };
        let ips = paths.iter().filter_map(ip_of).chain(place.copied());
        (ips.collect(), paths.iter().filter_map(socket).collect())
    }
}

/// The addresses tried for one peer.
struct Search {
    peer: PublicKey,
    tried: BTreeSet<SocketAddr>,
    /// Addresses at which another node responded.
    foreign: BTreeSet<SocketAddr>,
}

impl Search {
    fn new(peer: PublicKey) -> Self {
        Self { peer, tried: BTreeSet::new(), foreign: BTreeSet::new() }
    }

    /// Probes the untried `addrs` concurrently, and returns the first in order that is the peer's.
    async fn best_of(&mut self, mut addrs: Vec<SocketAddr>) -> Option<SocketAddr> {
        addrs.retain(|addr| self.tried.insert(*addr));
        let mut pending: BTreeSet<usize> = (0..addrs.len()).collect();
        let probe = |(rank, addr)| async move { (rank, node_at(addr).await) };
        let mut probes: FuturesUnordered<_> =
            addrs.iter().copied().enumerate().map(probe).collect();
        let (mut best, mut deadline) = (None::<usize>, Instant::now() + TIMEOUT);
        while let Ok(Some((rank, node))) = timeout_at(deadline, probes.next()).await {
            pending.remove(&rank);
            if node == Some(self.peer) {
                best = Some(best.map_or(rank, |best| best.min(rank)));
                deadline = deadline.min(Instant::now() + PREFERENCE_DELAY);
            } else if node.is_some() {
                self.foreign.insert(addrs[rank]);
            }
            if best.is_some_and(|best| pending.first().is_none_or(|first| best < *first)) {
                break;
            }
        }
        best.map(|rank| addrs[rank])
    }
}

/// Returns the id of the node that serves HTTP at `addr`.
async fn node_at(addr: SocketAddr) -> Option<PublicKey> {
    let request =
        Request::head("/livez").header(HOST, addr.to_string()).body(String::new()).ok()?;
    let exchange = async { fetch_head(TcpStream::connect(addr).await.ok()?, request).await.ok() };
    timeout(TIMEOUT, exchange).await.ok()??.headers.get(ID_HEADER)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use id_proto::{
        Network,
        iroh_base::{EndpointAddr, SecretKey},
    };
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };
    use tokio_util::task::AbortOnDropHandle;

    use super::*;

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    /// Starts a server that follows its status line with `rest`, whatever the request.
    async fn server(rest: String) -> (SocketAddr, AbortOnDropHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut lines = BufReader::new(&mut stream).lines();
                while lines.next_line().await.is_ok_and(|it| it.is_some_and(|it| !it.is_empty())) {}
                let _ = stream.write_all(format!("HTTP/1.0 200 OK\r\n{rest}").as_bytes()).await;
            }
        });
        (addr, AbortOnDropHandle::new(task))
    }

    fn header(seed: u8) -> String {
        format!("Id-Node-Id: {}\r\n\r\n", id(seed))
    }

    #[tokio::test]
    async fn search_skips_silent_and_foreign_servers() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (other, own) = (server(header(2)).await, server(header(1)).await);
        let addrs = vec![silent.local_addr().unwrap(), other.0, own.0];
        assert_eq!(Search::new(id(1)).best_of(addrs).await, Some(own.0));
        let mut search = Search::new(id(1));
        assert_eq!(search.best_of(vec![other.0]).await, None);
        assert_eq!(search.foreign, [other.0].into());
    }

    #[tokio::test]
    async fn id_in_a_body_identifies_no_node() {
        let other = server(format!("\r\n{}", header(1))).await;
        assert_eq!(node_at(other.0).await, None);
    }

    #[test]
    fn loopback_and_link_local_are_not_probed() {
        // The result must not depend on this machine's routes.
        id_client::default_route::lift();
        let own = EndpointAddr::new(id(1)).with_ip_addr("169.254.0.1:1".parse().unwrap());
        let policy = AddressPolicy::new(&Network::derive("office", "blue").unwrap()).open(&own);
        let addrs = ["10.0.0.1:80", "127.0.0.1:80", "169.254.0.2:80", "[::ffff:169.254.0.2]:80"];
        let probed = addrs.map(|addr| may_probe(&policy, addr.parse().unwrap()));
        assert_eq!(probed, [true, false, false, false]);
    }
}
