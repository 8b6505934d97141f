//! The breadth-first crawl over RPC.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Result;
use id_client::{
    AskError, Client, Crawl, CrawlEvent, CrawlReport, CrawledPeer, Crawler, Endpoints, Limits,
    PeerStatus, StopReason,
    id_proto::{
        SignedAnnouncement,
        iroh_base::{EndpointAddr, PublicKey},
    },
};
use id_node::{
    StandingState,
    endpoint::{EndpointOptions, Hubs},
};
use id_render::{Absence, Check, Document, Extras, Header};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Outcome, Reached, Search,
    resume::{Journal, MAX_NAMED},
};
use crate::{
    commands::node_state::{self, Readiness, absence, await_join},
    context::CLOSE_TIMEOUT,
    settings::PeersSettings,
    stderr,
};

/// How long a finished crawl waits for the list of gone peers. Origin: a guess; it was requested at
/// the start.
const GONE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of each query before the crawl, which an absent node delays by as much. Origin: a first
/// connection through a relay.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the first seed has reported before the crawl.
#[derive(Default)]
struct SeedState {
    readiness: Readiness,
    paths: BTreeMap<PublicKey, SocketAddr>,
}

/// Waits for a seed that is joining, for at most half of the timeout.
async fn prepare(
    client: Client,
    seeds: &[EndpointAddr],
    settings: &PeersSettings,
) -> Option<SeedState> {
    let deadline = Instant::now().checked_add(settings.limits.timeout / 2)?;
    let client = client.with_timeout(PREPARE_TIMEOUT.min(settings.limits.timeout / 4));
    let seed = client.connect(seeds.first()?.clone()).await.ok()?;
    let readiness = await_join(&seed, deadline, settings.progress.prints_notes()).await;
    // Another machine's node could direct the crawl at any local address.
    let paths = if settings.is_local { seed.peer_paths().await.ok() } else { None };
    Some(SeedState { readiness, paths: paths.unwrap_or_default() })
}

impl Search<'_> {
    /// Crawls from `seeds` until it finishes, reaches a limit or is interrupted.
    pub(super) async fn crawl(
        &mut self,
        header: Header,
        seeds: &[EndpointAddr],
    ) -> Result<Outcome> {
        let started = Instant::now();
        let (client, endpoint, settings) = (self.client(), self.endpoint.clone(), self.settings);
        let prepared = async {
            let seed = prepare(client, seeds, settings).await;
            if let Some(hubs) = Hubs::of(&endpoint).filter(|_| seed.is_some()) {
                hubs.discover(&endpoint, seeds, &settings.limits).await;
            }
            seed
        };
        let (seed, is_interrupted) = tokio::select! {
            seed = prepared => (seed.unwrap_or_default(), false),
            () = self.interrupt.asked() => (SeedState::default(), true),
        };
        let Readiness { is_joining, mut doubt } = seed.readiness;
        let (limits, waited) = (&self.settings.limits, started.elapsed());
        let endpoints = self.endpoints();
        let mut crawler = Crawler::in_turns(endpoints.clone())
            .seeds(seeds.iter().cloned())
            .limits(Limits { timeout: limits.timeout.saturating_sub(waited), ..limits.clone() })
            .paths(seed.paths.clone())
            .max_concurrency(self.settings.max_concurrency)
            .network(self.settings.network.clone());
        if let ([seed], true) = (seeds, self.settings.trusts_seed) {
            crawler = crawler.trust(seed.id);
        }
        // A resumed crawl would never ask again for the short table.
        let is_short = is_joining || doubt.is_some() && seeds.len() == 1;
        let (mut journal, past) = self.resumed.take().filter(|_| !is_short).unzip();
        if let Some(past) = past {
            crawler = crawler.past(past).keep_answers(MAX_NAMED);
        }
        let mut asked = self.query_gone_peers(seeds);
        let mut crawl = crawler.start();
        if !is_interrupted {
            self.follow(&mut crawl, &mut journal).await?;
        }
        let mut report = crawl.finish().await;
        (report.limits.timeout, report.duration) = (limits.timeout, report.duration + waited);
        if is_joining {
            stderr::warning("the node is still joining its network");
            report.stopped_by.get_or_insert(StopReason::Timeout);
        }
        // The node may since have detected the failure of a peer that didn't respond.
        if report.peers.iter().any(is_missed) {
            asked = self.query_gone_peers(seeds);
            if let (None, Some(seed)) = (&doubt, seeds.first()) {
                let now = timeout(GONE_TIMEOUT, node_state::doubt(self.client(), seed.clone()));
                doubt = now.await.ok().flatten().filter(|it| it.state.is_fault());
            }
        }
        let doubt = doubt.filter(|_| !has_other_source(&report, seeds));
        let absence = timeout(GONE_TIMEOUT, asked.join_next()).await;
        let absence = absence.ok().flatten().and_then(|asked| asked.ok()?.ok());
        // Peers that miss the close time out by themselves.
        let _ = timeout(CLOSE_TIMEOUT, endpoints.close()).await;
        let mut document = Document::of_crawl(header, &report);
        let mut extras = Extras::of_crawl(&report);
        extras.absence = absence.map(|absence| absence.beside(&document));
        extras.own = seeds.first().filter(|_| settings.is_local).map(|it| it.id.to_string());
        extras.choose_ips(&document, &seed.paths);
        journal.map(|journal| journal.finish(&document)).transpose()?;
        if settings.probe && report.stopped_by != Some(StopReason::Interrupted) {
            let time = limits.timeout.saturating_sub(started.elapsed());
            let stopped_by = self.probe(&document, &mut extras, (seeds, &seed.paths), time).await;
            if let (None, Some(reason)) = (report.stopped_by, stopped_by) {
                report.stopped_by = Some(reason);
                (document.crawl.complete, document.crawl.stopped_by) =
                    (false, Some(reason.as_str()));
            }
        }
        let standing = doubt.as_ref().map(|it| it.state);
        if let Some(standing) = standing.or(is_joining.then_some(StandingState::Joining)) {
            extras.distrust(&mut document, standing.as_str());
        }
        if self.settings.check {
            document.check = Check::of(&report);
        }
        if !self.settings.shows_edges {
            document.graph = None;
        }
        let (stopped_by, reached) = (report.stopped_by, reached(&report));
        let found = self.settings.handover.as_ref().map(|_| announcements(report));
        let found = found.unwrap_or_default();
        Ok(Outcome { document, extras, stopped_by, reached, doubt, found, not_handed: None })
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

    pub(super) fn client(&self) -> Client {
        Client::new(self.endpoint.clone()).with_network(self.settings.network.clone())
    }

    /// Queries the first seed for gone peers, in the background.
    fn query_gone_peers(&self, seeds: &[EndpointAddr]) -> JoinSet<Result<Absence, AskError>> {
        let mut asked = JoinSet::new();
        if let Some(seed) = seeds.first() {
            asked.spawn(absence(
                self.client().with_timeout(self.settings.limits.timeout),
                seed.clone(),
            ));
        }
        asked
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

/// Returns whether a start node other than the first has responded, whose list then stands in.
pub(in crate::commands) fn has_other_source(report: &CrawlReport, seeds: &[EndpointAddr]) -> bool {
    let is_other = |id| seeds.iter().any(|it| it.id == id) && seeds[0].id != id;
    let has_answered = |peer: &&CrawledPeer| matches!(peer.status, PeerStatus::Answered);
    report.peers.iter().filter(has_answered).any(|peer| is_other(peer.node_id))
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
