//! The service's handle to the node's keyring.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use id_proto::{KeyringRequest, SecretChange, SignedKeyring, iroh_base::PublicKey};
use tokio::sync::{mpsc, oneshot, watch};

use crate::core::{
    View,
    keyring::{Refusal, Secrets},
};

/// A change that the owner of the data directory requests, and the channel for its result.
pub(crate) type ChangeRequest = (SecretChange, oneshot::Sender<Result<KeyringResponse, Refusal>>);

/// The content of a response to `Keyring`.
#[derive(Debug)]
pub(crate) struct KeyringResponse {
    pub(crate) operators: BTreeSet<PublicKey>,
    pub(crate) keyring: Option<SignedKeyring>,
}

/// A shared handle to the node's secrets, for request handlers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SecretsHandle {
    secrets: Arc<Mutex<Secrets>>,
    pub(crate) view: watch::Receiver<Arc<View>>,
    changes: mpsc::Sender<ChangeRequest>,
}

impl SecretsHandle {
    pub(crate) fn new(
        secrets: Secrets,
        view: watch::Receiver<Arc<View>>,
        changes: mpsc::Sender<ChangeRequest>,
    ) -> Self {
        Self { secrets: Arc::new(Mutex::new(secrets)), view, changes }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Secrets> {
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Authorizes the caller, and returns the keyring if it is newer than the caller's.
    pub(crate) fn for_member(
        &self,
        caller: &PublicKey,
        request: &KeyringRequest,
    ) -> Result<KeyringResponse, Refusal> {
        let secrets = self.lock();
        let is_known = || {
            let view = self.view.borrow();
            view.entry(caller).is_some() || view.gone_entry(caller).is_some()
        };
        let keyring = secrets.tell(caller, request.proof.as_ref(), request.version, is_known)?;
        Ok(KeyringResponse { operators: secrets.trusted().clone(), keyring: keyring.cloned() })
    }

    /// Returns the keyring unconditionally, for the owner of the data directory.
    pub(crate) fn for_owner(&self) -> KeyringResponse {
        let secrets = self.lock();
        KeyringResponse {
            operators: secrets.trusted().clone(),
            keyring: secrets.keyring().cloned(),
        }
    }

    /// Changes the secrets. Returns `None` if the node has no operator key to sign with.
    pub(crate) async fn change(
        &self,
        change: SecretChange,
    ) -> Option<Result<KeyringResponse, Refusal>> {
        let (done, changed) = oneshot::channel();
        self.changes.send((change, done)).await.ok()?;
        changed.await.ok()
    }
}
