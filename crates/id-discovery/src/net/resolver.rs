//! The DNS resolver of our endpoints, which gives the results that other programs on the machine get.
//!
//! iroh's default resolver queries all name servers at once and takes the first response, so a home
//! router can overrule a VPN's server. It also reads neither nsswitch.conf nor per-domain settings.
//! musl's resolver queries all servers at once too, and skips the search list for a name with
//! enough dots. Static programs therefore look up addresses with [`records`], like other record
//! types.

mod addresses;
pub(crate) mod records;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::{
    FutureExt, TryFutureExt,
    future::{BoxFuture, select_ok},
};
use id_client::internals::PerProcess;
use iroh::dns::{BoxIter, DnsError, DnsResolver, Resolver, TxtRecordData};
use n0_error::{AnyError, e};

use self::addresses::AddressCache;

/// The timeout passed to iroh's resolver. It is longer than any caller's own timeout, so that the
/// caller's applies.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The domain of n0's relays and lookup service.
const N0_DOMAIN: &str = ".iroh.link";

/// Whether `getaddrinfo` is musl's.
const IS_MUSL: bool = cfg!(target_env = "musl");

/// A version of the Internet Protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IpVersion {
    V4,
    V6,
}

impl IpVersion {
    pub(crate) fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }
}

/// Returns the uncached addresses of `host` for one IP version. This takes half as many queries as
/// an endpoint's lookup, which covers both versions.
pub(crate) async fn lookup_version(host: &str, version: IpVersion) -> Result<Vec<IpAddr>, String> {
    static CALLS: PerProcess<AddressCache> = PerProcess::new();
    CALLS.clear();
    CALLS.lookup(host, Some(version)).await
}

/// Resolves `HOST:PORT` by the rules that endpoints follow.
pub async fn lookup_host(host_port: &str) -> io::Result<Vec<SocketAddr>> {
    let parts =
        host_port.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    // Only an IPv6 address starts with a bracket.
    let Some((host, port)) = parts.filter(|(host, _)| IS_MUSL && !host.starts_with('[')) else {
        return Ok(tokio::net::lookup_host(host_port).await?.collect());
    };
    let ips = records::addresses(host, None).await.map_err(io::Error::other)?;
    if ips.is_empty() {
        return Err(io::Error::other("no such host"));
    }
    Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// The name servers to use for n0's names if the system's fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// No fallback, because public name servers are third parties.
    None,
    /// Public servers, as in iroh's default.
    Public,
}

/// Returns a resolver that follows the system's configuration.
pub(crate) fn system_resolver(fallback: Fallback) -> DnsResolver {
    DnsResolver::custom(SystemResolver::new(fallback, AddressCache::default()))
}

#[derive(Debug)]
struct SystemResolver {
    fallback: Fallback,
    addresses: AddressCache,
    /// iroh's default resolver, with [`Fallback::Public`].
    public: Option<DnsResolver>,
}

type Lookup<T> = BoxFuture<'static, Result<BoxIter<T>, DnsError>>;

impl SystemResolver {
    fn new(fallback: Fallback, addresses: AddressCache) -> Self {
        let public = || DnsResolver::builder().with_system_defaults().build();
        Self { fallback, addresses, public: (fallback == Fallback::Public).then(public) }
    }

    fn public_for(&self, host: &str) -> Option<DnsResolver> {
        self.public.clone().filter(|_| host.trim_end_matches('.').ends_with(N0_DOMAIN))
    }

    /// Returns the result of the `system` lookup. For a name in n0's domain, the `public` lookup
    /// runs concurrently, and the first success is returned.
    fn lookup<T: Send + 'static>(
        &self,
        host: String,
        system: impl Future<Output = Result<Vec<T>, String>> + Send + 'static,
        public: impl FnOnce(DnsResolver, String) -> Lookup<T>,
    ) -> Lookup<T> {
        let system = system.map(response);
        match self.public_for(&host) {
            Some(it) => select_ok([system.boxed(), public(it, host)]).map_ok(|it| it.0).boxed(),
            None => system.boxed(),
        }
    }
}

fn response<T: Send + 'static>(result: Result<Vec<T>, String>) -> Result<BoxIter<T>, DnsError> {
    match result {
        Ok(records) if records.is_empty() => Err(e!(DnsError::NxDomain)),
        Ok(records) => Ok(boxed(records.into_iter())),
        Err(why) => Err(AnyError::from(why).into()),
    }
}

fn boxed<T: Send + 'static>(found: impl Iterator<Item = T>) -> BoxIter<T> {
    Box::new(found.collect::<Vec<_>>().into_iter())
}

impl Resolver for SystemResolver {
    fn lookup_ipv4(&self, host: String) -> Lookup<Ipv4Addr> {
        let v4 = |ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None };
        let system = self
            .addresses
            .lookup(&host, None)
            .map_ok(move |ips| ips.into_iter().filter_map(v4).collect());
        self.lookup(host, system, |public, host| {
            async move { Ok(boxed(public.lookup_ipv4(host, TIMEOUT).await?.filter_map(v4))) }
                .boxed()
        })
    }

    fn lookup_ipv6(&self, host: String) -> Lookup<Ipv6Addr> {
        let v6 = |ip| if let IpAddr::V6(ip) = ip { Some(ip) } else { None };
        let system = self
            .addresses
            .lookup(&host, None)
            .map_ok(move |ips| ips.into_iter().filter_map(v6).collect());
        self.lookup(host, system, |public, host| {
            async move { Ok(boxed(public.lookup_ipv6(host, TIMEOUT).await?.filter_map(v6))) }
                .boxed()
        })
    }

    fn lookup_txt(&self, host: String) -> Lookup<TxtRecordData> {
        match self.public_for(&host) {
            // Each dial looks its peer up in a TXT record at n0, so these lookups use iroh's
            // resolver, which has a cache.
            Some(it) => async move { Ok(boxed(it.lookup_txt(host, TIMEOUT).await?)) }.boxed(),
            None => records::txt(host).map(response).boxed(),
        }
    }

    fn clear_cache(&self) {
        self.addresses.clear();
        self.public.iter().for_each(DnsResolver::clear_cache);
    }

    fn reset(&self) -> Box<dyn Resolver> {
        Box::new(Self::new(self.fallback, self.addresses.renewed()))
    }
}
