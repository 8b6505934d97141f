//! The state of one process. A forked child inherits neither its parent's threads nor usable locks,
//! so it leaks the parent's state and creates its own.

use std::{
    future::poll_fn,
    pin::pin,
    process,
    sync::{Mutex, OnceLock},
};

use tokio::runtime::{Builder, Runtime};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use crate::{lock, log::LogQueue};

/// The runtime, log queue and nodes of a process.
#[derive(Debug)]
pub(crate) struct Process {
    pid: u32,
    runtime: OnceLock<Runtime>,
    pub(crate) logs: LogQueue,
    nodes: Mutex<Nodes>,
    /// The state of the next descendant. It is only ever set in a forked child.
    child: OnceLock<Box<Self>>,
}

/// The tasks of a process's nodes.
#[derive(Debug, Default)]
struct Nodes {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Process {
    /// Returns the state of the calling process.
    pub(crate) fn current() -> &'static Self {
        static FIRST: OnceLock<Process> = OnceLock::new();
        let pid = process::id();
        let mut latest = FIRST.get_or_init(|| Self::new(pid));
        while latest.pid != pid || latest.child.get().is_some() {
            latest = latest.child.get_or_init(|| Box::new(Self::new(pid)));
        }
        latest
    }

    /// Returns the stop signal of a new node, and a token that its task holds until it has left.
    pub(crate) fn add_node(&self) -> (CancellationToken, TaskTrackerToken) {
        let nodes = lock(&self.nodes);
        (nodes.stop.child_token(), nodes.tasks.token())
    }

    fn new(pid: u32) -> Self {
        Self {
            pid,
            runtime: OnceLock::new(),
            logs: LogQueue::default(),
            nodes: Mutex::default(),
            child: OnceLock::new(),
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
