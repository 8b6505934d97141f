//! Ctrl-C and SIGTERM. The first signal asks the command to stop and print partial results; the
//! second aborts it. That exits the program, except in a REPL session.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
};

use id_terminal::STALL_TIMEOUT;
use tokio::{sync::watch, task::AbortHandle, time::timeout};

use crate::exit::Exit;

/// The receiver of the first signal, if a command listens.
type Listener = Arc<Mutex<Option<watch::Sender<bool>>>>;

/// The signal dispatcher.
#[derive(Debug)]
pub(crate) struct Interrupts {
    listener: Listener,
    /// `None` if the program runs a single command.
    session: Option<Session>,
}

#[derive(Debug)]
struct Session {
    /// Notified by each signal that aborts a command.
    abort: watch::Sender<()>,
    task: AbortHandle,
}

/// A command's subscription to the first signal. After it is dropped, a signal aborts the command.
#[derive(Debug)]
pub(crate) struct Interrupt {
    asked: watch::Receiver<bool>,
}

impl Interrupts {
    /// Creates the dispatcher for a single command. Until that listens, the first signal exits the
    /// program.
    pub(crate) fn of_program() -> Self {
        Self { listener: Listener::default(), session: None }
    }

    /// Creates the dispatcher for a REPL session, which Ctrl-C never exits. Installs the handler at
    /// once.
    pub(crate) fn of_session() -> io::Result<Self> {
        let (listener, (abort, _)) = (Listener::default(), watch::channel(()));
        let ends = abort.clone();
        let deliver =
            deliver(Signals::of_session()?, Arc::clone(&listener), move || ends.send_replace(()));
        let task = tokio::spawn(deliver).abort_handle();
        Ok(Self { listener, session: Some(Session { abort, task }) })
    }

    /// Subscribes a command to the first signal. For a single command, this spawns a task that ends
    /// with the runtime.
    pub(crate) fn listen(&self) -> io::Result<Interrupt> {
        let (sender, asked) = watch::channel(false);
        *lock(&self.listener) = Some(sender);
        if self.session.is_none() {
            let end = || std::process::exit(Exit::Interrupted.code().into());
            tokio::spawn(deliver(Signals::of_program()?, Arc::clone(&self.listener), end));
        }
        Ok(Interrupt { asked })
    }

    /// Like [`Self::listen`], for a command that may block in a write to stdout. The program exits
    /// if that command has not ended [`STALL_TIMEOUT`] after the first signal.
    pub(crate) fn listen_with_timeout(&self) -> io::Result<Interrupt> {
        let interrupt = self.listen()?;
        if let (None, Some(sender)) = (&self.session, lock(&self.listener).clone()) {
            let mut watcher = Interrupt { asked: sender.subscribe() };
            tokio::spawn(async move {
                watcher.asked().await;
                drop(watcher);
                if timeout(STALL_TIMEOUT, sender.closed()).await.is_err() {
                    std::process::exit(Exit::Interrupted.code().into());
                }
            });
        }
        Ok(interrupt)
    }

    /// Waits for the next signal that aborts a command. Cancel safe.
    pub(crate) async fn ended(&self) {
        if let Some(session) = &self.session {
            // We hold the sender, so this can't fail.
            let _ = session.abort.subscribe().changed().await;
        } else {
            std::future::pending().await
        }
    }
}

impl Drop for Interrupts {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            session.task.abort();
        }
    }
}

impl Interrupt {
    /// Waits for the first signal. Cancel safe.
    pub(crate) async fn asked(&mut self) {
        if self.asked.wait_for(|asked| *asked).await.is_err() {
            // The task is gone, so no signal will ever come.
            std::future::pending::<()>().await;
        }
    }
}

async fn deliver<T>(mut signals: Signals, listener: Listener, abort: impl Fn() -> T) {
    loop {
        signals.next().await;
        if !notify(&listener) {
            abort();
        }
    }
}

/// Notifies the listener. Returns false if there is none, or if it was already notified.
fn notify(listener: &Listener) -> bool {
    match &*lock(listener) {
        // Check first: a notified listener may finish and drop its receiver at once.
        Some(sender) => !sender.is_closed() && !sender.send_replace(true),
        None => false,
    }
}

fn lock(listener: &Listener) -> std::sync::MutexGuard<'_, Option<watch::Sender<bool>>> {
    listener.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(unix)]
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    /// `None` leaves SIGTERM its default action.
    terminate: Option<tokio::signal::unix::Signal>,
}

#[cfg(unix)]
impl Signals {
    fn of_program() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        let terminate = Some(signal(SignalKind::terminate())?);
        Ok(Self { terminate, ..Self::of_session()? })
    }

    /// Handles only Ctrl-C, so that SIGTERM ends the session at once.
    fn of_session() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: None })
    }

    async fn next(&mut self) {
        let terminate = async {
            match &mut self.terminate {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = terminate => {}
        }
    }
}

#[cfg(not(unix))]
struct Signals;

#[cfg(not(unix))]
impl Signals {
    fn of_program() -> io::Result<Self> {
        Ok(Self)
    }

    fn of_session() -> io::Result<Self> {
        Ok(Self)
    }

    async fn next(&mut self) {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    fn session() -> Interrupts {
        let (abort, _) = watch::channel(());
        let task = tokio::spawn(std::future::pending::<()>()).abort_handle();
        Interrupts { listener: Listener::default(), session: Some(Session { abort, task }) }
    }

    /// Simulates the delivery of a signal.
    fn signal(interrupts: &Interrupts) {
        if !notify(&interrupts.listener) {
            interrupts.session.as_ref().unwrap().abort.send_replace(());
        }
    }

    async fn comes(future: impl Future) -> bool {
        // Nothing else runs, so the future is ready now or never.
        timeout(Duration::from_millis(10), future).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn first_signal_notifies_second_aborts() {
        let interrupts = session();
        let mut interrupt = interrupts.listen().unwrap();
        let mut ended = std::pin::pin!(interrupts.ended());
        assert!(!comes(&mut ended).await);
        signal(&interrupts);
        assert!(comes(interrupt.asked()).await);
        assert!(!comes(&mut ended).await);
        signal(&interrupts);
        assert!(comes(&mut ended).await);
    }

    #[tokio::test(start_paused = true)]
    async fn first_signal_aborts_without_listener() {
        let interrupts = session();
        let mut ended = std::pin::pin!(interrupts.ended());
        assert!(!comes(&mut ended).await);
        signal(&interrupts);
        assert!(comes(&mut ended).await);

        drop(interrupts.listen().unwrap());
        let mut ended = std::pin::pin!(interrupts.ended());
        assert!(!comes(&mut ended).await, "a signal of the past ends nothing");
        signal(&interrupts);
        assert!(comes(&mut ended).await);
    }
}
