//! The networks that share one endpoint, and the selection of one for each request.
//!
//! A caller is served from the network that it proves membership in, so that members of one network
//! learn nothing about another.

use std::sync::{
    Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
    atomic::{AtomicBool, Ordering},
};

use id_core::{Role, keyring::Secrets};
use id_proto::{MembershipProof, NetworkTag, iroh_base::PublicKey};

use super::{Responder, SecretsHandle, is_guest};
use crate::net::Access;

/// The networks that an endpoint is in. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Networks(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// In the order of joining.
    joined: RwLock<Vec<Arc<Responder>>>,
    /// Whether the last network was left. Changed only while `joined` is locked.
    has_left: Arc<AtomicBool>,
    /// The union of the networks' access lists.
    access: Access,
    /// The secrets of each network in which the node is a member.
    secrets: RwLock<Vec<SecretsHandle>>,
}

impl Networks {
    /// Serves another network until the returned handle is dropped.
    pub(crate) fn add(&self, responder: Arc<Responder>) -> Joined {
        let mut joined = self.write();
        if self.0.has_left.swap(false, Ordering::Relaxed) {
            joined.clear();
        }
        joined.push(responder.clone());
        drop(joined);
        self.update_access();
        Joined { networks: self.clone(), responder }
    }

    pub(crate) fn has(&self, tag: NetworkTag) -> bool {
        let joined = self.read();
        !self.0.has_left.load(Ordering::Relaxed) && joined.iter().any(|it| it.network.tag() == tag)
    }

    /// Returns whether the endpoint is in more than one network.
    pub(crate) fn are_several(&self) -> bool {
        self.read().len() > 1
    }

    /// Returns whether the node is on standby for another node with its key, in all its networks.
    pub(crate) fn is_on_standby(&self) -> bool {
        let joined = self.read();
        !joined.is_empty() && joined.iter().all(|it| *it.standby.borrow())
    }

    /// Returns the flag that is set once the last network was left.
    pub(crate) fn has_left(&self) -> Arc<AtomicBool> {
        self.0.has_left.clone()
    }

    /// Stops serving a network, unless it is the endpoint's last one. Returns whether it is the
    /// last one. In that case, if `leaves` is set, the node serves no caller until it joins another
    /// network.
    fn remove(&self, responder: &Arc<Responder>, leaves: bool) -> bool {
        let mut joined = self.write();
        let is_only = joined.iter().all(|it| Arc::ptr_eq(it, responder));
        if !is_only {
            joined.retain(|it| !Arc::ptr_eq(it, responder));
        } else if leaves {
            self.0.has_left.store(true, Ordering::Relaxed);
        }
        drop(joined);
        self.update_access();
        is_only
    }

    /// Selects the network for a request: the private one that `proof` is valid for, else a public
    /// one, else the first. A guest gets that of the secret in use. The handler must still check the
    /// proof.
    pub(crate) fn responder_for(
        &self,
        caller: &PublicKey,
        proof: Option<&MembershipProof>,
    ) -> Option<Arc<Responder>> {
        let joined = self.read();
        let joined: Vec<_> = joined.iter().filter(|it| it.role == Role::Member).collect();
        if let [only] = joined[..] {
            return Some(only.clone());
        }
        let is_known = |it: &&&Arc<Responder>| {
            if is_guest(caller) {
                return it.view.borrow().own.network_tag == it.network.tag();
            }
            it.network.is_private() && it.network.admits(caller, &it.me, proof)
        };
        let known = joined.iter().find(is_known);
        let public = || joined.iter().find(|it| !it.network.is_private());
        known.or_else(public).or(joined.first()).copied().cloned()
    }

    /// Returns whether any served network is public.
    #[cfg(feature = "blobs")]
    pub(crate) fn are_public(&self) -> bool {
        self.read().iter().any(|it| it.role == Role::Member && !it.network.is_private())
    }

    /// Returns the access control that applies before a caller's network is known.
    pub(crate) fn access(&self) -> &Access {
        &self.0.access
    }

    /// Recomputes the union of the access lists.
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

    /// Serves requests for the secrets of another network.
    pub(crate) fn add_secrets(&self, secrets: SecretsHandle) {
        self.0.secrets.write().unwrap_or_else(PoisonError::into_inner).push(secrets);
    }

    pub(crate) fn remove_secrets(&self, secrets: &SecretsHandle) {
        let mut all = self.0.secrets.write().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| !it.secrets.same_channel(&secrets.secrets));
    }

    /// Selects the secrets for a request: the ones that match `is_for`, else those of the first
    /// private network, else those of the first network. The handler must still authorize the
    /// caller.
    pub(crate) fn secrets_for(&self, is_for: impl Fn(&Secrets) -> bool) -> Option<SecretsHandle> {
        let all = self.0.secrets.read().unwrap_or_else(PoisonError::into_inner).clone();
        if let [only] = &all[..] {
            return Some(only.clone());
        }
        let private = || all.iter().find(|it| it.current().is_private());
        all.iter().find(|it| is_for(&it.current())).or_else(private).or(all.first()).cloned()
    }

    /// Returns whether a caller with this ALPN wants to join one of the rosters.
    pub(crate) fn is_join_hint(&self, alpn: &[u8]) -> bool {
        self.0.secrets.read().unwrap_or_else(PoisonError::into_inner).iter().any(|it| {
            let secrets = it.current();
            secrets.roster().is_some_and(|it| it.id().join_alpn(&secrets.me()) == alpn)
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, Vec<Arc<Responder>>> {
        self.0.joined.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Vec<Arc<Responder>>> {
        self.0.joined.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle that keeps a network served.
#[derive(Debug)]
pub(crate) struct Joined {
    networks: Networks,
    responder: Arc<Responder>,
}

impl Joined {
    /// Stops serving the network, unless it is the endpoint's last one. Returns whether it is the
    /// last one.
    pub(crate) fn end(&self) -> bool {
        self.networks.remove(&self.responder, false)
    }

    /// Stops serving the network after a leave, even if it is the last one.
    pub(crate) fn leave(&self) {
        self.networks.remove(&self.responder, true);
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // Stop serving the network, because its table is no longer maintained.
        self.leave();
    }
}
