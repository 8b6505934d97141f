//! Creates iroh endpoints as the binaries configure them.

#[cfg(feature = "program")]
mod log_filter;
#[cfg(feature = "program")]
mod proxy;
mod token;

use std::{
    fmt, fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    str::FromStr,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use id_client::limited_transport;
use id_discovery::daemon::interface_index;
use id_proto::iroh_base::{RelayUrl, SecretKey};
use iroh::{
    Endpoint, RelayMode,
    dns::{BoxIter, DnsError, DnsProtocol, DnsResolver, Resolver, TxtRecordData},
    endpoint::{BindError, BindOpts, Builder, PortmapperConfig, presets},
    tls::CaTlsConfig,
};
use tokio::task::spawn_blocking;
use tracing::warn;

#[cfg(feature = "program")]
#[doc(hidden)]
pub use self::{
    log_filter::RelayLogFilter,
    proxy::configured_proxy,
    token::sources::{configured_token, saved_token},
};

/// Maximum number of TLS session tickets; resumption saves both sides their signatures. Origin:
/// eight for each of 512 peers, at 0.6 kB each.
const MAX_TICKETS: usize = 8 * 512;
/// Maximum number of configured relays. Origin: one is the home relay, the others are spares.
pub const MAX_RELAYS: usize = 4;

/// Options for [`bind`].
#[derive(Debug, Clone, Default)]
pub struct EndpointOptions {
    /// The endpoint's key. `None` generates one.
    pub secret_key: Option<SecretKey>,
    /// The only address to listen on. `None` listens on all interfaces.
    pub bind: Option<SocketAddr>,
    /// The port to try first if `bind` is `None`. Falls back to a free port.
    pub preferred_port: Option<u16>,
    /// The relays, which also determine whether third parties are contacted.
    pub relay: Relay,
}

/// The relay configuration of an endpoint.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Relay {
    /// No third party: no relay, lookup service or port mapping, and only the system's name
    /// servers.
    #[default]
    Disabled,
    /// n0's public relays and lookup services.
    Default,
    /// These relays, without a lookup service.
    Custom(Vec<RelayUrl>),
}

impl Relay {
    /// Returns the relay URLs, including n0's for [`Relay::Default`].
    pub fn urls(&self) -> Vec<RelayUrl> {
        match self {
            Self::Disabled => Vec::new(),
            Self::Default => RelayMode::Default.relay_map().urls(),
            Self::Custom(urls) => urls.iter().map(|url| token::with_fragment(url, None)).collect(),
        }
    }
}

/// An invalid `--relay` value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseRelayError {
    /// The value is neither a keyword nor a list of HTTP or HTTPS URLs.
    #[error("invalid relay {0:?}: expected `disabled`, `default` or an http(s) URL")]
    NotARelay(String),
    /// The list has more than [`MAX_RELAYS`] URLs.
    #[error("too many relays ({0}): expected at most {MAX_RELAYS}")]
    TooMany(usize),
}

impl FromStr for Relay {
    type Err = ParseRelayError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "disabled" => return Ok(Self::Disabled),
            "default" => return Ok(Self::Default),
            _ => {}
        }
        let parse = |url: &str| {
            let has_scheme = url.starts_with("https://") || url.starts_with("http://");
            let url = url.parse().ok().filter(|_| has_scheme);
            url.ok_or_else(|| ParseRelayError::NotARelay(s.to_owned()))
        };
        let urls = s.split(',').map(parse).collect::<Result<Vec<RelayUrl>, _>>()?;
        match urls.len() {
            1..=MAX_RELAYS => Ok(Self::Custom(urls)),
            n => Err(ParseRelayError::TooMany(n)),
        }
    }
}

impl fmt::Display for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disabled => f.write_str("disabled"),
            Self::Default => f.write_str("default"),
            Self::Custom(_) => {
                let urls: Vec<_> = self.urls().iter().map(RelayUrl::to_string).collect();
                f.write_str(&urls.join(","))
            }
        }
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Relay({self})")
    }
}

/// Binds an endpoint, without waiting for its connection to a relay.
///
/// With the feature `program`, `HTTPS_PROXY`, `NO_PROXY` and `ID_RELAY_TOKEN` apply. If a proxy is
/// set, the paths to [`Relay::Custom`] relays are probed first, for about two seconds at most.
///
/// Relay certificates are verified against Mozilla's and the system's root certificates.
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub async fn bind(options: EndpointOptions) -> Result<Endpoint, BindError> {
    let trust = match options.relay {
        Relay::Disabled => CaTlsConfig::embedded(),
        Relay::Default | Relay::Custom(_) => system_roots().await,
    };
    #[cfg(feature = "program")]
    let (proxy, options) = {
        let token = configured_token().inspect_err(|error| warn!("{error:#}")).unwrap_or_default();
        let relay = options.relay.with_token(token.as_deref());
        (proxy::choose(&relay).await, EndpointOptions { relay, ..options })
    };
    let builder = || {
        let builder = builder(&options).ca_tls_config(trust.clone());
        #[cfg(feature = "program")]
        if let Some(proxy) = &proxy {
            return builder.proxy_url(proxy.clone());
        }
        builder
    };
    if let Some(addr) = options.bind {
        return listen(builder().clear_ip_transports(), addr).bind().await;
    }
    if let Some(port) = options.preferred_port
        && let Ok(endpoint) = listen_on_all(builder(), port).bind().await
    {
        return Ok(endpoint);
    }
    builder().bind().await
}

/// Returns the embedded Mozilla roots plus the system's: its store, or `SSL_CERT_FILE` and
/// `SSL_CERT_DIR`.
async fn system_roots() -> CaTlsConfig {
    let found = spawn_blocking(rustls_native_certs::load_native_certs).await.unwrap_or_default();
    for error in &found.errors {
        warn!(%error, "can't read the system's root certificates: relay certificates may be rejected");
    }
    CaTlsConfig::embedded().with_extra_roots(found.certs)
}

/// Listens on all IPv4 and, if available, IPv6 interfaces, like the builder's default but on
/// `port`.
fn listen_on_all(builder: Builder, port: u16) -> Builder {
    let v4 = listen(builder, (Ipv4Addr::UNSPECIFIED, port).into());
    let optional = BindOpts::default().set_is_required(false);
    let v6 = v4.bind_addr_with_opts((Ipv6Addr::UNSPECIFIED, port), optional);
    v6.expect("valid socket address")
}

fn listen(builder: Builder, addr: SocketAddr) -> Builder {
    builder.bind_addr(addr).expect("valid socket address")
}

fn builder(options: &EndpointOptions) -> Builder {
    let builder = match &options.relay {
        Relay::Default => {
            Endpoint::builder(presets::N0).dns_resolver(system_resolver(Fallback::Public))
        }
        Relay::Disabled => Endpoint::builder(presets::Minimal)
            .relay_mode(RelayMode::Disabled)
            .portmapper_config(PortmapperConfig::Disabled)
            .dns_resolver(system_resolver(Fallback::None)),
        Relay::Custom(urls) => Endpoint::builder(presets::Minimal)
            .relay_mode(RelayMode::Custom(token::relay_map(urls)))
            .dns_resolver(system_resolver(Fallback::None)),
    };
    let crypto = match &options.relay {
        Relay::Disabled | Relay::Default => id_client::crypto_provider(),
        // A TLS terminator in front of an operator's relay may accept only P-384.
        Relay::Custom(_) => id_client::compatible_crypto_provider(),
    };
    let builder = builder
        .transport_config(limited_transport().build())
        .crypto_provider(crypto)
        .max_tls_tickets(MAX_TICKETS);
    match &options.secret_key {
        Some(key) => builder.secret_key(key.clone()),
        None => builder,
    }
}

// iroh's DNS resolver, extended to link-local name servers.
//
// Many home routers announce a link-local address as the only name server, and `resolv.conf` lists
// it with its interface. iroh's resolver drops the interface, so that sending fails.

const RESOLV_CONF: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// Longer than any caller's own timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The name servers to use if the system's fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// None, because public servers are third parties.
    None,
    /// Public servers, as in iroh's default.
    Public,
}

/// Returns a resolver that uses the system's name servers.
pub(crate) fn system_resolver(fallback: Fallback) -> DnsResolver {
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
    use super::*;

    #[test]
    fn relay_parses_keywords_and_urls() {
        assert_eq!("disabled".parse(), Ok(Relay::Disabled));
        assert_eq!("default".parse(), Ok(Relay::Default));
        let two: Relay = "https://a.example,https://b.example".parse().unwrap();
        assert!(matches!(&two, Relay::Custom(urls) if urls.len() == 2));
        for relay in [Relay::Disabled, Relay::Default, two] {
            assert_eq!(relay.to_string().parse(), Ok(relay));
        }
        for wrong in ["", "on", "a.example", "ftp://a.example", "https://a.example,"] {
            assert!(
                matches!(wrong.parse::<Relay>(), Err(ParseRelayError::NotARelay(_))),
                "{wrong}"
            );
        }
        let five = ["https://a.example"; 5].join(",");
        assert_eq!(five.parse::<Relay>(), Err(ParseRelayError::TooMany(5)));
    }
}

#[cfg(test)]
mod system_resolver_tests {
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
