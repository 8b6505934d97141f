//! The time according to the home relay, from the `Date` header of an HTTP response.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use id_client::internals::PerProcess;
use id_proto::iroh_base::PublicKey;
use iroh::{Endpoint, RelayUrl, Watcher, dns::DnsResolver};
use reqwest::{
    Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{CACHE_CONTROL, DATE},
};

/// Timeout of the request. Origin: three round trips on a satellite link, and a lost packet.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of its name lookup. Origin: iroh's; it leaves time to go on if only one IP version responds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of endpoints whose proxies are remembered. Origin: a guess; a program has a few.
#[cfg(feature = "daemon")]
const MAX_ENDPOINTS: usize = 64;

/// The proxy of each endpoint, or `None` for a direct connection. Oldest first.
type Proxies = VecDeque<(PublicKey, Option<Url>)>;

/// Records the proxy through which `endpoint` reaches its relays, which iroh does not expose.
/// Otherwise the request for the time follows the proxy variables of the environment.
#[cfg(feature = "daemon")]
pub fn note_proxy(endpoint: &Endpoint, proxy: Option<Url>) {
    let mut proxies = proxies();
    proxies.retain(|(id, _)| *id != endpoint.id());
    if proxies.len() >= MAX_ENDPOINTS {
        proxies.pop_front();
    }
    proxies.push_back((endpoint.id(), proxy));
}

/// Waits for a home relay, and returns how many seconds this machine's clock is ahead of the
/// relay's. Returns `None` if the relay does not tell its time. Cancel safe.
pub async fn seconds_ahead(endpoint: &Endpoint) -> Option<i64> {
    // The URL that stands for the hubs names no real host.
    if id_client::Hubs::of(endpoint).is_some() {
        return None;
    }
    let time = request_time(endpoint, &home_relay(endpoint).await?).await?;
    let secs = |it: Duration| i64::try_from(it.as_secs()).ok();
    match SystemTime::now().duration_since(time) {
        Ok(ahead) => secs(ahead),
        Err(behind) => Some(-secs(behind.duration())?),
    }
}

/// Requests the time of `relay`, by the path that the endpoint's connection to it takes.
async fn request_time(endpoint: &Endpoint, relay: &RelayUrl) -> Option<SystemTime> {
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(endpoint.tls_config().clone())
        .dns_resolver(Resolver(endpoint.dns_resolver().ok()?.clone()))
        .redirect(reqwest::redirect::Policy::none())
        .timeout(REQUEST_TIMEOUT);
    let noted = proxies().iter().find(|(id, _)| *id == endpoint.id()).map(|it| it.1.clone());
    let client = match noted {
        Some(Some(proxy)) => client.proxy(reqwest::Proxy::all(proxy).ok()?),
        Some(None) => client.no_proxy(),
        None => client,
    };
    let request = client.build().ok()?.get(relay.join("ping").ok()?);
    let response = request.header(CACHE_CONTROL, "no-cache").send().await.ok()?;
    // An error page may be a proxy's.
    if !response.status().is_success() {
        return None;
    }
    httpdate::parse_http_date(response.headers().get(DATE)?.to_str().ok()?).ok()
}

fn proxies() -> MutexGuard<'static, Proxies> {
    static PROXIES: PerProcess<Mutex<Proxies>> = PerProcess::new();
    PROXIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An endpoint's resolver, as that of an HTTP client.
struct Resolver(DnsResolver);

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.0.clone();
        Box::pin(async move {
            let ips = resolver.lookup_ipv4_ipv6(name.as_str().to_owned(), LOOKUP_TIMEOUT).await?;
            let addrs: Vec<_> = ips.map(|ip| SocketAddr::new(ip, 0)).collect();
            Ok(Box::new(addrs.into_iter()) as Addrs)
        })
    }
}

async fn home_relay(endpoint: &Endpoint) -> Option<RelayUrl> {
    let mut statuses = endpoint.home_relay_status();
    loop {
        if let Some(home) = statuses.get().iter().find(|status| status.is_connected()) {
            return Some(home.url().clone());
        }
        statuses.updated().await.ok()?;
    }
}

#[cfg(all(test, feature = "daemon"))]
mod tests {
    use std::net::Ipv4Addr;

    use iroh::endpoint::presets;
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    const TIME: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

    /// Responds to one request with `status`. Returns the request's first line.
    async fn respond(listener: &TcpListener, status: u16) -> String {
        let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
        let first = lines.next_line().await.unwrap().unwrap();
        while !lines.next_line().await.unwrap().unwrap().is_empty() {}
        let response = format!("HTTP/1.1 {status} X\r\nDate: {TIME}\r\nContent-Length: 0\r\n\r\n");
        lines.get_mut().write_all(response.as_bytes()).await.unwrap();
        first
    }

    #[tokio::test]
    async fn time_needs_a_success_on_the_endpoints_path() {
        let builder = Endpoint::builder(presets::Minimal).clear_ip_transports();
        let endpoint = builder.bind_addr((Ipv4Addr::LOCALHOST, 0)).unwrap().bind().await.unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let url: Url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let time = httpdate::parse_http_date(TIME).ok();
        let exchange = async |relay: RelayUrl, status| {
            tokio::join!(request_time(&endpoint, &relay), respond(&listener, status))
        };
        note_proxy(&endpoint, None);
        assert_eq!(exchange(url.clone().into(), 200).await, (time, "GET /ping HTTP/1.1".into()));
        note_proxy(&endpoint, Some(url));
        for (status, expected) in [(200, time), (302, None), (503, None)] {
            let exchanged = exchange("http://relay.invalid".parse().unwrap(), status).await;
            assert_eq!(exchanged, (expected, "GET http://relay.invalid/ping HTTP/1.1".into()));
        }
        endpoint.close().await;
    }
}
