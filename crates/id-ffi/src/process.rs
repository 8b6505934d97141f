//! The state of one process. A forked child inherits neither its parent's threads nor usable locks,
//! so it leaks the parent's state and creates its own.

use std::{future::poll_fn, pin::pin, process, sync::OnceLock};

use tokio::runtime::{Builder, Runtime};

use crate::log::LogQueue;

/// The runtime and the log queue of a process.
#[derive(Debug)]
pub(crate) struct Process {
    pid: u32,
    runtime: OnceLock<Runtime>,
    pub(crate) logs: LogQueue,
    /// The state of the next descendant. It is only ever set in a forked child.
    child: OnceLock<Box<Self>>,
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

    fn new(pid: u32) -> Self {
        Self { pid, runtime: OnceLock::new(), logs: LogQueue::default(), child: OnceLock::new() }
    }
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
