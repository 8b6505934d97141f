//! Handlers for `Keyring` and `ChangeSecrets`, which concern all networks of the node.

use std::{iter, time::Instant};

use id_proto::{
    ChangeSecretsRequest, ErrorCode, KeyringRequest, RpcResponse, SignedKeyring,
    iroh_base::PublicKey, limits::MAX_RESPONSE_LEN,
};
use irpc::channel::{SendError, mpsc};

use super::{
    callers::Callers,
    dispatch::{malformed, send_items},
    handlers::not_a_member,
};
use crate::rpc::{KeyringResponse, networks::Networks};

/// Longest chunk of a keyring, in bytes. Origin: fits into a page with its overhead.
const MAX_PART: usize = MAX_RESPONSE_LEN - 64;

/// Sends the keyring to the owner of the data directory, or to an authorized member.
pub(super) async fn keyring(
    networks: &Networks,
    caller: PublicKey,
    callers: &Callers,
    request: &KeyringRequest,
    pages: mpsc::Sender<RpcResponse>,
) -> Result<(), SendError> {
    let Some(secrets) = networks.secrets() else { return pages.send(unsupported()).await };
    let is_owner = networks.access().list().is_owner(&caller);
    if !is_owner && !callers.charge_list(caller, Instant::now()) {
        let why = "rate limit exceeded: at most one keyring request a second";
        return pages.send(RpcResponse::error(ErrorCode::Busy, why)).await;
    }
    match if is_owner { Ok(secrets.for_owner()) } else { secrets.for_member(&caller, request) } {
        Ok(response) => send(&pages, &response).await,
        Err(_) => pages.send(not_a_member()).await,
    }
}

/// Changes the secrets, if the caller owns the data directory.
pub(super) async fn change_secrets(
    networks: &Networks,
    caller: PublicKey,
    request: ChangeSecretsRequest,
    pages: mpsc::Sender<RpcResponse>,
) -> Result<(), SendError> {
    let Some(secrets) = networks.secrets() else { return pages.send(unsupported()).await };
    let is_member = networks
        .responder_for(&caller, request.proof.as_ref())
        .is_some_and(|it| it.network.admits(&caller, &it.me, request.proof.as_ref()));
    if !is_member {
        return pages.send(not_a_member()).await;
    }
    if !networks.access().list().is_owner(&caller) {
        let why = "changing secrets requires read access to the node's data directory";
        return pages.send(RpcResponse::error(ErrorCode::NotOperator, why)).await;
    }
    match secrets.change(request.change).await {
        Some(Ok(response)) => send(&pages, &response).await,
        Some(Err(refusal)) => pages.send(malformed(refusal)).await,
        None => {
            pages
                .send(RpcResponse::error(
                    ErrorCode::Internal,
                    "this node has no operator key to sign with",
                ))
                .await
        }
    }
}

fn unsupported() -> RpcResponse {
    RpcResponse::error(ErrorCode::Unsupported, "this program does not support secret rotation")
}

async fn send(
    pages: &mpsc::Sender<RpcResponse>,
    response: &KeyringResponse,
) -> Result<(), SendError> {
    let operators = response.operators.iter().flat_map(|id| *id.as_bytes()).collect();
    let keyring = response.keyring.as_ref().map_or(&[][..], SignedKeyring::bytes);
    let chunks = keyring.chunks(MAX_PART).map(Vec::from);
    let items: Vec<_> = iter::once(operators).chain(chunks).collect();
    send_items(pages, Ok(items)).await
}
