//! The service's handle to the node's secrets and roster.

use std::{collections::BTreeSet, sync::Arc};

use id_core::{
    KeyringHint, View,
    keyring::{Caller, Refusal, Secrets},
    trust::{Change, Reply},
};
use id_proto::{
    KeyringRequest, SignedKeyring, SyncRequest, iroh_base::PublicKey, roster::SyncResponse,
};
use tokio::sync::{mpsc, oneshot, watch};

use super::RollCallHandle;
use crate::net::{Clock, KeyringHints};

/// A change, and the channel for its result.
pub(crate) type ChangeRequest = (Change, oneshot::Sender<Reply>);

/// The content of a response to `Keyring`.
#[derive(Debug)]
pub(crate) struct KeyringResponse {
    pub(crate) operators: BTreeSet<PublicKey>,
    pub(crate) keyring: Option<SignedKeyring>,
}

/// A shared handle to the node's secrets, for request handlers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SecretsHandle {
    pub(crate) secrets: watch::Receiver<Arc<Secrets>>,
    pub(crate) view: watch::Receiver<Arc<View>>,
    pub(crate) clock: Clock,
    pub(crate) changes: mpsc::Sender<ChangeRequest>,
    pub(crate) hints: KeyringHints,
    pub(crate) roll_call: RollCallHandle,
}

impl SecretsHandle {
    /// Returns the state that was last published. This never waits for a change in progress.
    pub(crate) fn current(&self) -> Arc<Secrets> {
        self.secrets.borrow().clone()
    }

    /// Authorizes the caller, and returns the keyring if it is newer than the caller's.
    pub(crate) fn for_member(
        &self,
        caller: &PublicKey,
        request: &KeyringRequest,
    ) -> Result<KeyringResponse, Refusal> {
        let secrets = self.current();
        let keyring = secrets.tell(self.peer(caller), request.proof.as_ref(), self.now())?;
        let keyring = keyring.filter(|it| it.version > request.version).cloned();
        Ok(KeyringResponse { operators: secrets.operators(), keyring })
    }

    /// Returns the keyring, for the owner of the data directory.
    pub(crate) fn for_owner(&self) -> Result<KeyringResponse, Refusal> {
        let secrets = self.current();
        let keyring = secrets.tell(Caller::Owner, None, self.now())?.cloned();
        Ok(KeyringResponse { operators: secrets.operators(), keyring })
    }

    /// Authorizes the caller, and returns what it lacks. A notice is passed on to the task.
    pub(crate) fn sync(
        &self,
        caller: &PublicKey,
        request: &SyncRequest,
    ) -> Result<SyncResponse, Refusal> {
        let response = self.current().respond(self.peer(caller), request, self.now())?;
        if let Some(hint) = KeyringHint::of_request(*caller, request, &response) {
            // If the queue is full, the hints in it are enough.
            let _ = self.hints.try_send(hint);
        }
        Ok(response)
    }

    /// Makes a change, and waits until it is applied.
    pub(crate) async fn change(&self, change: Change) -> Reply {
        let (done, changed) = oneshot::channel();
        // The task ends only when the node stops.
        let _ = self.changes.send((change, done)).await;
        changed.await.unwrap_or(Err(Refusal::Unsaved))
    }

    pub(super) fn peer<'a>(&self, id: &'a PublicKey) -> Caller<'a> {
        let view = self.view.borrow();
        Caller::Peer { id, is_known: view.entry(id).is_some() || view.gone_entry(id).is_some() }
    }

    /// Returns the Unix time in seconds.
    pub(super) fn now(&self) -> u64 {
        self.clock.now().unix.as_secs()
    }
}
