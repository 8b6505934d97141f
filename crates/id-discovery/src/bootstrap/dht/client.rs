//! [`Storage`] on the mainline DHT.

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use mainline::{
    DEFAULT_BOOTSTRAP_NODES, MutableItem, async_dht::AsyncDht, errors::PutMutableError,
};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};
use tracing::debug;

use super::{
    Item, PublishError, Storage,
    record::{InfoHash, Slot},
};
use crate::{bootstrap::DhtBootstrap, core::Counts, net::status::DhtOutcome};

/// Timeout of one DHT request. Origin: two round trips around the world. With mainline's default,
/// every query that meets a dead node takes 2 s.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);
/// Timeout of resolving one name. Origin: the system resolver's first timeout.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Age at which the client is replaced. Origin: the `mainline` crate turns a reachable client into
/// a server after 15 minutes, and has no option against it. The rendezvous uses the client at least
/// once a minute, so none gets that old.
const CLIENT_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// Interval at which a private DHT's names are resolved again, since its only server may move.
/// Origin: nodes should find each other within a minute of that, and a poll may take half of it.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of DHT nodes that a new client inherits as bootstrap nodes. Origin: twice the
/// number of public ones; the client queries all of them whenever it knows fewer.
const MAX_INHERITED_NODES: usize = 8;

/// A mainline DHT client, which never serves requests. It bootstraps at its first use.
#[derive(Debug, Clone)]
pub(crate) struct Dht(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    bootstrap: DhtBootstrap,
    bind: Ipv4Addr,
    client: Mutex<Option<Client>>,
    /// Held while a client is created.
    creating: tokio::sync::Mutex<()>,
    counts: Counts<DhtOutcome>,
}

#[derive(Debug, Clone)]
struct Client {
    dht: AsyncDht,
    /// The addresses that the client bootstrapped from.
    bootstrap_addrs: Vec<SocketAddrV4>,
    /// When the client expires.
    until: Instant,
}

impl Dht {
    /// Returns a handle for the DHT behind `bootstrap`. The client's socket is bound to `bind`.
    pub(crate) fn new(bootstrap: DhtBootstrap, bind: Ipv4Addr) -> Self {
        Self(Arc::new(Inner {
            bootstrap,
            bind,
            client: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
            counts: Counts::default(),
        }))
    }

    /// Returns the counters of DHT operations.
    pub(crate) fn counts(&self) -> &Counts<DhtOutcome> {
        &self.0.counts
    }

    /// Returns the client, creating or renewing it if needed. Fails if no bootstrap name resolves;
    /// the next call retries.
    pub(super) async fn client(&self) -> Result<AsyncDht, String> {
        if let Some(client) = self.current().filter(Client::is_current) {
            return Ok(client.dht);
        }
        let _creating = self.0.creating.lock().await;
        let old = self.current();
        if let Some(client) = old.clone().filter(Client::is_current) {
            return Ok(client.dht);
        }
        let bootstrap = match old {
            Some(old) => known_nodes(&old.dht).await,
            None => Vec::new(),
        };
        let bootstrap = match bootstrap.is_empty() {
            true => resolve(names(&self.0.bootstrap)).await?,
            false => bootstrap,
        };
        self.start_client(bootstrap)
    }

    fn start_client(&self, bootstrap: Vec<SocketAddrV4>) -> Result<AsyncDht, String> {
        let dht = start_client(&bootstrap, self.0.bind)?;
        let until = Instant::now() + CLIENT_LIFETIME;
        let client = Client { dht: dht.clone(), bootstrap_addrs: bootstrap, until };
        *self.0.client.lock().unwrap_or_else(PoisonError::into_inner) = Some(client);
        Ok(dht)
    }

    /// Replaces the client if `names` resolve to a node that it does not know. Returns whether it
    /// did.
    async fn follow_names(&self, names: Vec<String>) -> bool {
        let Some(client) = self.current() else { return false };
        let Ok(mut now) = resolve(names).await else { return false };
        let known = known_nodes(&client.dht).await;
        if now.iter().all(|addr| client.bootstrap_addrs.contains(addr) || known.contains(addr)) {
            return false;
        }
        now.extend(known);
        let _creating = self.0.creating.lock().await;
        self.start_client(now).is_ok()
    }

    /// Returns the client, if one was created already.
    pub(super) fn existing_client(&self) -> Option<AsyncDht> {
        self.current().map(|client| client.dht)
    }

    fn current(&self) -> Option<Client> {
        self.0.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Client {
    fn is_current(&self) -> bool {
        Instant::now() < self.until
    }
}

/// Returns some nodes from the client's routing table.
async fn known_nodes(dht: &AsyncDht) -> Vec<SocketAddrV4> {
    let known = dht.to_bootstrap().await;
    known.iter().filter_map(|addr| addr.parse().ok()).take(MAX_INHERITED_NODES).collect()
}

impl Storage for Dht {
    fn moves(&self) -> BoxStream<'static, ()> {
        let DhtBootstrap::Private(names) = &self.0.bootstrap else {
            return stream::pending().boxed();
        };
        stream::unfold((self.clone(), names.clone()), async |(dht, names)| {
            loop {
                sleep(RESOLVE_INTERVAL).await;
                if dht.follow_names(names.clone()).await {
                    return Some(((), (dht, names)));
                }
            }
        })
        .boxed()
    }

    fn get(&self, slot: &Slot) -> BoxStream<'static, Item> {
        let (dht, key, salt) =
            (self.clone(), slot.key().verifying_key().to_bytes(), slot.salt().to_vec());
        let values = async move {
            match dht.client().await {
                Ok(client) => client.get_mutable(&key, Some(&salt), None).boxed(),
                Err(error) => {
                    debug!(error, "cannot start the DHT client");
                    stream::empty().boxed()
                }
            }
        };
        let read = |item: MutableItem| Item { seq: item.seq(), value: item.value().to_vec() };
        values.flatten_stream().map(read).boxed()
    }

    fn publish(&self, slot: &Slot, item: Item) -> BoxFuture<'static, Result<(), PublishError>> {
        // The maximum cannot be exceeded. Passing it as the CAS value keeps the client from
        // reporting a conflict.
        let replaced = (item.seq == i64::MAX).then_some(item.seq);
        let item = MutableItem::new(slot.key().clone(), &item.value, item.seq, Some(slot.salt()));
        let dht = self.clone();
        async move {
            let client = dht.client().await.map_err(PublishError::Failed)?;
            match client.put_mutable(item, replaced).await {
                Ok(_) => Ok(()),
                Err(PutMutableError::Concurrency(_)) => Err(PublishError::Outdated),
                Err(PutMutableError::Query(error)) => Err(PublishError::Failed(error.to_string())),
            }
        }
        .boxed()
    }

    fn announced(&self, info_hash: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>> {
        let dht = self.clone();
        let peers = async move {
            match dht.client().await {
                Ok(client) => client.get_peers(info_hash.into()).boxed(),
                Err(_) => stream::empty().boxed(),
            }
        };
        peers.flatten_stream().boxed()
    }

    fn announce(&self, info_hash: InfoHash, port: u16) -> BoxFuture<'static, Result<(), String>> {
        let dht = self.clone();
        async move {
            let announced = dht.client().await?.announce_peer(info_hash.into(), Some(port)).await;
            announced.map(|_| ()).map_err(|error| error.to_string())
        }
        .boxed()
    }
}

pub(crate) fn names(bootstrap: &DhtBootstrap) -> Vec<String> {
    match bootstrap {
        DhtBootstrap::Public => DEFAULT_BOOTSTRAP_NODES.map(str::to_owned).to_vec(),
        DhtBootstrap::Private(names) => names.clone(),
    }
}

fn start_client(bootstrap: &[SocketAddrV4], bind: Ipv4Addr) -> Result<AsyncDht, String> {
    let mut builder = mainline::Dht::builder();
    builder.bootstrap(bootstrap).request_timeout(REQUEST_TIMEOUT).bind_address(bind).port(0);
    builder.build().map(mainline::Dht::as_async).map_err(|error| error.to_string())
}

/// The addresses of all names that resolve; an error if none does. Never blocks a thread of the
/// runtime: the system's resolver has threads of its own.
pub(super) async fn resolve(names: Vec<String>) -> Result<Vec<SocketAddrV4>, String> {
    let lookups = names.into_iter().map(|name| timeout(RESOLVE_TIMEOUT, lookup_host(name)));
    let found = futures::future::join_all(lookups).await;
    let addrs = found.into_iter().flatten().flatten().flatten();
    let v4: Vec<_> = addrs
        .filter_map(|addr| match addr {
            SocketAddr::V4(v4) => Some(v4),
            SocketAddr::V6(_) => None,
        })
        .collect();
    if v4.is_empty() {
        Err("no DHT bootstrap node resolves to an IPv4 address".to_owned())
    } else {
        Ok(v4)
    }
}

#[cfg(test)]
mod tests {
    use mainline::Testnet;

    use super::*;

    #[tokio::test]
    async fn client_binds_as_configured_and_expires_before_server_mode() {
        let net = Testnet::builder(5).bind_address(Ipv4Addr::LOCALHOST).build().unwrap();
        let dht = Dht::new(DhtBootstrap::Private(net.bootstrap.clone()), Ipv4Addr::LOCALHOST);
        let first = dht.client().await.unwrap().info().await.local_addr();
        assert_eq!(first.ip(), &Ipv4Addr::LOCALHOST);
        assert_eq!(dht.client().await.unwrap().info().await.local_addr(), first);

        dht.0.client.lock().unwrap().as_mut().unwrap().until = Instant::now();
        let second = dht.client().await.unwrap();
        assert_ne!(second.info().await.local_addr(), first);
        assert!(second.bootstrapped().await, "bootstraps from the first client's nodes");
        assert!(!second.info().await.server_mode());
    }
}
