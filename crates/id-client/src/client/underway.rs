//! The time from which a dial's silence says something about its peer.

use std::{future::pending, time::Duration};

use iroh::{Endpoint, EndpointAddr, Watcher};

use crate::{
    clock::{sleep, timeout},
    hubs::{dialable, is_logging_in},
};

/// The longest time allowed for connecting to a relay. Origin: DNS, TCP, TLS, the upgrade and the
/// login take five round trips, which this allows at 400 ms.
const RELAY_TIME: Duration = Duration::from_secs(2);
/// The interval between two checks of the relays. Origin: a small part of a dial's time.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the packets of a dial that starts now take all paths to `peer`. Never completes if
/// its address has to be looked up.
pub(super) async fn until_underway(endpoint: Endpoint, peer: EndpointAddr) {
    let peer = dialable(&endpoint, peer);
    if peer.is_empty() {
        return pending().await;
    }
    // iroh reports only its connection to the home relay, so any other takes the whole time.
    let has_relays = || {
        peer.relay_urls().all(|url| {
            let home = endpoint.home_relay_status().get();
            home.iter().any(|it| it.url() == url && it.is_connected())
        })
    };
    let connected = async {
        while is_logging_in(&endpoint) || !has_relays() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let _ = timeout(RELAY_TIME, connected).await;
}
