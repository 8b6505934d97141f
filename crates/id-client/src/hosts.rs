//! Finds the node behind a host name or a socket address. Not a stable interface.
//!
//! iroh dials by public key, but every iroh endpoint presents its key in the TLS handshake before
//! the client authenticates. [`server_key`] starts a plain QUIC handshake, records that key and
//! aborts. The key is only a claim until both sides have proved the secret.

pub mod plain_quic;

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future::select_ok;
use std::str::FromStr;

use id_proto::{
    BootstrapList, Network, ParsePeerError, PeerRef, Seed,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
    limits::MAX_ADDRS,
};
use iroh::{
    Endpoint,
    dns::{DnsError, DnsResolver},
};
use rand::seq::SliceRandom;
use tokio::time::timeout;

use self::plain_quic::PlainQuic;
use crate::{AskError, FailKind};

/// Timeout of one DNS lookup. Origin: with default resolver settings, the third name server is
/// queried only after 10 s, and an unresponsive first server may delay each search domain.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of the handshake that reads a server's key. Origin: it covers QUIC's retransmission
/// after one second. Further retries are left to the caller.
const KEY_TIMEOUT: Duration = Duration::from_millis(2500);
/// Maximum number of addresses that are probed for one host name. Origin: this is the size of
/// HyParView's passive view.
const MAX_PROBED: usize = 30;

/// The reason why probing an address did not find a usable peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// No handshake has ended in time.
    #[error("no response on this UDP port")]
    NoResponse,
    /// The local socket has failed.
    #[error("cannot start a handshake: {0}")]
    Local(String),
    /// The server has presented no key.
    #[error("handshake refused: not an id node, or overloaded")]
    Refused,
    /// The caller's access lists exclude the node.
    #[error("node {} is excluded by the access lists", .0.fmt_short())]
    Denied(PublicKey),
    /// The node has not proved the secret.
    #[error("node {} has another topic or secret", .0.fmt_short())]
    OtherNetwork(PublicKey),
    /// The request has failed.
    #[error("authentication of node {} failed: {}", .0.fmt_short(), .1.as_str())]
    Failed(PublicKey, FailKind),
}

impl ProbeError {
    /// Returns the error for a node that has not proved the secret.
    pub fn of_authentication(id: PublicKey, kind: FailKind) -> Self {
        match kind {
            FailKind::NotMember => Self::OtherNetwork(id),
            kind => Self::Failed(id, kind),
        }
    }

    fn kind(&self) -> FailKind {
        match self {
            Self::NoResponse => FailKind::Timeout,
            Self::Local(_) => FailKind::NoAddress,
            Self::Refused | Self::Denied(_) => FailKind::Refused,
            Self::OtherNetwork(_) => FailKind::NotMember,
            Self::Failed(_, kind) => *kind,
        }
    }
}

/// A node as a person or a program names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeAddress {
    /// A ticket, or an id with or without addresses.
    Peer(PeerRef),
    /// A host, which [`resolve_seed`] turns into a node.
    Host(Seed),
}

impl FromStr for NodeAddress {
    type Err = ParsePeerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self::Peer).or_else(|error| seed(text).map(Self::Host).ok_or(error))
    }
}

/// Returns the seed that `word` denotes, if any.
pub fn seed(word: &str) -> Option<Seed> {
    let BootstrapList { peers, mut seeds, .. } = word.parse().ok()?;
    seeds.pop().filter(|_| peers.is_empty() && seeds.is_empty())
}

/// Resolves `seed`, probes its addresses, and returns the first node that responds. If `network` is
/// private, `prove` must also succeed for that node with one of the network's secrets. If the seed
/// includes a node id, its addresses are returned without probing.
pub async fn resolve_seed<'a, F: Future<Output = Result<(), ProbeError>>>(
    endpoint: &Endpoint,
    network: &'a Network,
    seed: &Seed,
    prove: impl Fn(&'a Network, PublicKey, SocketAddr) -> F,
) -> Result<EndpointAddr, AskError> {
    let addrs = addrs_of(endpoint, seed).await;
    let addrs = addrs.map_err(|why| AskError::new(FailKind::NoAddress, why))?;
    if let Some(id) = seed.id {
        let addrs = addrs.into_iter().take(MAX_ADDRS).map(TransportAddr::Ip);
        return Ok(EndpointAddr::from_parts(id, addrs));
    }
    let (mut probes, prove) = (Vec::new(), &prove);
    for addr in addrs {
        probes.push(Box::pin(async move {
            let id = server_key(endpoint, addr).await?;
            if network.is_private() {
                let mut proofs = vec![Box::pin(prove(network, id, addr))];
                proofs.extend(network.accepted().iter().map(|it| Box::pin(prove(it, id, addr))));
                select_ok(proofs).await?;
            }
            Ok::<_, ProbeError>(EndpointAddr::new(id).with_ip_addr(addr))
        }));
    }
    let first = select_ok(probes).await;
    first.map(|(peer, _)| peer).map_err(|error| AskError::new(error.kind(), error))
}

/// Resolves `seed` to addresses of the IP versions for which `endpoint` has a socket. Fails if
/// there are none.
async fn addrs_of(endpoint: &Endpoint, seed: &Seed) -> Result<Vec<SocketAddr>, String> {
    let resolver = endpoint.dns_resolver().map_err(|error| error.to_string())?;
    // The cache keeps negative responses for up to an hour.
    if seed.host.ip().is_none() {
        resolver.clear_cache();
    }
    let mut ips = lookup_ips(resolver, seed.host.host()).await?;
    let why =
        if ips.is_empty() { "no A or AAAA record" } else { "no address of a bound IP version" };
    let bound = endpoint.bound_sockets();
    ips.retain(|ip| bound.iter().any(|socket| socket.is_ipv4() == ip.is_ipv4()));
    ips.shuffle(&mut rand::rng());
    let port = seed.host.port().unwrap_or(Seed::DEFAULT_PORT);
    let addrs: Vec<_> = ips.into_iter().take(MAX_PROBED).map(|ip| (ip, port).into()).collect();
    if addrs.is_empty() { Err(why.to_owned()) } else { Ok(addrs) }
}

/// Returns the public key that the QUIC server at `addr` presents. Reveals neither this node's id
/// nor its network.
pub async fn server_key(endpoint: &Endpoint, addr: SocketAddr) -> Result<PublicKey, ProbeError> {
    let handshake = async { PlainQuic::bind(endpoint, addr)?.server_key().await };
    let key = timeout(KEY_TIMEOUT, handshake).await.map_err(|_| ProbeError::NoResponse)?;
    key.map_err(|error| ProbeError::Local(error.to_string()))?.ok_or(ProbeError::Refused)
}

/// Returns the sorted addresses of `host`, from the hosts file or its A and AAAA records. Search domains apply.
///
/// A name that does not exist has no addresses. A failed query is an error only if no address was found.
pub async fn lookup_ips(resolver: &DnsResolver, host: &str) -> Result<Vec<IpAddr>, String> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    let (v4, v6) =
        tokio::join!(async { records(resolver.lookup_ipv4(host, LOOKUP_TIMEOUT).await) }, async {
            records(resolver.lookup_ipv6(host, LOOKUP_TIMEOUT).await)
        },);
    let ips = v4.iter().chain(&v6).flatten().map(IpAddr::to_canonical);
    let mut ips: Vec<_> = ips.filter(|ip| !ip.is_unspecified() && !ip.is_multicast()).collect();
    ips.sort_unstable();
    ips.dedup();
    if ips.is_empty() {
        v4.and(v6)?;
    }
    Ok(ips)
}

/// Collects the records of a response, treating NXDOMAIN as an empty one.
pub fn records<T>(response: Result<impl Iterator<Item = T>, DnsError>) -> Result<Vec<T>, String> {
    match response {
        Ok(records) => Ok(records.collect()),
        Err(DnsError::NxDomain { .. }) => Ok(Vec::new()),
        Err(error) => Err(format!("lookup failed: {error:#}")),
    }
}
