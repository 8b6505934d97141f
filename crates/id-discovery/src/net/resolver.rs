//! iroh's DNS resolver, extended to link-local name servers.
//!
//! Many home routers announce a link-local address as the only name server, and `resolv.conf` lists
//! it with its interface. iroh's resolver drops the interface, so that sending fails.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use iroh::dns::{BoxIter, DnsError, DnsProtocol, DnsResolver, Resolver, TxtRecordData};

use super::interfaces::interface_index;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// Longer than any caller's own timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The name servers to use if the system's fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    /// None, because public servers are third parties.
    None,
    /// Public servers, as in iroh's default.
    Public,
}

/// Returns a resolver that uses the system's name servers.
pub(super) fn system_resolver(fallback: Fallback) -> DnsResolver {
    DnsResolver::custom(SystemResolver::new(fallback))
}

#[derive(Debug)]
struct SystemResolver {
    fallback: Fallback,
    inner: DnsResolver,
}

impl SystemResolver {
    fn new(fallback: Fallback) -> Self {
        let mut builder = DnsResolver::builder().with_system_defaults();
        if fallback == Fallback::None {
            builder = builder.disable_fallback();
        }
        let settings = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
        #[expect(deprecated, reason = "the replacement cannot take an interface scope")]
        let builder = link_local_servers(&settings, interface_index)
            .into_iter()
            .fold(builder, |builder, server| {
                builder.with_nameserver(server.into(), DnsProtocol::Udp)
            });
        Self { fallback, inner: builder.build() }
    }
}

/// Returns the name servers in a `resolv.conf` that have an interface scope.
fn link_local_servers(settings: &str, index: impl Fn(&str) -> Option<u32>) -> Vec<SocketAddrV6> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        let (ip, interface) =
            words.next().filter(|word| *word == "nameserver").and(words.next())?.split_once('%')?;
        let scope = interface.parse().ok().or_else(|| index(interface))?;
        Some(SocketAddrV6::new(ip.parse().ok()?, PORT, 0, scope))
    };
    settings.lines().filter_map(server).collect()
}

type Lookup<T> = BoxFuture<'static, Result<BoxIter<T>, DnsError>>;

fn boxed<T: Send + 'static>(found: impl Iterator<Item = T>) -> BoxIter<T> {
    Box::new(found.collect::<Vec<_>>().into_iter())
}

impl Resolver for SystemResolver {
    fn lookup_ipv4(&self, host: String) -> Lookup<Ipv4Addr> {
        let resolver = self.inner.clone();
        let v4 = |ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None };
        async move { Ok(boxed(resolver.lookup_ipv4(host, TIMEOUT).await?.filter_map(v4))) }.boxed()
    }

    fn lookup_ipv6(&self, host: String) -> Lookup<Ipv6Addr> {
        let resolver = self.inner.clone();
        let v6 = |ip| if let IpAddr::V6(ip) = ip { Some(ip) } else { None };
        async move { Ok(boxed(resolver.lookup_ipv6(host, TIMEOUT).await?.filter_map(v6))) }.boxed()
    }

    fn lookup_txt(&self, host: String) -> Lookup<TxtRecordData> {
        let resolver = self.inner.clone();
        async move { Ok(boxed(resolver.lookup_txt(host, TIMEOUT).await?)) }.boxed()
    }

    fn clear_cache(&self) {
        self.inner.clear_cache();
    }

    fn reset(&self) -> Box<dyn Resolver> {
        Box::new(Self::new(self.fallback))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn link_local_server_keeps_its_scope() {
        let settings = "# eth1\nsearch lan\nnameserver 192.0.2.1\nnameserver fe80::1%eth0 # router\n\
                        nameserver fe80::2%3\nnameserver fe80::3%gone\nnameserver fe80::4\nnameserver\n";
        let servers = link_local_servers(settings, |name| (name == "eth0").then_some(7));
        let servers: Vec<_> =
            servers.into_iter().map(|server| SocketAddr::V6(server).to_string()).collect();
        assert_eq!(servers, ["[fe80::1%7]:53", "[fe80::2%3]:53"]);
    }
}
