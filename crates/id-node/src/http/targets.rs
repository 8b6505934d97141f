//! `/targets`: Prometheus HTTP service discovery for a private network.
//!
//! A node that serves metrics to other machines announces its port in a tag. An announcement only
//! suggests addresses: one is listed after the peer has responded there, so that an announcement
//! cannot direct Prometheus to a third party.

mod book;
mod listener;
mod probe;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use id_discovery::{
    DataDir,
    daemon::{Roster, membership::View, stated},
};
use id_proto::{PeerState, SignedAnnouncement};
use serde::Serialize;
use tokio::{
    sync::{Semaphore, oneshot},
    task::{JoinSet, spawn_blocking},
    time::timeout,
};
use tracing::warn;

pub(super) use self::probe::ID_HEADER;
use self::{
    book::{Book, Check},
    listener::Listener,
    probe::Prober,
};
use super::{ServerState, documents::respond};

/// Maximum number of peers checked at once. Origin: each takes up to ten sockets.
const MAX_CHECKS: usize = 16;
/// How long a request waits for the checks of new and changed peers. Origin: a LAN takes
/// milliseconds; later results reach Prometheus with its next request.
const CHECK_WAIT: Duration = Duration::from_secs(2);
/// How long a request waits for the node's first table. Origin: a join takes a few round trips.
const TABLE_WAIT: Duration = Duration::from_secs(3);

/// A target group in Prometheus' format.
#[derive(Debug, Serialize)]
struct Target {
    targets: [String; 1],
    labels: BTreeMap<String, String>,
}

/// The scrape addresses of peers, and the tasks that check them.
#[derive(Debug)]
pub(super) struct Targets {
    shared: Arc<Shared>,
    /// Checks outlive their request, which Prometheus cancels after its refresh interval.
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug)]
struct Shared {
    book: Mutex<Book>,
    checks: Semaphore,
    /// Locked during a save, so that an older state cannot overwrite a newer one.
    data_dir: Mutex<Option<Arc<DataDir>>>,
}

impl Targets {
    /// Starts with the addresses that an earlier run has saved in `data_dir`.
    pub(super) fn new(data_dir: Option<Arc<DataDir>>) -> Self {
        let book = Book::new(data_dir.iter().flat_map(|dir| dir.load_targets()));
        let shared = Shared {
            book: Mutex::new(book),
            checks: Semaphore::new(MAX_CHECKS),
            data_dir: Mutex::new(data_dir),
        };
        Self { shared: Arc::new(shared), tasks: Mutex::default() }
    }

    /// Starts the checks that are due, and waits briefly for the urgent ones.
    async fn refresh(&self, node: &ServerState) {
        let responder = node.responder();
        let (view, now) = (responder.view.borrow().clone(), responder.clock.now().mono);
        let due = {
            let mut book = lock(&self.shared.book);
            let peers = peers(&view, responder.roster().as_ref(), now);
            book.retain(peers.iter().map(|(it, _)| it.node_id), now);
            let live = peers.iter().filter(|(_, state)| state.is_present());
            live.filter_map(|(it, _)| book.begin_check(it.node_id, Listener::of(it)?, now))
                .collect::<Vec<_>>()
        };
        let prober = Arc::new(Prober::new(node.endpoint.clone(), &responder));
        let (urgent, routine) = due.into_iter().partition(|check| check.is_urgent);
        let done = self.spawn(urgent, prober.clone());
        drop(self.spawn(routine, prober));
        let _ = timeout(CHECK_WAIT, done).await;
    }

    /// Runs `checks` in the background. The receiver completes once their results are saved.
    fn spawn(&self, checks: Vec<Check>, prober: Arc<Prober>) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        let shared = self.shared.clone();
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let run = |check| shared.check(check, &prober);
            stream::iter(checks).for_each_concurrent(MAX_CHECKS, run).await;
            let _ = spawn_blocking(move || shared.save()).await;
            let _ = done.send(());
        });
        receiver
    }
}

impl Shared {
    async fn check(&self, check: Check, prober: &Prober) {
        let _permit = self.checks.acquire().await;
        let found = prober.locate(&check).await;
        if lock(&self.book).end_check(check.peer, found) {
            warn!(
                event = "target_unconfirmed",
                peer = %check.peer,
                port = check.listener.port,
                "/targets omits a peer whose HTTP port is unreachable from this node"
            );
        }
    }

    fn save(&self) {
        let data_dir = lock(&self.data_dir);
        let changed = lock(&self.book).take_changed();
        if let Some((dir, addrs)) = data_dir.as_ref().zip(changed)
            && let Err(error) = dir.save_targets(&addrs)
        {
            warn!(%error, "cannot save the targets: a restart will forget those of lost peers");
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) async fn targets(State(node): State<Arc<ServerState>>) -> Response {
    if !node.responder().network.is_private() {
        let why = "/targets requires a private network: anyone can join this one\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    // Respond with an error instead of a partial list, because Prometheus then keeps its previous
    // targets. The list has the missing peers too, so it need not wait for any of them.
    if !node.responder().is_ready_within(TABLE_WAIT, |_| false).await {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node's table is still filling\n")
            .into_response();
    }
    node.targets.refresh(&node).await;
    respond(&node, "application/json", |node| {
        serde_json::to_vec(&all(node)).expect("plain fields encode")
    })
    .await
}

/// Returns this node, the live peers, and the missing ones, which Prometheus should report as down.
/// Peers that left, or were replaced or revoked, are omitted, and so are lost ephemeral members.
fn peers(
    view: &View,
    roster: Option<&Roster>,
    now: Duration,
) -> Vec<(SignedAnnouncement, PeerState)> {
    // Skip peers whose large tags are still being fetched. Labels that appear later would start a
    // second time series.
    let live = view.visible().map(|entry| &entry.announcement).chain([&view.own]);
    let live = live.map(|it| (it.clone(), PeerState::Here));
    let undecided: BTreeSet<_> = view.undecided(now).collect();
    let missing = stated(view, now).filter(|it| it.state.is_missing()).filter_map(|it| {
        let peer = it.entry.announcement;
        let state =
            if undecided.contains(&peer.node_id) { PeerState::OutOfReach } else { it.state };
        let churn = roster.and_then(|it| it.churn(&peer.node_id, peer.name.as_deref(), state));
        churn.is_none().then_some((peer, state))
    });
    let awaited = view.awaited().map(|it| (it.clone(), PeerState::OutOfReach));
    live.chain(missing).chain(awaited).collect()
}

fn all(node: &ServerState) -> Vec<Target> {
    let responder = node.responder();
    let view = responder.view.borrow().clone();
    let peers = peers(&view, responder.roster().as_ref(), responder.clock.now().mono);
    let book = lock(&node.targets.shared.book);
    peers.iter().filter_map(|(it, state)| target(it, book.addr(&it.node_id), *state)).collect()
}

fn target(
    announcement: &SignedAnnouncement,
    addr: Option<SocketAddr>,
    state: PeerState,
) -> Option<Target> {
    let port = Listener::of(announcement)?.port;
    let node_id = announcement.node_id.to_string();
    let addr = match addr {
        Some(addr) => addr.to_string(),
        // A `.invalid` name never resolves (RFC 6761), so Prometheus reports the peer as down
        // without scraping any host.
        None if state == PeerState::Lost => format!("{}.invalid:{port}", &node_id[..10]),
        None => return None,
    };
    let tags = announcement.tags().into_iter();
    let tags = tags.map(|(key, value)| (format!("tag_{}", label(key)), value.to_owned()));
    let name = announcement.name.clone().unwrap_or_else(|| node_id[..10].to_owned());
    let (agent, state) = (announcement.agent.clone(), state.as_str().to_owned());
    let known = [("name", name), ("node_id", node_id), ("agent", agent), ("state", state)];
    let labels = known.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(tags);
    Some(Target {
        targets: [addr],
        labels: labels.map(|(key, value)| (format!("__meta_id_{key}"), value)).collect(),
    })
}

/// Converts a tag key to a label name. One invalid name makes Prometheus drop the whole list.
fn label(key: &str) -> String {
    key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_keys_become_valid_labels() {
        assert_eq!(label("app.kubernetes.io/name"), "app_kubernetes_io_name");
        assert_eq!(label("a:b-c"), "a_b_c");
    }
}
