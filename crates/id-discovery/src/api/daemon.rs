//! The methods of [`Discovery`] that only a daemon needs, to serve diagnostics and blobs.

use std::sync::Arc;

use id_core::View;
use id_proto::{RegisterError, roster::RosterInvitation};
use tokio::sync::watch;

use super::discovery::Discovery;
use crate::{
    net::Supervisor,
    rpc::{Responder, operator::ReloadEnd},
    runtime::{
        Command,
        acceptor::{Acceptor, Protocol},
        gate::Gate,
        node::Reader,
    },
};

impl Discovery {
    /// Returns the latest snapshot of the membership.
    #[doc(hidden)]
    pub fn view(&self) -> Arc<View> {
        self.0.node().view()
    }

    /// Returns a receiver of snapshots. It may skip intermediate ones, but never the latest.
    #[doc(hidden)]
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.0.node().watch()
    }

    /// Sets the announced blob count of a node without a blob store. Cancel safe.
    #[doc(hidden)]
    pub async fn set_blob_count(&self, count: u64) {
        self.0.node().send(Command::SetBlobCount(count)).await;
    }

    /// Waits for the actor to process a command, as a watchdog check. Returns `false` if it has
    /// ended. Cancel safe.
    #[doc(hidden)]
    pub async fn turn(&self) -> bool {
        self.0.node().is_responsive().await
    }

    /// Records the result of a configuration reload, for `status`.
    #[doc(hidden)]
    pub fn note_reload(&self, end: ReloadEnd) {
        self.0.node().responder().reloads.note(end, self.0.host().clock.now().mono);
    }

    /// Replaces the invitation with which the node renews its lease, or becomes a member again.
    #[doc(hidden)]
    pub async fn offer_invitation(&self, invitation: RosterInvitation) {
        self.0.offer_invitation(invitation).await;
    }

    /// Serves the discovery protocols and `protocols`. `has_hooks` is whether the endpoint has hooks.
    #[doc(hidden)]
    pub fn serve_with(
        &self,
        protocols: Vec<Protocol>,
        has_hooks: bool,
    ) -> Result<Acceptor, RegisterError> {
        self.0.host().serve_alone(protocols, has_hooks)
    }

    /// Returns a server for the requests of `audience` on a local socket.
    #[cfg(feature = "daemon")]
    #[doc(hidden)]
    pub fn local_service(
        &self,
        audience: id_client::local::socket::Audience,
    ) -> crate::rpc::local::LocalService {
        crate::rpc::local::LocalService::new(audience, self.0.host().networks.clone())
    }

    /// Returns the server of local programs' requests to measure the node's lines.
    #[cfg(feature = "daemon")]
    #[doc(hidden)]
    pub fn line_meter(&self) -> super::line::Meter {
        super::line::Meter::new(self.endpoint().clone(), self.reader())
    }

    /// Returns the means to wait for the knocks of a caller that measures its line.
    #[doc(hidden)]
    pub fn arrivals(&self) -> crate::net::arrivals::Arrivals {
        self.0.host().addresses.knocks.arrivals().clone()
    }

    /// Returns the membership check, for outgoing connections.
    #[doc(hidden)]
    pub fn gate(&self) -> Gate {
        self.0.gate.clone()
    }

    /// Returns the state from which requests are served.
    #[doc(hidden)]
    pub fn answerer(&self) -> Arc<Responder> {
        self.0.node().responder()
    }

    /// Returns a read-only handle that may outlive this one.
    #[doc(hidden)]
    pub fn reader(&self) -> Reader {
        Reader::new(self.0.node().clone())
    }

    /// Returns the supervisor of the node's tasks.
    #[doc(hidden)]
    pub fn supervisor(&self) -> &Supervisor {
        &self.0.host().supervisor
    }

    /// Returns the means to close the endpoint and free its ports, once this handle is dropped.
    #[doc(hidden)]
    pub fn closer(&self) -> crate::net::closer::Closer {
        crate::net::closer::Closer::new(self.endpoint().clone(), self.supervisor().clone())
    }

    /// Releases resources: the second half of [`Discovery::leave`].
    #[doc(hidden)]
    pub async fn close(self) {
        self.0.close().await;
    }
}
