//! The breadth-first crawl over RPC.

use std::{collections::BTreeMap, io, num::NonZeroUsize, sync::Arc, time::SystemTime};

use anyhow::Result;
use futures::future::OptionFuture;
use id_client::{
    Appraisal, Crawl, CrawlEvent, CrawlReport, Crawler, Endpoints, Limits, PathKind, Peer,
    PeerStatus, Route, Session, Standing, StandingState, StartNode, StopReason,
    id_proto::{PeerRoute, SignedAnnouncement, iroh_base::EndpointAddr},
};
use id_discovery::{Hubs, daemon::endpoint::EndpointOptions};
use id_render::{Document, Header};
use tokio::time::timeout;

use super::{
    MAX_LISTED, Outcome, Search,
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
        let (settings, started) = (self.settings, self.started);
        let session = first.and_then(StartNode::session);
        // Take peer paths only from this machine's node. A remote node could use them to direct the
        // crawl at any address on the local network.
        let local = session.filter(|_| settings.is_local);
        let prepared = async {
            if let Some(hubs) = session.and(Hubs::of(&self.endpoint)) {
                hubs.discover(&self.endpoint, seeds, &settings.limits).await;
            }
            let local = local?;
            // Only the table shows the node's routes. The other formats describe the crawl's own
            // connections.
            let routes = (settings.output.format == Format::Table).then(|| local.peer_routes(None));
            let (paths, routes) = tokio::join!(local.peer_paths(), OptionFuture::from(routes));
            Some((paths.unwrap_or_default(), routes.and_then(Result::ok)))
        };
        let ((paths, routes), is_interrupted) = tokio::select! {
            biased;
            () = self.interrupt.asked() => (Default::default(), true),
            known = prepared => (known.unwrap_or_default(), false),
        };
        let (limits, waited) = (&self.limits(first), started.elapsed());
        let endpoints = self.endpoints();
        let mut crawler = Crawler::in_turns(endpoints.clone())
            .seeds(seeds.iter().cloned())
            .limits(Limits { timeout: limits.timeout.saturating_sub(waited), ..limits.clone() })
            .paths(paths.clone())
            .max_concurrency(self.settings.max_concurrency)
            .network(self.settings.network.clone())
            .with_reports(first);
        if let ([seed], true) = (seeds, self.settings.trusts_seed) {
            crawler = crawler.trust(seed.id);
        }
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
        let time_left = limits.timeout.saturating_sub(started.elapsed());
        let client = self.client.clone().with_timeout(time_left.min(limits.connect_timeout));
        let (mut report, Appraisal { verdict, n_omitted, states }) =
            crawl.conclude(&client, seeds, first).await;
        (report.limits.timeout, report.duration) = (limits.timeout, report.duration + waited);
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
        routes.inspect(|routes| show_routes(&mut document, routes));
        journal.map(|journal| journal.finish(&document)).transpose()?;
        if settings.probe && report.stopped_by != Some(StopReason::Interrupted) {
            let time = limits.timeout.saturating_sub(started.elapsed());
            let stopped_by = self.probe(&mut document, (seeds, &paths), local, time).await;
            if let (None, Some(reason)) = (report.stopped_by, stopped_by) {
                report.stopped_by = Some(reason);
                (document.crawl.complete, document.crawl.stopped_by) = (false, Some(reason));
            }
        }
        document.set_omitted(n_omitted);
        document.apply_verdict(&verdict);
        if self.settings.check {
            document.agreement = Some(report.agreement());
        }
        if !self.settings.shows_edges {
            document.graph = None;
        }
        let stopped_by = report.stopped_by;
        let found = self.settings.handover.as_ref().map(|_| announcements(report));
        let found = found.unwrap_or_default();
        let lone = match session.filter(|_| verdict.is_complete() && document.peers.len() == 1) {
            Some(session) => timeout(time_left, lone_standing(session)).await.ok().flatten(),
            None => None,
        };
        Ok(Outcome {
            document,
            stopped_by,
            verdict,
            found,
            not_handed: None,
            silence: None,
            lone,
            namesakes: Vec::new(),
        })
    }

    /// Returns the crawl's limits. The default limit on peers leaves room for the table of this
    /// machine's node, and for as many that its peers may add.
    fn limits(&self, first: Option<&StartNode>) -> Limits {
        let limits = self.settings.limits.clone();
        let n_own = first.filter(|_| self.settings.fits_own_table).map_or(0, StartNode::table_size);
        let room =
            NonZeroUsize::new(usize::try_from(n_own).unwrap_or(usize::MAX).saturating_mul(2));
        let max_peers =
            room.map_or(limits.max_peers, |it| it.min(MAX_LISTED).max(limits.max_peers));
        Limits { max_peers, ..limits }
    }

    /// Runs the crawl until it ends or is interrupted.
    async fn follow(&mut self, crawl: &mut Crawl, journal: &mut Option<Journal>) -> Result<()> {
        loop {
            tokio::select! {
                event = crawl.next() => {
                    let Some(event) = event else { return Ok(()) };
                    self.on_event(crawl, &event)?;
                    journal.iter_mut().try_for_each(|it| it.on_event(crawl, &event))?;
                }
                () = self.interrupt.asked() => return Ok(()),
                () = self.progress.tick() => {}
            }
        }
    }

    /// Returns the endpoint pool, which binds further endpoints for large networks.
    fn endpoints(&self) -> Arc<Endpoints> {
        let (mut relay, key) = (self.settings.relay.clone(), self.settings.key.clone());
        if let Some((known, hubs)) = relay.hubs.as_mut().zip(Hubs::of(&self.endpoint)) {
            known.hubs = hubs.list();
        }
        let bind = move || {
            let (relay, secret_key) = (relay.clone(), key.clone());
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

/// Returns the node's standing if it is alone for a reason that its owner can remove.
async fn lone_standing(session: &Session) -> Option<Standing> {
    let standing = Standing::take_from(&mut session.status().await.ok()?.channels)?;
    Some(standing).filter(|it| it.state == StandingState::Alone && it.advice.is_some())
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
