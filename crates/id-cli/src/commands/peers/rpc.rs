//! The breadth-first crawl over RPC.

use std::{collections::BTreeMap, io, sync::Arc, time::SystemTime};

use anyhow::Result;
use futures::future::{OptionFuture, join};
use id_client::{
    Crawl, CrawlEvent, CrawlReport, Crawler, Endpoints, PathKind, Peer, PeerStatus, Route,
    StopReason,
    id_proto::{PeerRoute, SignedAnnouncement, iroh_base::EndpointAddr},
    internals::{Appraisal, StartNode},
};
use id_discovery::{Hubs, daemon::endpoint::EndpointOptions};
use id_render::{Document, Header};
use tokio::time::timeout;

use super::{
    Outcome, Search, limits, lone_standing,
    resume::{Journal, MAX_NAMED},
};
use crate::{context::CLOSE_TIMEOUT, output::Format};

impl Search<'_> {
    /// Crawls from `seeds` until it finishes, reaches a limit or is interrupted. `first` is the first
    /// seed, if it was queried.
    pub(super) async fn crawl(
        &mut self,
        header: Header,
        seeds: &[EndpointAddr],
        first: Option<&StartNode>,
    ) -> Result<Outcome> {
        let (settings, endpoints) = (self.settings, self.endpoints());
        let mut crawler = Crawler::in_turns(endpoints.clone())
            .seeds(seeds.iter().cloned())
            .limits(limits(settings, first))
            .max_concurrency(settings.max_concurrency)
            .patient(settings.must_reach_all())
            .network(settings.network.clone());
        let local = first.filter(|it| it.is_local).and_then(StartNode::session);
        // Only the table shows the node's routes. The other formats describe the crawl's own
        // connections.
        let routes = local.filter(|_| settings.output.format == Format::Table);
        let routes = OptionFuture::from(routes.map(|it| it.peer_routes(None)));
        // The crawler comes first, so that it knows of the call even after an interrupt.
        let ((paths, routes), is_interrupted) = tokio::select! {
            biased;
            known = join(crawler.continue_from(first, self.wait), routes) => (known, false),
            () = self.interrupt.asked() => (Default::default(), true),
        };
        // Don't use the journal if the start node's table is incomplete. A resumed crawl would
        // reuse that response instead of querying the node again.
        let is_short = first
            .map(StartNode::verdict)
            .is_some_and(|it| it.is_joining() || it.standing().is_some() && seeds.len() == 1);
        let (mut journal, past) = self.resumed.take().filter(|_| !is_short).unzip();
        if let Some(past) = past {
            crawler = crawler.past(past).keep_answers(MAX_NAMED);
        }
        let mut crawl = crawler.start();
        if !is_interrupted {
            self.follow(&mut crawl, &mut journal).await?;
        }
        let (mut report, Appraisal { verdict, states }) = crawl.conclude().await;
        let now = SystemTime::now();
        // Don't wait long: a peer that misses the close drops the connection after its idle
        // timeout.
        let _ = timeout(CLOSE_TIMEOUT, endpoints.close()).await;
        let mut document = Document::of_crawl(header, &report);
        if let Some(states) = states {
            document
                .set_states(&Vec::from_iter(states.into_iter().map(|it| Peer::stated(it, now))));
        }
        if settings.is_local
            && let Some(own) = seeds.first()
        {
            document.mark_own(&own.id);
        }
        document.choose_ips(&paths);
        routes.into_iter().flatten().for_each(|routes| show_routes(&mut document, &routes));
        journal.map(|journal| journal.finish(&document)).transpose()?;
        if settings.probe && report.stopped_by != Some(StopReason::Interrupted) {
            let time = self.wait.time_left();
            let stopped_by = self.probe(&mut document, (seeds, &paths), local, time).await;
            if let (None, Some(reason)) = (report.stopped_by, stopped_by) {
                report.stopped_by = Some(reason);
                (document.crawl.complete, document.crawl.stopped_by) = (false, Some(reason));
            }
        }
        document.apply_verdict(&verdict);
        if self.settings.check {
            document.agreement = Some(report.agreement());
        }
        if !self.settings.shows_edges {
            document.graph = None;
        }
        let mut outcome = Outcome::new(document, report.stopped_by, verdict);
        if settings.handover.is_some() {
            outcome.found = announcements(report);
        }
        if let Some(first) = first {
            outcome.lone = lone_standing(first, &outcome, self.wait).await;
        }
        Ok(outcome)
    }

    /// Runs the crawl until it ends or is interrupted.
    async fn follow(&mut self, crawl: &mut Crawl, journal: &mut Option<Journal>) -> Result<()> {
        loop {
            tokio::select! {
                biased;
                () = self.interrupt.asked() => return Ok(()),
                event = crawl.next() => {
                    let Some(event) = event else { return Ok(()) };
                    self.on_event(crawl, &event)?;
                    journal.iter_mut().try_for_each(|it| it.on_event(crawl, &event))?;
                }
                () = self.progress.tick() => {}
            }
        }
    }

    /// Returns the endpoint pool, which binds further endpoints for large networks.
    fn endpoints(&self) -> Arc<Endpoints> {
        let (relay, key) = (self.settings.relay.clone(), self.settings.key.clone());
        let hubs = Hubs::of(&self.endpoint);
        let bind = move || {
            let (mut relay, secret_key) = (relay.clone(), key.clone());
            if let Some((known, hubs)) = relay.hubs.as_mut().zip(hubs.as_ref()) {
                known.hubs = hubs.list();
            }
            async move { relay.bind(EndpointOptions { secret_key, ..Default::default() }).await }
        };
        Arc::new(Endpoints::new(self.endpoint.clone(), bind))
    }

    /// Updates the progress, and prints a peer whose query has finished.
    fn on_event(&mut self, crawl: &Crawl, event: &CrawlEvent) -> io::Result<()> {
        self.progress.on_event(event);
        let (CrawlEvent::Answered { peer, .. }
        | CrawlEvent::Failed { peer, .. }
        | CrawlEvent::Recalled { peer, .. }) = event
        else {
            return Ok(());
        };
        match crawl.peer(peer) {
            Some(peer) => self.progress.aside(|| self.printer.peer(&peer)),
            None => Ok(()),
        }
    }
}

/// Shows the routes of this machine's node in place of the crawl's routes. The crawl's connections end
/// before hole punching, so a relayed connection says nothing about the node's path.
pub(super) fn show_routes(document: &mut Document, routes: &[PeerRoute]) {
    let routes: BTreeMap<_, _> =
        routes.iter().map(|it| (it.peer.to_string(), Route::from(*it))).collect();
    for peer in &mut document.peers {
        let route = routes.get(&peer.node_id).copied();
        if route.is_some() || peer.path == Some(PathKind::Relay) {
            peer.set_route(route);
        }
    }
}

/// Returns the announcements, those of responding peers first and of failed peers last, because a
/// node imports only a limited number at once.
fn announcements(report: CrawlReport) -> Vec<SignedAnnouncement> {
    let mut peers = report.peers;
    peers.sort_by_key(|peer| match peer.status {
        PeerStatus::Answered => 0,
        PeerStatus::NotAsked => 1,
        PeerStatus::Failed => 2,
    });
    peers.into_iter().filter_map(|peer| peer.announcement).collect()
}
