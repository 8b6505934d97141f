//! Queries to the local node and to peers.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use futures::{StreamExt, TryStreamExt, future::join_all};
use id_client::{
    AskError, FailKind, PathKind, Session, Whoami,
    id_proto::{
        Network,
        iroh_base::{EndpointAddr, PublicKey},
    },
};
use id_discovery::daemon::{data_dir::RuntimeFile, resolve_seed};
use tokio::time::{sleep, timeout};

use super::{AsNode, DoctorRun, within};
use crate::doctor::facts::{
    Announced, Answer, Failure, Instance, NetworkMatch, Own, OwnStatus, Peer, Why,
};

/// Timeout per peer. Origin: two dial attempts, each with QUIC's first retransmissions.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of discovered peers to query. Origin: a guess; enough for a median.
const MAX_FOUND: usize = 8;
/// How long a relayed path may take to become direct. Origin: a few round trips.
const DIRECT_TIME: Duration = Duration::from_secs(2);
/// Polling interval for local state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Queries the local node's status.
pub(super) async fn own(
    doctor: &DoctorRun,
    instance: &Instance,
    runtime: Option<&RuntimeFile>,
) -> Own {
    let tag = doctor.settings.network.tag().to_string();
    match (instance, runtime) {
        (_, Some(runtime)) if runtime.network_tag != tag => Own::OtherNetwork,
        (Instance::Node { .. }, Some(runtime)) => match status(doctor, runtime).await {
            Ok(status) => Own::Answers(Box::new(status)),
            Err(AskError { kind, message }) => Own::Fails { kind, message },
        },
        _ => Own::NotRunning,
    }
}

async fn status(doctor: &DoctorRun, runtime: &RuntimeFile) -> Result<OwnStatus, AskError> {
    let session = doctor.client.connect(runtime.endpoint_addr()).await?;
    let whoami = session.whoami().await?;
    let mut report = session.status().await?;
    Ok(OwnStatus {
        standing: id_discovery::Standing::take_from(&mut report.channels),
        node_id: runtime.node_id,
        versions: whoami.protocol_versions,
        agent: whoami.about.map(|about| about.agent),
        uptime_secs: report.uptime_secs,
        table_size: report.table_size,
        neighbours: report.neighbours.into_iter().collect(),
        channels: report.channels.into_iter().collect(),
        counters: report.counters.into_iter().collect(),
    })
}

/// Queries the peers given on the command line, and the bootstrap peers.
pub(super) async fn configured(doctor: &DoctorRun) -> Vec<Peer> {
    let named: BTreeSet<PublicKey> = doctor.named.iter().map(|peer| peer.id).collect();
    let bootstrap = doctor.settings.bootstrap.iter().filter(|peer| !named.contains(&peer.id));
    let named = doctor.named.iter().map(|peer| (peer, Why::Named));
    let all = named.chain(bootstrap.map(|peer| (peer, Why::Bootstrap)));
    join_all(all.map(|(peer, why)| ask(doctor, peer.clone(), why))).await
}

/// Queries the named and the bootstrap peers that are given by host. An error names a host at which
/// no node responds.
pub(super) async fn seeds(doctor: &DoctorRun) -> Vec<Result<Peer, (Why, String)>> {
    let hosts = doctor.settings.node_config().hosts();
    // Any node will do here: the step `membership` reports a wrong secret.
    let network = Network::public();
    let named = doctor.named_hosts.iter().map(|it| (it, Why::Named));
    let all = named.chain(hosts.seeds.iter().map(|it| (it, Why::Bootstrap)));
    let queries = all.map(async |(seed, why)| {
        let mut seed = seed.clone();
        if let (Why::Bootstrap, None, Some(port)) = (why, seed.host.port(), hosts.default_port) {
            seed.host = format!("{}:{port}", seed.host).parse().unwrap_or(seed.host);
        }
        let peer = timeout(PEER_TIMEOUT, resolve_seed(&doctor.endpoint, &network, &seed)).await;
        match peer.unwrap_or_else(|_| Err("no response".to_owned())) {
            Ok(peer) => Ok(ask(doctor, peer, why).await),
            Err(error) => Err((why, format!("{} ({error})", seed.host))),
        }
    });
    join_all(queries).await
}

/// Queries a sample of the discovered peers, except those that [`configured`] covers.
pub(super) async fn found(
    doctor: &DoctorRun,
    own: Option<PublicKey>,
    found: Vec<EndpointAddr>,
) -> Vec<Peer> {
    let configured: BTreeSet<PublicKey> =
        doctor.named.iter().chain(&doctor.settings.bootstrap).map(|peer| peer.id).collect();
    let is_new = |peer: &EndpointAddr| !configured.contains(&peer.id) && Some(peer.id) != own;
    let some: Vec<_> = found.into_iter().filter(is_new).take(MAX_FOUND).collect();
    if some.is_empty() {
        return Vec::new();
    }
    let asked = join_all(
        some.into_iter()
            .map(|peer| ask(doctor, id_client::default_route::select(peer), Why::Found)),
    );
    within("found peers", asked).await.unwrap_or_default()
}

/// Returns a sample of the local node's peers.
pub(super) async fn known_to_node(doctor: &DoctorRun) -> Vec<EndpointAddr> {
    let Some(dir) = &doctor.settings.data_dir else {
        return Vec::new();
    };
    let Ok(Some(runtime)) = RuntimeFile::read(dir) else {
        return Vec::new();
    };
    let Ok(session) = doctor.client.connect(runtime.endpoint_addr()).await else {
        return Vec::new();
    };
    session.note_paths().await;
    let entries = doctor.client.list_peers_over(&session, id_client::MAX_ENTRIES);
    let peers = entries.map_ok(|entry| entry.announcement.endpoint_addr());
    let dialable = peers.filter_map(async |peer| peer.ok().filter(|peer| !peer.is_empty()));
    // One extra, because the node lists itself.
    dialable.take(MAX_FOUND + 1).collect().await
}

async fn ask(doctor: &DoctorRun, peer: EndpointAddr, why: Why) -> Peer {
    let node_id = peer.id;
    let is_here = peer.relay_urls().next().is_none()
        && peer.ip_addrs().next().is_some()
        && peer.ip_addrs().all(|addr| addr.ip().is_loopback());
    let (outcome, refuses_node) =
        tokio::join!(answer(doctor, peer.clone()), refuses_node(doctor, peer));
    let outcome = outcome.map_err(|AskError { kind, message }| Failure { kind, message });
    let is_admitted = doctor.settings.access.admits(&node_id);
    Peer { node_id, why, is_here, is_admitted, refuses_node, outcome }
}

/// Returns whether a peer refuses the node's own identity. Neighbours aren't tested.
async fn refuses_node(doctor: &DoctorRun, peer: EndpointAddr) -> Option<bool> {
    let AsNode { client, neighbours, .. } = doctor.as_node.get()?;
    if neighbours.contains(&peer.id) {
        return None;
    }
    let asked = async { client.connect(peer).await?.whoami().await };
    match asked.await {
        Ok(_) => Some(false),
        Err(error) if error.kind == FailKind::Refused => Some(true),
        Err(_) => None,
    }
}

async fn answer(doctor: &DoctorRun, peer: EndpointAddr) -> Result<Answer, AskError> {
    let session = doctor.client.connect(peer).await?;
    let whoami = session.whoami().await?;
    let asked_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(Answer {
        standing: standing(doctor, &whoami),
        announced: whoami.about.as_ref().map(|about| Announced {
            timestamp_secs: about.announcement.timestamp_secs,
            interval_secs: about.announcement.interval_secs,
        }),
        versions: whoami.protocol_versions,
        agent: whoami.about.map(|about| about.agent),
        path: path(&session).await,
        asked_at,
    })
}

fn standing(doctor: &DoctorRun, whoami: &Whoami) -> NetworkMatch {
    match &whoami.about {
        None => NetworkMatch::Stranger,
        Some(about) if about.network_tag != doctor.settings.network.tag() => {
            NetworkMatch::Elsewhere(about.network_tag.to_string())
        }
        Some(_) => NetworkMatch::Member,
    }
}

/// Returns the path type, after allowing time for hole punching.
async fn path(session: &Session) -> PathKind {
    let started = Instant::now();
    loop {
        let path = session.route().path;
        if path == PathKind::Direct || started.elapsed() > DIRECT_TIME {
            return path;
        }
        sleep(POLL_INTERVAL).await;
    }
}
