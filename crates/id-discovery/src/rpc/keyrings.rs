//! Handlers for the requests about secrets and the roster.

use std::{iter, time::Instant};

use id_core::{
    keyring::{Caller, Refusal, Secrets},
    trust::Change,
};
use id_proto::{
    ChangeRosterRequest, ChangeSecretsRequest, ErrorCode, JoinRequest, KeyringRequest,
    MetaResponse, SignedKeyring, SyncRequest,
    iroh_base::PublicKey,
    limits::MAX_RESPONSE_LEN,
    roster::{RosterChange, SyncResponse},
};
use irpc::channel::{SendError, mpsc};

use super::{
    callers::Callers,
    dispatch::{malformed, send_items},
    handlers::not_a_member,
    networks::Networks,
    secrets::{KeyringResponse, SecretsHandle},
};

/// Longest chunk of a keyring, in bytes. Origin: fits into a page with its overhead.
const MAX_PART: usize = MAX_RESPONSE_LEN - 64;
/// Number of records above which a response counts as a listing. Origin: they fill about a page.
const MAX_CHEAP_RECORDS: usize = 256;

pub(super) type Pages = mpsc::Sender<MetaResponse>;

/// The caller of a request, and the state that serves it.
pub(super) struct KeyringCall<'a> {
    pub(super) networks: &'a Networks,
    pub(super) callers: &'a Callers,
    pub(super) caller: PublicKey,
}

impl KeyringCall<'_> {
    /// Sends the keyring to the owner of the data directory, or to an authorized member.
    pub(super) async fn keyring(
        &self,
        request: &KeyringRequest,
        pages: Pages,
    ) -> Result<(), SendError> {
        let secrets = self.secrets(|it| it.is_proven(&self.caller, request.proof.as_slice()));
        let response = secrets.and_then(|secrets| match self.is_owner() {
            true => secrets.for_owner().map_err(refused),
            false if !self.callers.charge_list(self.caller, Instant::now()) => Err(busy()),
            false => secrets.for_member(&self.caller, request).map_err(refused),
        });
        send_items(&pages, response.as_ref().map(keyring_items).map_err(Clone::clone)).await
    }

    /// Changes the secrets, if the caller owns the data directory.
    pub(super) async fn change_secrets(
        &self,
        request: ChangeSecretsRequest,
        pages: Pages,
    ) -> Result<(), SendError> {
        let response = async {
            let proof = request.proof.as_ref();
            let secrets =
                self.secrets(|it| it.is_proven(&self.caller, request.proof.as_slice()))?;
            // The owner may not have noticed yet that the node has completed an exclusion.
            let is_member = self.is_owner()
                || (self.networks.responder_for(&self.caller, proof))
                    .is_some_and(|it| it.network.admits(&self.caller, &it.me, proof));
            if !is_member {
                return Err(not_a_member());
            }
            self.change_as_owner(&secrets, Change::Secrets(request.change)).await?;
            Ok(keyring_items(&secrets.for_owner().map_err(refused)?))
        };
        send_items(&pages, response.await).await
    }

    /// Sends the records and keyrings that the caller lacks, or takes note of its summary.
    pub(super) async fn sync(&self, request: &SyncRequest, pages: Pages) -> Result<(), SendError> {
        let secrets = self.secrets(|it| it.is_subject_of(&self.caller, request));
        let response = secrets.and_then(|secrets| {
            if self.is_owner() {
                return secrets
                    .current()
                    .respond(Caller::Owner, request, secrets.now())
                    .map_err(refused);
            }
            // One change causes a few requests, and changes come in bursts.
            if !self.callers.charge_import(self.caller, Instant::now()) {
                return Err(busy());
            }
            let response = secrets.sync(&self.caller, request).map_err(refused)?;
            let is_cheap = response.records.len() <= MAX_CHEAP_RECORDS;
            match is_cheap || self.callers.charge_list(self.caller, Instant::now()) {
                true => Ok(response),
                false => Err(busy()),
            }
        });
        send_sync(&pages, response).await
    }

    /// Admits a caller that has an invitation.
    pub(super) async fn join(&self, request: JoinRequest, pages: Pages) -> Result<(), SendError> {
        let response = async {
            if !self.callers.charge_list(self.caller, Instant::now()) {
                return Err(busy());
            }
            let secrets = self.secrets(|it| it.is_signed_for_roster(&request.record))?;
            let change = Change::Join(self.caller, request.record.into_vec());
            secrets.change(change).await.map_err(refused)?;
            secrets.current().welcome(&self.caller, secrets.now()).map_err(refused)
        };
        send_sync(&pages, response.await).await
    }

    /// Changes the roster, if the caller owns the data directory.
    pub(super) async fn change_roster(
        &self,
        request: &ChangeRosterRequest,
        pages: Pages,
    ) -> Result<(), SendError> {
        let response = async {
            let change = RosterChange::decode(&request.change).map_err(malformed)?;
            let secrets = self.secrets(|it| it.roster().is_some())?;
            self.change_as_owner(&secrets, Change::Roster(change)).await?;
            Ok(secrets.current().header())
        };
        send_sync(&pages, response.await).await
    }

    async fn change_as_owner(
        &self,
        secrets: &SecretsHandle,
        change: Change,
    ) -> Result<(), MetaResponse> {
        if !self.is_owner() {
            let why = "changing secrets requires read access to the node's data directory";
            return Err(MetaResponse::error(ErrorCode::NotOperator, why));
        }
        secrets.change(change).await.map_err(refused)
    }

    pub(super) fn is_owner(&self) -> bool {
        self.networks.access().list().is_owner(&self.caller)
    }

    pub(super) fn secrets(
        &self,
        is_for: impl Fn(&Secrets) -> bool,
    ) -> Result<SecretsHandle, MetaResponse> {
        let why = "this node is not a member of any network";
        self.networks
            .secrets_for(is_for)
            .ok_or_else(|| MetaResponse::error(ErrorCode::Unsupported, why))
    }
}

fn busy() -> MetaResponse {
    MetaResponse::error(
        ErrorCode::Busy,
        "rate limit exceeded: at most one keyring request a second",
    )
}

pub(super) fn refused(refusal: Refusal) -> MetaResponse {
    MetaResponse::error(refusal.code(), refusal)
}

fn keyring_items(response: &KeyringResponse) -> Vec<Vec<u8>> {
    let operators = response.operators.iter().flat_map(|id| *id.as_bytes()).collect();
    let keyring = response.keyring.as_ref().map_or(&[][..], SignedKeyring::bytes);
    iter::once(operators).chain(keyring.chunks(MAX_PART).map(Vec::from)).collect()
}

async fn send_sync(
    pages: &Pages,
    response: Result<SyncResponse, MetaResponse>,
) -> Result<(), SendError> {
    match response {
        Ok(response) => send_items(pages, Ok(response.items())).await,
        Err(error) => pages.send(error).await,
    }
}
