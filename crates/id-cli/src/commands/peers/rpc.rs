//! The breadth-first crawl over RPC.

use std::{io, sync::Arc, time::Duration};

use anyhow::Result;
use id_client::{
    AskError, Client, Crawl, CrawlEvent, CrawlReport, CrawledPeer, Crawler, Endpoints, PeerStatus,
    id_proto::{SignedAnnouncement, iroh_base::EndpointAddr},
};
use id_node::endpoint::{self, EndpointOptions};
use id_render::{Absence, Check, Document, Extras, Header};
use tokio::{task::JoinSet, time::timeout};

use super::{Outcome, Reached, Search, resume::MAX_NAMED};
use crate::{commands::absence, context::CLOSE_TIMEOUT, settings::PeersSettings};

/// How long a finished crawl waits for the list of gone peers. Origin: a guess; it was requested at
/// the start.
const GONE_TIMEOUT: Duration = Duration::from_millis(500);

impl Search<'_> {
    /// Crawls from `seeds` until it finishes, reaches a limit or is interrupted.
    pub(super) async fn crawl(
        &mut self,
        header: Header,
        seeds: &[EndpointAddr],
    ) -> Result<Outcome> {
        let endpoints = self.endpoints();
        let mut crawler = Crawler::in_turns(endpoints.clone())
            .seeds(seeds.iter().cloned())
            .limits(self.settings.limits.clone())
            .max_concurrency(self.settings.max_concurrency)
            .network(self.settings.network.clone());
        if let ([seed], true) = (seeds, self.settings.trusts_seed) {
            crawler = crawler.trust(seed.id);
        }
        let (mut journal, past) = self.resumed.take().unzip();
        if let Some(past) = past {
            crawler = crawler.past(past).keep_answers(MAX_NAMED);
        }
        let mut asked = self.query_gone_peers(seeds);
        let mut crawl = crawler.start();
        loop {
            tokio::select! {
                event = crawl.next() => match event {
                    Some(event) => {
                        self.on_event(&crawl, &event)?;
                        journal.iter_mut().try_for_each(|it| it.on_event(&mut crawl, &event))?;
                    }
                    None => break,
                },
                () = self.interrupt.asked() => break,
                () = self.progress.tick() => {}
            }
        }
        let report = crawl.finish().await;
        // The node may since have detected the failure of a peer that didn't respond.
        if report.peers.iter().any(is_missed) {
            asked = self.query_gone_peers(seeds);
        }
        let absence = timeout(GONE_TIMEOUT, asked.join_next()).await;
        let absence = absence.ok().flatten().and_then(|asked| asked.ok()?.ok());
        // Peers that miss the close time out by themselves.
        let _ = timeout(CLOSE_TIMEOUT, endpoints.close()).await;
        let mut document = Document::of_crawl(header, &report);
        let mut extras = Extras::of_crawl(&report);
        extras.absence = absence.map(|absence| absence.beside(&document));
        journal.map(|journal| journal.finish(&document)).transpose()?;
        if self.settings.check {
            document.check = Check::of(&report);
        }
        if !self.settings.shows_edges {
            document.graph = None;
        }
        let (stopped_by, reached) = (report.stopped_by, reached(&report));
        let found = self.settings.handover.as_ref().map(|_| announcements(report));
        let found = found.unwrap_or_default();
        Ok(Outcome { document, extras, stopped_by, reached, found, not_handed: None })
    }

    /// Queries the first seed for gone peers, in the background.
    fn query_gone_peers(&self, seeds: &[EndpointAddr]) -> JoinSet<Result<Absence, AskError>> {
        let mut asked = JoinSet::new();
        let client = Client::new(self.endpoint.clone()).with_network(self.settings.network.clone());
        if let Some(seed) = seeds.first() {
            asked.spawn(absence(client.with_timeout(self.settings.limits.timeout), seed.clone()));
        }
        asked
    }

    /// Returns the endpoint pool, which binds further endpoints for large networks.
    fn endpoints(&self) -> Arc<Endpoints> {
        let PeersSettings { relay, key, .. } = self.settings;
        let options = EndpointOptions {
            relay: relay.clone(),
            secret_key: key.clone(),
            ..EndpointOptions::default()
        };
        let bind = move || endpoint::bind(options.clone());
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

fn is_missed(peer: &CrawledPeer) -> bool {
    peer.announcement.is_some() && matches!(peer.status, PeerStatus::Failed { .. })
}

/// Returns the announcements, those of responding peers first and of failed peers last, because a
/// node imports only a limited number at once.
fn announcements(report: CrawlReport) -> Vec<SignedAnnouncement> {
    let mut peers = report.peers;
    peers.sort_by_key(|peer| match peer.status {
        PeerStatus::Answered => 0,
        PeerStatus::NotAsked => 1,
        PeerStatus::Failed { .. } => 2,
    });
    peers.into_iter().filter_map(|peer| peer.announcement).collect()
}

/// Returns whether the crawl found anything but failed seeds.
pub(in crate::commands) fn reached(report: &CrawlReport) -> Reached {
    let is_failed_seed =
        |status: &PeerStatus, depth| depth == 0 && matches!(status, PeerStatus::Failed { .. });
    match report.peers.iter().all(|peer| is_failed_seed(&peer.status, peer.depth)) {
        true => Reached::NoNode,
        false => Reached::SomeNode,
    }
}
