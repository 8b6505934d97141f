//! The sans-IO core of `watch`: takes crawl results, events and times, and yields schedules and changes.

use std::time::Duration;

use id_client::{
    CrawlEvent, CrawlReport, StopReason,
    id_proto::{Peer, PeerState, iroh_base::PublicKey},
    internals::{Answer, Past},
};

use id_render::{Document, events::Healths};

use super::{
    schedule::{Failures, Schedule},
    view::{Extent, View},
};
use crate::changes::{News, ServiceHealth};

/// Whether any start node has responded in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reached {
    SomeNode,
    /// Not the first seed, whose last response may lack peers that its events have reported since.
    OtherNodes,
    NoNode,
}

/// The state kept between rounds. Times are relative to the start.
#[derive(Debug)]
pub(super) struct Rounds {
    schedule: Schedule,
    view: View,
    /// `None` in a public network, which has no services.
    healths: Option<Healths>,
    tally: Tally,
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
            healths: None,
            tally: Tally::default(),
        }
    }

    /// Starts a round, and returns the cached responses that it may use.
    pub(super) fn begin(&mut self, now: Duration) -> Past {
        let outdated = self.view.take_outdated();
        self.schedule.invalidate(&outdated.iter().filter_map(|id| id.parse().ok()).collect());
        self.tally = Tally { began: now, ..Tally::default() };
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
        document: &Document,
        reached: Reached,
    ) -> Vec<News> {
        // The document also reports a timeout if the node is still joining after a restart.
        let is_cut_short = document.crawl.stopped_by == Some(StopReason::Timeout);
        let (failures, extent) = match (reached, is_cut_short) {
            (Reached::NoNode, _) => (Failures::Inconclusive, None),
            (_, true) => (Failures::Inconclusive, Some(Extent::CutShort)),
            (Reached::OtherNodes, false) => (Failures::Count, Some(Extent::WithoutSeed)),
            (Reached::SomeNode, false) => (Failures::Count, Some(Extent::Whole)),
        };
        let Tally { began, failed, .. } = &self.tally;
        self.schedule.on_round(report, failed, failures, *began);
        let Some(extent) = extent else { return Vec::new() };
        if document.header.network.private {
            self.healths.get_or_insert_default();
        }
        let mut all = Vec::new();
        for news in self.view.on_round(document, extent) {
            let services = self.services(&news, PeerState::Lost);
            // A round does not know why a host has gone.
            let is_silent = matches!(news, News::Known(_) | News::Went { .. });
            all.push(news);
            if !is_silent {
                all.extend(services);
            }
        }
        all
    }

    /// Processes a peer that the first seed, `node`, reports during or between rounds, and returns
    /// the changes.
    pub(super) fn on_peer(&mut self, peer: &Peer, node: PublicKey, max_peers: usize) -> Vec<News> {
        let news = if peer.state().is_present() {
            self.view.on_present(peer, node, max_peers)
        } else {
            self.view.on_absent(&peer.id.to_string())
        };
        let Some(news) = news else { return Vec::new() };
        let mut all = self.services(&news, peer.state());
        all.insert(if peer.state().is_present() { 0 } else { all.len() }, news);
        all
    }

    /// Returns the changes of services that follow from `news`. `gone` is the state of a peer that
    /// went.
    fn services(&mut self, news: &News, gone: PeerState) -> Vec<News> {
        let (host, state) = match news {
            News::Known(it) | News::Came(it) => (self.view.peer(&it.node_id), PeerState::Here),
            News::Changed { peer, .. } => (Some(peer), PeerState::Here),
            News::Went { peer, .. } => (Some(peer), gone),
            News::Service(_) => (None, gone),
        };
        let (Some(host), Some(healths)) = (host, &mut self.healths) else { return Vec::new() };
        let tags: Vec<_> = host.tags().iter().map(|(k, v)| (&**k, &**v)).collect();
        let changes = healths.update(&host.node_id, state, &tags).into_iter();
        let news = changes.map(|(service, health)| {
            let (node_id, name) = (host.node_id.clone(), host.name.clone());
            News::Service(ServiceHealth { node_id, name, service, health: health.to_owned() })
        });
        news.collect()
    }

    /// Records that the events of the first seed have stopped.
    pub(super) fn on_disconnected(&mut self) {
        self.view.on_disconnected();
    }

    /// Returns whether the events of the first seed arrive.
    pub(super) fn is_live(&self) -> bool {
        self.view.is_live()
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
        self.schedule.next_round(self.tally.began)
    }
}
