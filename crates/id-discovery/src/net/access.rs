//! A shared handle to the current access list.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use id_core::AccessList;
use id_proto::iroh_base::PublicKey;
use tokio::sync::watch;

/// The current access list, with change notification. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Access(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    list: watch::Sender<Arc<AccessList>>,
    /// Shared by all networks of an endpoint.
    n_refused: Arc<AtomicU64>,
}

impl Access {
    /// Returns a handle with its own list, which shares this handle's count of refused callers.
    pub(crate) fn beside(&self, list: AccessList) -> Self {
        let list = watch::Sender::new(Arc::new(list));
        Self(Arc::new(Inner { list, n_refused: self.0.n_refused.clone() }))
    }

    /// Replaces the list.
    pub(crate) fn set(&self, list: Arc<AccessList>) {
        self.0.list.send_replace(list);
    }

    pub(crate) fn list(&self) -> Arc<AccessList> {
        self.0.list.borrow().clone()
    }

    pub(crate) fn admits(&self, peer: &PublicKey) -> bool {
        self.0.list.borrow().admits(peer)
    }

    pub(crate) fn is_operator(&self, peer: &PublicKey) -> bool {
        self.0.list.borrow().is_operator(peer)
    }

    #[cfg(feature = "blobs")]
    pub(crate) fn is_writer(&self, peer: &PublicKey) -> bool {
        self.0.list.borrow().is_writer(peer)
    }

    /// Subscribes to changes of the list.
    pub(crate) fn changes(&self) -> watch::Receiver<Arc<AccessList>> {
        self.0.list.subscribe()
    }

    /// Waits until `peer` is no longer admitted. Cancel safe.
    pub(crate) async fn revoked(&self, peer: PublicKey) {
        let mut list = self.0.list.subscribe();
        // This cannot fail: `self` holds the sender.
        let _ = list.wait_for(|list| !list.admits(&peer)).await;
    }

    /// Counts a refused caller.
    pub(crate) fn count_refused(&self) {
        self.0.n_refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of refused callers.
    pub fn n_refused(&self) -> u64 {
        self.0.n_refused.load(Ordering::Relaxed)
    }

    /// Returns the size of each list.
    pub fn list_sizes(&self) -> [(&'static str, u64); 4] {
        let list = self.list();
        [
            ("denied", list.deny.len() as u64),
            ("allowed", list.allow.as_ref().map_or(0, BTreeSet::len) as u64),
            ("operators", list.operators.len() as u64),
            ("writers", list.writers.len() as u64),
        ]
    }

    /// Returns the list sizes and the refusal count under their stable names.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let sizes = self.list_sizes().into_iter();
        let counters = sizes.chain([("refused", self.n_refused())]);
        counters.map(|(name, count)| (format!("access_{name}"), count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{id, ids};

    #[tokio::test]
    async fn revoked_completes_only_for_its_peer() {
        let access = Access::default();
        let revoked = access.revoked(id(1));
        tokio::pin!(revoked);
        assert!(futures::poll!(&mut revoked).is_pending());
        access.set(Arc::new(AccessList { deny: ids(&[2]), ..AccessList::default() }));
        assert!(futures::poll!(&mut revoked).is_pending());
        access.set(Arc::new(AccessList { deny: ids(&[1]), ..AccessList::default() }));
        revoked.await;
        assert!(!access.admits(&id(1)) && access.admits(&id(2)));
    }
}
