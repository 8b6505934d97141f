//! The task that owns a node from its start until it has left. Callers only hold weak references,
//! so a slow or cancelled caller delays neither the node nor its leave.

use std::{
    future::pending,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use id_discovery::{Connections, DataDir, Discovery};
use iroh::{EndpointId, endpoint::Connection};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::AbortOnDropHandle,
};

use tracing::warn;

use crate::{
    endpoint::close,
    error::{DiscoveryError, Result, failed},
    process::{Process, run, runtime},
};

/// Time without any peer after which a warning is logged. Origin: mDNS and bootstrap peers respond
/// within a second, and the DHT usually within ten.
const ALONE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to wait for aborted tasks to release the data directory. Origin: one may be saving a file.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval of the checks for that. Origin: the resolution of tokio's timers.
const RELEASE_INTERVAL: Duration = Duration::from_millis(1);

/// A handle to a node's task. Dropping it makes the node leave.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: EndpointId,
    pub(crate) sockets: Vec<SocketAddr>,
    discovery: Weak<Discovery>,
    connections: tokio::sync::Mutex<mpsc::Receiver<Connection>>,
    stop: CancellationToken,
    /// Cancelled once the node has left.
    left: CancellationToken,
    _stop_on_drop: DropGuard,
}

/// The resources of a started node.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) discovery: Discovery,
    pub(crate) connections: Connections,
    pub(crate) data_dir: Option<Arc<DataDir>>,
    /// Whether the program has chosen the port, and so may bind it right after the leave.
    pub(crate) has_fixed_port: bool,
}

impl Node {
    /// Runs `start` in a new task. Its argument is cancelled if the node is no longer wanted.
    pub(crate) async fn spawn<F>(start: impl FnOnce(CancellationToken) -> F) -> Result<Self>
    where
        F: Future<Output = Result<Started>> + Send + 'static,
    {
        let (stop, tracked) = Process::current().add_node();
        let (starting, stop_on_cancel) = (Box::pin(start(stop.clone())), stop.clone().drop_guard());
        let (report, started) = oneshot::channel();
        runtime().spawn(async move {
            match starting.await {
                Ok(started) => started.run(stop, report).await,
                Err(error) => drop(report.send(Err(error))),
            }
            drop(tracked);
        });
        let node = started.await.map_err(failed)??;
        stop_on_cancel.disarm();
        Ok(node)
    }

    /// Returns the node, or [`DiscoveryError::Left`] once it is leaving. The result must not be held
    /// across an await: use [`Node::call`].
    pub(crate) fn discovery(&self) -> Result<Arc<Discovery>> {
        self.discovery.upgrade().filter(|_| !self.stop.is_cancelled()).ok_or(DiscoveryError::Left)
    }

    /// Runs `call` on the runtime, until the node leaves or the caller cancels.
    pub(crate) async fn call<T, F>(&self, call: impl FnOnce(Arc<Discovery>) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let discovery = self.discovery()?;
        let supervisor = discovery.supervisor().serving();
        let task = supervisor.track(self.stop.clone().run_until_cancelled_owned(call(discovery)));
        match AbortOnDropHandle::new(runtime().spawn(task)).await.map_err(failed)? {
            Some(Err(_)) if self.stop.is_cancelled() => Err(DiscoveryError::Left),
            result => result.unwrap_or(Err(DiscoveryError::Left)),
        }
    }

    /// Returns the next incoming connection, or `None` once the node leaves. Cancel safe.
    pub(crate) async fn accept(&self) -> Option<Connection> {
        run(async { self.connections.lock().await.recv().await }).await
    }

    /// Makes the node leave, and waits for it.
    pub(crate) async fn leave(&self) {
        self.stop.cancel();
        self.left.cancelled().await;
    }
}

impl Started {
    /// Reports a handle, serves it until `stop` is cancelled, and leaves.
    async fn run(self, stop: CancellationToken, report: oneshot::Sender<Result<Node>>) {
        let Self { discovery, mut connections, data_dir, has_fixed_port } = self;
        let ports = Process::current().hold_ports(&discovery.endpoint().bound_sockets(), &stop);
        let (discovery, left) = (Arc::new(discovery), CancellationToken::new());
        let (accepted, receiver) = mpsc::channel(1);
        let _ = report.send(Ok(Node {
            id: discovery.id(),
            sockets: discovery.endpoint().bound_sockets(),
            discovery: Arc::downgrade(&discovery),
            connections: receiver.into(),
            stop: stop.clone(),
            left: left.clone(),
            _stop_on_drop: stop.clone().drop_guard(),
        }));
        let _left_on_return = left.drop_guard();
        let serving =
            async { tokio::join!(forward(&mut connections, accepted), warn_if_alone(&discovery)) };
        tokio::select! {
            _ = stop.run_until_cancelled(serving) => {}
            // The cause is logged, and further calls fail.
            _ = discovery.failed() => stop.cancel(),
        }
        discovery.say_goodbye().await;
        let closer = discovery.closer();
        drop(discovery);
        close(closer.keeping(connections), ports, has_fixed_port).await;
        release(data_dir).await;
    }
}

/// Hands connections to the caller. Never returns, because `connections` also serves discovery.
async fn forward(connections: &mut Connections, accepted: mpsc::Sender<Connection>) {
    while let Ok(slot) = accepted.reserve().await
        && let Some(connection) = connections.next().await
    {
        slot.send(connection);
    }
    drop(accepted);
    pending().await
}

/// Warns once if no peer is found. mDNS and the DHT reveal nothing to a node with a wrong secret.
async fn warn_if_alone(discovery: &Discovery) {
    if discovery.joined(ALONE_TIMEOUT).await.is_err() && discovery.peers().next().is_none() {
        warn!(
            event = "alone",
            "no peer of the network {:?} was found in {ALONE_TIMEOUT:?}: none is reachable, or the \
             name or the secret is wrong; still searching",
            discovery.network().topic()
        );
    }
}

/// Unlocks the data directory once the node's tasks have ended, so that a restart can lock it.
pub(crate) async fn release(data_dir: Option<Arc<DataDir>>) {
    let Some(mut dir) = data_dir else { return };
    let releasing = async {
        while let Err(shared) = Arc::try_unwrap(dir) {
            dir = shared;
            sleep(RELEASE_INTERVAL).await;
        }
    };
    let _ = timeout(RELEASE_TIMEOUT, releasing).await;
}
