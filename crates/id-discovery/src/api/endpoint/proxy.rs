//! Chooses the HTTP proxy through which an endpoint reaches its relays.
//!
//! iroh takes one proxy for all relays when the endpoint is bound, and ignores `NO_PROXY`. An operator's own relay is often
//! inside the network, out of the proxy's reach, so it is used directly if only that works.

use std::{env, net::IpAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::select_ok};
use hyper::{
    Request, StatusCode,
    header::{HOST, HeaderValue, PROXY_AUTHORIZATION},
};
use hyper_util::client::proxy::matcher::Matcher;
use id_proto::iroh_base::RelayUrl;
use iroh::tls::CaTlsConfig;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::{net::TcpStream, time::timeout};
use tracing::{info, warn};
use url::Url;

use crate::net::{http::fetch_head, relay_preset::Relay, resolver::lookup_host};

/// Timeout of resolving an unreachable relay. Origin: a guess; a local name server is faster.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);
/// Origin: allows for one retransmitted SYN.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A proxy with its credentials. It has no `Debug`, which would print them.
struct Proxy {
    url: Url,
    authorization: Option<HeaderValue>,
}

/// Returns `host:port` of the proxy that the environment names for these relays.
pub fn configured_proxy(relay: &Relay) -> Option<String> {
    Some(authority(&Proxy::from_env(&relay.urls()).ok()??.url))
}

/// Returns the URL of the proxy to use, with credentials.
pub(super) async fn choose(relay: &Relay, trust: &CaTlsConfig) -> Option<Url> {
    let relays = relay.urls();
    let proxy = Proxy::from_env(&relays).inspect_err(|error| warn!("{error}")).ok()??;
    let is_used = *relay == Relay::Default || proxy.is_needed(&relays, trust).await;
    let path = if is_used { "through the proxy" } else { "directly" };
    info!(proxy = authority(&proxy.url), "connecting to relays {path}");
    is_used.then_some(proxy.url)
}

impl Proxy {
    fn from_env(relays: &[RelayUrl]) -> Result<Option<Self>> {
        let variable = |name: &str| {
            let values = [env::var(name), env::var(name.to_lowercase())];
            values.into_iter().flatten().find(|value| !value.is_empty()).unwrap_or_default()
        };
        let proxy = Some(variable("HTTPS_PROXY")).filter(|it| !it.is_empty());
        Self::new(
            proxy.unwrap_or_else(|| variable("ALL_PROXY")).trim(),
            &variable("NO_PROXY"),
            relays,
        )
    }

    /// Returns `None` if `no_proxy` excludes all relays. Errors don't quote `proxy`.
    fn new(proxy: &str, no_proxy: &str, relays: &[RelayUrl]) -> Result<Option<Self>> {
        if proxy.is_empty() || relays.iter().all(|relay| is_excluded(relay, no_proxy)) {
            return Ok(None);
        }
        let scheme = if proxy.contains("://") { "" } else { "http://" };
        // The URL parser would take the backslash of `DOMAIN\user` for the start of the path.
        let url = Url::parse(&format!("{scheme}{proxy}").replace('\\', "%5C")).ok();
        let url = url.filter(|url| matches!(url.scheme(), "http" | "https")).context(
            "ignoring invalid HTTPS_PROXY or ALL_PROXY: expected an http:// or https:// URL",
        )?;
        let intercept =
            Matcher::builder().all(url.as_str()).build_lossy().intercept(&"https://relay".parse()?);
        Ok(intercept.map(|it| Self { url, authorization: it.basic_auth().cloned() }))
    }

    /// Returns whether to use the proxy. If neither path works yet, assumes that only relays at private addresses are reached
    /// directly.
    async fn is_needed(&self, relays: &[RelayUrl], trust: &CaTlsConfig) -> bool {
        let through = async |proxy| {
            let pings = select_ok(relays.iter().map(|it| ping(it, proxy, trust).boxed()));
            timeout(PROBE_TIMEOUT, pings).await.is_ok_and(|it| it.is_ok())
        };
        let tunnels = select_ok(relays.iter().map(|it| self.probe(it).boxed()));
        let failure = match timeout(PROBE_TIMEOUT, tunnels).await {
            Ok(Ok(_)) if self.url.scheme() == "http" => return true,
            Ok(Ok(_)) => return through(Some(&self.url)).await || !through(None).await,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out".to_owned(),
        };
        if through(None).await {
            return false;
        }
        warn!("no relay is reachable, directly or through the proxy ({failure})");
        let addrs = timeout(LOOKUP_TIMEOUT, lookup_host(&authority(&relays[0]))).await;
        !addrs.into_iter().flatten().flatten().any(|addr| is_private(addr.ip()))
    }

    /// Opens a tunnel to a relay. A proxy behind TLS only has to accept the connection.
    async fn probe(&self, relay: &RelayUrl) -> Result<()> {
        let stream = TcpStream::connect(&*lookup_host(&authority(&self.url)).await?).await?;
        if self.url.scheme() == "https" {
            return Ok(());
        }
        let target = authority(relay);
        let mut request = Request::connect(&target).header(HOST, &target);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let status = fetch_head(stream, request.body(String::new())?).await?.status;
        ensure!(status == StatusCode::OK, "HTTP status {status}");
        Ok(())
    }
}

/// Requests the relay's `/ping`. A TCP handshake proves nothing: inspecting firewalls complete it before they block.
async fn ping(relay: &RelayUrl, proxy: Option<&Url>, trust: &CaTlsConfig) -> Result<()> {
    let tls = trust.client_config(iroh::tls::default_provider())?;
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy();
    let mut client = client.redirect(reqwest::redirect::Policy::none()).dns_resolver(Resolver);
    if let Some(proxy) = proxy {
        client = client.proxy(reqwest::Proxy::all(proxy.clone())?);
    }
    let status = client.build()?.get(relay.join("ping")?).send().await?.status();
    ensure!(status.is_success(), "{status}");
    Ok(())
}

/// Gives the HTTP client the addresses that the endpoint will get.
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let host_port = format!("{}:0", name.as_str());
        Box::pin(async move { Ok(Box::new(lookup_host(&host_port).await?.into_iter()) as Addrs) })
    }
}

/// Returns whether `no_proxy` lists the relay, in a form that curl or Go accepts.
fn is_excluded(relay: &Url, no_proxy: &str) -> bool {
    let host = relay.host_str().unwrap_or_default().trim_end_matches('.');
    let Ok(uri) = format!("https://{host}").parse() else { return false };
    let port = format!(":{}", relay.port_or_known_default().unwrap_or_default());
    no_proxy.to_lowercase().split([',', ' ', '\t']).filter(|it| !it.is_empty()).any(|entry| {
        let has_port = |_: &&str| entry.parse::<IpAddr>().is_err();
        let pattern = entry.strip_suffix(&port).filter(has_port).unwrap_or(entry);
        let pattern = pattern.trim_matches(['[', ']']).trim_end_matches('.');
        match pattern.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => {
                Matcher::builder().all("proxy").no(pattern).build_lossy().intercept(&uri).is_none()
            }
        }
    })
}

fn authority(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_loopback(),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(proxy: &str, no_proxy: &str, relays: &str) -> Result<Option<String>> {
        let proxy = Proxy::new(proxy, no_proxy, &relays.parse::<Relay>()?.urls())?;
        Ok(proxy.map(|proxy| authority(&proxy.url)))
    }

    #[test]
    fn no_proxy_must_exclude_all_relays() {
        let relays = "https://relay.corp.example.,http://10.1.2.3:3340";
        for no_proxy in ["*", "corp.example, 10.0.0.0/8", ".example,10.1.2.3"] {
            assert_eq!(chosen("proxy:3128", no_proxy, relays).unwrap(), None, "{no_proxy}");
        }
        for no_proxy in ["", "corp.example", "orp.example,10.1.2.3"] {
            let proxy = chosen("me:p@ss@proxy:3128", no_proxy, relays).unwrap();
            assert_eq!(proxy.as_deref(), Some("proxy:3128"), "{no_proxy}");
        }
    }

    #[test]
    fn no_proxy_takes_wildcards_ports_and_any_case() {
        let excludes = |relay: &str, list| is_excluded(&relay.parse().unwrap(), list);
        for list in ["*.corp.test", "relay.corp.test:443", "a, CORP.test.", "a *.test:443", "a,*"] {
            assert!(excludes("https://relay.corp.test", list), "{list}");
        }
        for list in ["*.relay.corp.test", "relay.corp.test:80", ",", "*.orp.test"] {
            assert!(!excludes("https://relay.corp.test", list), "{list}");
        }
        for list in ["[fd00::80]:80", "fd00::80", "fd00::/8"] {
            assert!(excludes("http://[fd00::80]", list), "{list}");
        }
    }

    #[test]
    fn user_may_have_a_windows_domain() {
        let proxy = Proxy::new(r"CORP\alice:pw@proxy:3128", "", &Relay::Default.urls());
        let proxy = proxy.unwrap().unwrap();
        assert_eq!(authority(&proxy.url), "proxy:3128");
        assert_eq!(proxy.authorization.unwrap(), "Basic Q09SUFxhbGljZTpwdw==");
    }

    #[tokio::test]
    async fn tcp_handshake_is_no_response_of_a_relay() {
        let firewall = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = format!("http://{}", firewall.local_addr().unwrap()).parse().unwrap();
        let trust = CaTlsConfig::embedded();
        let (pinged, ()) = tokio::join!(ping(&relay, None, &trust), firewall.accept().map(drop));
        assert!(pinged.is_err());
    }

    #[test]
    fn invalid_proxy_is_reported_without_credentials() {
        for proxy in ["socks5://me:sesame@proxy", "http://me:sesame@"] {
            let error = chosen(proxy, "", "default").unwrap_err();
            assert!(!format!("{error:#}").contains("sesame"));
            assert_eq!(chosen(proxy, "", "disabled").unwrap(), None);
        }
    }
}
