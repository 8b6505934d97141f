//! DNS queries for TXT and SRV records, for which the system has no portable call, and for
//! addresses in statically linked programs. The system's name servers are queried in order, as
//! resolv.conf(5) describes.

use std::{
    fs,
    net::{IpAddr, SocketAddr, SocketAddrV6},
    time::Duration,
};

use futures::{FutureExt, TryFutureExt, future::select};
use iroh::dns::TxtRecordData;
use n0_dns_resolver::{DnsProtocol, DnsResolver, Error, Nameserver, SrvRecordData};
use tokio::time::timeout;

use super::IpVersion;
use crate::net::interfaces::interface_index;

const PORT: u16 = 53;
/// Time after which the next server is queried. Origin: the default of resolv.conf.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the second of the A and AAAA responses, once the first has yielded
/// addresses. Origin: a guess; some servers never respond to AAAA queries.
const OTHER_VERSION_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the addresses of `name` in the hosts file, or else in DNS. IPv4 comes first.
pub(super) async fn addresses(name: &str, only: Option<IpVersion>) -> Result<Vec<IpAddr>, String> {
    let mut ips = name
        .parse()
        .map_or_else(|_| lookup_in_hosts_file(&read("/etc/hosts"), name), |ip| vec![ip]);
    if ips.is_empty() {
        ips = lookup(name, |server, name| query_addresses(server, name, only)).await?;
    }
    ips.retain(|ip| only.is_none_or(|version| version == IpVersion::of(*ip)));
    ips.sort_by_key(IpAddr::is_ipv6);
    Ok(ips)
}

fn lookup_in_hosts_file(text: &str, name: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words.any(|it| it.eq_ignore_ascii_case(name.trim_end_matches('.'))).then_some(ip)
    };
    text.lines().filter_map(address).collect()
}

/// Queries both A and AAAA records, or those of the `only` IP version. If one query fails, the
/// addresses from the other are still returned.
async fn query_addresses(
    server: DnsResolver,
    name: String,
    only: Option<IpVersion>,
) -> Result<Vec<IpAddr>, Error> {
    fn widen(ips: Vec<impl Into<IpAddr>>) -> Vec<IpAddr> {
        ips.into_iter().map(Into::into).collect()
    }
    let v4 = server.lookup_ipv4(name.clone()).map_ok(widen).boxed();
    let v6 = server.lookup_ipv6(name).map_ok(widen).boxed();
    if let Some(version) = only {
        return if version == IpVersion::V4 { v4.await } else { v6.await };
    }
    match select(v4, v6).await.factor_first() {
        (Ok(mut ips), other) if !ips.is_empty() => {
            ips.extend(timeout(OTHER_VERSION_TIMEOUT, other).await.into_iter().flatten().flatten());
            Ok(ips)
        }
        (first, other) => match other.await {
            Ok(ips) if ips.is_empty() => first,
            second => second,
        },
    }
}

/// Returns the text of a file, or an empty string if it is missing. Invalid UTF-8 is replaced,
/// because comments in the file may have any encoding.
fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

pub(super) async fn txt(name: String) -> Result<Vec<TxtRecordData>, String> {
    let query = |server: DnsResolver, name| async move { server.lookup_txt(name).await };
    let records = lookup(&name, query).await?.into_iter();
    Ok(records.map(|it| it.into_boxed_slices().into_vec().into()).collect())
}

pub(crate) async fn srv(name: &str) -> Result<Vec<SrvRecordData>, String> {
    lookup(name, |server, name| async move { server.lookup_srv(name).await }).await
}

/// Returns the records of the first name in the search list that has any. The result is empty only
/// if no query has failed.
async fn lookup<T, F>(
    name: &str,
    query: impl Fn(DnsResolver, String) -> F,
) -> Result<Vec<T>, String>
where
    F: Future<Output = Result<Vec<T>, Error>>,
{
    let mut config = Config::parse(&read("/etc/resolv.conf"), interface_index);
    if config.servers.is_empty() {
        // Windows and Android keep their settings elsewhere.
        return records(
            query(DnsResolver::builder().use_system_config().build(), name.into()).await,
        );
    }
    let mut outcome = Ok(Vec::new());
    for name in config.candidates(name) {
        let mut result = Err("no name server responds".to_owned());
        for addr in config.servers.clone() {
            let server = DnsResolver::builder().nameserver(Nameserver::new(addr, DnsProtocol::Udp));
            match timeout(SERVER_TIMEOUT, query(server.build(), name.clone())).await {
                Ok(response) => result = records(response),
                Err(_) => config.servers.retain(|it| *it != addr),
            }
            if result.is_ok() {
                break;
            }
        }
        match result {
            Ok(records) if records.is_empty() => {}
            Ok(records) => return Ok(records),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

fn records<T>(response: Result<Vec<T>, Error>) -> Result<Vec<T>, String> {
    match response {
        Err(Error::NxDomain { .. }) => Ok(Vec::new()),
        response => response.map_err(|error| error.to_string()),
    }
}

/// The settings of resolv.conf that select servers and names.
#[derive(Debug)]
struct Config {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
    ndots: usize,
}

impl Config {
    /// Parses `text`. Many home routers announce a link-local server, which needs the `index` of its
    /// interface.
    fn parse(text: &str, index: impl Fn(&str) -> Option<u32>) -> Self {
        let server = |word: &str| match word.split_once('%') {
            Some((ip, interface)) => {
                let scope = interface.parse().ok().or_else(|| index(interface))?;
                Some(SocketAddrV6::new(ip.parse().ok()?, PORT, 0, scope).into())
            }
            None => Some(SocketAddr::new(word.parse().ok()?, PORT)),
        };
        let mut config = Self { servers: Vec::new(), search: Vec::new(), ndots: 1 };
        for line in text.lines() {
            let mut words = line.split(['#', ';']).take(1).flat_map(str::split_whitespace);
            match words.next() {
                Some("nameserver") => config.servers.extend(words.next().and_then(server)),
                Some("search" | "domain") => config.search = words.map(str::to_owned).collect(),
                Some("options") => {
                    let ndots = words.find_map(|it| it.strip_prefix("ndots:")?.parse().ok());
                    config.ndots = ndots.unwrap_or(config.ndots);
                }
                _ => {}
            }
        }
        config
    }

    /// Returns the absolute names to query for `name`, in order.
    fn candidates(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let domains = self.search.iter().map(|it| it.trim_matches('.')).filter(|it| !it.is_empty());
        let mut names: Vec<_> = domains.map(|domain| format!("{name}.{domain}.")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, format!("{name}."));
        names
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn servers_keep_their_order_and_scope() {
        let text = "# eth1\nnameserver fe80::1%eth0 # router\nnameserver 192.0.2.1\r\n\
                    nameserver fe80::2%3\nnameserver fe80::3%gone\nnameserver\n";
        let servers = Config::parse(text, |name| (name == "eth0").then_some(7)).servers;
        let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["[fe80::1%7]:53", "192.0.2.1:53", "[fe80::2%3]:53"]);
    }

    #[test]
    fn ndots_orders_the_search_list() {
        let config = Config::parse("domain old\nsearch lan. .\noptions edns0 ndots:2", |_| None);
        assert_eq!(config.candidates("a.b"), ["a.b.lan.", "a.b."]);
        assert_eq!(config.candidates("a.b.c"), ["a.b.c.", "a.b.c.lan."]);
        assert_eq!(config.candidates("a."), ["a."]);
    }

    #[test]
    fn hosts_file_yields_each_line_with_the_name() {
        let text = "10.0.0.1 hub HUB.lan # old\n# 10.0.0.2 hub\nfd00::1\thub.lan\nhub.lan\n";
        let ips = |name| {
            lookup_in_hosts_file(text, name).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(ips("hub.lan."), ["10.0.0.1", "fd00::1"]);
        assert_eq!(ips("hub"), ["10.0.0.1"]);
        assert!(ips("old").is_empty());
    }

    proptest! {
        #[test]
        fn any_file_leaves_the_name_itself(text in "((nameserver|search|options ndots:) ?.{0,12}\n){0,6}") {
            prop_assert!(Config::parse(&text, |_| None).candidates("a").contains(&"a.".to_owned()));
        }
    }
}
