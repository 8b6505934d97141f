//! Settings that contain host names.

pub(crate) use id_client::hosts::{LOOKUP_TIMEOUT, lookup_ips, records};
use id_proto::Seed;

/// Maximum number of seeds. Origin: the overlay keeps this many candidates.
pub const MAX_SEEDS: usize = 64;

/// The part of a [`crate::NodeConfig`] that the lookup of hosts needs.
#[derive(Debug, Clone, Default)]
pub struct HostConfig {
    /// Bootstrap peers that are named by their host.
    pub seeds: Vec<Seed>,
    /// The port of seeds and A or AAAA records that have none, if it is not [`Seed::DEFAULT_PORT`].
    pub default_port: Option<u16>,
    /// Whether the endpoint is known to use the system's name servers. SRV queries can be sent only
    /// to those servers, so if this is `false`, they are made only for names that start with an
    /// underscore.
    pub uses_system_dns: bool,
}
