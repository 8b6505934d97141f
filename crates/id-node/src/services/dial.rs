//! Opens streams to the services of members, over one shared connection to each.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use id_discovery::NOT_A_MEMBER;
use id_proto::{
    iroh_base::PublicKey,
    services::{
        Principal, ServiceName,
        wire::{MEMBER_ALPN, Refusal},
    },
};
use iroh::endpoint::{ConnectOptions, Connection};
use rand::seq::SliceRandom;
use tokio::{
    sync::{Notify, SetOnce},
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::debug;

use super::{
    Shared, lock,
    provide::Backend,
    stream::{self, End, Stream},
};

/// Timeout for opening a stream, over all instances. Origin: the timeout of a request.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the next instance is tried beside a silent one. Origin: RFC 8305's connection
/// attempt delay.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of instances that are tried at once for one stream. Origin: a guess.
const MAX_ATTEMPTS: usize = 4;
/// Time without any response after which a connection gets no more streams: its peer has restarted,
/// or stalled streams fill its window. Origin: a guess; several round trips between continents.
const STALE_AFTER: Duration = Duration::from_secs(2);
/// Time for which a connection is kept for further streams. Origin: HTTP clients' usual minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of connections that are kept. Origin: a guess.
const MAX_LINKS: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Dialler {
    links: Mutex<BTreeMap<PublicKey, Arc<Link>>>,
}

/// A connection for new streams. Open streams keep it alive after it has been replaced.
#[derive(Debug, Default)]
struct Link {
    connection: SetOnce<Result<Connection, Refusal>>,
    /// The time of the first request since the last response.
    silent_since: Mutex<Option<Instant>>,
    used: Notify,
}

/// An open connection to a service.
#[derive(Debug)]
pub(super) enum Upstream {
    Own(Backend),
    Remote(Stream),
}

impl Upstream {
    pub(super) async fn join(self, other: End) -> io::Result<()> {
        match self {
            Self::Own(backend) => backend.join(other).await,
            Self::Remote(stream) => End::Quic(stream).join(other).await,
        }
    }
}

/// Opens a connection to a random healthy instance on `hosts`, and tries the others if that fails.
/// No byte of the application is sent before one has accepted.
pub(super) async fn any(
    shared: &Arc<Shared>,
    service: &ServiceName,
    hosts: &[Principal],
) -> Result<Upstream, Refusal> {
    let mut untried = {
        let directory = shared.directory();
        let mut healthy = directory.healthy(service, hosts)?;
        healthy.shuffle(&mut rand::rng());
        healthy.sort_by_cached_key(|(id, _)| directory.is_suspected(*id));
        healthy.into_iter().map(|(id, _)| id)
    };
    let race = async {
        let (mut attempts, mut refusal) = (FuturesUnordered::new(), Refusal::Unreachable);
        loop {
            attempts.extend(untried.next().map(|host| one(shared, host, service)));
            let has_more = attempts.len() < MAX_ATTEMPTS && untried.len() > 0;
            tokio::select! {
                result = attempts.next() => match result.ok_or(refusal)? {
                    Ok(upstream) => return Ok(upstream),
                    Err(why) => refusal = why,
                },
                () = sleep(ATTEMPT_DELAY), if has_more => {}
            }
        }
    };
    timeout(OPEN_TIMEOUT, race).await.unwrap_or(Err(Refusal::Unreachable))
}

/// Opens a connection to the service of `host`.
pub(super) async fn one(
    shared: &Arc<Shared>,
    host: PublicKey,
    service: &ServiceName,
) -> Result<Upstream, Refusal> {
    if host == shared.endpoint.id() {
        return Backend::open(shared, host, service).await.map(Upstream::Own);
    }
    let open = async {
        let first = link(shared, host)?;
        first.connection.wait().await.as_ref().map_err(|refusal| *refusal)?;
        tokio::select! {
            biased;
            Some(result) = first.request(service) => result,
            () = first.until_stale() => {
                link(shared, host)?.request(service).await.ok_or(Refusal::Unreachable)?
            }
        }
    };
    timeout(OPEN_TIMEOUT, open).await.unwrap_or(Err(Refusal::Unreachable)).map(Upstream::Remote)
}

/// Returns the link to `host`, and dials a new one if necessary. The dial outlives the request.
fn link(shared: &Arc<Shared>, host: PublicKey) -> Result<Arc<Link>, Refusal> {
    let mut links = lock(&shared.dialler.links);
    match links.get(&host) {
        Some(link) if !link.is_stale() => return Ok(link.clone()),
        None if links.len() >= MAX_LINKS => return Err(Refusal::Busy),
        _ => {}
    }
    let link = Arc::<Link>::default();
    links.insert(host, link.clone());
    shared.spawn(maintain(shared.clone(), host, link.clone()));
    Ok(link)
}

async fn maintain(shared: Arc<Shared>, host: PublicKey, link: Arc<Link>) {
    let dialled = timeout(OPEN_TIMEOUT, dial(&shared, host)).await;
    let dialled = dialled.unwrap_or(Err(Refusal::Unreachable));
    let _ = link.connection.set(dialled.clone());
    if let Ok(connection) = dialled {
        let idle = async { while timeout(IDLE_TIMEOUT, link.used.notified()).await.is_ok() {} };
        tokio::select! {
            _ = connection.closed() => {}
            () = idle => {}
        }
    }
    lock(&shared.dialler.links).retain(|_, it| !Arc::ptr_eq(it, &link));
}

async fn dial(shared: &Shared, host: PublicKey) -> Result<Connection, Refusal> {
    let options = ConnectOptions::new().with_transport_config(stream::outgoing().build());
    let connection = id_client::connect(&shared.endpoint, host, MEMBER_ALPN, options)
        .await
        .inspect_err(|error| debug!(peer = %host, %error, "cannot dial the host of a service"))
        .map_err(|_| Refusal::Unreachable)?;
    shared.gate.admit(&connection).await.then_some(connection).ok_or(Refusal::NotMember)
}

impl Link {
    /// Requests a stream. Returns `None` if the connection has failed.
    async fn request(&self, service: &ServiceName) -> Option<Result<Stream, Refusal>> {
        let connection = match self.connection.wait().await {
            Ok(connection) => connection,
            Err(refusal) => return Some(Err(*refusal)),
        };
        self.used.notify_one();
        lock(&self.silent_since).get_or_insert_with(Instant::now);
        let exchange = async {
            let mut stream = Stream::open(connection).await?;
            stream.write(service).await?;
            let response: Result<(), Refusal> = stream.read().await?;
            *lock(&self.silent_since) = None;
            io::Result::Ok(response.map(|()| stream))
        };
        exchange.await.ok().or_else(|| {
            let code = stream::close_code(&connection.close_reason()?)?;
            (code == u64::from(NOT_A_MEMBER)).then_some(Err(Refusal::NotMember))
        })
    }

    fn is_stale(&self) -> bool {
        let is_closed =
            |it: &Result<Connection, _>| !it.as_ref().is_ok_and(|it| it.close_reason().is_none());
        self.connection.get().is_some_and(is_closed)
            || lock(&self.silent_since).is_some_and(|since| since.elapsed() >= STALE_AFTER)
    }

    async fn until_stale(&self) {
        let Ok(connection) = self.connection.wait().await else { return };
        while !self.is_stale() {
            let since = *lock(&self.silent_since).get_or_insert_with(Instant::now);
            tokio::select! {
                () = sleep_until(since + STALE_AFTER) => {}
                _ = connection.closed() => {}
            }
        }
    }
}
