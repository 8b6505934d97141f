//! The service's handle to the node's keyring.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use id_proto::{KeyringRequest, SecretChange, SignedKeyring, iroh_base::PublicKey};
use tokio::sync::{mpsc, oneshot, watch};

use crate::core::{
    keyring::{Refusal, Secrets},
    membership::View,
};

/// A change that the owner of the data directory requests, and the channel for its result.
pub(crate) type ChangeRequest = (SecretChange, oneshot::Sender<Result<ToldSecrets, Refusal>>);

/// What a caller is told of the secrets.
#[derive(Debug)]
pub(crate) struct ToldSecrets {
    pub(crate) operators: BTreeSet<PublicKey>,
    pub(crate) keyring: Option<SignedKeyring>,
}

/// The secrets of a node, for who answers callers. Cheap to clone.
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

    /// The keyring, if the caller may know it and has an older one.
    pub(crate) fn tell(
        &self,
        caller: &PublicKey,
        request: &KeyringRequest,
    ) -> Result<ToldSecrets, Refusal> {
        let secrets = self.lock();
        let is_known = || {
            let view = self.view.borrow();
            view.entry(caller).is_some() || view.gone_entry(caller).is_some()
        };
        let keyring = secrets.tell(caller, request.proof.as_ref(), request.version, is_known)?;
        Ok(ToldSecrets { operators: secrets.trusted().clone(), keyring: keyring.cloned() })
    }

    /// The keyring, for who may read the node's data directory.
    pub(crate) fn tell_all(&self) -> ToldSecrets {
        let secrets = self.lock();
        ToldSecrets { operators: secrets.trusted().clone(), keyring: secrets.keyring().cloned() }
    }

    /// Changes the secrets; `None` if the node has no key to sign that with.
    pub(crate) async fn change(
        &self,
        change: SecretChange,
    ) -> Option<Result<ToldSecrets, Refusal>> {
        let (done, changed) = oneshot::channel();
        self.changes.send((change, done)).await.ok()?;
        changed.await.ok()
    }
}
