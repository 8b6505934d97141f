//! What the start nodes of a crawl say about their tables.

use std::collections::BTreeMap;

use futures::{StreamExt, stream::FuturesOrdered};
use id_proto::{
    SignedAnnouncement, StatedPeer,
    iroh_base::{EndpointAddr, PublicKey},
};

use crate::{
    AskError, Client, Crawl, CrawlReport, CrawledPeer, FailKind, PeerStatus, StopReason, Verdict,
    client::snapshot::Report,
    clock::Instant,
    start_node::StartNode,
    verdict::{MAX_CHECKED_SEEDS, Reading, request_verdict},
};

/// The verdict on a crawl, and the states at the start node that it rests on.
#[derive(Debug)]
pub struct Appraisal {
    /// Whether a start node had a complete list.
    pub verdict: Verdict,
    /// The suspected and gone peers. A complete list lacks them only if the node does not report
    /// states, or if the node has stopped since its response was cached.
    pub states: Option<Vec<StatedPeer<SignedAnnouncement>>>,
}

/// What preceded a crawl in its call.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) client: Client,
    pub(crate) seeds: Vec<EndpointAddr>,
    /// The first seed, if it was queried.
    pub(crate) first: Option<StartNode>,
    /// The start of the call's timeout.
    pub(crate) since: Instant,
}

impl Crawl {
    /// Like [`Crawl::finish`] and [`Verdict::of_crawl`] together.
    ///
    /// # Panics
    ///
    /// Panics unless the crawl [continues a call](crate::Crawler::continue_from).
    #[doc(hidden)]
    pub async fn conclude(mut self) -> (CrawlReport, Appraisal) {
        let (call, reports) = self.take_call().expect("the crawl continues a call");
        let report = self.finish().await;
        let time_left = report.limits.timeout.saturating_sub(call.since.elapsed());
        let client = &call.client.with_timeout(time_left.min(report.limits.connect_timeout));
        let (seeds, first) = (&call.seeds, call.first.as_ref());
        let seeds = Seeds { report: &report, client, seeds, first, reports: Some(&reports) };
        let appraisal = seeds.appraise().await;
        (report, appraisal)
    }
}

/// The start nodes of a finished crawl.
pub(crate) struct Seeds<'a> {
    pub(crate) report: &'a CrawlReport,
    pub(crate) client: &'a Client,
    pub(crate) seeds: &'a [EndpointAddr],
    /// The first seed, if it was queried before the crawl.
    pub(crate) first: Option<&'a StartNode>,
    /// The reports that came with the tables, or `None` if no states are wanted.
    pub(crate) reports: Option<&'a BTreeMap<PublicKey, Report>>,
}

impl Seeds<'_> {
    /// Returns the appraisal of the first seed with a complete list, or else of the first that has
    /// sent one.
    pub(crate) async fn appraise(&self) -> Appraisal {
        let peers = &self.report.peers;
        let crawled = self.seeds.iter().enumerate().filter_map(|(rank, seed)| {
            let peer = &peers[peers.binary_search_by_key(&seed.id, |it| it.node_id).ok()?];
            let is_empty = peer.status == PeerStatus::Answered && peer.rejected.is_empty();
            let has_list = peer.told.is_some() && peer.has_valid_entry() || is_empty;
            has_list.then(|| self.judge(seed, peer, self.first.filter(|_| rank == 0)))
        });
        let mut judged: FuturesOrdered<_> = crawled.take(MAX_CHECKED_SEEDS).collect();
        let mut best = None;
        while let Some(report) = judged.next().await {
            if report.reading.verdict.is_complete() {
                best = Some(report);
                break;
            }
            best.get_or_insert(report);
        }
        let Report { reading, states } = best.unwrap_or_else(|| {
            let unasked = || AskError::new(FailKind::Timeout, "no start node was queried");
            let error = self.report.failure().unwrap_or_else(unasked);
            Report { reading: Verdict::Failed(error).into(), states: None }
        });
        Appraisal { verdict: reading.verdict, states }
    }

    async fn judge(
        &self,
        seed: &EndpointAddr,
        peer: &CrawledPeer,
        before: Option<&StartNode>,
    ) -> Report {
        let sent = self.reports.and_then(|it| it.get(&seed.id)).cloned();
        if let Some(error) = &peer.error {
            let known = sent.as_ref().map(|it| it.reading.verdict.clone());
            let doubt =
                known.or(before.map(StartNode::verdict)).filter(|it| it.standing().is_some());
            let verdict = doubt.unwrap_or_else(|| Verdict::of_partial(error.clone()));
            return Report { reading: verdict.into(), states: sent.and_then(|it| it.states) };
        }
        let mut report = match sent {
            // A minimal server is asked for its standing after its table, and may have stopped.
            Some(Report { reading: Reading { verdict: Verdict::Failed(_), .. }, states: None })
                if let Some(node) = before.filter(|node| is_covered_by(node, peer)) =>
            {
                Report { reading: node.reading.clone(), states: None }
            }
            Some(sent) => self.updated(sent, seed, before).await,
            None => self.requested(seed, peer, before).await,
        };
        if let Verdict::Failed(error) = report.reading.verdict {
            report.reading = Verdict::Truncated(error).into();
        }
        report
    }

    /// Returns the report that came with a table. If a peer has not responded to the crawl, the
    /// node is asked again: while the dial timed out, it may have found that the peer is lost, or
    /// that it is isolated itself.
    async fn updated(
        &self,
        sent: Report,
        seed: &EndpointAddr,
        before: Option<&StartNode>,
    ) -> Report {
        let has_failed =
            |peer: &CrawledPeer| peer.announcement.is_some() && peer.status == PeerStatus::Failed;
        if self.is_out_of_time() || !self.report.peers.iter().any(has_failed) {
            return sent;
        }
        let later = async {
            let session = self.client.reconnect(seed, before.and_then(StartNode::session)).await?;
            let (reading, states) = tokio::join!(request_verdict(&session), session.await_states());
            Ok((reading, states?))
        };
        match self.client.within_timeout(later).await {
            Ok((reading @ Reading { verdict: Verdict::Doubtful(_), .. }, states)) => {
                Report { reading, states }
            }
            Ok((Reading { verdict: Verdict::Complete, .. }, states)) => Report { states, ..sent },
            _ => sent,
        }
    }

    /// Requests the report on a table that came without one.
    async fn requested(
        &self,
        seed: &EndpointAddr,
        peer: &CrawledPeer,
        before: Option<&StartNode>,
    ) -> Report {
        let reading = match before {
            Some(node) if self.is_out_of_time() => node.reading.clone(),
            Some(node) if node.session().is_some() || is_cached(peer) => node.read_again().await,
            _ if self.is_out_of_time() => {
                Verdict::Failed(AskError::new(FailKind::Timeout, "the crawl was stopped")).into()
            }
            _ => StartNode::query(self.client, seed.clone()).await.reading,
        };
        if let Verdict::Failed(_) = reading.verdict {
            // A cached response was checked when it was saved, so its node may have stopped since.
            let reading = if is_cached(peer) { Verdict::Complete.into() } else { reading };
            return Report { reading, states: None };
        }
        if self.reports.is_none() || self.report.stopped_by == Some(StopReason::Interrupted) {
            return Report { reading, states: None };
        }
        let states = async {
            let session = self.client.reconnect(seed, before.and_then(StartNode::session)).await?;
            session.await_states().await
        };
        Report::new(reading, self.client.within_timeout(states).await)
    }

    fn is_out_of_time(&self) -> bool {
        matches!(self.report.stopped_by, Some(StopReason::Timeout | StopReason::Interrupted))
    }
}

/// Returns whether the node had a complete table just before the crawl, and has then listed at least
/// as many peers.
fn is_covered_by(node: &StartNode, peer: &CrawledPeer) -> bool {
    node.reading.verdict.is_complete()
        && peer.told.is_some_and(|told| told.n_peers >= node.reading.table_size)
}

fn is_cached(peer: &CrawledPeer) -> bool {
    peer.dialled.is_empty()
}
