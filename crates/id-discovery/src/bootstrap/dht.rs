//! How nodes that know nobody find each other: they leave records on a board that all can read.
//!
//! The board is the mainline DHT; what a record is, where it is left and how it is encrypted is
//! distributed-topic-tracker's format, so that peers of that crate and ours find each other. The
//! decisions are our own, in [`search`]: to act on the first record as it arrives, to go on looking
//! while there are no neighbours, and later for a part of the network that we are cut off from. This
//! file performs them, and never waits for a slow board.

#[cfg(feature = "daemon")]
pub(crate) mod check;
mod client;
mod envelope;
mod look;
mod lookup;
pub(crate) mod record;
mod search;
#[cfg(test)]
mod tests;

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::Arc,
};

use futures::{
    FutureExt, StreamExt, TryFutureExt,
    future::{BoxFuture, pending, ready},
    stream::{self, BoxStream, FuturesUnordered, SelectAll},
};
use id_proto::iroh_base::PublicKey;
use iroh::Endpoint;
use tokio::{sync::watch, time::sleep_until};
use tracing::{debug, info, warn};

pub(crate) use self::{
    client::Dht,
    lookup::{DhtLookup, add_to as add_lookup_to},
};
use self::{
    look::MAX_AUTHORS,
    record::{InfoHash, Records, Slot, SlotId, SlotKind},
    search::{Effect, Event, MAX_NAMED, Search, Tone},
};
use crate::{
    bootstrap::{Channel, Resolver},
    core::{membership::View, overlay::Source},
    net::{announce::AnnounceAddrs, clock::Clock},
};

/// Most peers that are being looked up at a time. Origin: those of one look; what is beyond has to
/// wait for the next one.
const MAX_RESOLVING: usize = MAX_AUTHORS + MAX_NAMED;

/// Finds out where a peer is, and makes it a neighbour. Takes seconds at most, and reports nothing: a peer that was reached
/// is a neighbour in the next view.
pub(crate) trait Resolve: Fn(PublicKey) -> BoxFuture<'static, ()> + Send + 'static {}

impl<F: Fn(PublicKey) -> BoxFuture<'static, ()> + Send + 'static> Resolve for F {}

/// Looks for others in the DHT.
pub(crate) fn search(dht: Dht, resolver: Resolver) -> Channel {
    let context = &resolver.context;
    let (clock, mut view) = (context.clock, context.view.clone());
    let records = Records::new(&context.network, context.endpoint.secret_key());
    let now = view.borrow_and_update().clone();
    let search = Search::new(records, context.role, now, clock.now().mono, rand::random());
    let search = search.counting(dht.counts().clone());
    // Announcements in the DHT hold the address from which they come.
    let search = match context.announce_addrs {
        AnnounceAddrs::Auto | AnnounceAddrs::All => search,
        AnnounceAddrs::Relay | AnnounceAddrs::None => search.hiding_address(),
    };
    // One by one: a peer that isn't found mustn't hold up one that is.
    let resolve = move |peer| resolver.clone().resolve(Source::Dht, vec![peer]).boxed();
    run(search, dht, resolve, clock, view)
}

/// Performs what `search` wants on `board`, until the channel is dropped.
pub(crate) fn run(
    search: Search,
    board: impl Board,
    resolver: impl Resolve,
    clock: Clock,
    view: watch::Receiver<Arc<View>>,
) -> Channel {
    let (state, status) = watch::channel("starting".to_owned());
    let searcher = Searcher {
        records: search.records().clone(),
        search,
        board,
        resolver,
        clock,
        state,
        looking: None,
        publishing: None,
        publishing_for_trackers: None,
        announcing: None,
        resolving: FuturesUnordered::new(),
    };
    Channel::spawn(status, searcher.run(view))
}

/// What a look has under way. It has ended when this has.
type Looking = SelectAll<BoxStream<'static, Event>>;

/// A record that is being published.
type Publishing = BoxFuture<'static, Result<(), NotPublished>>;

/// A search and what it has under way.
struct Searcher<B, R> {
    search: Search,
    board: B,
    records: Records,
    resolver: R,
    clock: Clock,
    state: watch::Sender<String>,
    looking: Option<Looking>,
    publishing: Option<Publishing>,
    publishing_for_trackers: Option<Publishing>,
    announcing: Option<Publishing>,
    resolving: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl<B: Board, R: Resolve> Searcher<B, R> {
    /// Runs until the node is gone.
    async fn run(mut self, mut view: watch::Receiver<Arc<View>>) {
        let mut moves = self.board.moves();
        loop {
            let due = self.clock.instant(self.search.next_due());
            let event = tokio::select! {
                changed = view.changed() => match changed {
                    Ok(()) => Event::View(view.borrow_and_update().clone()),
                    Err(_) => return,
                },
                event = looked(&mut self.looking) => event,
                result = published(&mut self.publishing) => Event::Published(result),
                result = published(&mut self.publishing_for_trackers) => {
                    debug!(?result, "record for peers of distributed-topic-tracker");
                    continue;
                }
                announced = published(&mut self.announcing) => {
                    debug!(?announced, "record in a slot that is announced");
                    continue;
                }
                Some(()) = self.resolving.next() => continue,
                Some(()) = moves.next() => Event::Moved,
                () = sleep_until(due.into()) => Event::Tick,
            };
            for effect in self.search.handle(event, self.clock.now()) {
                self.perform(effect);
            }
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Look(slots) => {
                self.looking = Some(slots.into_iter().map(|slot| self.look_into(slot)).collect());
            }
            Effect::FindAnnounced { minute } => self.look_on(self.find_announced(minute)),
            Effect::LookInto(slot) => self.look_on(self.look_into(slot)),
            Effect::StopLooking => self.looking = None,
            Effect::Publish { slot, seq, neighbours } => {
                let publishing = Some(self.publish(slot, seq, &neighbours));
                match slot.kind {
                    SlotKind::Tracker => self.publishing_for_trackers = publishing,
                    SlotKind::Announced(_) => self.announcing = publishing,
                    SlotKind::Connected | SlotKind::Isolated => self.publishing = publishing,
                }
            }
            Effect::ResolveAndJoin(peer) if self.resolving.len() < MAX_RESOLVING => {
                self.resolving.push((self.resolver)(peer));
            }
            Effect::ResolveAndJoin(peer) => {
                debug!(peer = %peer.fmt_short(), "too many peers to look up")
            }
            Effect::Report { state, tone } => self.report(state, tone),
        }
    }

    fn look_on(&mut self, events: BoxStream<'static, Event>) {
        if let Some(looking) = &mut self.looking {
            looking.push(events);
        }
    }

    fn look_into(&self, slot: SlotId) -> BoxStream<'static, Event> {
        let items = self.board.look(&self.records.slot(slot));
        items.map(move |item| Event::Item { slot, item }).boxed()
    }

    fn find_announced(&self, minute: u64) -> BoxStream<'static, Event> {
        let announced = self.board.announced(self.records.info_hash(minute));
        announced.map(move |by| Event::Announced { minute, by }).boxed()
    }

    fn publish(&self, id: SlotId, seq: i64, neighbours: &[PublicKey]) -> Publishing {
        let slot = self.records.slot(id);
        let published = match self.records.seal(&slot, neighbours) {
            Some(value) => self.board.publish(&slot, Item { seq, value }),
            None => {
                let error = NotPublished::Failed("the record can't be made".to_owned());
                return ready(Err(error)).boxed();
            }
        };
        match id.kind {
            SlotKind::Announced(number) => {
                let announced = self.board.announce(self.records.info_hash(id.minute), number);
                // Whoever reads the number is to find the record.
                published.and_then(|()| announced.map_err(NotPublished::Failed)).boxed()
            }
            SlotKind::Tracker | SlotKind::Connected | SlotKind::Isolated => published,
        }
    }

    fn report(&self, state: String, tone: Tone) {
        match tone {
            Tone::Ordinary => info!(event = "rendezvous", "{state}"),
            Tone::Trouble => {
                warn!(event = "rendezvous", "{state}; trying on, and peers may come other ways");
            }
        }
        self.state.send_replace(state);
    }
}

/// What a look finds next, and at last its end, once. Never, if there is none.
async fn looked(looking: &mut Option<Looking>) -> Event {
    let Some(under_way) = looking else {
        return pending().await;
    };
    let next = under_way.next().await;
    next.unwrap_or_else(|| {
        *looking = None;
        Event::LookEnded
    })
}

/// How what is being published ends, once. Never, if nothing is.
async fn published(publishing: &mut Option<Publishing>) -> Result<(), NotPublished> {
    let Some(under_way) = publishing else {
        return pending().await;
    };
    let result = under_way.await;
    *publishing = None;
    result
}

// What a rendezvous needs of the place where records are left.

/// A place where anyone can leave a value in a slot, and read what others left.
///
/// It may lose values, and return what nobody of the network has left. Of several values of a slot it keeps
/// the one with the greatest sequence number; where that is the same, the first or the last.
pub(crate) trait Board: Send + Sync + 'static {
    /// One item each time that the board has moved elsewhere: what was left before isn't there.
    fn moves(&self) -> BoxStream<'static, ()> {
        stream::pending().boxed()
    }

    /// The values of `slot`, each as soon as it arrives. Ends when there are no more.
    fn look(&self, slot: &Slot) -> BoxStream<'static, Item>;

    /// Publishes an item in `slot`.
    fn publish(&self, slot: &Slot, item: Item) -> BoxFuture<'static, Result<(), NotPublished>>;

    /// Who has announced itself under `info_hash`: from which address, and with which port. Some at a time, and
    /// of many a choice.
    fn announced(&self, info_hash: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>>;

    /// Announces this machine under `info_hash` with this port. Others' announcements stay. An error is for people to
    /// read.
    fn announce(&self, info_hash: InfoHash, port: u16) -> BoxFuture<'static, Result<(), String>>;
}

/// Why an item wasn't published. For people to read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotPublished {
    /// The board works, and keeps what is there.
    #[error("a newer record is there")]
    Outdated,
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

/// What is in a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) seq: i64,
    pub(crate) value: Vec<u8>,
}

/// Where the endpoint listens by IPv4, for the DHT knows no other; everywhere, if it doesn't.
pub(crate) fn ipv4_of(endpoint: &Endpoint) -> Ipv4Addr {
    let v4 = |addr: SocketAddr| match addr {
        SocketAddr::V4(addr) => Some(*addr.ip()),
        SocketAddr::V6(_) => None,
    };
    endpoint.bound_sockets().into_iter().find_map(v4).unwrap_or(Ipv4Addr::UNSPECIFIED)
}
