//! Serves the inquiries of local callers: decides when to flood a query and which peers to recall,
//! and caches the receipts.

use std::{collections::BTreeMap, mem, time::Duration};

use id_proto::{Inquiry, NetworkTag, Nonce, Receipt, iroh_base::PublicKey};
use rand::{RngExt, rngs::StdRng};

use super::{Output, Signer, Surroundings};
use crate::{Bucket, Rate};

/// Rate limit for this node's queries. Origin: a guess; a script that polls causes one a second.
pub(super) const OWN_QUERIES: Rate = Rate { burst: 8, gap: Duration::from_secs(1) };
/// The age up to which a query also serves a new inquiry. Origin: the gap of [`OWN_QUERIES`].
const SHARE_TIME: Duration = Duration::from_secs(1);
/// The time after a query at which its missing peers are recalled, and the minimum time between two
/// recalls of a peer. Origin: twice the time for which a peer withholds its receipt.
pub(super) const RECALL_DELAY: Duration = Duration::from_secs(2);
/// Recalls also wait until no receipt has arrived for this time, because each costs a handshake, and
/// a large or busy network is merely slow. Origin: a guess; it is several hops of a change.
const QUIET_TIME: Duration = Duration::from_millis(500);
/// The time after a query at which recalls begin although receipts still arrive. Origin: a change
/// reaches 1,000 nodes in this time.
const MAX_RECALL_DELAY: Duration = Duration::from_secs(4);
/// Maximum number of concurrent recalls. Origin: a guess; the dead peers of a rack take one round.
pub(super) const MAX_RECALLS: usize = 32;
/// The first and the longest time after which a query is repeated for peers that cannot be dialled.
/// Origin: the first allows for a recall, and the longest is below a query's lifetime.
const MIN_REPEAT_DELAY: Duration = Duration::from_secs(4);
const MAX_REPEAT_DELAY: Duration = Duration::from_secs(16);
/// Minimum and maximum interval between reviews of the inquiries. Origin: a guess; a review reads
/// the whole table.
const MIN_REVIEW_GAP: Duration = Duration::from_millis(10);
const MAX_REVIEW_GAP: Duration = Duration::from_millis(100);
/// How long a receipt is cached. Origin: a guess; it spans the interval of a monitoring job.
const CACHE_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The last receipt of each peer, with its time of arrival.
    cache: BTreeMap<PublicKey, (Receipt, Duration)>,
    /// The driver bounds their number.
    inquiries: BTreeMap<u64, OpenInquiry>,
    recalls: BTreeMap<PublicKey, Recall>,
    /// The awaited secret and the time of the last query, unless this node's secrets have changed.
    last_query: Option<(NetworkTag, Duration)>,
    budget: Bucket,
    reviewed_at: Duration,
    review_at: Duration,
}

#[derive(Debug)]
struct OpenInquiry {
    inquiry: Inquiry,
    since: Duration,
    /// The nodes that have responded, and whether each has confirmed the awaited secret.
    responses: BTreeMap<PublicKey, bool>,
    unreported: Vec<Receipt>,
    progress_at: Duration,
    /// The times of the first and the last query.
    queried: Option<(Duration, Duration)>,
}

/// The last direct request to a peer.
#[derive(Debug, Clone, Copy)]
enum Recall {
    Running(Nonce),
    Ended { at: Duration, has_failed: bool },
}

impl Tally {
    pub(super) fn due(&self) -> Option<Duration> {
        (!self.inquiries.is_empty()).then_some(self.review_at)
    }

    /// Opens an inquiry with this node's `own` receipt and the cached ones that serve it.
    pub(super) fn open(
        &mut self,
        id: u64,
        inquiry: Inquiry,
        own: Receipt,
        at: &impl Surroundings,
        now: Duration,
    ) {
        self.cache.retain(|_, (_, since)| now < *since + CACHE_TIME);
        let mut open = OpenInquiry {
            inquiry,
            since: now,
            responses: BTreeMap::new(),
            unreported: Vec::new(),
            progress_at: now,
            queried: None,
        };
        let shared = self.shared_query(inquiry.awaited, now);
        open.queried = shared.map(|at| (at, at));
        open.offer(&own, now);
        for (peer, (receipt, since)) in &self.cache {
            // A gone peer cannot be asked, so its last confirmation is the best that is known.
            let is_recent = now - *since < inquiry.max_age || !at.is_present(peer);
            let is_shared = shared.is_some_and(|at| *since >= at);
            if is_shared || is_recent && receipt.confirms(inquiry.awaited) {
                open.offer(receipt, now);
            }
        }
        self.inquiries.insert(id, open);
        self.review_at = now;
    }

    pub(super) fn cancel(&mut self, id: u64) {
        self.inquiries.remove(&id);
    }

    /// Records a peer's verified receipt.
    pub(super) fn on_receipt(&mut self, receipt: Receipt, now: Duration) {
        self.offer(&receipt, now);
        self.cache.insert(receipt.author(), (receipt, now));
    }

    /// Records that this node's secrets have changed to those of `own`.
    pub(super) fn on_own_change(&mut self, own: &Receipt, now: Duration) {
        self.last_query = None;
        self.offer(own, now);
    }

    pub(super) fn on_recalled(&mut self, peer: PublicKey, receipt: Option<Receipt>, now: Duration) {
        let Some(&Recall::Running(nonce)) = self.recalls.get(&peer) else { return };
        let receipt = receipt.filter(|it| it.author() == peer && it.verify(&nonce).is_ok());
        self.recalls.insert(peer, Recall::Ended { at: now, has_failed: receipt.is_none() });
        self.review_soon();
        if let Some(receipt) = receipt {
            self.on_receipt(receipt, now);
        }
    }

    fn offer(&mut self, receipt: &Receipt, now: Duration) {
        self.inquiries.values_mut().for_each(|it| it.offer(receipt, now));
        self.review_soon();
    }

    fn review_soon(&mut self) {
        self.review_at = self.review_at.min(self.reviewed_at + MIN_REVIEW_GAP);
    }

    /// Reviews the inquiries if that is due. Returns the awaited secret of each query to start.
    pub(super) fn poll(
        &mut self,
        signer: &Signer,
        rng: &mut StdRng,
        at: &impl Surroundings,
        now: Duration,
        outputs: &mut Vec<Output>,
    ) -> Vec<NetworkTag> {
        let mut queries = Vec::new();
        if self.due().is_some_and(|due| now >= due) {
            (self.reviewed_at, self.review_at) = (now, now + MAX_REVIEW_GAP);
            for (id, mut open) in mem::take(&mut self.inquiries) {
                if !open.unreported.is_empty() {
                    outputs.push(Output::Report(id, mem::take(&mut open.unreported)));
                }
                let missing = self.missing(&open, at, now);
                if open.is_over(&missing, signer, now) {
                    outputs.push(Output::End(id));
                    continue;
                }
                queries.extend(self.query_if_due(&mut open, &missing, now));
                if open.may_recall(now) {
                    self.recall(&open, missing, rng, now, outputs);
                }
                self.inquiries.insert(id, open);
            }
        }
        if self.inquiries.is_empty() {
            self.recalls.retain(|_, it| matches!(it, Recall::Running(_)));
        }
        queries
    }

    /// Returns the present peers that the inquiry still waits for.
    fn missing(&self, open: &OpenInquiry, at: &impl Surroundings, now: Duration) -> Vec<PublicKey> {
        let has_failed = |peer: &PublicKey| match self.recalls.get(peer) {
            Some(&Recall::Ended { at, has_failed }) => has_failed && at >= open.since,
            _ => false,
        };
        let is_missing = |peer: &PublicKey| match open.responses.get(peer) {
            Some(true) => false,
            _ if open.inquiry.awaits_save => at.is_entitled(peer),
            Some(false) => false,
            None => !(open.is_query_older_than(RECALL_DELAY, now) && has_failed(peer)),
        };
        at.present().filter(is_missing).collect()
    }

    /// Returns the time of a query that is recent enough to serve another inquiry.
    fn shared_query(&self, awaited: NetworkTag, now: Duration) -> Option<Duration> {
        self.last_query.filter(|(tag, at)| *tag == awaited && now < *at + SHARE_TIME).map(|it| it.1)
    }

    /// Returns the awaited secret if the inquiry needs a query now. A query is repeated for the peers
    /// that no recall has reached: they may be behind NAT, and have lost the link to their parent.
    fn query_if_due(
        &mut self,
        open: &mut OpenInquiry,
        missing: &[PublicKey],
        now: Duration,
    ) -> Option<NetworkTag> {
        let is_unreached = |peer: &PublicKey| {
            !matches!(self.recalls.get(peer), Some(Recall::Ended { has_failed: false, .. }))
        };
        let is_due = match open.queried {
            None => !missing.is_empty(),
            Some((first, last)) => {
                let delay = (last - first + MIN_REPEAT_DELAY).min(MAX_REPEAT_DELAY);
                open.inquiry.awaits_save
                    && now >= last + delay
                    && now >= open.progress_at + QUIET_TIME
                    && missing.iter().any(is_unreached)
            }
        };
        if !is_due {
            return None;
        }
        let awaited = open.inquiry.awaited;
        let shared = self.shared_query(awaited, now).filter(|at| *at >= open.since);
        if shared.is_none() && !self.budget.take(OWN_QUERIES, now) {
            return None;
        }
        let at = shared.unwrap_or(now);
        open.queried = Some((open.queried.map_or(at, |(first, _)| first), at));
        self.last_query = Some((awaited, at));
        shared.is_none().then_some(awaited)
    }

    /// Recalls those of the `missing` peers that have waited longest, and less often as time passes.
    fn recall(
        &mut self,
        open: &OpenInquiry,
        missing: Vec<PublicKey>,
        rng: &mut StdRng,
        now: Duration,
        outputs: &mut Vec<Output>,
    ) {
        let gap = RECALL_DELAY.max((now - open.since) / 4);
        let ranked = missing.into_iter().filter_map(|peer| match self.recalls.get(&peer) {
            None => Some((None, peer)),
            Some(&Recall::Ended { at, .. }) if now >= at + gap => Some((Some(at), peer)),
            Some(_) => None,
        });
        let mut due: Vec<_> = ranked.collect();
        due.sort_unstable();
        let n_running = self.recalls.values().filter(|it| matches!(it, Recall::Running(_))).count();
        for (_, peer) in due.into_iter().take(MAX_RECALLS - n_running) {
            let nonce = rng.random();
            self.recalls.insert(peer, Recall::Running(nonce));
            outputs.push(Output::Recall(peer, nonce));
        }
    }
}

impl OpenInquiry {
    /// Records a verified receipt. A confirmation is final, because receipts may be reordered.
    fn offer(&mut self, receipt: &Receipt, now: Duration) {
        let (author, confirms) = (receipt.author(), receipt.confirms(self.inquiry.awaited));
        if self.responses.get(&author) == Some(&true) {
            return;
        }
        if self.responses.insert(author, confirms) != Some(confirms) {
            self.progress_at = now;
        }
        self.unreported.push(receipt.clone());
    }

    fn is_over(&self, missing: &[PublicKey], signer: &Signer, now: Duration) -> bool {
        let Inquiry { awaited, wait, awaits_save, .. } = self.inquiry;
        // No peer will confirm a secret that a later change has replaced.
        let is_replaced = awaits_save && !signer.holds(awaited);
        let is_complete = missing.is_empty() && (!awaits_save || signer.has_saved(awaited));
        is_complete || is_replaced || now >= self.since + wait
    }

    fn is_query_older_than(&self, age: Duration, now: Duration) -> bool {
        self.queried.is_some_and(|(first, _)| now >= first + age)
    }

    fn may_recall(&self, now: Duration) -> bool {
        let is_quiet = now >= self.progress_at + QUIET_TIME;
        self.is_query_older_than(if is_quiet { RECALL_DELAY } else { MAX_RECALL_DELAY }, now)
    }
}
