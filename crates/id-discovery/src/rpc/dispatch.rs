//! Reading a request, routing it to its handler, and sending pages.
//!
//! irpc's own reader allocates the length that the caller claims, and closes the connection on an
//! unknown request. This one reads a bounded frame, and responds to undecodable input with an
//! error. The decoded request then goes through the irpc service.

use std::{io, mem, net::IpAddr, sync::Arc, time::Duration};

use id_client::frame::{FrameError, read_frame};
use id_proto::{
    DecodeError, ErrorCode, MetaRequest, MetaResponse, PeersPage,
    iroh_base::PublicKey,
    limits::{MAX_KEYRING_LEN, MAX_REQUEST_LEN},
};
use iroh::endpoint::RecvStream;
use irpc::{
    channel::{SendError, mpsc, oneshot},
    rpc::RemoteService,
};
use tokio::{sync::Semaphore, time::timeout};
use tracing::debug;

use super::{
    callers::{Callers, Stream},
    keyrings::KeyringCall,
    listing::TableQuery,
    networks::Networks,
    watch::watch,
};

/// Timeout for receiving a request. Origin: it allows for a few round trips over a satellite link.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for sending a page. Origin: a page of 64 KiB takes this long at 26 kbit/s.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for serving a whole request, except `Watch`. Origin: a full table takes this long at 2 Mbit/s.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// A request with its response channel.
pub(super) type Message = <MetaRequest as irpc::Service>::Message;

/// Serves the request on one stream.
///
/// `is_fresh` resolves to whether the handshake has completed, which rules out a 0-RTT replay. The
/// caller's `ip` is `None` for a 0-RTT request and for a relayed connection.
pub(super) async fn respond(
    (caller, ip): (PublicKey, Option<IpAddr>),
    networks: Networks,
    callers: Callers,
    (send, mut recv): Stream,
    is_fresh: impl Future<Output = bool>,
    slots: Arc<Semaphore>,
) {
    // The owner of the data directory may send longer requests, because `ChangeSecrets` and
    // `ChangeRoster` may list every member.
    let is_owner = networks.access().list().is_owner(&caller);
    let max_len = if is_owner { MAX_KEYRING_LEN } else { MAX_REQUEST_LEN };
    let request = read_request(&mut recv, max_len).await;
    let is_endless = matches!(request, Ok(MetaRequest::Watch(_)));
    let served = async {
        let request = match request {
            Ok(request) => request,
            Err(error) => return oneshot::Sender::from(send).send(error).await,
        };
        // Discard any data after the request, so that it is not buffered while the request waits.
        let _ = recv.stop(0_u32.into());
        let _slot = slots.acquire().await;
        if !is_replay_safe(&request) && !is_fresh.await {
            return Ok(());
        }
        dispatch((caller, ip), &networks, &callers, request, (send, recv)).await
    };
    match timeout(if is_endless { Duration::MAX } else { RESPONSE_TIMEOUT }, served).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, caller = %caller.fmt_short(), "failed to send a response"),
        Err(_) => debug!(caller = %caller.fmt_short(), "a request timed out"),
    }
}

/// Reads a request of at most `max_len` bytes, or returns the error response to send.
pub(super) async fn read_request(
    recv: &mut RecvStream,
    max_len: usize,
) -> Result<MetaRequest, MetaResponse> {
    let bytes = match timeout(REQUEST_TIMEOUT, read_frame(recv, max_len)).await {
        Ok(Ok(Some(bytes))) => bytes,
        Ok(Ok(None)) => return Err(malformed("the stream has no request")),
        Ok(Err(error @ FrameError::TooLarge { .. })) => {
            return Err(MetaResponse::error(ErrorCode::TooLarge, error));
        }
        Ok(Err(error)) => return Err(malformed(error)),
        Err(_) => return Err(malformed("timed out reading the request")),
    };
    MetaRequest::decode(&bytes).map_err(undecodable)
}

/// Returns the response to a request that cannot be decoded.
pub(super) fn undecodable(error: DecodeError) -> MetaResponse {
    match error {
        DecodeError::UnknownVersion { number } => {
            MetaResponse::error(ErrorCode::Unsupported, format_args!("unknown request {number}"))
        }
        error => malformed(error),
    }
}

/// Returns whether a request may be served from 0-RTT data.
fn is_replay_safe(request: &MetaRequest) -> bool {
    matches!(
        request,
        MetaRequest::Whoami(_)
            | MetaRequest::ListPeers(_)
            | MetaRequest::ListAllPeers(_)
            | MetaRequest::Snapshot(_)
            | MetaRequest::Status(_)
            | MetaRequest::Introducers(_)
            | MetaRequest::Explain(_)
            | MetaRequest::States(_)
            | MetaRequest::Keyring(_)
            | MetaRequest::Authenticate(_)
            | MetaRequest::Tags(_)
            | MetaRequest::Reconcile(_)
    )
}

async fn dispatch(
    (caller, ip): (PublicKey, Option<IpAddr>),
    networks: &Networks,
    callers: &Callers,
    request: MetaRequest,
    (send, recv): Stream,
) -> Result<(), SendError> {
    let proof = request.proof().copied();
    route((caller, ip), networks, callers, proof, request.with_remote_channels(recv, send)).await
}

/// Passes a request to its handler. `proof` is the request's own.
pub(super) async fn route(
    (caller, ip): (PublicKey, Option<IpAddr>),
    networks: &Networks,
    callers: &Callers,
    proof: Option<id_proto::MembershipProof>,
    message: Message,
) -> Result<(), SendError> {
    let node = networks.responder_for(&caller, proof.as_ref());
    let secrets = KeyringCall { networks, callers, caller };
    match (message, node) {
        (Message::Keyring(call), _) => secrets.keyring(&call.inner, call.tx).await,
        (Message::ChangeSecrets(call), _) => secrets.change_secrets(call.inner, call.tx).await,
        (Message::Sync(call), _) => secrets.sync(&call.inner, call.tx).await,
        (Message::Join(call), _) => secrets.join(call.inner, call.tx).await,
        (Message::ChangeRoster(call), _) => secrets.change_roster(&call.inner, call.tx).await,
        (Message::RollCall(call), _) => secrets.roll_call(&call.inner, call.tx).await,
        (Message::Receipt(call), _) => secrets.receipt(&call.inner, call.tx).await,
        (_, None) => Ok(()),
        (Message::Whoami(call), Some(node)) => call.tx.send(node.whoami(caller, proof)).await,
        (Message::Status(call), Some(node)) => call.tx.send(node.status(caller, proof)).await,
        (Message::Authenticate(call), Some(node)) => {
            call.tx.send(node.authenticate(caller, proof)).await
        }
        (Message::Introducers(call), Some(node)) => {
            call.tx.send(node.introducers(caller, proof)).await
        }
        (Message::Explain(call), Some(node)) => {
            call.tx.send(node.explain(caller, callers, &call.inner)).await
        }
        (Message::Beacon(call), Some(node)) => {
            call.tx.send(node.beacon(caller, callers, call.inner)).await
        }
        (Message::Discover(call), Some(node)) => {
            call.tx.send(node.discover(caller, callers, call.inner).await).await
        }
        (Message::ListPeers(call), Some(node)) => {
            let query = TableQuery::new(&node, caller, proof, call.inner.max_entries);
            query.list(callers, &call.tx).await
        }
        (Message::ListAllPeers(call), Some(node)) => {
            TableQuery::new(&node, caller, proof, call.inner.max_entries)
                .list(callers, &call.tx)
                .await
        }
        (Message::Snapshot(call), Some(node)) => {
            node.snapshot(caller, callers, &call.inner, &call.tx).await
        }
        (Message::Watch(call), Some(node)) => {
            // Boxed, so that the futures of all other requests stay small.
            Box::pin(watch((caller, callers), (&node, networks), &call.inner, &call.tx)).await
        }
        (Message::Reconcile(call), Some(node)) => {
            node.reconcile(caller, callers, &call.inner, &call.tx).await
        }
        (Message::States(call), Some(node)) => {
            send_items(&call.tx, node.states(caller, callers, &call.inner)).await
        }
        (Message::Paths(call), Some(node)) => {
            send_items(&call.tx, node.paths((caller, ip), callers, call.inner.proof)).await
        }
        (Message::Routes(call), Some(node)) => {
            send_items(&call.tx, node.report_routes((caller, ip), callers, &call.inner).await).await
        }
        (Message::Tags(call), Some(node)) => {
            node.tags(caller, callers, &call.inner, &call.tx).await
        }
        (Message::Forget(call), Some(node)) => {
            send_items(&call.tx, node.forget(caller, &call.inner).await).await
        }
        #[cfg(feature = "blobs")]
        (message, Some(node)) => node.dispatch_names(caller, callers, message).await,
        #[cfg(not(feature = "blobs"))]
        (message, Some(_)) => message.refuse(super::handlers::no_blobs()).await,
    }
}

/// Sends `items` in as few pages as possible, or else the error response.
pub(super) async fn send_items(
    pages: &mpsc::Sender<MetaResponse>,
    items: Result<impl IntoIterator<Item = Vec<u8>>, MetaResponse>,
) -> Result<(), SendError> {
    match items {
        Ok(items) => {
            let last = send_full_pages(pages, items).await?;
            send_page(pages, MetaResponse::Peers(last)).await
        }
        Err(error) => pages.send(error).await,
    }
}

/// Sends `items` as a part of a response that continues.
pub(super) async fn send_partial(
    pages: &mpsc::Sender<MetaResponse>,
    items: impl IntoIterator<Item = Vec<u8>>,
) -> Result<(), SendError> {
    let mut page = send_full_pages(pages, items).await?;
    // Only the last page may be empty.
    if page.items().next().is_none() {
        return Ok(());
    }
    page.more = true;
    send_page(pages, MetaResponse::Peers(page)).await
}

/// Sends the pages that `items` fill, and returns the last one unsent.
async fn send_full_pages(
    pages: &mpsc::Sender<MetaResponse>,
    items: impl IntoIterator<Item = Vec<u8>>,
) -> Result<PeersPage, SendError> {
    let mut page = PeersPage::default();
    for item in items {
        if !page.push(&item) {
            page.more = true;
            send_page(pages, MetaResponse::Peers(mem::take(&mut page))).await?;
            let fits = page.push(&item);
            debug_assert!(fits, "an empty page has room for any item");
        }
    }
    Ok(page)
}

pub(super) async fn send_page(
    pages: &mpsc::Sender<MetaResponse>,
    page: MetaResponse,
) -> Result<(), SendError> {
    let sent = timeout(PAGE_TIMEOUT, pages.send(page)).await;
    sent.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
}

pub(super) fn malformed(reason: impl std::fmt::Display) -> MetaResponse {
    MetaResponse::error(ErrorCode::Malformed, reason)
}
