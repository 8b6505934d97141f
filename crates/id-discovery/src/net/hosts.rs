//! Settings that contain host names, and address lookup for them.

use std::{net::IpAddr, time::Duration};

use id_proto::{HostPort, Seed};
use iroh::dns::{DnsError, DnsResolver};

/// Maximum number of seeds. Origin: the number of candidates that the overlay keeps.
pub const MAX_SEEDS: usize = 64;
/// Timeout of one lookup. Origin: by default, the third name server is queried after 10 s, and each
/// search domain may wait for a silent first one.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Settings that contain host names. They complement [`crate::NodeConfig`], which cannot gain fields.
#[derive(Debug, Clone, Default)]
pub struct HostConfig {
    /// External addresses of this node.
    pub advertise: Vec<HostPort>,
    /// Bootstrap peers that are named by their host.
    pub seeds: Vec<Seed>,
    /// The port of seeds and A or AAAA records that have none, if it is not [`Seed::DEFAULT_PORT`].
    pub default_port: Option<u16>,
    /// Whether the endpoint is known to use the system's name servers. SRV queries can go only to those, so otherwise they are
    /// limited to names that start with an underscore.
    pub uses_system_dns: bool,
    /// The counters of the node's own relay, if it is a hub.
    pub relay: Option<std::sync::Arc<super::hubs::RelayCounts>>,
}

/// Returns the sorted addresses of `host`, from the hosts file or its A and AAAA records. Search domains apply.
///
/// A name that does not exist has no addresses. A failed query is an error only if no address was found.
pub(crate) async fn lookup_ips(resolver: &DnsResolver, host: &str) -> Result<Vec<IpAddr>, String> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    let (v4, v6) =
        tokio::join!(async { records(resolver.lookup_ipv4(host, LOOKUP_TIMEOUT).await) }, async {
            records(resolver.lookup_ipv6(host, LOOKUP_TIMEOUT).await)
        },);
    let ips = v4.iter().chain(&v6).flatten().map(IpAddr::to_canonical);
    let mut ips: Vec<_> = ips.filter(|ip| !ip.is_unspecified() && !ip.is_multicast()).collect();
    ips.sort_unstable();
    ips.dedup();
    if ips.is_empty() {
        v4.and(v6)?;
    }
    Ok(ips)
}

/// Collects the records of a response, treating NXDOMAIN as an empty one.
pub(crate) fn records<T>(
    response: Result<impl Iterator<Item = T>, DnsError>,
) -> Result<Vec<T>, String> {
    match response {
        Ok(records) => Ok(records.collect()),
        Err(DnsError::NxDomain { .. }) => Ok(Vec::new()),
        Err(error) => Err(format!("lookup failed: {error:#}")),
    }
}
