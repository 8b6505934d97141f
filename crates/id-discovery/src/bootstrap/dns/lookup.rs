//! Resolution of one configured name to peers and addresses.

use std::{
    collections::BTreeSet,
    fmt,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, SocketAddr},
    sync::LazyLock,
};

use futures::future::join_all;
use id_proto::{
    HostPort, Network, Seed,
    iroh_base::{EndpointAddr, TransportAddr},
    limits::MAX_ADDRS,
};
use iroh::{Endpoint, dns::DnsResolver};
use rand::seq::SliceRandom;
use tokio::time::timeout;

use super::txt;
use crate::net::{
    HostConfig,
    hosts::{LOOKUP_TIMEOUT, lookup_ips, records},
    resolver::{IpVersion, lookup_version, records::srv},
};

/// Maximum number of peers, SRV targets or addresses taken from one name. Origin: this is the size
/// of HyParView's passive view.
const MAX_PER_NAME: usize = 30;

/// A configured source of peers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Query {
    /// An IP address, or the A and AAAA records of a name.
    Host(Seed),
    /// The first of these record types that yields anything: TXT, SRV, A and AAAA.
    Any(String),
}

impl Query {
    /// Returns the queries for [`crate::NodeConfig::bootstrap_dns`] and the seeds.
    pub(super) fn all(names: &[String], seeds: &[Seed]) -> BTreeSet<Self> {
        let of_name = |name: &String| match name.parse::<HostPort>() {
            Ok(host) if host.port().is_some() || host.ip().is_some() => Self::Host(host.into()),
            _ => Self::Any(name.clone()),
        };
        names.iter().map(of_name).chain(seeds.iter().cloned().map(Self::Host)).collect()
    }

    pub(super) fn uses_dns(&self) -> bool {
        !matches!(self, Self::Host(seed) if seed.host.ip().is_some())
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(seed) => seed.host.fmt(f),
            Self::Any(name) => f.write_str(name),
        }
    }
}

/// The result of a lookup that the name server responded to.
#[derive(Debug, Clone, Default)]
pub(super) struct Records {
    /// Peers whose ids are known, from TXT records or `ID@HOST`.
    pub(super) peers: Vec<EndpointAddr>,
    /// Addresses that must be probed for their ids.
    pub(super) addrs: Vec<SocketAddr>,
    /// The reason why both lists are empty.
    pub(super) why_empty: Option<String>,
    /// The network of a ticket that was skipped.
    pub(super) foreign_ticket: Option<String>,
    /// Whether a ticket publishes a secret.
    pub(super) exposes_secret: bool,
}

/// Resolver of [`Query`]s. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Lookup {
    endpoint: Endpoint,
    network: Network,
    default_port: u16,
    uses_system_dns: bool,
}

impl Lookup {
    pub(super) fn new(endpoint: &Endpoint, network: &Network, hosts: &HostConfig) -> Self {
        Self {
            endpoint: endpoint.clone(),
            network: network.clone(),
            default_port: hosts.default_port.unwrap_or(Seed::DEFAULT_PORT),
            uses_system_dns: hosts.uses_system_dns,
        }
    }

    /// Resolves `query`, bypassing the endpoint's cache, which keeps negative responses for up to
    /// an hour. If `only` is set and the host has addresses of that IP version, the other version
    /// may not be queried.
    pub(super) async fn resolve(
        &self,
        query: &Query,
        only: Option<IpVersion>,
    ) -> Result<Records, String> {
        let resolver = self.endpoint.dns_resolver().map_err(|error| error.to_string())?;
        if query.uses_dns() {
            resolver.clear_cache();
        }
        match query {
            Query::Host(seed) => self.host(resolver, seed, only).await,
            Query::Any(name) => self.any(resolver, name).await,
        }
    }

    async fn host(
        &self,
        resolver: &DnsResolver,
        seed: &Seed,
        only: Option<IpVersion>,
    ) -> Result<Records, String> {
        let port = seed.host.port().unwrap_or(self.default_port);
        let (host, mut addrs) = (seed.host.host(), Vec::new());
        if let Some(version) = only.filter(|_| self.uses_system_dns && seed.host.ip().is_none())
            && let Ok(Ok(ips)) = timeout(LOOKUP_TIMEOUT, lookup_version(host, version)).await
        {
            let usable = ips
                .iter()
                .map(IpAddr::to_canonical)
                .filter(|ip| !ip.is_unspecified() && !ip.is_multicast());
            addrs.extend(usable.map(|ip| SocketAddr::new(ip, port)));
        }
        if addrs.is_empty() {
            addrs = socket_addrs(resolver, host, port).await?;
        }
        let mut records = self.usable(addrs, "no A or AAAA record");
        if let Some(id) = seed.id.filter(|_| !records.addrs.is_empty()) {
            let addrs = records.addrs.drain(..).take(MAX_ADDRS).map(TransportAddr::Ip);
            records.peers.push(EndpointAddr::from_parts(id, addrs));
        }
        Ok(records)
    }

    async fn any(&self, resolver: &DnsResolver, name: &str) -> Result<Records, String> {
        let response = records(resolver.lookup_txt(name, LOOKUP_TIMEOUT).await);
        let mut txt = txt::parse(response.as_deref().unwrap_or_default(), &self.network);
        let records = if txt.peers.is_empty() {
            let addrs = self.service_addrs(resolver, name).await?;
            if addrs.is_empty() {
                response?;
            }
            match txt.n_records {
                0 => self.usable(addrs, "no TXT record, SRV record or address"),
                n => self.usable(addrs, &format!("no peer of this network in {n} TXT records")),
            }
        } else {
            txt.peers.shuffle(&mut rand::rng());
            txt.peers.truncate(MAX_PER_NAME);
            Records { peers: txt.peers, ..Records::default() }
        };
        Ok(Records { foreign_ticket: txt.foreign, exposes_secret: txt.has_secret, ..records })
    }

    /// Returns the addresses of the SRV targets of `name`, or else the addresses of `name` itself.
    async fn service_addrs(
        &self,
        resolver: &DnsResolver,
        name: &str,
    ) -> Result<Vec<SocketAddr>, String> {
        let is_service = name.starts_with('_');
        let srv = async {
            match is_service || self.uses_system_dns {
                true => srv_addrs(resolver, name).await,
                false => Ok(Vec::new()),
            }
        };
        match tokio::join!(srv, socket_addrs(resolver, name, self.default_port)) {
            (Ok(addrs), _) | (_, Ok(addrs)) if !addrs.is_empty() => Ok(addrs),
            (Err(error), _) if is_service => Err(error),
            (_, own) => own,
        }
    }

    /// Keeps a bounded number of the addresses that the endpoint has a socket for.
    fn usable(&self, mut addrs: Vec<SocketAddr>, if_none: &str) -> Records {
        let why = if addrs.is_empty() { if_none } else { "no address of a bound IP version" };
        let bound = self.endpoint.bound_sockets();
        addrs.retain(|addr| bound.iter().any(|socket| socket.is_ipv4() == addr.is_ipv4()));
        addrs.sort_by_cached_key(|addr| SUBSET_HASHER.hash_one(addr));
        addrs.dedup();
        addrs.truncate(MAX_PER_NAME);
        Records { why_empty: addrs.is_empty().then(|| why.to_owned()), addrs, ..Records::default() }
    }
}

/// The hasher that decides which records are kept when a name has too many. The choice is stable
/// between lookups, so that no address is probed again, and differs between processes, so that the
/// load is spread.
static SUBSET_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

async fn socket_addrs(
    resolver: &DnsResolver,
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, String> {
    Ok(lookup_ips(resolver, host).await?.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Resolves the SRV targets of `name`. iroh's resolver has no SRV lookup.
async fn srv_addrs(resolver: &DnsResolver, name: &str) -> Result<Vec<SocketAddr>, String> {
    let mut targets = srv(name).await.map_err(|error| format!("SRV lookup failed: {error}"))?;
    // The target "." means that the service is not available (RFC 2782).
    targets.retain(|srv| srv.port != 0 && srv.target.parse::<HostPort>().is_ok());
    targets
        .sort_by_cached_key(|srv| (srv.priority, SUBSET_HASHER.hash_one((&srv.target, srv.port))));
    targets.truncate(MAX_PER_NAME);
    let lookups = targets.into_iter().map(|srv| async move {
        let absolute = format!("{}.", srv.target.trim_end_matches('.'));
        socket_addrs(resolver, &absolute, srv.port).await
    });
    let results = join_all(lookups).await;
    let addrs: Vec<_> = results.iter().flatten().flatten().copied().collect();
    match results.into_iter().find_map(Result::err) {
        Some(error) if addrs.is_empty() => Err(error),
        _ => Ok(addrs),
    }
}
