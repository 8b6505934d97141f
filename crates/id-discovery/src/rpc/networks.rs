//! The networks of one endpoint, and which of them serves a caller.
//!
//! Everything else belongs to one network. Nobody in one learns from us who is in another: a caller is answered for the
//! network that it proves to know.

use std::sync::{
    Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
    atomic::{AtomicBool, Ordering},
};

use id_proto::{MembershipProof, NetworkTag, iroh_base::PublicKey};

use super::{Answerer, SecretsHandle};
use crate::{
    core::{Role, access::AccessList},
    net::access::Access,
};

/// The networks that an endpoint is in. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Networks(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// In the order in which they were joined.
    joined: RwLock<Vec<Arc<Answerer>>>,
    /// Whether the last one was left. Changed only while `joined` is locked.
    has_left: Arc<AtomicBool>,
    /// Admits whom any of them admits.
    access: Access,
    /// Those of the node, if it changes them.
    secrets: OnceLock<SecretsHandle>,
}

impl Networks {
    /// Answers for one more network from now on, until the returned handle is dropped.
    pub(crate) fn add(&self, answerer: Arc<Answerer>) -> Joined {
        let mut joined = self.write();
        if self.0.has_left.swap(false, Ordering::Relaxed) {
            joined.clear();
        }
        joined.push(answerer.clone());
        drop(joined);
        self.update_access();
        Joined { networks: self.clone(), answerer }
    }

    pub(crate) fn has(&self, tag: NetworkTag) -> bool {
        let joined = self.read();
        !self.0.has_left.load(Ordering::Relaxed) && joined.iter().any(|it| it.network.tag() == tag)
    }

    /// Returns whether the endpoint is in more than one network.
    pub(crate) fn are_several(&self) -> bool {
        self.read().len() > 1
    }

    /// Whether nobody is answered any more.
    pub(crate) fn has_left(&self) -> Arc<AtomicBool> {
        self.0.has_left.clone()
    }

    /// Answers no more for a network, unless it is the only one. Returns whether it is. If the node `leaves` that, it answers
    /// nobody until it joins another one.
    fn remove(&self, answerer: &Arc<Answerer>, leaves: bool) -> bool {
        let mut joined = self.write();
        let is_only = joined.iter().all(|it| Arc::ptr_eq(it, answerer));
        if !is_only {
            joined.retain(|it| !Arc::ptr_eq(it, answerer));
        } else if leaves {
            self.0.has_left.store(true, Ordering::Relaxed);
        }
        drop(joined);
        self.update_access();
        is_only
    }

    /// Who answers a caller with this proof: for the private network that it knows, else for a public one. Whoever answers
    /// checks the proof.
    pub(crate) fn answerer_for(
        &self,
        caller: &PublicKey,
        proof: Option<&MembershipProof>,
    ) -> Option<Arc<Answerer>> {
        let joined = self.read();
        let joined: Vec<_> = joined.iter().filter(|it| it.role == Role::Member).collect();
        if let [only] = joined[..] {
            return Some(only.clone());
        }
        let is_known = |it: &&&Arc<Answerer>| {
            it.network.is_private() && it.network.admits(caller, &it.me, proof)
        };
        let known = joined.iter().find(is_known);
        let public = || joined.iter().find(|it| !it.network.is_private());
        known.or_else(public).or(joined.first()).copied().cloned()
    }

    /// Whether everybody is a member of one of them.
    #[cfg(feature = "blobs")]
    pub(crate) fn are_public(&self) -> bool {
        self.read().iter().any(|it| it.role == Role::Member && !it.network.is_private())
    }

    /// Whom to talk to at all, before it is known about which network.
    pub(crate) fn access(&self) -> &Access {
        &self.0.access
    }

    /// The access to one more network.
    pub(crate) fn access_by(&self, list: AccessList) -> Access {
        self.0.access.beside(list)
    }

    /// Takes over what has changed about the access to any of them.
    pub(crate) fn update_access(&self) {
        let lists = self.read().iter().map(|it| it.access.list()).collect::<Vec<_>>();
        let all = lists.split_first().map(|(first, others)| match others {
            [] => first.clone(),
            others => {
                let all = others.iter().fold((**first).clone(), |all, list| all.or(list));
                Arc::new(all)
            }
        });
        all.into_iter().for_each(|all| self.0.access.set(all));
    }

    /// Has callers told of the secrets from now on.
    pub(crate) fn set_secrets(&self, secrets: SecretsHandle) {
        let _ = self.0.secrets.set(secrets);
    }

    pub(crate) fn secrets(&self) -> Option<&SecretsHandle> {
        self.0.secrets.get()
    }

    fn read(&self) -> RwLockReadGuard<'_, Vec<Arc<Answerer>>> {
        self.0.joined.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Vec<Arc<Answerer>>> {
        self.0.joined.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A network that callers are answered for.
#[derive(Debug)]
pub(crate) struct Joined {
    networks: Networks,
    answerer: Arc<Answerer>,
}

impl Joined {
    /// Answers no more. Returns whether there is no other network.
    pub(crate) fn end(&self) -> bool {
        self.networks.remove(&self.answerer, false)
    }

    /// The same after a goodbye.
    pub(crate) fn leave(&self) {
        self.networks.remove(&self.answerer, true);
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // Nobody keeps its table any more.
        self.leave();
    }
}
