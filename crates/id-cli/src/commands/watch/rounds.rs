//! The sans-IO core of `watch`: takes crawl results and times, and yields schedules and changes.

use std::time::Duration;

use id_client::{
    Answer, CrawlEvent, CrawlReport, Past, StopReason, id_proto::iroh_base::PublicKey,
};

use id_render::{Absence, Document, Extras};

use super::{
    healths::Healths,
    schedule::{Failures, Schedule},
    view::{Extent, View},
};
use crate::changes::{News, ServiceHealth};

/// Whether any start node has responded in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reached {
    SomeNode,
    NoNode,
}

/// The state kept between rounds. Times are relative to the start.
#[derive(Debug)]
pub(super) struct Rounds {
    schedule: Schedule,
    view: View,
    healths: Healths,
    tally: Tally,
    /// Whether events were missed since the round began.
    has_missed_events: bool,
}

/// The counts of the current round.
#[derive(Debug, Default)]
pub(super) struct Tally {
    began: Duration,
    failed: Vec<PublicKey>,
    pub(super) n_asked: usize,
    /// The number of peers whose cached response was used.
    pub(super) n_recalled: usize,
}

impl Rounds {
    pub(super) fn new(every: Duration, seeds: impl IntoIterator<Item = PublicKey>) -> Self {
        Self {
            schedule: Schedule::new(every, seeds),
            view: View::default(),
            healths: Healths::default(),
            tally: Tally::default(),
            has_missed_events: false,
        }
    }

    /// Starts a round, and returns the cached responses that it may use.
    pub(super) fn begin(&mut self, now: Duration) -> Past {
        let outdated = self.view.take_outdated();
        self.schedule.invalidate(&outdated.iter().filter_map(|id| id.parse().ok()).collect());
        self.tally = Tally { began: now, ..Tally::default() };
        self.has_missed_events = false;
        self.schedule.past(now)
    }

    /// Processes a crawl event. `answer` returns a peer's response.
    pub(super) fn on_event(
        &mut self,
        event: &CrawlEvent,
        answer: impl FnOnce(&PublicKey) -> Option<Answer>,
    ) {
        let Tally { began, failed, n_asked, n_recalled } = &mut self.tally;
        match event {
            CrawlEvent::Dialing { .. } => *n_asked += 1,
            CrawlEvent::Recalled { .. } => *n_recalled += 1,
            CrawlEvent::Failed { peer, .. } => failed.push(*peer),
            CrawlEvent::Missed { peer, .. } => self.schedule.on_missed(peer, *began),
            CrawlEvent::Answered { peer, .. } => {
                answer(peer).into_iter().for_each(|it| self.schedule.on_answered(it, *began));
            }
            _ => {}
        }
    }

    /// Ends the round, and returns its changes. A round that reached no node has none.
    pub(super) fn end(
        &mut self,
        report: &CrawlReport,
        (document, extras): (&Document, &Extras),
        reached: Reached,
    ) -> Vec<News> {
        // The document also reports a timeout if the node is still joining after a restart.
        let is_cut_short = document.crawl.stopped_by == Some(StopReason::Timeout.as_str());
        let (failures, extent) = match (reached, is_cut_short) {
            (Reached::NoNode, _) => (Failures::Inconclusive, None),
            (Reached::SomeNode, true) => (Failures::Inconclusive, Some(Extent::CutShort)),
            (Reached::SomeNode, false) => (Failures::Count, Some(Extent::Whole)),
        };
        let Tally { began, failed, .. } = &self.tally;
        self.schedule.on_round(report, failed, failures, *began);
        let Some(extent) = extent else { return Vec::new() };
        let had_baseline = self.view.has_baseline();
        let mut news = self.view.on_round(document, extras, extent);
        if let Some(peers) = self.view.peers().filter(|_| document.header.network.private) {
            news.extend(self.healths.on_round(peers, *began).into_iter().filter(|_| had_baseline));
        }
        news
    }

    /// Processes a `service` event of the first seed, and returns it unless it is already known.
    pub(super) fn on_service(&mut self, event: ServiceHealth, now: Duration) -> Option<News> {
        self.healths.on_event(event, now)
    }

    /// Makes the next round due, because events of the first seed were missed.
    pub(super) fn on_missed(&mut self) {
        self.has_missed_events = true;
    }

    pub(super) fn has_missed_events(&self) -> bool {
        self.has_missed_events
    }

    /// Processes the gone peers that the first seed reports, during or between rounds, and returns
    /// the changes.
    pub(super) fn on_gone(&mut self, absence: &Absence) -> Vec<News> {
        let ids = absence.all().map(|peer| peer.node_id.clone());
        let went = self.view.on_absent(ids.collect());
        went.into_iter().map(|peer| News::Went { peer, error: None }).collect()
    }

    /// Returns whether the first round has ended, so that changes can be reported.
    pub(super) fn has_baseline(&self) -> bool {
        self.view.has_baseline()
    }

    pub(super) fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns the start time of the next round.
    pub(super) fn next(&self) -> Duration {
        if self.has_missed_events {
            self.tally.began
        } else {
            self.schedule.next_round(self.tally.began)
        }
    }
}
