//! The bootstrap channel for the mainline DHT: nodes publish records and poll for those of others.
//!
//! Records and their keys come from distributed-topic-tracker, so nodes that use that crate and
//! nodes that use this one find each other. The polling loop is this crate's own, and is faster:
//! [`search`](mod@search) acts on the first record as it arrives, polls often while the node has no
//! neighbours, and later polls to merge partitions. This module performs the search's effects, and
//! never blocks on a slow DHT.

mod client;
mod connector;
#[cfg(feature = "daemon")]
pub(crate) mod diagnosis;
mod executor;
pub(crate) mod krpc;
mod line;
mod lookup;
#[cfg(feature = "daemon")]
pub(crate) mod oneshot;
mod poll;
mod query;
pub(crate) mod record;
mod search;
mod skew;
mod socket;
mod standby;
mod status;
mod storage;
#[cfg(test)]
mod tests;
mod turns;
mod walk;

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::{self, BoxStream, FuturesUnordered},
};
use id_core::{
    View,
    overlay::{Input, Source},
    standing::DhtContact,
};
use id_proto::iroh_base::PublicKey;
use iroh::Endpoint;
use tokio::sync::{mpsc, watch};
use tracing::debug;

use self::{
    executor::Executor,
    poll::MAX_AUTHORS,
    record::{InfoHash, Records, Slot},
    search::{Event, MAX_NAMED, Search},
    skew::Skew,
};
pub(crate) use self::{
    lookup::{DhtLookup, add_to as add_lookup_to},
    storage::Dht,
};
use crate::{
    bootstrap::{Channel, Resolver},
    net::{AnnounceAddrs, Clock, Context},
};

/// Maximum number of concurrent address lookups. Origin: this covers all peers that one poll can
/// yield. Further peers wait for the next poll.
const MAX_RESOLVING: usize = MAX_AUTHORS + MAX_NAMED;

/// A function that looks up a peer's addresses and asks the overlay to join it. It ends within
/// seconds and returns nothing: success shows as a neighbour in a later view.
pub(crate) trait Resolve: Fn(PublicKey) -> BoxFuture<'static, ()> + Send + 'static {}

impl<F: Fn(PublicKey) -> BoxFuture<'static, ()> + Send + 'static> Resolve for F {}

/// Starts the DHT channel.
pub(crate) fn search(dht: Dht, resolver: Resolver, contact: watch::Sender<DhtContact>) -> Channel {
    let (line, status) = watch::channel("starting".to_owned());
    let narrow = narrow_to_holders(resolver.context.clone());
    let state = State { line, contact, core: resolver.found.clone(), narrow };
    let supervisor = resolver.context.supervisor.clone();
    let start = move || start(dht.clone(), resolver.clone(), state.clone());
    Channel { status, _running: supervisor.spawn_restarting("dht", start) }
}

/// Where the search publishes its state.
#[derive(Clone)]
struct State {
    line: watch::Sender<String>,
    contact: watch::Sender<DhtContact>,
    core: mpsc::Sender<Input<'static>>,
    narrow: Narrow,
}

/// Returns the view for the search under one secret, unless the node no longer serves that secret.
type Narrow = Arc<dyn Fn(&Arc<View>) -> Option<Arc<View>> + Send + Sync>;

/// Keeps only the neighbours that have the secret of `context`. The published record names them,
/// and its readers send them the secret's topic id.
fn narrow_to_holders(context: Context) -> Narrow {
    Arc::new(move |view| {
        let mut view = view.under(context.network.tag())?;
        if !view.neighbours.iter().all(|it| context.has_evidence(it)) {
            Arc::make_mut(&mut view).neighbours.retain(|it| context.has_evidence(it));
        }
        Some(view)
    })
}

fn start(dht: Dht, resolver: Resolver, state: State) -> impl Future<Output = ()> {
    let context = &resolver.context;
    let (clock, mut view) = (context.clock, context.view.clone());
    let records = Records::new(&context.network, context.endpoint.secret_key());
    let now = view.borrow_and_update().clone();
    let now = (state.narrow)(&now).unwrap_or(now);
    let search = Search::new(records, context.role, now, clock.now().mono, rand::random());
    let search = search.counting(dht.counts().clone());
    // A BEP 5 announcement reveals the sender's IP address.
    let search = match context.announce_addrs {
        AnnounceAddrs::Auto | AnnounceAddrs::All => search,
        AnnounceAddrs::Relay | AnnounceAddrs::None => search.hiding_address(),
    };
    let skews = skew::changes(context.endpoint.clone(), clock);
    // One future per peer, so that a slow lookup does not delay the others.
    let storage = dht.clone();
    let resolve = move |peer| {
        // Only a holder of the secret can write a record, so a peer that a record names is known to
        // be in the topic.
        resolver.context.evidence.note_in_topic(peer, &resolver.context.network);
        resolver.clone().resolve(Source::Dht, vec![peer], dht.line().query_timeout()).boxed()
    };
    run(search, storage, resolve, clock, skews, view, state)
}

/// Performs the effects of `search` on `storage` until the channel is dropped.
fn run(
    search: Search,
    storage: impl Storage,
    resolver: impl Resolve,
    clock: Clock,
    skews: BoxStream<'static, Skew>,
    view: watch::Receiver<Arc<View>>,
    state: State,
) -> impl Future<Output = ()> {
    let own = Executor::new(search, clock, Skew::default());
    let resolving = FuturesUnordered::new();
    Driver { own, by_relay: None, storage, resolver, clock, state, resolving }.run(view, skews)
}

/// The I/O driver of the channel.
struct Driver<B, R> {
    /// The search by this machine's clock.
    own: Executor,
    /// A second search while the relay's clock differs. Either clock may be the wrong one.
    by_relay: Option<Executor>,
    storage: B,
    resolver: R,
    clock: Clock,
    state: State,
    resolving: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl<B: Storage, R: Resolve> Driver<B, R> {
    /// Runs until the node shuts down.
    async fn run(
        mut self,
        mut view: watch::Receiver<Arc<View>>,
        mut skews: BoxStream<'static, Skew>,
    ) {
        let (mut changes, mut told_core) = (self.storage.changes(), None);
        loop {
            let by_relay = OptionFuture::from(self.by_relay.as_mut().map(Executor::next_event));
            // The events for the two searches.
            let events = tokio::select! {
                changed = view.changed() => match changed {
                    Ok(()) => {
                        let view = view.borrow_and_update().clone();
                        let Some(view) = (self.state.narrow)(&view) else { continue };
                        [Some(Event::View(view.clone())), Some(Event::View(view))]
                    }
                    Err(_) => return,
                },
                event = self.own.next_event() => [Some(event), None],
                Some(event) = by_relay => [None, Some(event)],
                Some(()) = self.resolving.next() => continue,
                Some(event) = changes.next() => [Some(event.clone()), Some(event)],
                Some(skew) = skews.next() => self.on_skew(skew),
            };
            self.handle(events);
            self.report();
            let contact = self.contact();
            self.state.contact.send_replace(contact);
            let is_online = matches!(contact, DhtContact::Responds | DhtContact::Empty);
            if told_core != Some(is_online)
                && self.state.core.try_send(Input::Online(is_online)).is_ok()
            {
                told_core = Some(is_online);
            }
        }
    }

    /// Starts, replaces or ends the search by the relay's clock. Returns the events for both searches.
    fn on_skew(&mut self, skew: Skew) -> [Option<Event>; 2] {
        if skew == self.by_relay.as_ref().map(|it| it.skew).unwrap_or_default() {
            return [None, None];
        }
        // If a skew ends or changes, this machine's clock may have been set.
        let for_own = self.by_relay.take().map(|_| Event::Moved);
        if skew != Skew::default() {
            let search = self.own.search.sibling(self.clock.now().mono);
            self.by_relay = Some(Executor::new(search, self.clock, skew));
        }
        [for_own, Some(Event::Moved)]
    }

    fn handle(&mut self, events: [Option<Event>; 2]) {
        for (executor, event) in
            [Some(&mut self.own), self.by_relay.as_mut()].into_iter().zip(events)
        {
            let Some((executor, event)) = executor.zip(event) else { continue };
            for peer in executor.handle(event, &self.storage) {
                if self.resolving.len() < MAX_RESOLVING {
                    self.resolving.push((self.resolver)(peer));
                } else {
                    debug!(peer = %peer.fmt_short(), "too many address lookups, skipping a peer");
                }
            }
        }
    }

    /// Returns what the DHT has shown. It is empty only if it is so by both clocks.
    fn contact(&self) -> DhtContact {
        let is_pending =
            self.by_relay.as_ref().is_some_and(|it| it.search.contact() != DhtContact::Empty);
        match self.own.search.contact() {
            DhtContact::Empty if is_pending => DhtContact::Responds,
            contact => contact,
        }
    }

    fn report(&self) {
        let line = match &self.by_relay {
            Some(other) => format!("{}; by the relay's clock: {}", self.own.status, other.status),
            None => self.own.status.clone(),
        };
        if *self.state.line.borrow() != line {
            self.state.line.send_replace(line);
        }
    }
}

/// The DHT operations that the rendezvous needs. Tests substitute their own.
///
/// The storage is writable by strangers and may lose values. A slot keeps the value with the
/// highest sequence number, and on a tie either the first or the last.
trait Storage: Send + Sync + 'static {
    /// Streams [`Event::Line`] and [`Event::Moved`].
    fn changes(&self) -> BoxStream<'static, Event> {
        stream::pending().boxed()
    }

    /// Streams the responses about `slot` as they arrive, each with its value if it has one.
    fn get(&self, slot: &Slot) -> BoxStream<'static, Option<Item>>;

    /// Stores `item` in `slot`.
    fn publish(&self, slot: &Slot, item: Item) -> BoxFuture<'static, Result<(), PublishError>>;

    /// Streams batches of the addresses and ports announced under `info_hash`; only a sample if
    /// there are many.
    fn announced(&self, info_hash: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>>;

    /// Adds this machine and `port` to the announcements under `info_hash`. The error is
    /// human-readable.
    fn announce(&self, info_hash: InfoHash, port: u16) -> BoxFuture<'static, Result<(), String>>;
}

/// The reason why an item was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PublishError {
    /// The DHT responded, but keeps a newer item.
    #[error("a newer record exists")]
    Outdated,
    /// Only nodes that may have invented their ids have acknowledged the item.
    #[error("only DHT nodes with unverifiable ids accepted it")]
    Unverified,
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

/// A value in a slot, with its sequence number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) seq: i64,
    pub(crate) value: Vec<u8>,
}

/// Returns the endpoint's bound IPv4 address, or the unspecified one. The DHT client is IPv4 only.
pub(crate) fn ipv4_of(endpoint: &Endpoint) -> Ipv4Addr {
    let v4 = |addr: SocketAddr| match addr {
        SocketAddr::V4(addr) => Some(*addr.ip()),
        SocketAddr::V6(_) => None,
    };
    endpoint.bound_sockets().into_iter().find_map(v4).unwrap_or(Ipv4Addr::UNSPECIFIED)
}
