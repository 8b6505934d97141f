//! Schedules the saves, one at a time, and holds back the confirmations that wait for them.
//!
//! The node keeps serving while the disk is slow, and the changes of that time share the next save.

use std::{collections::BTreeSet, mem, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{RekeyPlan, Reply, Save, Saved, files::Written};
use crate::keyring::Secrets;

/// Delay before retrying a failed save. Origin: a guess; a write to a full disk fails at once.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of responses that wait for the next save. Origin: the connections of one host.
const MAX_WAITING: usize = 256;

#[derive(Debug)]
pub(super) struct Saves<R> {
    pub(super) written: Written,
    /// When to begin the next save.
    due: Option<Duration>,
    n_begun: u64,
    n_ended: u64,
    has_failed: bool,
    /// The authors that wait for the current save, and for the next. Each has the reply that it
    /// gets if the save fails.
    covered: Vec<(R, Reply)>,
    waiting: Vec<(R, Reply)>,
}

impl<R> Saves<R> {
    pub(super) fn new(written: Written) -> Self {
        let (covered, waiting) = (Vec::new(), Vec::new());
        Self { written, due: None, n_begun: 0, n_ended: 0, has_failed: false, covered, waiting }
    }

    /// Requests a save of the current state, and returns its number.
    pub(super) fn request(&mut self) -> u64 {
        self.due = Some(Duration::ZERO);
        self.n_begun + 1
    }

    /// Requests a save, after which `to` gets its response.
    pub(super) fn respond_after(&mut self, to: R, if_unsaved: Reply) {
        self.waiting.push((to, if_unsaved));
        self.request();
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < MAX_WAITING
    }

    pub(super) fn has_ended(&self, number: u64) -> bool {
        self.n_ended >= number
    }

    /// Returns whether the last save has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns whether the last save has failed, or still may.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.has_failed || !self.has_ended(self.n_begun)
    }

    /// Returns when to call [`Self::begin`].
    pub(super) fn due(&self) -> Option<Duration> {
        self.due.filter(|_| self.has_ended(self.n_begun))
    }

    pub(super) fn begin(
        &mut self,
        secrets: &Secrets,
        trusted: &BTreeSet<PublicKey>,
        rekey: &RekeyPlan,
    ) -> Save {
        (self.due, self.covered) = (None, mem::take(&mut self.waiting));
        self.n_begun += 1;
        self.written.save(secrets, trusted, rekey)
    }

    /// Records the end of the current save, and returns the responses that it covers.
    pub(super) fn end(&mut self, saved: &Saved, now: Duration) -> Vec<(R, Reply)> {
        self.written.record(saved);
        (self.n_ended, self.has_failed) = (self.n_begun, saved.error.is_some());
        let mut covered = mem::take(&mut self.covered);
        match self.has_failed {
            true => _ = self.due.get_or_insert(now + RETRY_DELAY),
            false => covered.iter_mut().for_each(|(_, reply)| *reply = Ok(())),
        }
        covered
    }
}
