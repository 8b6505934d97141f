//! Changes the secret of a node's network without interruption.
//!
//! For a while the node is in the networks of both secrets, which are presented as one. An operator
//! adds a secret, switches to it, and removes the old one. Each step produces a new keyring, which
//! spreads from node to node:
//!
//! 1. [`sync`] fetches it, with the roster's records, from a peer that has sent a notice or
//!    announces a newer version.
//! 2. [`crate::core::keyring`] validates it, and decides which callers may fetch it.
//! 3. The [`task`] saves it by the [`saver`], and applies its revocations.
//! 4. [`switch`] joins and leaves networks: an old one only once the new one is joined.
//! 5. [`merged_view`] combines the views and events of all networks.
//!
//! A revocation replaces the secret in one step. Until the old network is left, it serves only
//! members.

pub mod enrolment;
mod merged_view;
mod reader;
mod saver;
mod settings;
mod standing_log;
mod start;
mod storage;
mod switch;
mod sync;
mod task;

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use id_proto::{Network, Seed, Ticket, iroh_base::PublicKey, roster::RosterInvitation};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::start::{Launch, Prepared};
use self::{merged_view::Networks, settings::Settings, task::Request};
pub use self::{
    reader::{NetworkChanges, Reader},
    start::SecretSettings,
};
use super::{
    actor::Command,
    events::{PeerEvents, Subscribe},
    gate::Gate,
    host::{ClaimedHost, Host},
    instance::Change,
};
use crate::{
    core::View,
    gossip::AppTopics,
    rpc::{SecretsHandle, operator::ReloadEnd},
    store::data_dir::keyring::SecretsClaim,
};

/// Timeout for stopping the task after a leave. Origin: a guess; it may have a file to write.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns 256 random bits in hex.
fn fresh_secret() -> String {
    rand::random::<[u8; 32]>().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A node that is in one network per accepted secret.
#[derive(Debug)]
pub(crate) struct Rotation {
    /// The network in which the node started.
    pub(crate) first: Network,
    pub(crate) topics: AppTopics,
    pub(crate) gate: Gate,
    served: Served,
    live: Arc<Settings>,
    view: watch::Receiver<Arc<View>>,
    requests: mpsc::Sender<Request>,
    /// Subscriptions to the merged events of all networks.
    subscriptions: mpsc::Sender<Subscribe>,
    /// Requests to bring the merged view up to date.
    flushes: mpsc::Sender<oneshot::Sender<()>>,
    task: AbortOnDropHandle<()>,
    /// The task that follows the hubs, if the endpoint uses them.
    hubs: Option<AbortOnDropHandle<()>>,
    merger: AbortOnDropHandle<()>,
}

/// What the endpoint serves for the node. Dropping it stops that at once.
#[derive(Debug)]
struct Served {
    claimed: ClaimedHost,
    networks: watch::Receiver<Networks>,
    handle: SecretsHandle,
    _secrets_claim: Option<SecretsClaim>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.claimed.host.networks.remove_secrets(&self.handle);
        self.networks.borrow().iter().for_each(|network| network.abort());
    }
}

impl Rotation {
    pub(crate) fn claimed_host(&self) -> &ClaimedHost {
        &self.served.claimed
    }

    pub(crate) fn host(&self) -> &Host {
        &self.served.claimed.host
    }

    /// Returns the network of the secret in use, then the networks of the accepted secrets.
    pub(crate) fn networks(&self) -> Vec<Network> {
        self.all().iter().map(|it| it.network().clone()).collect()
    }

    pub(crate) fn watch_networks(&self) -> NetworkChanges {
        NetworkChanges::new(self.served.networks.clone())
    }

    /// Applies reloaded settings.
    pub(crate) async fn set_secrets(&self, settings: SecretSettings) {
        let (done, is_done) = oneshot::channel();
        let _ = self.requests.send(Request::Configure(settings.into(), done)).await;
        let _ = is_done.await;
    }

    /// Passes on an invitation that replaces the one with which the node has joined.
    pub(crate) async fn offer_invitation(&self, invitation: RosterInvitation) {
        let _ = self.requests.send(Request::Offer(invitation.into())).await;
    }

    /// Returns whether the secret of `network` is or was accepted.
    pub(crate) fn knows(&self, network: &Network) -> bool {
        self.served.handle.lock().knows(network.tag())
    }

    /// Returns whether the configured secret was replaced.
    pub(crate) fn is_configured_replaced(&self) -> bool {
        self.served.handle.lock().is_configured_replaced()
    }

    fn all(&self) -> Networks {
        self.served.networks.borrow().clone()
    }

    /// Returns the merged view of all networks.
    pub(crate) fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Returns a receiver of merged views.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    pub(crate) fn events(&self) -> PeerEvents {
        PeerEvents::new(self.subscriptions.clone())
    }

    /// Forgets a gone peer and returns whether it was known.
    pub(crate) async fn forget(&self, peer: PublicKey) -> bool {
        let mut was_known = false;
        for network in self.all() {
            was_known |= network.forget(peer).await;
        }
        self.flush().await;
        was_known
    }

    pub(crate) fn ticket(&self) -> Ticket {
        self.all()[0].ticket()
    }

    /// Applies a change to all networks.
    pub(crate) async fn apply(&self, change: Change) {
        self.live.set(change, &self.served.networks).await;
        self.flush().await;
    }

    pub(crate) fn set_seeds(&self, seeds: Vec<Seed>) {
        self.live.set_seeds(seeds, &self.served.networks);
    }

    pub(crate) async fn set_blob_count(&self, count: u64) {
        for network in self.all() {
            network.send(Command::SetBlobCount(count)).await;
        }
    }

    pub(crate) fn note_reload(&self, end: ReloadEnd) {
        self.all().iter().for_each(|network| network.note_reload(end));
    }

    /// Returns a read-only handle that may outlive this one.
    pub(crate) fn reader(&self) -> Reader {
        Reader::new(self.served.networks.clone(), self.view.clone())
    }

    /// Waits until the merged view includes the current views of all networks.
    async fn flush(&self) {
        let (done, is_done) = oneshot::channel();
        let _ = self.flushes.send(done).await;
        let _ = is_done.await;
    }

    /// Broadcasts a leave in all networks, and stops following the secrets.
    pub(crate) async fn leave(&self) {
        self.topics.leave().await;
        let all = self.all();
        join_all(all.iter().map(|network| network.leave())).await;
        self.host().networks.remove_secrets(&self.served.handle);
        self.flush().await;
        let stopping = async {
            let _ = self.requests.send(Request::Stop).await;
            self.requests.closed().await;
        };
        let _ = timeout(STOP_TIMEOUT, stopping).await;
        let mut joined_since = self.all();
        joined_since.retain(|it| !all.iter().any(|left| Arc::ptr_eq(it, left)));
        join_all(joined_since.iter().map(|network| network.leave())).await;
    }

    /// Logs a warning if the network turns out to have hubs that the endpoint cannot use.
    pub(crate) fn warn_of_unused_hubs(&mut self) {
        if self.hubs.is_none() && self.first.is_private() {
            let task = crate::runtime::hubs::warn_of_unused(self.view.clone());
            self.hubs = Some(AbortOnDropHandle::new(tokio::spawn(task)));
        }
    }

    /// Stops the tasks and releases the data directory.
    pub(crate) async fn close(self) {
        let _ = self.requests.send(Request::Stop).await;
        let _ = self.task.await;
        for task in self.hubs.into_iter().chain([self.merger]) {
            task.abort();
            let _ = task.await;
        }
        if let Some(hubs) = &self.live.hubs.hubs {
            hubs.release();
            id_client::Hubs::log_in(&self.served.claimed.host.endpoint);
        }
        #[cfg(feature = "blobs")]
        {
            let all = self.served.networks.borrow().clone();
            if all.iter().any(|network| network.end()) {
                self.served.claimed.host.close_blobs().await;
            }
        }
    }
}
