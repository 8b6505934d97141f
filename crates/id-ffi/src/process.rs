//! The state of one process, which a forked child creates anew.

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    sync::{Mutex, OnceLock},
};

use id_discovery::daemon::PerProcess;
use tokio::runtime::{Builder, Runtime};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::{lock, log::LogQueue};

/// The runtime, log queue and nodes of a process.
#[derive(Debug, Default)]
pub(crate) struct Process {
    runtime: OnceLock<Runtime>,
    pub(crate) logs: LogQueue,
    nodes: Mutex<Nodes>,
    ports: Mutex<Vec<Port>>,
}

/// The tasks of a process's nodes.
#[derive(Debug, Default)]
struct Nodes {
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// A UDP port of a node.
#[derive(Debug)]
struct Port {
    number: u16,
    /// Cancelled when the node starts to leave.
    stop: CancellationToken,
    /// Cancelled when the port is free.
    freed: CancellationToken,
}

/// A guard that marks the ports of a node as bound.
#[derive(Debug)]
pub(crate) struct HeldPorts {
    _freed_on_drop: DropGuard,
}

impl Process {
    /// Returns the state of the calling process.
    pub(crate) fn current() -> &'static Self {
        static CURRENT: PerProcess<Process> = PerProcess::new();
        &CURRENT
    }

    /// Returns the stop signal of a new node, and a token that its task holds until it has left.
    pub(crate) fn add_node(&self) -> (CancellationToken, TaskTrackerToken) {
        let nodes = lock(&self.nodes);
        (nodes.stop.child_token(), nodes.tasks.token())
    }

    /// Records the ports of the node that `stop` stops.
    pub(crate) fn hold_ports(&self, sockets: &[SocketAddr], stop: &CancellationToken) -> HeldPorts {
        let (freed, mut ports) = (CancellationToken::new(), lock(&self.ports));
        ports.retain(|port| !port.freed.is_cancelled());
        let port =
            |it: &SocketAddr| Port { number: it.port(), stop: stop.clone(), freed: freed.clone() };
        ports.extend(sockets.iter().map(port));
        HeldPorts { _freed_on_drop: freed.drop_guard() }
    }

    /// Waits until no leaving node holds the port.
    pub(crate) async fn await_port(&self, number: u16) {
        let is_leaving = |port: &&Port| port.number == number && port.stop.is_cancelled();
        let leaving: Vec<_> =
            lock(&self.ports).iter().filter(is_leaving).map(|port| port.freed.clone()).collect();
        for freed in leaving {
            freed.cancelled().await;
        }
    }
}

/// Makes all nodes of this process leave, and waits for them, including dropped ones that are still
/// leaving. Call it before the process exits.
#[uniffi::export]
pub async fn leave_all() {
    let nodes = std::mem::take(&mut *lock(&Process::current().nodes));
    nodes.stop.cancel();
    nodes.tasks.close();
    nodes.tasks.wait().await;
}

/// Prepares a forked child. Call it on the thread that has forked, whose random generator is a copy
/// of the parent's. Inherited objects must be neither used nor dropped.
#[uniffi::export]
pub fn after_fork() {
    Process::current();
    rand::rng().reseed().expect("failed to read the system's random generator");
}

/// Returns the runtime that drives all I/O, independently of the caller's event loop.
pub(crate) fn runtime() -> &'static Runtime {
    Process::current().runtime.get_or_init(|| {
        let runtime = Builder::new_multi_thread().enable_all().thread_name("id-discovery").build();
        runtime.expect("failed to start the runtime")
    })
}

/// Polls `task` from the caller's event loop, within the context of the [`runtime`].
pub(crate) async fn run<T>(task: impl Future<Output = T> + Send) -> T {
    let (runtime, mut task) = (runtime(), pin!(task));
    poll_fn(|context| {
        let _entered = runtime.enter();
        task.as_mut().poll(context)
    })
    .await
}
