//! The channel for operators' requests to the actor, and status lines for operators.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use id_core::{
    View,
    membership::{Refusal, Verdict},
};
use id_proto::{
    DiscoverReport, DiscoverRequest, NetworkTag, Word,
    iroh_base::{PublicKey, TransportAddr},
};
use tokio::sync::{mpsc, oneshot};

/// Capacity of the queue to the actor; further callers wait. Origin: a request takes it about a
/// millisecond, for twenty signatures.
const MAX_WAITING: usize = 4;

/// Announcements that an operator submitted, and the channel for the report.
#[derive(Debug)]
pub(crate) struct Imported {
    pub(crate) by: PublicKey,
    pub(crate) request: DiscoverRequest,
    pub(crate) report: oneshot::Sender<DiscoverReport>,
}

/// A request that the core handles.
#[derive(Debug)]
pub(crate) enum Request {
    Import(Imported),
    /// Forgets a departed peer. The response is whether it was known.
    Forget(PublicKey, oneshot::Sender<bool>),
    /// The beacon of a caller on standby, which need not be an operator.
    Beacon {
        tag: NetworkTag,
        signed: Vec<u8>,
        by: PublicKey,
    },
}

/// The sender of operators' requests to the actor. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct OperatorQueue(mpsc::Sender<Request>);

pub(crate) fn channel() -> (OperatorQueue, mpsc::Receiver<Request>) {
    let (sender, queue) = mpsc::channel(MAX_WAITING);
    (OperatorQueue(sender), queue)
}

impl OperatorQueue {
    /// Submits announcements, and returns the report, or `None` if the node stops first. Cancel
    /// safe: the request is applied entirely or not at all.
    pub(crate) async fn submit(
        &self,
        by: PublicKey,
        request: DiscoverRequest,
    ) -> Option<DiscoverReport> {
        let (report, response) = oneshot::channel();
        self.0.send(Request::Import(Imported { by, request, report })).await.ok()?;
        response.await.ok()
    }

    /// Passes on a beacon, unless other requests are waiting. Its sender repeats it.
    pub(crate) fn offer_beacon(&self, tag: NetworkTag, signed: Vec<u8>, by: PublicKey) {
        if self.0.capacity() == MAX_WAITING {
            let _ = self.0.try_send(Request::Beacon { tag, signed, by });
        }
    }

    /// Forgets a departed peer and returns whether it was known, or `None` if the node is stopping.
    pub(crate) async fn forget(&self, peer: PublicKey) -> Option<bool> {
        let (done, was_known) = oneshot::channel();
        self.0.send(Request::Forget(peer, done)).await.ok()?;
        was_known.await.ok()
    }
}

/// An accumulator for a [`DiscoverReport`].
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    report: DiscoverReport,
    refused: BTreeMap<Refusal, u64>,
    n_unproven: u64,
}

impl Verdicts {
    pub(crate) fn count(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::New => self.report.n_new += 1,
            Verdict::Newer => self.report.n_newer += 1,
            Verdict::Refused(Refusal::NotNewer) => self.report.n_known += 1,
            Verdict::Refused(reason) => *self.refused.entry(reason).or_default() += 1,
        }
    }

    /// Counts a peer that has not proved the secret.
    pub(crate) fn count_unproven(&mut self) {
        self.n_unproven += 1;
    }

    pub(crate) fn report(self) -> DiscoverReport {
        let word = |reason| Word::new(reason).expect("a counter's name is a word");
        let refused = self.refused.into_iter().map(|(reason, n)| (word(reason.as_str()), n));
        let unproven = (self.n_unproven > 0).then(|| (word("refused_unproven"), self.n_unproven));
        DiscoverReport { refused: refused.chain(unproven).collect(), ..self.report }
    }
}

/// The outcome of reloading a running node's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadEnd {
    /// The new settings are in effect.
    Applied,
    /// The settings could not be read, and the previous ones remain in effect.
    Failed,
}

/// The time and outcome of the last reload. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reloads(Arc<Mutex<Option<(Duration, ReloadEnd)>>>);

impl Reloads {
    pub(crate) fn note(&self, end: ReloadEnd, now: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((now, end));
    }

    /// Returns a suffix for the status line of the settings; empty if there was no reload.
    pub(crate) fn describe(&self, now: Duration) -> String {
        let last = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ago = |at: Duration| format!("{} s ago", now.saturating_sub(at).as_secs());
        match last {
            None => String::new(),
            Some((at, ReloadEnd::Applied)) => format!("; reloaded {}", ago(at)),
            Some((at, ReloadEnd::Failed)) => {
                format!("; a reload failed {}, and the log says why", ago(at))
            }
        }
    }
}

/// Returns the status line about another node with this node's key, if there is one: its addresses,
/// and which of the two is listed.
pub(crate) fn duplicate(view: &View, now: Duration) -> Option<String> {
    let other = view.duplicate()?;
    let addrs: Vec<String> = other.addrs.iter().map(text).collect();
    let location = if addrs.is_empty() { "no address".to_owned() } else { addrs.join(", ") };
    let age = now.saturating_sub(other.heard_at).as_secs();
    let listed = if other.yields_to_duplicate { "that one" } else { "this one" };
    Some(format!(
        "another node has the same, at {location}, heard {age} s ago; others list {listed}"
    ))
}

fn text(addr: &TransportAddr) -> String {
    match addr {
        TransportAddr::Ip(addr) => addr.to_string(),
        TransportAddr::Relay(url) => url.to_string(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_are_counted_once() {
        let mut verdicts = Verdicts::default();
        let accepted = [Verdict::New, Verdict::New, Verdict::Newer];
        let refused = Refusal::ALL.iter().map(|reason| Verdict::Refused(*reason));
        let all: Vec<_> = accepted.into_iter().chain(refused).collect();
        all.iter().for_each(|verdict| verdicts.count(*verdict));
        let report = verdicts.report();
        assert_eq!(report.total(), Some(all.len() as u64));
        assert_eq!((report.n_new, report.n_newer, report.n_known), (2, 1, 1));
        assert_eq!(report.refused.len(), Refusal::ALL.len() - 1, "each has a name of its own");
    }
}

#[cfg(test)]
mod reload_tests {
    use super::*;

    #[test]
    fn last_reload_is_described() {
        let (reloads, at) = (Reloads::default(), Duration::from_secs(100));
        assert_eq!(reloads.describe(at), "");
        reloads.note(ReloadEnd::Applied, at);
        assert_eq!(reloads.describe(at + Duration::from_secs(3)), "; reloaded 3 s ago");
        reloads.note(ReloadEnd::Failed, at);
        assert_eq!(reloads.describe(at), "; a reload failed 0 s ago, and the log says why");
    }
}
