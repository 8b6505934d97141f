//! A running `mainline` client, with a limit on concurrent queries.
//!
//! Every call into the crate is made here, and contained: each panics once the client's thread has
//! died, and some do on unexpected responses.
//!
//! The client keeps running between lookups, although mainline's fixed read timeout wakes its thread
//! 20 times a second. A restart would cost the traffic of a new routing table.

use std::{
    io,
    net::{Ipv4Addr, SocketAddrV4},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Instant,
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use mainline::{MutableItem, async_dht::AsyncDht, errors::PutMutableError};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    PublishError,
    line::{Failures, Line, MAX_CONCURRENCY},
    record::InfoHash,
};
use crate::net::contain;

/// The kinds of query. Each has its own queue, so that a poll delays neither of the others.
#[derive(Debug, Clone, Copy)]
pub(super) enum Queue {
    Reads,
    Writes,
    Addresses,
}

/// A DHT client, which never serves requests.
#[derive(Debug)]
pub(super) struct Client {
    dht: AsyncDht,
    pub(super) line: Line,
    queues: [Arc<Semaphore>; 3],
    failures: watch::Sender<Failures>,
    started: Instant,
    cancelled: CancellationToken,
}

impl Client {
    pub(super) fn start(
        bootstrap: &[SocketAddrV4],
        bind: Ipv4Addr,
        line: Line,
    ) -> io::Result<Self> {
        let mut builder = mainline::Dht::builder();
        builder.bootstrap(bootstrap).request_timeout(line.request_timeout());
        Ok(Self {
            dht: builder.bind_address(bind).port(0).build()?.as_async(),
            line,
            queues: std::array::from_fn(|_| Semaphore::new(line.concurrency()).into()),
            failures: watch::Sender::default(),
            started: Instant::now(),
            cancelled: CancellationToken::new(),
        })
    }

    /// Returns the nodes in the routing table, or `None` if the client's thread has died.
    pub(super) async fn known_nodes(&self) -> Option<Vec<SocketAddrV4>> {
        let known = contain(self.dht.to_bootstrap()).await?;
        Some(known.iter().filter_map(|addr| addr.parse().ok()).collect())
    }

    /// Waits until several queries in a row have failed.
    pub(super) async fn unanswered(&self) {
        let _ = self.failures.subscribe().wait_for(Failures::are_persistent).await;
    }

    /// Lifts the limit of a narrow line. Must be called at most once.
    pub(super) fn widen(&self) {
        self.queues.iter().for_each(|it| it.add_permits(MAX_CONCURRENCY - self.line.concurrency()));
    }

    pub(super) fn cancel_queries(&self) {
        self.cancelled.cancel();
    }

    /// Streams the items under `key` and `salt`, whose signatures the crate has verified.
    pub(super) fn get(
        &self,
        queue: Queue,
        key: [u8; 32],
        salt: Option<Vec<u8>>,
    ) -> BoxStream<'static, MutableItem> {
        let (line, failures, started) = (self.line, self.failures.clone(), self.started);
        self.query(queue, move |dht| {
            let query = dht.get_mutable_detailed(&key, salt.as_deref(), None);
            let end = query.outcome.recv().map(move |outcome| {
                let (n_queried, n_responded) = (outcome.queried, outcome.responded());
                debug!(
                    ?queue,
                    n_queried,
                    n_responded,
                    n_values = outcome.values,
                    "DHT query ended"
                );
                failures
                    .send_modify(|it| it.on_query(line, n_queried, n_responded, started.elapsed()));
                stream::empty()
            });
            query.items.chain(end.flatten_stream())
        })
    }

    pub(super) async fn put(&self, queue: Queue, item: MutableItem) -> Result<(), PublishError> {
        // The maximum cannot be exceeded. Passing it as the CAS value keeps the client from
        // reporting a conflict.
        let replaced = Some(item.seq()).filter(|seq| *seq == i64::MAX);
        let put =
            move |dht: AsyncDht| async move { dht.put_mutable(item, replaced).await }.into_stream();
        match self.query(queue, put).next().await {
            Some(Ok(_)) => Ok(()),
            Some(Err(PutMutableError::Concurrency(_))) => Err(PublishError::Outdated),
            Some(Err(PutMutableError::Query(error))) => {
                Err(PublishError::Failed(error.to_string()))
            }
            None => Err(PublishError::Failed(ABORTED.to_owned())),
        }
    }

    pub(super) fn get_peers(&self, hash: InfoHash) -> BoxStream<'static, Vec<SocketAddrV4>> {
        self.query(Queue::Reads, move |dht| dht.get_peers(hash.into()))
    }

    pub(super) async fn announce(&self, hash: InfoHash, port: u16) -> Result<(), String> {
        let announce = move |dht: AsyncDht| {
            async move { dht.announce_peer(hash.into(), Some(port)).await }.into_stream()
        };
        let announced = self.query(Queue::Writes, announce).next().await.ok_or(ABORTED)?;
        announced.map(drop).map_err(|error| error.to_string())
    }

    /// Runs a query in its turn. The stream ends early if the query panics or is cancelled.
    fn query<S>(
        &self,
        queue: Queue,
        start: impl FnOnce(AsyncDht) -> S + Send + 'static,
    ) -> BoxStream<'static, S::Item>
    where
        S: Stream<Item: Send> + Send + 'static,
    {
        let (dht, turn) = (self.dht.clone(), self.queues[queue as usize].clone().acquire_owned());
        let items = turn.map(move |permit| {
            // The client's thread ends with its last handle.
            let held = (permit, dht.clone());
            start(dht).inspect(move |_| {
                let _held = &held;
            })
        });
        let items = AssertUnwindSafe(items.flatten_stream()).catch_unwind();
        let items = items.filter_map(|item| ready(item.ok()));
        items.take_until(self.cancelled.clone().cancelled_owned()).boxed()
    }
}

const ABORTED: &str = "the query was aborted";
