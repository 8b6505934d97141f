//! Probes of routes and DNS.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use futures::future::join_all;
use id_discovery::daemon::{check_names, checkup, endpoint::configured_proxy, lookup_host};
use tokio::time::timeout;

use super::DoctorRun;
use crate::doctor::facts::{Name, Routes};

/// Timeout of a lookup. Origin: a resolver's first timeout.
const NAME_TIMEOUT: Duration = Duration::from_secs(5);
/// Destinations for route lookups; nothing is sent. Origin: the documentation ranges of RFC 5737
/// and RFC 3849.
const OUTSIDE_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const OUTSIDE_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
/// The port for route lookups.
const ANY_PORT: u16 = 4433;

pub(super) fn routes() -> Routes {
    Routes {
        v4: checkup::way_out((OUTSIDE_V4, ANY_PORT).into()),
        v6: checkup::way_out((OUTSIDE_V6, ANY_PORT).into()),
    }
}

/// Resolves every name that the configuration needs.
pub(super) async fn names(doctor: &DoctorRun) -> Vec<Name> {
    let settings = &doctor.settings;
    let dht = settings.dht.as_ref().filter(|_| settings.gossip).map(checkup::dht_names);
    let hosts = dht.unwrap_or_default().into_iter().map(|name| (name, "the DHT"));
    let relays = settings.relay.urls().into_iter().filter_map(|url| {
        let port = url.port_or_known_default()?;
        Some((format!("{}:{port}", url.host_str()?), "a relay"))
    });
    // A proxy resolves the names of relays itself.
    let is_proxied = configured_proxy(&settings.relay).is_some();
    let relays = relays.filter(|_| !is_proxied);
    let hosts = hosts.chain(relays).filter(|(host, _)| is_name(host));
    let hosts = join_all(hosts.map(|(host, purpose)| resolve(host, purpose)));
    let config = settings.node_config().hosts();
    let records =
        check_names(&doctor.endpoint, &settings.network, &settings.bootstrap_dns, &config);
    let (hosts, records) = futures::future::join(hosts, records).await;
    let records =
        records.into_iter().map(|(name, resolved)| Name { name, purpose: "bootstrap", resolved });
    hosts.into_iter().chain(records).collect()
}

/// Returns whether the host is a name rather than an IP address.
fn is_name(host_port: &str) -> bool {
    host_port.parse::<std::net::SocketAddr>().is_err()
}

/// Resolves a name with the system's resolver, as the node does.
async fn resolve(host_port: String, purpose: &'static str) -> Name {
    let resolved = match timeout(NAME_TIMEOUT, lookup_host(&host_port)).await {
        Err(_) => Err("no answer in time".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Ok(Ok(addrs)) if addrs.iter().any(|it| it.ip().is_unspecified()) => {
            Err(Name::FILTERED.to_owned())
        }
        Ok(Ok(addrs)) => addrs.first().map(drop).ok_or_else(|| "no address".to_owned()),
    };
    let name = host_port.rsplit_once(':').map_or(host_port.as_str(), |(host, _)| host).to_owned();
    Name { name, purpose, resolved }
}
