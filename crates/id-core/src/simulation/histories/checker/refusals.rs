//! Bounds the time for which readers are refused. A node that never answered would never be wrong.
//!
//! A node that has a neighbour's table is joining for at most 10 s. It may take 30 s only while a
//! peer that it misses can still appear: that peer runs, or another host has listed it.

use std::{sync::Arc, time::Duration};

use super::{Broken, Checker, Judgement};
use crate::{View, simulation::Id};

/// The two bounds of docs/reference/states.md, each with two ticks for reading the view.
const USUAL_WAIT: Duration = Duration::from_millis(10_200);
const DISPUTED_WAIT: Duration = Duration::from_millis(30_200);
/// How long before its table a node may have received the evidence for a longer wait.
const SYNC_TIME: Duration = Duration::from_secs(5);

pub(super) struct Refusals {
    waits: Vec<Wait>,
    /// When another host last listed each dead host.
    listed_at: Vec<Duration>,
    /// The first refusal that has lasted too long. The history goes on, so that it can be scored.
    pub(super) verdict: Judgement,
}

/// The state of one host's readers.
#[derive(Default, Clone)]
struct Wait {
    /// The last view that refused no reader. It is not checked again.
    served: Option<Arc<View>>,
    /// Since when the host has had a neighbour's table.
    has_table_since: Option<Duration>,
}

impl Refusals {
    pub(super) fn new(n_hosts: usize) -> Self {
        let (waits, listed_at) = (vec![Wait::default(); n_hosts], vec![Duration::ZERO; n_hosts]);
        Self { waits, listed_at, verdict: Ok(()) }
    }

    /// Returns whether a running host refused a reader at the last tick.
    pub(super) fn is_refusing(&self, id: Id) -> bool {
        self.waits[id].served.is_none()
    }
}

impl Checker<'_> {
    pub(super) fn check_refusals(&mut self) {
        let (now, n) = (self.now(), self.pairs.len());
        for dead in (0..n).filter(|it| self.died_at[*it].is_some()) {
            if self.pairs.iter().any(|row| row[dead].listed.is_some()) {
                self.refusals.listed_at[dead] = now;
            }
        }
        for id in 0..n {
            if self.awake_since[id].is_none() {
                self.refusals.waits[id] = Wait::default();
            } else if self.is_overdue(id) && self.refusals.verdict.is_ok() {
                let what = format!("at {now:?}, n{id} still refuses its readers");
                self.refusals.verdict = Err((Broken::Refusal, what));
            }
        }
    }

    /// Updates the wait of a host's readers, and returns whether it has lasted too long.
    fn is_overdue(&mut self, id: Id) -> bool {
        let (now, host) = (self.now(), &self.cluster.hosts[id]);
        let (view, wait) = (host.view().expect("the host runs"), &mut self.refusals.waits[id]);
        if wait.served.as_ref().is_some_and(|it| Arc::ptr_eq(it, view)) {
            return false;
        }
        let doubt = host.listing(now).doubt();
        wait.served = doubt.is_none().then(|| view.clone());
        wait.has_table_since = view.has_joined().then(|| wait.has_table_since.unwrap_or(now));
        let since = wait.has_table_since.filter(|_| doubt.is_some_and(|it| it.is_joining()));
        since.is_some_and(|since| {
            now > since + DISPUTED_WAIT
                || now > since + USUAL_WAIT && !self.may_appear(id, since.saturating_sub(SYNC_TIME))
        })
    }

    /// Returns whether the host has had a reason since `since` to expect a peer that it misses.
    fn may_appear(&self, id: Id, since: Duration) -> bool {
        let mut missing =
            (0..self.pairs.len()).filter(|it| *it != id && self.pairs[id][*it].listed.is_none());
        missing.any(|peer| {
            self.died_at[peer].is_none_or(|at| at >= since) && !self.is_revoked(peer, id)
                || self.refusals.listed_at[peer] >= since
        })
    }
}
