//! Saves the secrets and the roster on another thread, one write at a time.
//!
//! The node keeps serving while the disk is slow, and the changes of that time share the next write.

use std::{mem, panic::resume_unwind, time::Duration};

use tokio::{sync::oneshot, task::JoinSet};
use tracing::{info, warn};

use super::storage::{Snapshot, Storage};
use crate::core::keyring::Refusal;

/// Delay before retrying a failed write. Origin: a guess; a write to a full disk fails at once.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of responses that wait for the next write. Origin: the connections of one host.
const MAX_WAITING: usize = 256;

/// The response to a change, which is sent once the change was written.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) to: oneshot::Sender<Result<(), Refusal>>,
    pub(super) if_unsaved: Result<(), Refusal>,
}

#[derive(Debug)]
pub(super) struct Saver {
    /// `None` during a write.
    storage: Option<Storage>,
    writing: JoinSet<(Storage, Result<(), String>)>,
    /// When to start the next write.
    due: Option<Duration>,
    has_failed: bool,
    /// The responses that wait for the current write, and for the next.
    covered: Vec<Response>,
    waiting: Vec<Response>,
}

impl Saver {
    pub(super) fn new(storage: Storage) -> Self {
        let (writing, covered, waiting) = Default::default();
        Self { storage: Some(storage), writing, due: None, has_failed: false, covered, waiting }
    }

    /// Requests a write of the current state.
    pub(super) fn request(&mut self) {
        self.due = Some(Duration::ZERO);
    }

    /// Requests a write, and sends `response` after it.
    pub(super) fn respond_after(&mut self, response: Response) {
        self.waiting.push(response);
        self.request();
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < MAX_WAITING
    }

    /// Returns when to call [`Self::start`].
    pub(super) fn due(&self) -> Option<Duration> {
        self.due.filter(|_| self.storage.is_some())
    }

    pub(super) fn start(&mut self, snapshot: Snapshot) {
        let Some(mut storage) = self.storage.take() else { return };
        (self.due, self.covered) = (None, mem::take(&mut self.waiting));
        self.writing.spawn_blocking(move || {
            let result = storage.save(&snapshot).map_err(|error| error.to_string());
            (storage, result)
        });
    }

    /// Waits for the current write, if any, and returns whether it succeeded. Cancel safe.
    pub(super) async fn finish(&mut self, now: impl Fn() -> Duration) -> Option<bool> {
        let (storage, result) = match self.writing.join_next().await? {
            Ok(ended) => ended,
            Err(error) => resume_unwind(error.try_into_panic().ok()?),
        };
        self.storage = Some(storage);
        match (&result, mem::replace(&mut self.has_failed, result.is_err())) {
            (Ok(()), true) => info!(event = "secrets_saved", "saved the secrets"),
            (Err(error), false) => {
                warn!(event = "secrets_unsaved", %error, "cannot save the secrets; retrying");
            }
            _ => {}
        }
        if self.has_failed {
            self.due.get_or_insert(now() + RETRY_DELAY);
        }
        Some(result.is_ok())
    }

    /// Sends the responses that the finished write covers.
    pub(super) fn respond(&mut self) {
        for Response { to, if_unsaved } in self.covered.drain(..) {
            // An error means that the caller has disconnected.
            let _ = to.send(if self.has_failed { if_unsaved } else { Ok(()) });
        }
    }
}
