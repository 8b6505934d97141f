//! Tells a hub's relay when a request for an address has arrived by UDP.
//!
//! A caller that gets no response by UDP asks by TCP, and so learns which direction fails. Only a
//! waiting caller has state here, so forged packets can neither fill the table nor displace a nonce.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::Notify;

/// A random value that a response must repeat, so that off-path hosts cannot forge it.
pub type Nonce = [u8; 8];

/// The nonces that callers wait for. The user bounds the number of waits. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Arrivals(Arc<Mutex<BTreeMap<Nonce, Arc<Notify>>>>);

/// Removes a nonce when its last wait ends.
struct Wait<'a> {
    arrivals: &'a Arrivals,
    nonce: Nonce,
    arrival: Option<Arc<Notify>>,
}

impl Arrivals {
    /// Waits for the next request with `nonce`, without a timeout. Cancel safe.
    pub async fn wait(&self, nonce: Nonce) {
        let arrival = Some(self.lock().entry(nonce).or_default().clone());
        let wait = Wait { arrivals: self, nonce, arrival };
        if let Some(arrival) = &wait.arrival {
            arrival.notified().await;
        }
    }

    pub(super) fn record(&self, nonce: &Nonce) {
        if let Some(arrival) = self.lock().get(nonce) {
            arrival.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Nonce, Arc<Notify>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let mut waits = self.arrivals.lock();
        self.arrival = None;
        if let Entry::Occupied(entry) = waits.entry(self.nonce)
            && Arc::strong_count(entry.get()) == 1
        {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn only_waits_have_state() {
        let arrivals = Arrivals::default();
        arrivals.record(&[1; 8]);
        let [mut first, mut second, mut other] = [1, 1, 2].map(|n| Box::pin(arrivals.wait([n; 8])));
        for wait in [&mut first, &mut second, &mut other] {
            assert!(poll!(wait).is_pending(), "an earlier arrival does not count");
        }
        drop(first);
        arrivals.record(&[1; 8]);
        assert!(poll!(&mut second).is_ready() && poll!(&mut other).is_pending());
        drop(other);
        assert!(arrivals.lock().is_empty());
    }
}
