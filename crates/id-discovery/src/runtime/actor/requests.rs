//! Questions to peers, each in a task of its own: probes and syncs.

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
    net::{access::Access, address_book::socket_of},
};

/// Most entries of one sync. Origin: the default table.
const MAX_SYNC_ENTRIES: u32 = 65_536;

/// How a task that an effect started has ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    Probed {
        peer: PublicKey,
        route: Option<Route>,
        /// From which address it answered.
        from: Option<SocketAddr>,
        answer: Result<UnverifiedAnnouncement, FailKind>,
    },
    Synced {
        peer: PublicKey,
        route: Option<Route>,
        end: SyncEnd,
    },
}

/// Finds out whether a peer is alive, and fetches its newest announcement on the way.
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
    let from = if route.is_some() { place_of(&endpoint, peer).await } else { None };
    let answer = pong.and_then(|pong| own_announcement(pong.whoami));
    Outcome::Probed { peer, route, from, answer }
}

/// The address by which the endpoint has just reached a peer.
async fn place_of(endpoint: &Endpoint, peer: PublicKey) -> Option<SocketAddr> {
    let info = endpoint.remote_info(peer).await?;
    let used = info.addrs().filter(|it| matches!(it.usage(), TransportAddrUsage::Active));
    used.map(TransportAddrInfo::addr).find_map(socket_of)
}

/// The announcement with which a peer answers. The gate checks it like any other.
fn own_announcement(whoami: Whoami) -> Result<UnverifiedAnnouncement, FailKind> {
    let own = whoami.about.ok_or(FailKind::NotMember)?.announcement;
    UnverifiedAnnouncement::decode(own.bytes()).map_err(|_| FailKind::Protocol)
}

/// Fetches a peer's table.
pub(super) async fn sync(
    client: Client,
    peer: PublicKey,
    told: mpsc::Sender<SyncPage>,
    access: Access,
) -> Outcome {
    let synced = tokio::select! {
        biased;
        () = access.revoked(peer) => Err(AskError::new(FailKind::Lost, "denied meanwhile")),
        synced = fetch(client, peer, told) => synced,
    };
    if let Err(error) = &synced {
        info!(peer = %peer.fmt_short(), %error, "a sync failed");
    }
    let route = synced.as_ref().ok().copied();
    let end = synced.map_or_else(|error| end_of(error.kind), |_| SyncEnd::Complete);
    Outcome::Synced { peer, route, end }
}

/// Whether the peer may have a table for us another time.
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

/// Hands over what the peer tells, and returns how it was reached.
async fn fetch(
    client: Client,
    peer: PublicKey,
    told: mpsc::Sender<SyncPage>,
) -> Result<Route, AskError> {
    let session: Session = client.connect(peer.into()).await?;
    let mut pages = std::pin::pin!(session.list_peers(MAX_SYNC_ENTRIES));
    while let Some(page) = pages.next().await {
        let (go_on, goes_on) = oneshot::channel();
        let sent = told.send(SyncPage { by: peer, page: page?, go_on }).await;
        // If the actor is gone, so is the question.
        if sent.is_err() || goes_on.await != Ok(true) {
            break;
        }
    }
    Ok(session.route())
}
