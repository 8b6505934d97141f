//! Chooses the HTTP proxy through which an endpoint reaches its relays.
//!
//! iroh takes one proxy for all relays when the endpoint is bound, and ignores `NO_PROXY`. An operator's own relay is often
//! inside the network, out of the proxy's reach, so both paths to it are probed first.

use std::{env, net::IpAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::{FutureExt, future::select_ok};
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use id_proto::iroh_base::RelayUrl;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    time::{sleep, timeout},
};
use tracing::{info, warn};
use url::Url;

use super::Relay;

/// The lead of the direct probe. Origin: the connection attempt delay of RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);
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
pub(super) async fn choose(relay: &Relay) -> Option<Url> {
    let relays = relay.urls();
    let proxy = Proxy::from_env(&relays).inspect_err(|error| warn!("{error}")).ok()??;
    let is_used = *relay == Relay::Default || proxy.is_needed(&relays).await;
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
        Self::new(variable("HTTPS_PROXY").trim(), &variable("NO_PROXY"), relays)
    }

    /// Returns `None` if `no_proxy` excludes all relays. Errors don't quote `proxy`.
    fn new(proxy: &str, no_proxy: &str, relays: &[RelayUrl]) -> Result<Option<Self>> {
        if proxy.is_empty() || relays.is_empty() || no_proxy.trim() == "*" {
            return Ok(None);
        }
        let scheme = if proxy.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{proxy}")).ok();
        let url = url
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .context("ignoring invalid HTTPS_PROXY: expected an http:// or https:// URL")?;
        let matcher = Matcher::builder().all(url.as_str()).no(no_proxy).build();
        let intercept = relays.iter().find_map(|relay| {
            let host = relay.host_str()?.trim_end_matches('.');
            matcher.intercept(&format!("https://{host}").parse().ok()?)
        });
        Ok(intercept.map(|it| Self { url, authorization: it.basic_auth().cloned() }))
    }

    /// Races both paths. If neither works yet, assumes that only relays at private addresses are reached directly.
    async fn is_needed(&self, relays: &[RelayUrl]) -> bool {
        let direct = select_ok(relays.iter().map(|it| TcpStream::connect(authority(it)).boxed()));
        let mut failure = "timed out".to_owned();
        let proxied = async {
            sleep(HEAD_START).await;
            let tunnels = select_ok(relays.iter().map(|it| self.probe(it).boxed()));
            tunnels.await.map(drop).map_err(|error| failure = error.to_string())
        };
        tokio::select! {
            Ok(Ok(_)) = timeout(PROBE_TIMEOUT, direct) => return false,
            Ok(Ok(())) = timeout(PROBE_TIMEOUT, proxied) => return true,
            else => {}
        }
        warn!("no relay is reachable, directly or through HTTPS_PROXY ({failure})");
        let addrs = timeout(HEAD_START, lookup_host(authority(&relays[0]))).await;
        !addrs.into_iter().flatten().flatten().any(|addr| is_private(addr.ip()))
    }

    /// Opens a tunnel to a relay. A proxy behind TLS only has to accept the connection.
    async fn probe(&self, relay: &RelayUrl) -> Result<()> {
        let mut stream = TcpStream::connect(authority(&self.url)).await?;
        if self.url.scheme() == "https" {
            return Ok(());
        }
        let target = authority(relay);
        let mut head = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n");
        if let Some(authorization) = &self.authorization {
            head += &format!("Proxy-Authorization: {}\r\n", authorization.to_str()?);
        }
        stream.write_all(format!("{head}\r\n").as_bytes()).await?;
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).await?;
        ensure!(status.ends_with(b" 200"), "{}", status.escape_ascii());
        Ok(())
    }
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
    fn invalid_proxy_is_reported_without_credentials() {
        for proxy in ["socks5://me:sesame@proxy", "http://me:sesame@"] {
            let error = chosen(proxy, "", "default").unwrap_err();
            assert!(!format!("{error:#}").contains("sesame"));
            assert_eq!(chosen(proxy, "", "disabled").unwrap(), None);
        }
    }
}
