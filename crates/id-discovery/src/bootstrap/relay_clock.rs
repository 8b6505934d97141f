//! The time according to the home relay, from the `Date` header of an HTTP response.

use std::time::{Duration, SystemTime};

use iroh::{Endpoint, RelayUrl, Watcher};

/// Timeout of the request. Origin: three round trips on a satellite link, and a lost packet.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for a home relay, and returns how many seconds this machine's clock is ahead of the
/// relay's. Returns `None` if the relay does not tell its time. Cancel safe.
pub async fn seconds_ahead(endpoint: &Endpoint) -> Option<i64> {
    // The URL that stands for the hubs names no real host.
    if id_client::Hubs::of(endpoint).is_some() {
        return None;
    }
    let url = home_relay(endpoint).await?.join("ping").ok()?;
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(endpoint.tls_config().clone())
        .redirect(reqwest::redirect::Policy::none())
        .timeout(REQUEST_TIMEOUT);
    let response = client.build().ok()?.get(url).send().await.ok()?;
    let date = response.headers().get(reqwest::header::DATE)?.to_str().ok()?;
    let secs = |it: Duration| i64::try_from(it.as_secs()).ok();
    match SystemTime::now().duration_since(httpdate::parse_http_date(date).ok()?) {
        Ok(ahead) => secs(ahead),
        Err(behind) => Some(-secs(behind.duration())?),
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
