//! Probes of the relays and of the public address.

use std::time::Duration;

use futures::future::join_all;
use id_client::iroh::{Endpoint, RelayUrl, Watcher, endpoint::RelayStatus};
use id_discovery::{
    Relay as Chosen,
    daemon::{checkup::seconds_ahead, endpoint::configured_proxy, lookup_host},
};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{DoctorRun, within};
use crate::doctor::facts::{Outside, Relay, RelayState};

/// Timeout for the relays. Origin: iroh probes relays for 3 s before choosing one, and abandons a
/// report after 5 s.
const RELAY_TIMEOUT: Duration = Duration::from_secs(8);
/// Timeout of a TCP handshake with a relay. Origin: three SYNs.
const TCP_TIMEOUT: Duration = Duration::from_secs(4);
/// Polling interval for local state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn look(doctor: &DoctorRun) -> (Vec<Relay>, Option<Outside>) {
    let relay = &doctor.settings.relay;
    if *relay == Chosen::Disabled {
        return (Vec::new(), None);
    }
    let (urls, proxy) = (relay.urls(), configured_proxy(relay));
    let relays = async {
        let mut relays = states(&doctor.endpoint, &urls, proxy).await;
        if let Some(home) = relays.iter_mut().find(|it| it.state == RelayState::Connected) {
            home.secs_ahead =
                timeout(TCP_TIMEOUT, seconds_ahead(&doctor.endpoint)).await.ok().flatten();
        }
        relays
    };
    within("relays", async { tokio::join!(relays, outside(&doctor.endpoint, relay)) })
        .await
        .unwrap_or_default()
}

/// Returns the state of each relay.
async fn states(endpoint: &Endpoint, urls: &[RelayUrl], proxy: Option<String>) -> Vec<Relay> {
    // Fail early if no relay is reachable over TCP.
    let hopeless = async {
        let errors = join_all(urls.iter().map(tcp_error)).await;
        if proxy.is_some() || errors.iter().any(Option::is_none) {
            std::future::pending::<()>().await;
        }
        errors
    };
    let errors = tokio::select! {
        home = connected(endpoint) => {
            let state = |url: &RelayUrl| if *url == home { RelayState::Connected } else { RelayState::Spare };
            return urls.iter().map(|url| named(url, state(url))).collect();
        }
        errors = hopeless => errors,
        () = sleep(RELAY_TIMEOUT) => join_all(urls.iter().map(tcp_error)).await,
    };
    let last = last_error(endpoint);
    let failed = urls.iter().zip(errors).map(|(url, error)| {
        let error =
            error.or_else(|| last.clone()).unwrap_or_else(|| "no answer in time".to_owned());
        let proxied = proxy.as_ref().map(|proxy| format!("{error}; nor through the proxy {proxy}"));
        named(url, RelayState::Failed(proxied.unwrap_or(error)))
    });
    failed.collect()
}

fn named(url: &RelayUrl, state: RelayState) -> Relay {
    Relay { url: url.to_string(), state, secs_ahead: None }
}

/// Waits until the home relay is connected.
async fn connected(endpoint: &Endpoint) -> RelayUrl {
    let mut statuses = endpoint.home_relay_status();
    loop {
        if let Some(home) = statuses.get().iter().find(|status| status.is_connected()) {
            return home.url().clone();
        }
        if statuses.updated().await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn last_error(endpoint: &Endpoint) -> Option<String> {
    let statuses = endpoint.home_relay_status().get();
    statuses.iter().find_map(RelayStatus::last_error).map(|error| format!("{error:#}"))
}

/// Returns the error of a TCP connection to the relay, if any.
async fn tcp_error(url: &RelayUrl) -> Option<String> {
    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
    let connect =
        async { TcpStream::connect(&*lookup_host(&format!("{host}:{port}")).await?).await };
    match timeout(TCP_TIMEOUT, connect).await {
        Err(_) => Some("TCP connection timed out".to_owned()),
        Ok(Err(error)) => Some(error.to_string()),
        Ok(Ok(_)) => None,
    }
}

/// Returns iroh's net report. Self-hosted relays may not support UDP address discovery.
async fn outside(endpoint: &Endpoint, relay: &Chosen) -> Option<Outside> {
    let mut watcher = endpoint.net_report();
    let report = timeout(RELAY_TIMEOUT, watcher.initialized()).await.ok()?;
    let v4 = report.global_v4.map(Into::into);
    let v6 = report.global_v6.map(Into::into);
    let tells = *relay == Chosen::Default || report.has_udp();
    tells.then(|| Outside {
        udp_v4: report.udp_v4,
        udp_v6: report.udp_v6,
        addrs: v4.into_iter().chain(v6).collect(),
        mapping_varies: report.mapping_varies_by_dest(),
        captive_portal: report.captive_portal.unwrap_or(false),
    })
}
