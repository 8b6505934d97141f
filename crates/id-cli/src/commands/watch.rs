//! `watch`: reports added, removed and changed peers.
//!
//! The first seed's stream of events reports its peers at once, and crawls add the rest. [`rounds`]
//! decides, without I/O, which peers to query and which changes to report.

mod exec;
mod handler_events;
mod outputs;
mod process_group;
mod rounds;
mod schedule;
#[cfg(test)]
mod tests;
mod view;

use std::{
    future::pending,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use id_client::{
    AskError, Client, CrawlReport, Crawler, Depth, FailKind, Peer, StopReason, Verdict, WatchEvent,
    id_proto::Network,
    internals::{StartNode, Wait},
    iroh::Endpoint,
};
use tokio::time::{Instant, sleep};

use self::{
    rounds::{Reached, Rounds, Tally},
    schedule::MAX_NAMED,
};
use super::{
    node_state::{absence, incomplete, wait_note},
    not_reached,
};
use crate::{
    changes::News,
    cli::WatchArgs,
    context::CommandContext,
    exit::{CliError, Exit},
    interrupt::Interrupt,
    output::{
        TOOL,
        watch::{Printer, Round},
    },
    relays::{KnownHubs, Relays},
    settings::WatchSettings,
    stderr,
};
use id_render::{Document, Header, model::Counts};

/// Timeout of the query for gone peers. Origin: a guess. It can be short, because the node has just
/// responded.
const GONE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(args: &WatchArgs, ctx: &CommandContext) -> Result<Exit> {
    if let Some(command) = &args.exec {
        return exec::run(command, args, ctx).await;
    }
    let settings = WatchSettings::new(args, &ctx.local())?;
    let interrupt = ctx.interrupts.listen_with_timeout()?;
    let endpoint = ctx.endpoint(settings.relay.clone(), settings.key.clone()).await?;
    ctx.locate(&endpoint, &settings.network, &settings.seeds);
    let header = Header::new(TOOL, &settings.network, SystemTime::now())
        .with_own(ctx.local().id_in(&settings.network));
    let seeds = settings.seeds.iter().map(|seed| seed.id);
    let watch = Watch {
        events: settings.target(&settings.network).watch(&endpoint),
        events_through: (settings.network.clone(), endpoint.clone()),
        is_disconnected: false,
        printer: Printer::start(settings.json, &header)?,
        rounds: Rounds::new(settings.every, seeds),
        settings: &settings,
        ctx,
        network: settings.network.clone(),
        endpoint,
        interrupt,
        started: Instant::now(),
        absence: None,
        doubts: None,
    };
    watch.run(&header).await
}

/// The state of a running watch.
struct Watch<'a> {
    settings: &'a WatchSettings,
    ctx: &'a CommandContext,
    /// The network with its latest secrets.
    network: Network,
    endpoint: Endpoint,
    interrupt: Interrupt,
    printer: Printer,
    rounds: Rounds,
    /// The events of the first seed. They are read once the first round has ended.
    events: id_client::Watch,
    /// The network and the endpoint with which `events` connects.
    events_through: (Network, Endpoint),
    is_disconnected: bool,
    started: Instant,
    /// The gone peers that the first seed has last reported.
    absence: Option<Vec<Peer>>,
    /// The last warning, to avoid repeating it in each round.
    doubts: Option<String>,
}

impl Watch<'_> {
    async fn run(mut self, header: &Header) -> Result<Exit> {
        if !self.await_join().await {
            return Ok(Exit::Interrupted);
        }
        for number in 1.. {
            self.reload_secrets();
            self.follow_hubs().await?;
            self.redirect_events();
            let Some(report) = self.crawl().await? else { return Ok(Exit::Interrupted) };
            let verdict = Verdict::of_crawl(&report, &self.client(), &self.settings.seeds).await;
            if let (1, Verdict::Failed(error)) = (number, &verdict) {
                let id = report.peers.first().map(|it| it.node_id.to_string());
                let id = id.ok_or_else(|| CliError::usage("the ticket names no peer"))?;
                return Err(not_reached(&id, error.kind, &error.message).into());
            }
            self.report_round(header, number, &report, &verdict).await?;
            if self.settings.times.is_some_and(|times| times.get() <= number) {
                return Ok(final_exit_code(&report, &verdict));
            }
            if !self.await_round().await? {
                return Ok(Exit::Interrupted);
            }
        }
        unreachable!("the round counter can't overflow")
    }

    /// Waits for a first seed that is joining, as `peers` does. Returns `false` if interrupted.
    async fn await_join(&mut self) -> bool {
        let (client, settings) = (self.client(), self.settings);
        let joined = async {
            let mut seed = StartNode::query(&client, settings.seeds.first()?.clone()).await;
            let mut wait =
                Wait::new(settings.limits.timeout).on_long_wait(wait_note(!settings.json));
            wait.until_filled(&mut seed).await;
            Some(())
        };
        tokio::select! {
            _ = joined => true,
            () = self.interrupt.asked() => false,
        }
    }

    /// Waits until the next round is due. Returns `false` if interrupted.
    async fn await_round(&mut self) -> Result<bool> {
        let WatchSettings { limits, seeds, times, json, .. } = self.settings;
        // The events report all that a round would, unless its own lines or number are wanted.
        let is_redundant =
            limits.max_depth == Depth::Hops(0) && seeds.len() == 1 && times.is_none() && !json;
        let started = self.started;
        self.report_changes(async |rounds| {
            if is_redundant && rounds.is_live() {
                return pending().await;
            }
            // Use a `Duration` since the start, because a very long interval could overflow an
            // `Instant`.
            sleep(rounds.next().saturating_sub(started.elapsed())).await;
        })
        .await
    }

    /// Reports the events of the first seed until `work` completes. `work` is restarted after each
    /// event, so it must be cancel safe. Returns `false` if interrupted.
    async fn report_changes(&mut self, mut work: impl AsyncFnMut(&mut Rounds)) -> Result<bool> {
        let has_baseline = self.rounds.has_baseline();
        loop {
            let event = tokio::select! {
                () = work(&mut self.rounds) => return Ok(true),
                () = self.interrupt.asked() => return Ok(false),
                event = self.events.next(), if has_baseline => event,
            };
            self.on_event(event)?;
        }
    }

    fn on_event(&mut self, event: WatchEvent) -> Result<()> {
        match event {
            WatchEvent::Peer(event) => event.peer().map_or(Ok(()), |peer| self.report_peer(peer)),
            WatchEvent::List(list) => {
                list.gone.iter().try_for_each(|peer| self.report_peer(peer))?;
                self.on_list(&list.verdict)
            }
            WatchEvent::Verdict(Verdict::Failed(error)) => {
                self.rounds.on_disconnected();
                // Nodes are upgraded one at a time, and the rounds suffice for an old one.
                let is_old = error.kind == FailKind::Unsupported && !self.settings.is_local;
                if !is_old && !std::mem::replace(&mut self.is_disconnected, true) {
                    stderr::warning(&disconnection(self.settings.is_local, &error));
                }
                Ok(())
            }
            WatchEvent::Verdict(verdict) => self.on_list(&verdict),
            _ => Ok(()),
        }
    }

    /// Merges the first seed's whole list, from which the rounds may differ after an interruption.
    fn on_list(&mut self, verdict: &Verdict) -> Result<()> {
        if std::mem::take(&mut self.is_disconnected) {
            stderr::note(&format!("{} is back", node_name(self.settings.is_local)));
        }
        self.set_doubts(incomplete(verdict));
        let peers: Vec<_> = self.events.peers().cloned().collect();
        peers.iter().try_for_each(|peer| self.report_peer(peer))
    }

    fn report_peer(&mut self, peer: &Peer) -> Result<()> {
        let (node, now) = (self.events.node().unwrap_or(peer.id), SystemTime::now());
        let news = self.rounds.on_peer(peer, node, self.settings.limits.max_peers.get());
        Ok(self.printer.news(&news, std::slice::from_ref(peer), now)?)
    }

    /// Lets the events follow a new secret, and the endpoint that it needs.
    fn redirect_events(&mut self) {
        let (network, endpoint) = &self.events_through;
        let is_outdated = network.tags() != self.network.tags();
        if endpoint.is_closed() || is_outdated && !self.settings.follows_local_node() {
            self.events.switch_to(&self.settings.target(&self.network), &self.endpoint);
            self.events_through = (self.network.clone(), self.endpoint.clone());
        }
    }

    fn client(&self) -> Client {
        Client::new(self.endpoint.clone())
            .with_network(self.network.clone())
            .with_timeout(GONE_TIMEOUT)
    }

    /// Follows a change of the network's secret.
    fn reload_secrets(&mut self) {
        let source = self.settings.secrets.as_ref();
        if let Some(network) = source.and_then(|source| source.read(&self.network)) {
            self.network = network;
        }
    }

    /// Updates the endpoint with the current hubs. After a change of the secret, the hubs require
    /// new tokens, which needs a new endpoint.
    async fn follow_hubs(&mut self) -> Result<()> {
        let WatchSettings { relay, key, seeds, limits, data_dir, .. } = self.settings;
        let Some(first) = &relay.hubs else { return Ok(()) };
        let mut known = KnownHubs::saved(data_dir.as_deref(), &self.network);
        known.hubs.extend(&first.hubs);
        self.endpoint =
            self.ctx.endpoint(Relays { hubs: Some(known), ..relay.clone() }, key.clone()).await?;
        self.ctx.tidy().await;
        if let Some(hubs) = id_client::Hubs::of(&self.endpoint) {
            hubs.discover(&self.endpoint, seeds, limits).await;
        }
        Ok(())
    }

    /// Runs one crawl. Returns `None` if interrupted.
    async fn crawl(&mut self) -> Result<Option<CrawlReport>> {
        let paths = async {
            let node = self.settings.seeds.first().filter(|_| self.settings.is_local)?;
            self.client().connect(node.clone()).await.ok()?.peer_paths().await.ok()
        };
        let paths = paths.await.unwrap_or_default();
        let mut crawl = Crawler::builder(self.endpoint.clone())
            .paths(paths)
            .seeds(self.settings.seeds.iter().cloned())
            .limits(self.settings.limits.clone())
            .max_concurrency(self.settings.max_concurrency)
            .patient(true)
            .network(self.network.clone())
            .past(self.rounds.begin(self.started.elapsed()))
            .keep_answers(MAX_NAMED)
            .start();
        // Keep reporting events during the crawl: the node detects a crash sooner than the
        // crawl's dial of the crashed peer times out.
        let ended = self.report_changes(async |rounds| {
            while let Some(event) = crawl.next().await {
                rounds.on_event(&event, |peer| crawl.take_answer(peer));
            }
        });
        Ok(if ended.await? { Some(crawl.finish().await) } else { None })
    }

    /// Processes a round, and prints its changes.
    async fn report_round(
        &mut self,
        header: &Header,
        number: u64,
        report: &CrawlReport,
        verdict: &Verdict,
    ) -> Result<()> {
        let reached =
            if matches!(verdict, Verdict::Failed(_)) { Reached::NoNode } else { Reached::SomeNode };
        self.warn(report, reached, verdict);
        let mut document = Document::of_crawl(header.clone(), report);
        if document.summary.failed > 0 && reached == Reached::SomeNode {
            // If this query fails, reuse the previous response.
            self.absence = self.gone_peers().await.or(self.absence.take());
            self.absence.iter().for_each(|it| document.set_states(it));
        }
        document.apply_verdict(verdict);
        let lacks_seed = self.is_disconnected || matches!(verdict, Verdict::Truncated(_));
        let answered =
            if lacks_seed && reached == Reached::SomeNode { Reached::OtherNodes } else { reached };
        let news = self.rounds.end(report, &document, answered);
        if news.iter().any(|news| matches!(news, News::Went { .. })) && document.gone.is_none() {
            self.absence = self.gone_peers().await;
        }
        let absence = self.absence.clone().unwrap_or_default();
        let Tally { n_asked, n_recalled, .. } = *self.rounds.tally();
        let round = Round {
            number,
            reached: reached == Reached::SomeNode,
            asked: n_asked,
            recalled: n_recalled,
            crawl: &document.crawl,
            summary: document.counts(),
        };
        if number == 1 && !self.settings.json {
            let Counts { known, answered, .. } = document.summary;
            stderr::note(&format!("{known} known, {answered} answered; watching for changes"));
        }
        Ok(self.printer.round(&news, &absence, &round, SystemTime::now())?)
    }

    /// Queries the first seed for gone peers.
    async fn gone_peers(&self) -> Option<Vec<Peer>> {
        absence(self.client(), self.settings.seeds.first()?.clone()).await.ok()
    }

    /// Warns of an incomplete round, unless the previous one had the same warning.
    fn warn(&mut self, report: &CrawlReport, reached: Reached, verdict: &Verdict) {
        let doubts = match report.stopped_by {
            _ if reached == Reached::NoNode && is_secret_refused(report) => Some(
                "the start nodes refuse the secret: changes can't be detected; if it was changed, \
                 restart with the new one"
                    .to_owned(),
            ),
            _ if reached == Reached::NoNode => {
                Some("no start node responds: changes can't be detected".to_owned())
            }
            Some(StopReason::MaxPeers) => {
                let max = self.settings.limits.max_peers;
                Some(format!("there are more than --max-peers {max}: some changes are missed"))
            }
            Some(_) => {
                let secs = self.settings.limits.timeout.as_secs_f64();
                Some(format!(
                    "the round took longer than --timeout {secs}: no peer is removed in it"
                ))
            }
            None => incomplete(verdict),
        };
        self.set_doubts(doubts);
    }

    fn set_doubts(&mut self, doubts: Option<String>) {
        if doubts != self.doubts {
            doubts.iter().for_each(|doubt| stderr::warning(doubt));
        }
        self.doubts = doubts;
    }
}

fn node_name(is_local: bool) -> &'static str {
    if is_local { "this machine's node" } else { "the start node" }
}

/// Returns the warning that the events of a node have stopped.
fn disconnection(is_local: bool, error: &AskError) -> String {
    let (node, why) = (node_name(is_local), id_render::sanitize::text(&error.message));
    if error.kind == FailKind::Unsupported {
        return format!("no events until {node} is upgraded and restarted");
    }
    format!("no events until {node} is back: {why}")
}

fn is_secret_refused(report: &CrawlReport) -> bool {
    report.peers.iter().flat_map(|it| &it.error).any(|it| it.kind == FailKind::NotMember)
}

/// Returns the exit code for the last round of `--times`.
fn final_exit_code(report: &CrawlReport, verdict: &Verdict) -> Exit {
    match verdict {
        Verdict::Failed(_) => Exit::NoSource,
        Verdict::Doubtful(standing) if standing.state.is_fault() => Exit::Unmet,
        _ if report.stopped_by.is_some() || verdict.is_joining() => Exit::StoppedEarly,
        Verdict::Complete => Exit::Ok,
        _ => Exit::Unmet,
    }
}
