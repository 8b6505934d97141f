//! How an operator's peers come from the service to the actor, and what came of them back.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use id_proto::{
    DiscoverReport, DiscoverRequest, Word,
    iroh_base::{PublicKey, TransportAddr},
};
use tokio::sync::{mpsc, oneshot};

use crate::core::membership::{Refusal, Verdict, View};

/// Most handovers that wait for the actor; other callers wait for room. Origin: each takes it a
/// millisecond, for twenty signatures.
const MAX_WAITING: usize = 4;

/// Announcements that an operator hands over.
#[derive(Debug)]
pub(crate) struct Imported {
    pub(crate) by: PublicKey,
    pub(crate) request: DiscoverRequest,
    pub(crate) report: oneshot::Sender<DiscoverReport>,
}

/// An operator's request that changes the table.
#[derive(Debug)]
pub(crate) enum Request {
    Import(Imported),
    /// Forget a gone peer. The response is whether it was known.
    Forget(PublicKey, oneshot::Sender<bool>),
}

/// The way to the actor. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Handover(mpsc::Sender<Request>);

pub(crate) fn channel() -> (Handover, mpsc::Receiver<Request>) {
    let (sender, queue) = mpsc::channel(MAX_WAITING);
    (Handover(sender), queue)
}

impl Handover {
    /// What came of it; `None` if the node stops before it is through. Cancel safe: it is taken in, or
    /// it isn't.
    pub(crate) async fn hand(
        &self,
        by: PublicKey,
        request: DiscoverRequest,
    ) -> Option<DiscoverReport> {
        let (report, answer) = oneshot::channel();
        self.0.send(Request::Import(Imported { by, request, report })).await.ok()?;
        answer.await.ok()
    }

    /// Forgets a gone peer and returns whether it was known, or `None` if the node is stopping.
    pub(crate) async fn forget(&self, peer: PublicKey) -> Option<bool> {
        let (done, was_known) = oneshot::channel();
        self.0.send(Request::Forget(peer, done)).await.ok()?;
        was_known.await.ok()
    }
}

/// What came of what was handed over so far.
#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    report: DiscoverReport,
    refused: BTreeMap<Refusal, u64>,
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

    pub(crate) fn report(self) -> DiscoverReport {
        let word =
            |reason: Refusal| Word::new(reason.as_str()).expect("a counter's name is a word");
        let refused = self.refused.into_iter().map(|(reason, n)| (word(reason), n));
        DiscoverReport { refused: refused.collect(), ..self.report }
    }
}

// How the last attempt went to read settings again while a node runs.

/// How such an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadEnd {
    /// What was read is in force.
    Applied,
    /// It couldn't be read: what was in force still is.
    Failed,
}

/// The last attempt, if there was any. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reloads(Arc<Mutex<Option<(Duration, ReloadEnd)>>>);

impl Reloads {
    pub(crate) fn note(&self, end: ReloadEnd, now: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((now, end));
    }

    /// What to say of it behind the settings in force; nothing if there was none.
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

// What an operator is told if another node has this one's identity.

/// Where the other one is, and which of the two is listed; `None` if there is no other.
pub(crate) fn duplicate(view: &View, now: Duration) -> Option<String> {
    let other = view.duplicate()?;
    let addrs: Vec<String> = other.addrs.iter().map(text).collect();
    let place = if addrs.is_empty() { "no address".to_owned() } else { addrs.join(", ") };
    let age = now.saturating_sub(other.heard_at).as_secs();
    let listed = if other.yields_to_duplicate { "that one" } else { "this one" };
    Some(format!("another node has the same, at {place}, heard {age} s ago; others list {listed}"))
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
    fn everything_is_counted_once_and_what_is_known_is_not_among_the_refused() {
        let mut verdicts = Verdicts::default();
        let believed = [Verdict::New, Verdict::New, Verdict::Newer];
        let refused = Refusal::ALL.iter().map(|reason| Verdict::Refused(*reason));
        let all: Vec<_> = believed.into_iter().chain(refused).collect();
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
    fn the_last_attempt_is_described_and_none_is_not() {
        let (reloads, at) = (Reloads::default(), Duration::from_secs(100));
        assert_eq!(reloads.describe(at), "");
        reloads.note(ReloadEnd::Applied, at);
        assert_eq!(reloads.describe(at + Duration::from_secs(3)), "; reloaded 3 s ago");
        reloads.note(ReloadEnd::Failed, at);
        assert_eq!(reloads.describe(at), "; a reload failed 0 s ago, and the log says why");
    }
}
