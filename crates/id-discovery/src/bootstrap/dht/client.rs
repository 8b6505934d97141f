//! The mainline DHT as a board.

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
    Board, Item, NotPublished,
    record::{InfoHash, Slot},
};
use crate::{bootstrap::DhtBootstrap, core::counters::Counts, net::status::DhtOutcome};

/// How long a DHT node may take to answer. Origin: a round trip around the world, twice; mainline's
/// own 2 s are waited out by every query that meets one dead node.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);
/// How long the system's resolver may take for one name. Origin: a resolver's own first time-out.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client is used before a new one replaces it. Origin: the `mainline` crate makes a server of every
/// client that can be reached and is 15 minutes old, and has no switch for it. The rendezvous uses the client at
/// least once a minute, so none gets as old as that.
const CLIENT_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// How often the names of a private DHT are resolved again, whose only server may have moved. Origin: nodes are to find each
/// other within a minute after that, of which a look may take half.
const RESOLVED_EVERY: Duration = Duration::from_secs(15);
/// Most DHT nodes by way of which a new client enters that the old one knew. Origin: twice as many as there are public
/// ones to begin with; the client asks all of them whenever it knows fewer.
const MAX_HANDED_OVER: usize = 8;

/// A client of the mainline DHT, and never a server: it answers no requests. It is entered at the first use.
#[derive(Debug, Clone)]
pub(crate) struct Dht(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    bootstrap: DhtBootstrap,
    bind: Ipv4Addr,
    client: Mutex<Option<Client>>,
    /// Held while a client is made.
    entering: tokio::sync::Mutex<()>,
    counts: Counts<DhtOutcome>,
}

#[derive(Debug, Clone)]
struct Client {
    dht: AsyncDht,
    /// By way of which nodes it was told to enter.
    entered_by: Vec<SocketAddrV4>,
    /// When it is to be replaced.
    until: Instant,
}

impl Dht {
    /// The DHT into which `bootstrap` leads. The client's socket is bound to `bind`.
    pub(crate) fn new(bootstrap: DhtBootstrap, bind: Ipv4Addr) -> Self {
        Self(Arc::new(Inner {
            bootstrap,
            bind,
            client: Mutex::default(),
            entering: tokio::sync::Mutex::default(),
            counts: Counts::default(),
        }))
    }

    /// Where it is counted how dealings with it end.
    pub(crate) fn counts(&self) -> &Counts<DhtOutcome> {
        &self.0.counts
    }

    /// The client. If no bootstrap name resolves, that is an error, and the next call tries again.
    pub(super) async fn client(&self) -> Result<AsyncDht, String> {
        if let Some(client) = self.current().filter(Client::is_young) {
            return Ok(client.dht);
        }
        let _entering = self.0.entering.lock().await;
        let old = self.current();
        if let Some(client) = old.clone().filter(Client::is_young) {
            return Ok(client.dht);
        }
        let bootstrap = match old {
            Some(old) => known_to(&old.dht).await,
            None => Vec::new(),
        };
        let bootstrap = match bootstrap.is_empty() {
            true => resolve(names(&self.0.bootstrap)).await?,
            false => bootstrap,
        };
        self.enter(bootstrap)
    }

    fn enter(&self, bootstrap: Vec<SocketAddrV4>) -> Result<AsyncDht, String> {
        let dht = enter(&bootstrap, self.0.bind)?;
        let until = Instant::now() + CLIENT_LIFETIME;
        let client = Client { dht: dht.clone(), entered_by: bootstrap, until };
        *self.0.client.lock().unwrap_or_else(PoisonError::into_inner) = Some(client);
        Ok(dht)
    }

    /// Enters a private DHT anew if its names lead to a node that the client wasn't told of and doesn't know. Returns whether
    /// that was so.
    async fn follow(&self, names: Vec<String>) -> bool {
        let Some(client) = self.current() else { return false };
        let Ok(mut now) = resolve(names).await else { return false };
        let known = known_to(&client.dht).await;
        if now.iter().all(|addr| client.entered_by.contains(addr) || known.contains(addr)) {
            return false;
        }
        now.extend(known);
        let _entering = self.0.entering.lock().await;
        self.enter(now).is_ok()
    }

    /// The client, if the DHT was entered already.
    pub(super) fn entered(&self) -> Option<AsyncDht> {
        self.current().map(|client| client.dht)
    }

    fn current(&self) -> Option<Client> {
        self.0.client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Client {
    fn is_young(&self) -> bool {
        Instant::now() < self.until
    }
}

/// Some of the DHT nodes that a client knows.
async fn known_to(dht: &AsyncDht) -> Vec<SocketAddrV4> {
    let known = dht.to_bootstrap().await;
    known.iter().filter_map(|addr| addr.parse().ok()).take(MAX_HANDED_OVER).collect()
}

impl Board for Dht {
    fn moves(&self) -> BoxStream<'static, ()> {
        let DhtBootstrap::Private(names) = &self.0.bootstrap else {
            return stream::pending().boxed();
        };
        stream::unfold((self.clone(), names.clone()), async |(dht, names)| {
            loop {
                sleep(RESOLVED_EVERY).await;
                if dht.follow(names.clone()).await {
                    return Some(((), (dht, names)));
                }
            }
        })
        .boxed()
    }

    fn look(&self, slot: &Slot) -> BoxStream<'static, Item> {
        let (dht, key, salt) =
            (self.clone(), slot.key().verifying_key().to_bytes(), slot.salt().to_vec());
        let values = async move {
            match dht.client().await {
                Ok(client) => client.get_mutable(&key, Some(&salt), None).boxed(),
                Err(error) => {
                    debug!(error, "the DHT can't be entered");
                    stream::empty().boxed()
                }
            }
        };
        let read = |item: MutableItem| Item { seq: item.seq(), value: item.value().to_vec() };
        values.flatten_stream().map(read).boxed()
    }

    fn publish(&self, slot: &Slot, item: Item) -> BoxFuture<'static, Result<(), NotPublished>> {
        // The greatest number can't be exceeded. Named as the one to replace, it is no conflict to the client.
        let replaced = (item.seq == i64::MAX).then_some(item.seq);
        let item = MutableItem::new(slot.key().clone(), &item.value, item.seq, Some(slot.salt()));
        let dht = self.clone();
        async move {
            let client = dht.client().await.map_err(NotPublished::Failed)?;
            match client.put_mutable(item, replaced).await {
                Ok(_) => Ok(()),
                Err(PutMutableError::Concurrency(_)) => Err(NotPublished::Outdated),
                Err(PutMutableError::Query(error)) => Err(NotPublished::Failed(error.to_string())),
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

fn enter(bootstrap: &[SocketAddrV4], bind: Ipv4Addr) -> Result<AsyncDht, String> {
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
        Err("no bootstrap node of the DHT has an address".to_owned())
    } else {
        Ok(v4)
    }
}

#[cfg(test)]
mod tests {
    use mainline::Testnet;

    use super::*;

    #[tokio::test]
    async fn a_client_is_bound_as_told_and_replaced_before_it_becomes_a_server() {
        let net = Testnet::builder(5).bind_address(Ipv4Addr::LOCALHOST).build().unwrap();
        let dht = Dht::new(DhtBootstrap::Private(net.bootstrap.clone()), Ipv4Addr::LOCALHOST);
        let first = dht.client().await.unwrap().info().await.local_addr();
        assert_eq!(first.ip(), &Ipv4Addr::LOCALHOST);
        assert_eq!(dht.client().await.unwrap().info().await.local_addr(), first);

        dht.0.client.lock().unwrap().as_mut().unwrap().until = Instant::now();
        let second = dht.client().await.unwrap();
        assert_ne!(second.info().await.local_addr(), first);
        assert!(second.bootstrapped().await, "it knows whom the first one knew");
        assert!(!second.info().await.server_mode());
    }
}
