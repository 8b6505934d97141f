//! The connections that the topic of an old secret offers to the topic of a new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use id_proto::{MembershipProof, iroh_base::PublicKey};

use super::shared_connection::SharedConnection;

type Offers = BTreeMap<PublicKey, (Weak<SharedConnection>, MembershipProof)>;

/// At most one offer for each connected peer. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct Handovers(Arc<Mutex<Offers>>);

impl Handovers {
    /// Records the unverified `proof` of another secret that has arrived on `connection`.
    pub(super) fn offer(&self, connection: &Arc<SharedConnection>, proof: MembershipProof) {
        let mut offers = self.lock();
        offers.retain(|_, (it, _)| it.strong_count() > 0);
        offers.insert(connection.peer(), (Arc::downgrade(connection), proof));
    }

    /// Removes the offer of `peer` if its proof `is_valid`, and returns the connection if it is open.
    pub(super) fn take(
        &self,
        peer: &PublicKey,
        is_valid: impl FnOnce(&MembershipProof) -> bool,
    ) -> Option<Arc<SharedConnection>> {
        let mut offers = self.lock();
        offers.get(peer).filter(|(_, proof)| is_valid(proof))?;
        offers.remove(peer)?.0.upgrade().filter(|it| it.connection().close_reason().is_none())
    }

    fn lock(&self) -> MutexGuard<'_, Offers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
