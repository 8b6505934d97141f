//! Answers to which secrets the network has, and has them changed.

use std::{collections::BTreeSet, time::Instant};

use id_proto::{
    ChangeSecretsRequest, ErrorCode, KeyringRequest, LaterRequest, MetaResponse, PeersPage,
    SignedKeyring, iroh_base::PublicKey, limits::MAX_RESPONSE_LEN,
};
use irpc::channel::{SendError, mpsc};

use super::{
    answerer::{Question, not_a_member, send_page},
    callers::Callers,
};
use crate::rpc::{ToldSecrets, networks::Networks};

/// Longest part of a keyring, in bytes. Origin: it fits into a page with what goes around it.
const MAX_PART: usize = MAX_RESPONSE_LEN - 64;

/// Whether the request is for all networks of the node together.
pub(super) fn is_about_secrets(request: &LaterRequest) -> bool {
    matches!(request, LaterRequest::Keyring(_) | LaterRequest::ChangeSecrets(_))
}

pub(super) async fn answer(
    networks: &Networks,
    caller: PublicKey,
    callers: &Callers,
    question: Question,
    is_new: impl Future<Output = bool>,
    pages: mpsc::Sender<MetaResponse>,
) -> Result<(), SendError> {
    match question {
        Question::Later(LaterRequest::Keyring(request)) => {
            tell_keyring(networks, caller, callers, &request, pages).await
        }
        Question::Later(LaterRequest::ChangeSecrets(request)) if is_new.await => {
            change_secrets(networks, caller, request, pages).await
        }
        _ => Ok(()),
    }
}

/// The keyring, for a caller who knows a secret of the network, or knew one; or who may read the node's data directory.
async fn tell_keyring(
    networks: &Networks,
    caller: PublicKey,
    callers: &Callers,
    request: &KeyringRequest,
    pages: mpsc::Sender<MetaResponse>,
) -> Result<(), SendError> {
    let Some(secrets) = networks.secrets() else { return pages.send(unsupported()).await };
    let is_owner = networks.access().list().is_owner(&caller);
    if !is_owner && !callers.charge_list(caller, Instant::now()) {
        let why = "that were too many questions; one a second is fine";
        return pages.send(MetaResponse::error(ErrorCode::Busy, why)).await;
    }
    match if is_owner { Ok(secrets.tell_all()) } else { secrets.tell(&caller, request) } {
        Ok(told) => send(&pages, &told).await,
        Err(_) => pages.send(not_a_member()).await,
    }
}

/// Changes the secrets for who may read the node's data directory.
async fn change_secrets(
    networks: &Networks,
    caller: PublicKey,
    request: ChangeSecretsRequest,
    pages: mpsc::Sender<MetaResponse>,
) -> Result<(), SendError> {
    let Some(secrets) = networks.secrets() else { return pages.send(unsupported()).await };
    let is_member = networks
        .answerer_for(&caller, request.proof.as_ref())
        .is_some_and(|it| it.network.admits(&caller, &it.me, request.proof.as_ref()));
    if !is_member {
        return pages.send(not_a_member()).await;
    }
    if !networks.access().list().is_owner(&caller) {
        let why = "only who may read this node's data directory may change secrets here";
        return pages.send(MetaResponse::error(ErrorCode::NotOperator, why)).await;
    }
    match secrets.change(request.change).await {
        Some(Ok(told)) => send(&pages, &told).await,
        Some(Err(refusal)) => pages.send(MetaResponse::error(ErrorCode::Malformed, refusal)).await,
        None => pages.send(MetaResponse::error(ErrorCode::Internal, "this node can't sign")).await,
    }
}

fn unsupported() -> MetaResponse {
    MetaResponse::error(ErrorCode::Unsupported, "this program doesn't change its secret")
}

async fn send(pages: &mpsc::Sender<MetaResponse>, told: &ToldSecrets) -> Result<(), SendError> {
    let operators = |operators: &BTreeSet<PublicKey>| -> Vec<u8> {
        operators.iter().flat_map(|id| *id.as_bytes()).collect()
    };
    let keyring = told.keyring.as_ref().map_or(&[][..], SignedKeyring::bytes);
    let mut page = PeersPage::default();
    let first = page.push(&operators(&told.operators));
    debug_assert!(first, "an empty page has room for them");
    for part in keyring.chunks(MAX_PART) {
        if !page.push(part) {
            page.more = true;
            send_page(pages, MetaResponse::Peers(std::mem::take(&mut page))).await?;
            let fits = page.push(part);
            debug_assert!(fits, "an empty page has room for a part");
        }
    }
    send_page(pages, MetaResponse::Peers(page)).await
}
