//! The optional DHT server (`--dht-server`). The node itself is only a DHT client.

use std::{
    net::{SocketAddr, SocketAddrV4},
    time::Duration,
};

use anyhow::{Context, Result};
use futures::future::join_all;
use id_node::DhtBootstrap;
use mainline::{DEFAULT_BOOTSTRAP_NODES, Dht};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::Settings;

/// Timeout for resolving one name. Origin: the system resolver's first timeout.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between lookups of the bootstrap names. Origin: the same as for the DHT client.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(15);

/// A running server, which stops on drop.
#[derive(Debug)]
pub(crate) struct DhtServer(
    #[expect(dead_code, reason = "held for its drop")] AbortOnDropHandle<()>,
);

/// The server's bootstrap nodes.
#[derive(Debug)]
struct Bootstrap {
    names: Vec<String>,
    is_private: bool,
    /// The server's own address.
    bind: SocketAddrV4,
}

/// Starts the server, if one is configured.
pub(crate) async fn start(settings: &Settings) -> Result<Option<DhtServer>> {
    let Some(bind) = settings.layers.dht_server() else {
        return Ok(None);
    };
    let (names, is_private) = match settings.dht.as_ref().context("there is no DHT to serve")? {
        DhtBootstrap::Public => (DEFAULT_BOOTSTRAP_NODES.map(str::to_owned).to_vec(), false),
        DhtBootstrap::Private(names) => (names.clone(), true),
    };
    let bootstrap = Bootstrap { names, is_private, bind };
    let addrs = bootstrap.resolve().await;
    let dht = serve(bind, &addrs).with_context(|| format!("can't listen at {bind}"))?;
    let task = tokio::spawn(restart_on_change(dht, bootstrap, addrs));
    Ok(Some(DhtServer(AbortOnDropHandle::new(task))))
}

fn serve(bind: SocketAddrV4, bootstrap: &[SocketAddrV4]) -> std::io::Result<Dht> {
    let mut builder = Dht::builder();
    builder.server_mode().bind_address(*bind.ip()).port(bind.port()).bootstrap(bootstrap);
    builder.build()
}

/// Restarts the server when the bootstrap addresses change: mainline only ever queries its initial
/// nodes and their referrals. Nodes republish their records every minute.
async fn restart_on_change(dht: Dht, bootstrap: Bootstrap, mut seeds: Vec<SocketAddrV4>) {
    let mut dht = Some(dht);
    loop {
        sleep(RESOLVE_INTERVAL).await;
        let known = match &dht {
            Some(dht) => dht.clone().as_async().to_bootstrap().await,
            None => Vec::new(),
        };
        let found = bootstrap.resolve().await;
        let is_known =
            |addr: &SocketAddrV4| seeds.contains(addr) || known.contains(&addr.to_string());
        let has_moved = !found.iter().all(is_known) && (bootstrap.is_private || known.is_empty());
        if dht.is_some() && !has_moved {
            continue;
        }
        seeds = found;
        seeds.extend(known.iter().filter_map(|addr| addr.parse::<SocketAddrV4>().ok()));
        // The port is released when the server's thread exits.
        drop(dht.take());
        sleep(Duration::from_secs(1)).await;
        match serve(bootstrap.bind, &seeds) {
            Ok(again) => {
                info!("restarted the DHT server: its bootstrap addresses changed");
                dht = Some(again);
            }
            Err(error) => warn!(%error, "can't restart the DHT server; retrying"),
        }
    }
}

impl Bootstrap {
    /// Returns the addresses of all names that resolve. May be empty for the first node of a DHT.
    async fn resolve(&self) -> Vec<SocketAddrV4> {
        let lookups = self.names.iter().map(|name| timeout(RESOLVE_TIMEOUT, lookup_host(name)));
        let found = join_all(lookups).await.into_iter().flatten().flatten().flatten();
        let v4 = |addr| if let SocketAddr::V4(addr) = addr { Some(addr) } else { None };
        found.filter_map(v4).filter(|addr| *addr != self.bind).collect()
    }
}
