//! A running node: an instance, and the task that follows its network's secrets and roster.
//!
//! A change of the secret does not interrupt the node, which serves both secrets for a while, in
//! one mesh. An operator adds a secret, switches to it, and removes the old one. Each
//! step produces a new keyring, which spreads from node to node.
//!
//! The core's [`Trust`](id_core::trust::Trust) decides each step, and the [`task`] performs it:
//! [`sync`] makes its requests, [`storage`] writes its files, and the core's
//! [rotation](id_core::Served) decides which secrets are served.
//!
//! A revocation replaces the secret in one step. While the old one is held, it admits only
//! members.

pub mod enrolment;
mod reader;
mod roll_call;
mod standing_log;
mod start;
mod storage;
mod sync;
mod task;
mod warnings;

use std::{sync::Arc, time::Duration};

use id_proto::{Network, Seed, roster::RosterInvitation};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_util::task::{AbortOnDropHandle, task_tracker::TaskTrackerToken};

pub use id_core::trust::SecretSettings;

pub use self::reader::{NetworkChanges, Reader};
pub(crate) use self::start::{Launch, Prepared};
use self::task::Request;
use super::{
    gate::Gate,
    host::{ClaimedHost, Host},
    instance::Instance,
};
use crate::{
    gossip::AppTopics, net::closer::await_tasks, rpc::SecretsHandle,
    store::data_dir::keyring::SecretsClaim,
};

/// Timeout for stopping the task after a leave. Origin: a guess; it may have a file to write.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns 256 random bits in hex.
fn fresh_secret() -> String {
    rand::random::<[u8; 32]>().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A node, and the task that follows its secrets and roster.
#[derive(Debug)]
pub(crate) struct Node {
    /// The network in which the node started.
    pub(crate) first: Network,
    pub(crate) topics: AppTopics,
    pub(crate) gate: Gate,
    served: Served,

    /// The hosts through which the node joined its roster. They remain seeds when the configured
    /// seeds are replaced.
    invited_hosts: Vec<Seed>,
    requests: mpsc::Sender<Request>,
    task: AbortOnDropHandle<()>,
    /// The task that follows the hubs, if the endpoint uses them.
    hubs: Option<AbortOnDropHandle<()>>,
    /// Counts this as a task, because it holds the endpoint. It is last, and so dropped last.
    _token: TaskTrackerToken,
}

/// The node's registration with the endpoint. Dropping it at once stops the node and the serving of
/// its requests.
#[derive(Debug)]
struct Served {
    claimed: ClaimedHost,
    node: Arc<Instance>,
    handle: SecretsHandle,
    _secrets_claim: Option<SecretsClaim>,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.claimed.host.networks.remove_secrets(&self.handle);
        self.node.abort();
    }
}

impl Node {
    pub(crate) fn claimed_host(&self) -> &ClaimedHost {
        &self.served.claimed
    }

    pub(crate) fn host(&self) -> &Host {
        &self.served.claimed.host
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
    pub(crate) fn has_held_secret(&self, network: &Network) -> bool {
        self.served.handle.current().has_held_secret(network.tag())
    }

    /// Returns whether the configured secret was replaced.
    pub(crate) fn is_configured_replaced(&self) -> bool {
        self.served.handle.current().is_configured_replaced()
    }

    pub(crate) fn node(&self) -> &Arc<Instance> {
        &self.served.node
    }

    pub(crate) fn set_seeds(&self, mut seeds: Vec<Seed>) {
        seeds.extend(self.invited_hosts.iter().cloned());
        self.node().set_seeds(seeds);
    }

    /// Broadcasts a leave, and stops following the secrets.
    pub(crate) async fn leave(&self) {
        self.topics.leave().await;
        self.node().leave().await;
        self.host().networks.remove_secrets(&self.served.handle);
        let stopping = async {
            let _ = self.requests.send(Request::Stop).await;
            self.requests.closed().await;
        };
        let _ = timeout(STOP_TIMEOUT, stopping).await;
    }

    /// Logs a warning if the network turns out to have hubs that the endpoint cannot use.
    pub(crate) fn warn_of_unused_hubs(&mut self) {
        if self.hubs.is_none() && self.first.is_private() {
            let task = crate::runtime::hubs::warn_of_unused(self.node().watch());
            self.hubs = Some(AbortOnDropHandle::new(tokio::spawn(task)));
        }
    }

    /// Stops the tasks and releases the data directory. After the endpoint's last network, also waits
    /// until the tasks have released the endpoint.
    pub(crate) async fn close(self) {
        let sole = self.claimed_host().is_sole().then(|| self.host().supervisor.clone());
        self.stop().await;
        if let Some(supervisor) = sole {
            await_tasks(&supervisor).await;
        }
    }

    async fn stop(self) {
        let _ = self.requests.send(Request::Stop).await;
        let _ = self.task.await;
        if let Some(task) = self.hubs {
            task.abort();
            let _ = task.await;
        }
        if let Some(hubs) = &self.served.node.context.addresses.hubs.hubs {
            hubs.release();
            id_client::Hubs::log_in(&self.served.claimed.host.endpoint);
        }
        #[cfg(feature = "blobs")]
        if self.served.node.end() {
            self.served.claimed.host.close_blobs().await;
        }
    }
}
