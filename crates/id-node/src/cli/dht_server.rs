//! The optional DHT server (`--dht-server`). The node itself is only a DHT client.

use std::{
    net::{SocketAddr, SocketAddrV4},
    panic::AssertUnwindSafe,
    time::Duration,
};

use anyhow::{Context, Result};
use futures::{FutureExt, future::join_all};
use id_discovery::{
    DhtBootstrap,
    daemon::{Supervisor, lookup_host},
};
use mainline::{DEFAULT_BOOTSTRAP_NODES, Dht};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::Settings;

/// Timeout for resolving one name. Origin: the system resolver's first timeout.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks of the server and its bootstrap names. Origin: the same as for the DHT client.
const CHECK_INTERVAL: Duration = Duration::from_secs(7);

/// A running server, which stops on drop.
#[derive(Debug)]
pub(crate) struct DhtServer(
    #[expect(dead_code, reason = "held for its drop")] AbortOnDropHandle<()>,
);

/// The server's bootstrap nodes.
#[derive(Debug, Clone)]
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
    let mut first = Some(dht);
    let start = move || restart_on_change(first.take(), bootstrap.clone(), addrs.clone());
    Ok(Some(DhtServer(Supervisor::default().spawn_restarting("dht server", start))))
}

fn serve(bind: SocketAddrV4, bootstrap: &[SocketAddrV4]) -> std::io::Result<Dht> {
    let mut builder = Dht::builder();
    builder.server_mode().bind_address(*bind.ip()).port(bind.port()).bootstrap(bootstrap);
    builder.build()
}

/// Restarts the server after a panic, and when the bootstrap addresses change: mainline only ever
/// queries its initial nodes and their referrals. Nodes republish their records every minute.
async fn restart_on_change(
    mut dht: Option<Dht>,
    bootstrap: Bootstrap,
    mut seeds: Vec<SocketAddrV4>,
) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let mut known = Vec::new();
        if let Some(running) = dht.clone().map(Dht::as_async) {
            // The call panics if the server's thread has.
            match AssertUnwindSafe(running.to_bootstrap()).catch_unwind().await {
                Ok(nodes) => known = nodes,
                Err(_) => {
                    warn!(
                        event = "task_restarted",
                        task = "dht server",
                        "the DHT server panicked; restarting it"
                    );
                    dht = None;
                }
            }
        }
        let is_settled = !bootstrap.is_private && !known.is_empty();
        if is_settled {
            continue;
        }
        let found = bootstrap.resolve().await;
        let is_known =
            |addr: &SocketAddrV4| seeds.contains(addr) || known.contains(&addr.to_string());
        if dht.is_some() && found.iter().all(is_known) {
            continue;
        }
        seeds = found;
        seeds.extend(known.iter().filter_map(|addr| addr.parse::<SocketAddrV4>().ok()));
        // The port is released when the server's thread exits.
        drop(dht.take());
        sleep(Duration::from_secs(1)).await;
        match serve(bootstrap.bind, &seeds) {
            Ok(again) => {
                info!("restarted the DHT server");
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
