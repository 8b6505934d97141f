//! Opens streams to the services of members, over one shared connection to each.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use id_discovery::NOT_A_MEMBER;
use id_proto::{
    iroh_base::PublicKey,
    services::{
        Health, Offer, Principal, ServiceName,
        wire::{MEMBER_ALPN, Refusal},
    },
};
use id_streams::{
    carrier::{self, Carrier},
    splice::{self, End},
    stream::QuicStream,
};
use iroh::endpoint::ConnectOptions;
use rand::seq::SliceRandom;
use tokio::{
    sync::{Notify, SetOnce},
    time::{Instant, sleep_until, timeout},
};
use tracing::debug;

use super::{
    Shared,
    directory::Directory,
    liveness, lock,
    provide::Backend,
    race::{ATTEMPT_DELAY, first_ok},
};

/// Timeout for opening a stream, including the attempts at all instances. Origin: it equals the
/// timeout of a request.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of failing instances that are tried if none is up. Origin: a guess.
const MAX_FAILING: usize = 3;
/// Time without any response after which a connection is not used for new streams. The peer may
/// have restarted. Origin: a guess that allows for several round trips between continents.
const STALE_AFTER: Duration = Duration::from_secs(2);
/// Time for which an idle connection is kept for further streams. Origin: HTTP clients usually keep
/// theirs for a minute.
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
    carrier: SetOnce<Result<Arc<Carrier>, Refusal>>,
    /// The time of the first request since the last response, or `None` if there has been none.
    silent_since: Mutex<Option<Instant>>,
    used: Notify,
}

/// An open connection to a service.
#[derive(Debug)]
pub(super) enum Upstream {
    Own(Backend),
    Remote(End),
}

impl Upstream {
    pub(super) async fn join(self, other: End) -> io::Result<()> {
        match self {
            Self::Own(backend) => backend.join(other).await,
            Self::Remote(end) => splice::join([end, other], None).await,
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
    let mut found = candidates(&shared.directory(), service, hosts);
    if found.is_err() {
        let unlisted = shared.directory().unlisted_hosts(service);
        shared.await_admission(&unlisted, |it| candidates(it, service, hosts).is_ok()).await;
        found = candidates(&shared.directory(), service, hosts);
    }
    if found == Err(Refusal::NotMember) {
        shared.log_unlisted_host(service);
    }
    let (ids, are_up) = found?;
    let attempts: Vec<_> = ids.into_iter().map(|host| one(shared, host, service)).collect();
    match timeout(OPEN_TIMEOUT, first_ok(attempts, ATTEMPT_DELAY)).await {
        Ok(Ok(upstream)) => Ok(upstream),
        _ if !are_up => Err(Refusal::Failing),
        Ok(Err(mut refusals)) => Err(refusals.pop().unwrap_or(Refusal::Unreachable)),
        Err(_) => Err(Refusal::Unreachable),
    }
}

/// Returns the hosts to try, in order, and whether their instances are up. If no instance is up,
/// returns failing ones, because a request makes the host repeat its health check.
fn candidates(
    directory: &Directory,
    service: &ServiceName,
    hosts: &[Principal],
) -> Result<(Vec<PublicKey>, bool), Refusal> {
    let (mut ids, are_up): (Vec<_>, _) = match directory.healthy(service, hosts) {
        Ok(healthy) => (healthy.into_iter().map(|(id, _)| id).collect(), true),
        Err(Refusal::Failing) => {
            let failing = directory.live().filter(|host| {
                Offer::find(service, |key| host.tag(key))
                    .is_some_and(|it| it.health == Health::Failing)
                    && directory.identity(host.node_id).is_among(hosts)
            });
            (failing.map(|host| host.node_id).collect(), false)
        }
        Err(refusal) => return Err(refusal),
    };
    ids.shuffle(&mut rand::rng());
    ids.sort_by_cached_key(|id| directory.is_suspected(*id));
    if !are_up {
        ids.truncate(MAX_FAILING);
    }
    Ok((ids, are_up))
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
        first.carrier.wait().await.as_ref().map_err(|refusal| *refusal)?;
        tokio::select! {
            biased;
            Some(result) = first.request(service) => result,
            () = first.until_stale() => {
                link(shared, host)?.request(service).await.ok_or(Refusal::Unreachable)?
            }
        }
    };
    let stream = timeout(OPEN_TIMEOUT, open).await.or(Err(Refusal::Unreachable))??;
    Ok(Upstream::Remote(End::framed(stream, &shared.budget)))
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
    let _ = link.carrier.set(dialled.clone());
    if let Ok(carrier) = dialled {
        let idle = async { while timeout(IDLE_TIMEOUT, link.used.notified()).await.is_ok() {} };
        tokio::select! {
            _ = carrier.connection.closed() => {}
            () = idle => {}
        }
    }
    lock(&shared.dialler.links).retain(|_, it| !Arc::ptr_eq(it, &link));
}

async fn dial(shared: &Arc<Shared>, host: PublicKey) -> Result<Arc<Carrier>, Refusal> {
    let transport = liveness::lasting(carrier::outgoing()).build();
    let options = ConnectOptions::new().with_transport_config(transport);
    let addr = shared.reader.with_relays(host.into());
    let connection = id_client::internals::connect(&shared.endpoint, addr, MEMBER_ALPN, options)
        .await
        .inspect_err(|error| debug!(peer = %host, %error, "cannot dial the host of a service"))
        .map_err(|_| Refusal::Unreachable)?;
    liveness::watch(shared, &connection);
    shared.gate.admit(&connection).await.then(|| Carrier::new(connection)).ok_or(Refusal::NotMember)
}

impl Link {
    /// Requests a stream. Returns `None` if the connection has failed.
    async fn request(&self, service: &ServiceName) -> Option<Result<QuicStream, Refusal>> {
        let carrier = match self.carrier.wait().await {
            Ok(carrier) => carrier,
            Err(refusal) => return Some(Err(*refusal)),
        };
        self.used.notify_one();
        lock(&self.silent_since).get_or_insert_with(Instant::now);
        let exchange = async {
            let mut stream = QuicStream::open(carrier).await?;
            stream.write(&(service, true)).await?;
            let (response, has_frames) = stream.read::<Result<(), Refusal>>().await?;
            *lock(&self.silent_since) = None;
            io::Result::Ok(match response {
                Ok(()) if has_frames => Ok(stream),
                Ok(()) => Err(Refusal::Unreachable),
                Err(refusal) => Err(refusal),
            })
        };
        exchange.await.ok().or_else(|| {
            let code = carrier::close_code(&carrier.connection.close_reason()?)?;
            (code == u64::from(NOT_A_MEMBER)).then_some(Err(Refusal::NotMember))
        })
    }

    fn is_stale(&self) -> bool {
        let is_open = |it: &Arc<Carrier>| it.connection.close_reason().is_none();
        self.carrier.get().is_some_and(|it| !it.as_ref().is_ok_and(is_open))
            || lock(&self.silent_since).is_some_and(|since| since.elapsed() >= STALE_AFTER)
    }

    async fn until_stale(&self) {
        let Ok(carrier) = self.carrier.wait().await else { return };
        while !self.is_stale() {
            let since = *lock(&self.silent_since).get_or_insert_with(Instant::now);
            tokio::select! {
                () = sleep_until(since + STALE_AFTER) => {}
                _ = carrier.connection.closed() => {}
            }
        }
    }
}
