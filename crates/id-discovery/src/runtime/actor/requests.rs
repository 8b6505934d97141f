//! Probes and syncs. Each request runs in its own task.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use futures::StreamExt;
use id_client::{AskError, Client, FailKind, Route, Session, Whoami};
use id_proto::{
    UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::{
    Endpoint,
    endpoint::{TransportAddrInfo, TransportAddrUsage},
};
use tokio::sync::{mpsc, oneshot};
use tracing::info;

use super::SyncPage;
use crate::{
    core::membership::SyncEnd,
    net::{Access, address_book::socket_of},
};

/// Maximum number of entries per sync. Origin: the default table size.
const MAX_SYNC_ENTRIES: u32 = 65_536;

/// The result of a probe or sync task.
#[derive(Debug)]
pub(crate) enum Outcome {
    Probed {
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
}

/// Checks that a peer is alive, and fetches its latest announcement.
pub(super) async fn probe(
    client: Client,
    endpoint: Endpoint,
    addr: EndpointAddr,
    access: Access,
) -> Outcome {
    let peer = addr.id;
    let pong = tokio::select! {
        biased;
        () = access.revoked(peer) => Err(FailKind::Lost),
        pong = client.ping(addr) => pong.map_err(|error| error.kind),
    };
    let route = pong.as_ref().ok().map(|pong| pong.route);
    let from = if route.is_some() { active_addr(&endpoint, peer).await } else { None };
    let answer = pong.and_then(|pong| own_announcement(pong.whoami));
    Outcome::Probed { peer, route, from, answer }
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

/// Fetches a peer's table.
pub(super) async fn sync(
    client: Client,
    peer: PublicKey,
    page_sender: mpsc::Sender<SyncPage>,
    access: Access,
) -> Outcome {
    let synced = tokio::select! {
        biased;
        () = access.revoked(peer) => Err(AskError::new(FailKind::Lost, "denied meanwhile")),
        synced = fetch(client, peer, page_sender) => synced,
    };
    if let Err(error) = &synced {
        info!(peer = %peer.fmt_short(), %error, "a sync failed");
    }
    let route = synced.as_ref().ok().copied();
    let end = synced.map_or_else(|error| end_of(error.kind), |_| SyncEnd::Complete);
    Outcome::Synced { peer, route, end }
}

/// Maps a failure to whether the peer is worth another sync.
fn end_of(failure: FailKind) -> SyncEnd {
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
    peer: PublicKey,
    page_sender: mpsc::Sender<SyncPage>,
) -> Result<Route, AskError> {
    let session: Session = client.connect(peer.into()).await?;
    let mut pages = std::pin::pin!(session.list_peers(MAX_SYNC_ENTRIES));
    while let Some(page) = pages.next().await {
        let (wants_more, goes_on) = oneshot::channel();
        let sent = page_sender.send(SyncPage { by: peer, page: page?, wants_more }).await;
        // Stop if the actor has ended or wants no more pages.
        if sent.is_err() || goes_on.await != Ok(true) {
            break;
        }
    }
    Ok(session.route())
}
