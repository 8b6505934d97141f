//! Runs the long-lived tasks of an endpoint, so that none dies unnoticed.
//!
//! A task that only talks to outside services is restarted after a panic. A task that owns the
//! node's state is critical: its panic fails the node.
//!
//! An aborted task holds the endpoint, and so its port, until the runtime has dropped it. Every task
//! that holds the endpoint or a connection is therefore [`tracked`], so that it can be awaited.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, Either},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::{AbortOnDropHandle, TaskTracker, task_tracker::TaskTrackerToken};
use tracing::error;

/// First and longest delay of a restart. A task that has run for the longest starts with the first
/// again. Origin: a guess; a restarted task repeats its initial requests.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The reason why a node has stopped by itself, returned by
/// [`Discovery::failed`](crate::Discovery::failed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("the node has stopped, because its {task} task panicked")]
pub struct TaskFailure {
    /// The name of the task, for bug reports.
    pub task: &'static str,
}

/// The supervisor of one endpoint's tasks. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Supervisor {
    failure: watch::Sender<Option<TaskFailure>>,
    /// The tasks of this handle. By default, these end when the last network is left.
    tasks: Tasks,
    /// The tasks that may run until the endpoint is closed.
    serving: Tasks,
    #[cfg(any(test, feature = "test-util"))]
    faults: faults::Faults,
}

/// A set of tasks, and of the tasks that these spawn.
#[derive(Debug, Clone, Default)]
struct Tasks(TaskTracker);

tokio::task_local! {
    /// The set of the current task.
    static TASKS: Tasks;
}

impl Tasks {
    fn track<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.track_future(TASKS.scope(self.clone(), task))
    }

    async fn ended(&self) {
        self.0.close();
        self.0.wait().await;
    }
}

/// Adds a task that is about to be spawned to the set of the current one, if that has any.
pub(crate) fn tracked<F: Future>(task: F) -> impl Future<Output = F::Output> + use<F> {
    match TASKS.try_with(Tasks::clone) {
        Ok(tasks) => Either::Left(tasks.track(task)),
        Err(_) => Either::Right(task),
    }
}

impl Supervisor {
    /// Returns a supervisor whose tasks join the set of the current one, if that has any. The caller
    /// can then await them even if the node fails to start.
    pub(crate) fn inheriting() -> Self {
        Self { tasks: TASKS.try_with(Tasks::clone).unwrap_or_default(), ..Self::default() }
    }

    /// Returns a handle for tasks that may run until the endpoint is closed.
    pub fn serving(&self) -> Self {
        Self { tasks: self.serving.clone(), ..self.clone() }
    }

    /// Returns a handle for tasks that the application ends, and that are never awaited.
    pub fn untracked(&self) -> Self {
        Self { tasks: Tasks::default(), ..self.clone() }
    }

    /// Counts `task`, and those that it spawns, among this handle's tasks.
    pub fn track<F: Future>(&self, task: F) -> impl Future<Output = F::Output> + use<F> {
        self.tasks.track(task)
    }

    /// Returns a guard that counts as one of this handle's tasks.
    pub(crate) fn token(&self) -> TaskTrackerToken {
        self.tasks.0.token()
    }

    /// Waits until this handle's tasks have been dropped. Cancel safe.
    pub(crate) async fn ended(&self) {
        self.tasks.ended().await;
    }

    /// Spawns a critical task.
    pub fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(tokio::spawn(self.track(self.clone().critical(name, task.boxed()))))
    }

    /// Spawns the task that `start` returns, and a new one after each panic.
    pub fn spawn_restarting<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        mut start: impl FnMut() -> F + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        let (this, mut task) = (self.clone(), start().boxed());
        AbortOnDropHandle::new(tokio::spawn(self.track(async move {
            let (mut delay, mut started) = (FIRST_DELAY, Instant::now());
            while this.panics(name, task).await {
                if started.elapsed() >= MAX_DELAY {
                    delay = FIRST_DELAY;
                }
                error!(
                    event = "task_restarted",
                    task = name,
                    ?delay,
                    "a task panicked; restarting it"
                );
                sleep(delay).await;
                let Ok(next) = std::panic::catch_unwind(AssertUnwindSafe(|| start().boxed()))
                else {
                    return this.fail(name);
                };
                (task, delay, started) = (next, MAX_DELAY.min(delay * 2), Instant::now());
            }
        })))
    }

    /// Runs a critical task in the caller's own.
    pub(crate) async fn critical(self, name: &'static str, task: BoxFuture<'static, ()>) {
        if self.panics(name, task).await {
            self.fail(name);
        }
    }

    /// Runs `task` to its end, and returns whether that was a panic.
    async fn panics(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> bool {
        #[cfg(any(test, feature = "test-util"))]
        let task = self.faults.inject(_name, task);
        contain(task).await.is_none()
    }

    /// Fails the node. The first cause is kept.
    pub(crate) fn fail(&self, task: &'static str) {
        error!(event = "task_failed", task, "a task panicked; the node stops");
        self.failure.send_modify(|first| *first = first.or(Some(TaskFailure { task })));
    }

    /// Returns the failure, if there was one.
    pub fn failure(&self) -> Option<TaskFailure> {
        *self.failure.borrow()
    }

    /// Waits for a failure. Cancel safe.
    pub(crate) async fn failed(&self) -> TaskFailure {
        let _ = self.failure.subscribe().wait_for(Option::is_some).await;
        self.failure().expect("`self` holds the sender")
    }
}

/// Returns the output of `future`, or `None` if it panics.
pub(crate) fn contain<F: Future>(future: F) -> impl Future<Output = Option<F::Output>> {
    AssertUnwindSafe(future).catch_unwind().map(Result::ok)
}

#[cfg(any(test, feature = "test-util"))]
mod faults {
    use std::collections::BTreeSet;

    use tokio::sync::oneshot;

    use super::*;

    /// The running tasks, each with the trigger of a panic.
    #[derive(Debug, Clone, Default)]
    pub(super) struct Faults(watch::Sender<Vec<(&'static str, oneshot::Sender<()>)>>);

    impl Faults {
        pub(super) async fn inject(&self, name: &'static str, task: BoxFuture<'static, ()>) {
            let (trigger, triggered) = oneshot::channel();
            self.0.send_modify(|tasks| {
                tasks.retain(|(_, trigger)| !trigger.is_closed());
                tasks.push((name, trigger));
            });
            tokio::select! {
                () = task => {}
                Ok(()) = triggered => panic!("injected into {name}"),
            }
        }
    }

    impl Supervisor {
        /// Returns the names of the tasks that have started.
        pub fn tasks(&self) -> BTreeSet<&'static str> {
            self.faults.0.borrow().iter().map(|(name, _)| *name).collect()
        }

        /// Waits until a task of this name has started, since its last injected panic.
        pub async fn wait_until_started(&self, name: &str) {
            let mut tasks = self.faults.0.subscribe();
            let _ = tasks.wait_for(|tasks| tasks.iter().any(|it| it.0 == name)).await;
        }

        /// Makes the tasks of this name panic.
        pub fn inject_panic(&self, name: &str) {
            self.faults.0.send_modify(|tasks| {
                for (_, trigger) in tasks.extract_if(.., |it| it.0 == name) {
                    let _ = trigger.send(());
                }
            });
        }
    }
}
