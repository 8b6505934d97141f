//! Probes, syncs, beacons and requests for tags. Each request runs in its own task.

#[cfg(test)]
mod tests;

use std::{net::SocketAddr, pin::pin, time::Duration};

use futures::{StreamExt, future::join};
use id_client::{
    AskError, Client, FailKind, Route, Session, Whoami, default_route, internals::with_head_start,
};
use id_core::{
    membership::{BeaconResult, SyncEnd, TagRequest},
    overlay::Input,
    reconcile::{Item, Reconciler, Request},
};
use id_proto::{
    NetworkTag, SignedAnnouncement, UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::{
    Endpoint,
    endpoint::{TransportAddrInfo, TransportAddrUsage},
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::SyncPage;
use crate::{
    net::{Access, Context, address_book::socket_of},
    rpc::MAX_SYNC_ENTRIES,
};

/// Timeout for the dial and for each page of a request for tags. Origin: it covers the time that
/// the source may wait for missing tags, and a few round trips. After a timeout, other sources are
/// tried.
const TAGS_STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a whole request for tags. Origin: a full batch takes this long at 120 kbit/s.
const TAGS_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the dial and for the response of a beacon. Origin: a standby outlasts five peers that
/// do not respond.
const BEACON_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a request's task.
#[derive(Debug)]
pub(crate) enum Outcome {
    Probed {
        /// The secret that was tried last.
        tag: NetworkTag,
        peer: PublicKey,
        route: Option<Route>,
        /// The address from which the peer responded.
        from: Option<SocketAddr>,
        answer: Result<UnverifiedAnnouncement, FailKind>,
    },
    Synced {
        peer: PublicKey,
        route: Option<Route>,
        end: SyncEnd,
    },
    /// The task has sent its results as inputs.
    Reported,
}

/// Checks that a peer is alive, and fetches its latest announcement under the first of `secrets`
/// that the peer accepts. If `can_wait` is set, the direct path is tried first, to keep load off
/// the hubs.
pub(super) async fn probe(
    secrets: Vec<(Client, Context)>,
    addr: EndpointAddr,
    can_wait: bool,
) -> Outcome {
    let (addr, mut outcome) = (default_route::select(addr), Outcome::Reported);
    for (client, context) in secrets {
        outcome = probe_with(client, context, addr.clone(), can_wait).await;
        if !matches!(outcome, Outcome::Probed { answer: Err(FailKind::NotMember), .. }) {
            break;
        }
    }
    outcome
}

async fn probe_with(
    client: Client,
    context: Context,
    addr: EndpointAddr,
    can_wait: bool,
) -> Outcome {
    let (peer, ping) = (addr.id, pin!(client.ping(addr.clone())));
    let ping = async {
        if can_wait { with_head_start(&context.endpoint, &addr, ping).await } else { ping.await }
    };
    let pong = tokio::select! {
        biased;
        () = context.access.revoked(peer) => Err(FailKind::Lost),
        pong = ping => pong.map_err(|error| error.kind),
    };
    let route = pong.as_ref().ok().map(|pong| pong.route);
    let from = if route.is_some() { active_addr(&context.endpoint, peer).await } else { None };
    let answer = match pong.and_then(|pong| own_announcement(pong.whoami)) {
        // Any host can sign an announcement with the network's tag, so the peer must also pass
        // admission.
        Ok(own) => Box::pin(context.admit(peer)).await.map(|()| own),
        failed => failed,
    };
    Outcome::Probed { tag: context.network.tag(), peer, route, from, answer }
}

/// Returns the direct address by which the endpoint currently reaches a peer.
async fn active_addr(endpoint: &Endpoint, peer: PublicKey) -> Option<SocketAddr> {
    let info = endpoint.remote_info(peer).await?;
    let used = info.addrs().filter(|it| matches!(it.usage(), TransportAddrUsage::Active));
    used.map(TransportAddrInfo::addr).find_map(socket_of)
}

/// Extracts the announcement from a response. Admission validates it like any other.
fn own_announcement(whoami: Whoami) -> Result<UnverifiedAnnouncement, FailKind> {
    let own = whoami.about.ok_or(FailKind::NotMember)?.announcement;
    UnverifiedAnnouncement::decode(own.bytes()).map_err(|_| FailKind::Protocol)
}

/// Runs [`sync`] under the first of the served `secrets` for which `peer` passes admission.
pub(super) async fn sync_if_admitted(
    secrets: Vec<Context>,
    peer: PublicKey,
    reconciler: Reconciler,
    page_sender: mpsc::Sender<SyncPage>,
) -> Outcome {
    match Box::pin(shared_secrets(secrets, peer)).await {
        Ok((Context { endpoint, network, access, .. }, proved)) => {
            let client = Client::new(endpoint).with_network(network);
            Box::pin(sync(client, (proved, access), peer, reconciler, page_sender)).await
        }
        Err(kind) => Outcome::Synced { peer, route: None, end: classify_failure(kind) },
    }
}

/// Returns the first of `secrets` for which `peer` passes admission. Also returns its tag, followed
/// by those of the further secrets that the peer proves.
async fn shared_secrets(
    secrets: Vec<Context>,
    peer: PublicKey,
) -> Result<(Context, Vec<NetworkTag>), FailKind> {
    let first = Context::choose(secrets.clone(), peer).await?;
    let mut proved = vec![first.network.tag()];
    let further = first.view.borrow().rules().further_for_sync(proved[0], &peer);
    for secret in secrets.iter().filter(|it| further.contains(&it.network.tag())) {
        match secret.prove(peer).await {
            Ok(()) => proved.push(secret.network.tag()),
            Err(FailKind::NotMember) => {}
            Err(kind) => return Err(kind),
        }
    }
    Ok((first, proved))
}

/// Fetches the entries in which a peer's table differs.
async fn sync(
    client: Client,
    (proved, access): (Vec<NetworkTag>, Access),
    peer: PublicKey,
    reconciler: Reconciler,
    page_sender: mpsc::Sender<SyncPage>,
) -> Outcome {
    let synced = tokio::select! {
        biased;
        () = access.revoked(peer) => Err(AskError::new(FailKind::Lost, "denied meanwhile")),
        synced = fetch(client, proved, peer, reconciler, page_sender) => synced,
    };
    if let Err(error) = &synced {
        info!(peer = %peer.fmt_short(), %error, "a sync failed");
    }
    let route = synced.as_ref().ok().copied();
    let end = synced.map_or_else(|error| classify_failure(error.kind), |_| SyncEnd::Complete);
    Outcome::Synced { peer, route, end }
}

/// Requests tag sets, and sends each page and the end to the actor.
pub(super) async fn fetch_tags(
    client: Client,
    TagRequest { id, source, wanted, wait }: TagRequest,
    inputs: mpsc::Sender<Input<'static>>,
    access: Access,
) -> Outcome {
    let pages = client.with_timeout(TAGS_STEP_TIMEOUT).tag_sets(source.into(), wanted, wait);
    let forwarded = async {
        let mut pages = std::pin::pin!(pages);
        while let Some(sets) = pages.next().await {
            // An error means that the actor has ended.
            let _ = inputs.send(Input::TagSets(id, sets?)).await;
        }
        Ok(())
    };
    let fetched = tokio::select! {
        biased;
        () = access.revoked(source) => Err(AskError::new(FailKind::Lost, "denied meanwhile")),
        fetched = timeout(TAGS_TIMEOUT, forwarded) => {
            fetched.unwrap_or_else(|error| Err(AskError::new(FailKind::Timeout, error)))
        }
    };
    if let Err(error) = &fetched {
        debug!(peer = %source.fmt_short(), %error, "a request for tags failed");
    }
    let end = fetched.map_or_else(|error| classify_failure(error.kind), |()| SyncEnd::Complete);
    let _ = inputs.send(Input::TagRequestEnded(id, end)).await;
    Outcome::Reported
}

/// Sends a beacon, and reports to the actor what the peer lists under this node's id.
pub(super) async fn send_beacon(
    client: Client,
    addr: EndpointAddr,
    beacon: SignedAnnouncement,
    inputs: mpsc::Sender<Input<'static>>,
) -> Outcome {
    let (peer, client) = (addr.id, client.with_timeout(BEACON_TIMEOUT));
    let response = async {
        let session = client.connect(default_route::select(addr)).await?;
        // A lost beacon only delays the other node's report.
        join(session.beacon(&beacon), session.explain(beacon.node_id)).await.1
    };
    let result = match response.await {
        // A peer that has lost its only neighbour keeps the entry, and makes no tombstone.
        Ok(it) if !it.is_listed && (it.departed.is_some() || it.entry.is_some()) => {
            BeaconResult::Removed
        }
        Ok(it) if it.is_listed => it.entry.map_or(BeaconResult::Unknown, |entry| {
            UnverifiedAnnouncement::decode(entry.announcement.bytes())
                .map_or(BeaconResult::Unknown, |it| BeaconResult::Listed(it.into(), entry.age))
        }),
        Ok(_) => BeaconResult::Unknown,
        Err(error) => {
            debug!(peer = %peer.fmt_short(), %error, "a beacon failed");
            BeaconResult::Unknown
        }
    };
    let _ = inputs.send(Input::BeaconSent { peer, result }).await;
    Outcome::Reported
}

/// Classifies a failure by whether another request to the same peer could succeed.
fn classify_failure(failure: FailKind) -> SyncEnd {
    match failure {
        FailKind::Refused
        | FailKind::Unsupported
        | FailKind::NotMember
        | FailKind::Protocol
        | FailKind::TooLarge => SyncEnd::NoSource,
        _ => SyncEnd::Failed,
    }
}

/// Streams the peer's pages to the actor, and returns the route.
async fn fetch(
    client: Client,
    proved: Vec<NetworkTag>,
    peer: PublicKey,
    mut reconciler: Reconciler,
    page_sender: mpsc::Sender<SyncPage>,
) -> Result<Route, AskError> {
    let session: Session = client.connect(peer.into()).await?;
    // The queries of one sync return each entry at most once, so one limit covers all of them.
    let mut n_left = MAX_SYNC_ENTRIES;
    while let Some(request) = reconciler.next_request() {
        let mut pages = match &request {
            Request::Table => session.list_peers(MAX_SYNC_ENTRIES).boxed(),
            Request::Ranges(query) => {
                session.reconcile(query, query.compare.len() as u32 + n_left).boxed()
            }
        };
        while let Some(page) = pages.next().await {
            let page = page?;
            let (mut matching, mut entries) = (Vec::new(), Vec::new());
            for item in page.items().filter_map(Result::ok) {
                match reconciler.on_item(item) {
                    Item::Summary(ranges) => matching.extend(ranges),
                    Item::Entry => entries.push(item.to_vec()),
                }
            }
            n_left = n_left.saturating_sub(entries.len() as u32);
            let (wants_more, goes_on) = oneshot::channel();
            let _ = page_sender
                .send(SyncPage { proved: proved.clone(), by: peer, matching, entries, wants_more })
                .await;
            // Stop if the actor has ended or wants no more pages.
            let Ok(Some(rest)) = goes_on.await else { return Ok(session.route()) };
            if page.more && !rest.is_zero() {
                sleep(rest).await;
            }
        }
    }
    Ok(session.route())
}
