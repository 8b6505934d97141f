//! [`Storage`] on the mainline DHT, through whichever client is running.

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
};

use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use id_core::Counts;
use mainline::MutableItem;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Item, PublishError, Storage,
    client::{Client, Queue},
    connector::{Connector, DhtConnection},
    line::Line,
    record::{InfoHash, Slot},
    search::Event,
};
use crate::{
    bootstrap::DhtBootstrap,
    net::{Supervisor, status::DhtOutcome},
};

/// A handle to the DHT. Dropping the last clone stops the client.
#[derive(Debug, Clone)]
pub(crate) struct Dht {
    state: watch::Sender<DhtConnection>,
    resets: watch::Sender<()>,
    counts: Counts<DhtOutcome>,
    _connector: Arc<AbortOnDropHandle<()>>,
}

impl Dht {
    /// Starts connecting to the DHT behind `bootstrap`, from sockets that are bound to `bind`.
    pub(crate) fn new(bootstrap: DhtBootstrap, bind: Ipv4Addr, supervisor: &Supervisor) -> Self {
        let (state, resets) = (watch::Sender::default(), watch::Sender::default());
        let connector = Connector { bootstrap, bind, state: state.clone(), resets: resets.clone() };
        let task = supervisor.spawn_restarting("dht client", move || connector.clone().run());
        Self { state, resets, counts: Counts::default(), _connector: task.into() }
    }

    /// Returns the counters of DHT operations.
    pub(crate) fn counts(&self) -> &Counts<DhtOutcome> {
        &self.counts
    }

    /// Returns the client, or the reason why there is none. Waits only for the first attempt.
    pub(super) fn client(&self) -> impl Future<Output = Result<Arc<Client>, String>> + use<> {
        let mut state = self.state.subscribe();
        async move {
            match state.wait_for(|it| !matches!(it, DhtConnection::Connecting)).await.as_deref() {
                Ok(DhtConnection::Up(client)) => Ok(client.clone()),
                Ok(DhtConnection::Down(why)) => Err(why.clone()),
                _ => Err("the DHT client has stopped".to_owned()),
            }
        }
    }

    /// Returns the client, if one is running.
    pub(super) fn existing_client(&self) -> Option<Arc<Client>> {
        match &*self.state.borrow() {
            DhtConnection::Up(client) => Some(client.clone()),
            DhtConnection::Connecting | DhtConnection::Down(_) => None,
        }
    }

    pub(super) fn line(&self) -> Line {
        self.existing_client().map(|client| client.line).unwrap_or_default()
    }

    /// Returns a receiver that is notified when earlier writes may have been lost.
    pub(super) fn resets(&self) -> watch::Receiver<()> {
        self.resets.subscribe()
    }
}

impl Storage for Dht {
    fn changes(&self) -> BoxStream<'static, Event> {
        let mut state = self.state.subscribe();
        state.mark_changed();
        stream::unfold(
            (self.clone(), state, self.resets()),
            async |(dht, mut state, mut resets)| {
                let event = tokio::select! {
                    biased;
                    _ = state.changed() => Event::Line(dht.line()),
                    _ = resets.changed() => Event::Moved,
                };
                Some((event, (dht, state, resets)))
            },
        )
        .boxed()
    }

    fn get(&self, slot: &Slot) -> BoxStream<'static, Option<Item>> {
        let (key, salt) = (slot.key().verifying_key().to_bytes(), slot.salt().to_vec());
        let client = self.client().map(stream::iter).flatten_stream();
        let items = client.flat_map(move |it| it.get(Queue::Reads, key, Some(salt.clone())));
        items.map(|item| item.map(|it| Item { seq: it.seq(), value: it.value().to_vec() })).boxed()
    }

    fn publish(&self, slot: &Slot, item: Item) -> BoxFuture<'static, Result<(), PublishError>> {
        let item = MutableItem::new(slot.key().clone(), &item.value, item.seq, Some(slot.salt()));
        let client = self.client();
        async move { client.await.map_err(PublishError::Failed)?.put(Queue::Writes, item).await }
            .boxed()
    }

    fn announced(&self, info_hash: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>> {
        let client = self.client().map(stream::iter).flatten_stream();
        client.flat_map(move |it| it.get_peers(info_hash)).boxed()
    }

    fn announce(&self, info_hash: InfoHash, port: u16) -> BoxFuture<'static, Result<(), String>> {
        let client = self.client();
        async move { client.await?.announce(info_hash, port).await }.boxed()
    }
}
