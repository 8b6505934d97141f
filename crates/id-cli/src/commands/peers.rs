//! `peers`: lists peers by crawling nodes or by listening to gossip.
//!
//! [`rpc`] or [`gossip`] collects one [`Outcome`]. The [`Printer`] filters and renders it, and
//! [`verdict`] derives the exit code, which therefore depends on no format.

mod gossip;
mod handover;
mod probe;
mod resume;
mod rpc;
mod shown;
mod silence;
mod verdict;

use std::{io::stdout, num::NonZeroUsize, time::SystemTime};

use anyhow::Result;
use id_client::{
    Client, Depth, Past, Standing, StartNode, StopReason, Verdict, id_proto::SignedAnnouncement,
    iroh::Endpoint,
};
use tokio::time::Instant;

use self::{
    resume::{Frame, Journal},
    silence::Silence,
};
use super::node_state::TableWait;
use crate::{
    cli::PeersArgs,
    clock::unix_now,
    context::CommandContext,
    exit::{CliError, Exit},
    interrupt::Interrupt,
    known::MAX_KNOWN,
    local_node::LocalNode,
    output::{Detail, Format, Printer, TOOL},
    progress::Progress,
    relays::Relays,
    settings::{PeersSettings, shown_node},
    source::{Source, Wanted},
    stderr, wrap,
};
use id_render::{Document, Header};

/// Maximum number of peers in the plain table, and in the table of a node.
const MAX_LISTED: NonZeroUsize = NonZeroUsize::new(MAX_KNOWN).expect("not zero");

pub(crate) async fn run(args: PeersArgs, ctx: &CommandContext) -> Result<Exit> {
    if args.node.is_none()
        && args.crawl.bootstrap.is_empty()
        && let Some(node) = shown_node(&args.network, &ctx.local())?
    {
        return shown::run(&args, &node, ctx).await;
    }
    let mut settings = resolve(&args, &ctx.local(), ctx)?;
    if settings.output.progress.prints_notes() {
        fallback(&settings).iter().for_each(|text| stderr::note(text));
    }
    let mut interrupt = ctx.interrupts.listen()?;
    let mut wait =
        TableWait::new(settings.limits.timeout, settings.output.progress.shows_progress());
    let (mut outcome, printer) = loop {
        match attempt(&settings, ctx, &mut interrupt, &mut wait).await? {
            Some(result) => break result,
            None => settings = resolve(&args, &ctx.refresh_local()?, ctx)?,
        }
    };
    if let Some(handover) = &settings.handover {
        handover::perform(handover, &settings, ctx, &mut outcome, &mut interrupt).await;
    }
    // From here on, Ctrl-C exits at once.
    drop(interrupt);
    let is_table = settings.output.format == Format::Table;
    let dir =
        settings.local_dir.as_deref().filter(|_| is_table || !settings.output.expected.is_empty());
    let roster = dir.and_then(|dir| id_discovery::daemon::data_dir::roster(dir, unix_now()));
    if let Some(roster) = roster.filter(|it| it.topic() == settings.network.topic()) {
        let now = unix_now();
        if is_table {
            outcome.document.mark_unlisted(|id| roster.member(id, now).is_some());
            outcome.document.mark_churn(|id, name, state| roster.churn(id, name, state));
        }
        let named =
            outcome.document.peers.iter().filter_map(|it| Some((&it.node_id, it.name.as_ref()?)));
        let named = named.filter(|(_, name)| settings.output.expected.contains(name));
        let inherits =
            |id: &str, name| id.parse().is_ok_and(|id| roster.would_inherit(&id, name, now));
        outcome.namesakes =
            named.filter(|(id, name)| inherits(id, name.as_str())).map(|it| it.0.clone()).collect();
    }
    let hidden = printer.hidden_note(&outcome.document);
    printer.finish(&outcome.document)?;
    if settings.output.progress.prints_notes() {
        hidden.iter().for_each(|note| stderr::note(note));
    }
    warn_of_incomplete_tags(&outcome);
    ctx.learn(&settings.network, &outcome.document);
    let exit = verdict::report_outcome(&outcome, &settings.output);
    verdict::reach_advice(&outcome, &settings).iter().for_each(|advice| stderr::hint(advice));
    Ok(exit)
}

/// Resolves the arguments, with the current secret of this machine's node.
fn resolve(args: &PeersArgs, local: &LocalNode, ctx: &CommandContext) -> Result<PeersSettings> {
    let mut settings = match PeersSettings::new(args.clone(), local) {
        // Retry once: the node's files can be inconsistent if it changes its secret while they are
        // being read.
        Err(error) if Exit::of(&error) == Exit::Usage => {
            PeersSettings::new(args.clone(), &ctx.refresh_local()?)
        }
        settings => settings,
    }?;
    // For the plain table, query only the start node, which already knows which peers are up.
    // Dialling them would only add a wait for peers behind firewalls.
    if args.is_plain_table() && !ctx.is_verbose && matches!(settings.source, Source::Rpc(_)) {
        settings.limits.max_depth = Depth::Hops(0);
        if !args.limits_peers() {
            settings.limits.max_peers = MAX_LISTED;
        }
        settings.trusts_seed = settings.is_local;
    }
    // Relays are of no use for a query of this machine's node alone.
    let is_only_node = matches!(&settings.source, Source::Rpc(seeds) if seeds.len() == 1);
    if settings.is_local
        && is_only_node
        && settings.limits.max_depth == Depth::Hops(0)
        && !settings.probe
    {
        settings.relay = Relays::NONE;
    }
    Ok(settings)
}

/// Runs one search. Returns `None` if the caller should retry: nothing has been printed yet, and
/// another attempt may give a complete list.
async fn attempt(
    settings: &PeersSettings,
    ctx: &CommandContext,
    interrupt: &mut Interrupt,
    wait: &mut TableWait,
) -> Result<Option<(Outcome, Printer)>> {
    let endpoint = endpoint(settings, ctx).await?;
    let client = Client::new(endpoint.clone()).with_network(settings.network.clone());
    let secret =
        (settings.is_local && settings.network.is_private()).then(|| settings.network.tag());
    let mut first = None;
    if let Source::Rpc(seeds) = &settings.source {
        if settings.mdns {
            ctx.locate(&endpoint, &settings.network, seeds);
        } else {
            #[cfg(feature = "dht")]
            ctx.locate_in_dht(&endpoint, &settings.network, seeds);
        }
        let ready = async {
            let timeout = settings.limits.timeout;
            let mut node = StartNode::query_briefly(&client, seeds.first()?.clone(), timeout).await;
            wait.until_filled(&mut node).await;
            Some(node)
        };
        tokio::select! {
            biased;
            () = interrupt.asked() => {}
            node = ready => first = node,
        }
    }
    if let Some(node) = &first
        && wait.retries(&node.verdict(), secret).await
    {
        return Ok(None);
    }
    let header = Header::new(TOOL, &settings.network, SystemTime::now());
    let resumed = resumed(settings, &header)?;
    let detail = if ctx.is_verbose { Detail::All } else { Detail::Usual };
    let mut search = Search {
        printer: Printer::start(
            stdout(),
            settings.output.format,
            settings.output.only.clone(),
            detail,
            &header,
        )?
        .with_max_width(wrap::stdout_width()),
        progress: Progress::start(settings.output.progress),
        started: wait.started,
        endpoint,
        client,
        settings,
        interrupt,
        resumed,
        silence: None,
    };
    let outcome = match &settings.source {
        Source::Rpc(seeds) => search.crawl(header, seeds, first.as_ref()).await?,
        Source::Gossip(bootstrap) => search.listen(header, bootstrap).await?,
    };
    let is_repeatable = first.is_some()
        && settings.output.format != Format::Jsonl
        && settings.resume.is_none()
        && outcome.stopped_by != Some(StopReason::Interrupted);
    let repeats = is_repeatable && wait.retries(&outcome.verdict, secret).await;
    Ok((!repeats).then_some((outcome, search.printer)))
}

/// Warns if none of the queried nodes had the large tags of some peers, because tag filters may
/// then miss those peers.
fn warn_of_incomplete_tags(Outcome { document, .. }: &Outcome) {
    let n_peers = document.peers.iter().filter(|peer| peer.tags_incomplete).count();
    if n_peers > 0 {
        stderr::warning(&format!(
            "peers with incomplete tags: {n_peers}; the queried nodes lack them"
        ));
    }
}

/// Returns the endpoint for the search. A gossip listener accepts connections, so it needs an
/// endpoint that no other command shares.
async fn endpoint(settings: &PeersSettings, ctx: &CommandContext) -> Result<Endpoint> {
    let (relay, key) = (settings.relay.clone(), settings.key.clone());
    match settings.source {
        Source::Rpc(_) => ctx.endpoint(relay, key).await,
        Source::Gossip(_) => ctx.own_endpoint(relay, key).await,
    }
}

/// Opens the `--resume` journal, if requested.
fn resumed(settings: &PeersSettings, header: &Header) -> Result<Option<(Journal, Past)>> {
    let Some(path) = &settings.resume else { return Ok(None) };
    // Gossip finds different start nodes in each run, so only those given as arguments must match
    // the journal.
    let (Source::Rpc(seeds) | Source::Gossip(seeds)) = &settings.source;
    let frame = Frame {
        seeds: seeds.iter().map(|seed| seed.id).collect(),
        max_peers: settings.limits.max_peers.get(),
        network_tag: settings.network.tag(),
    };
    let (journal, past) = Journal::open(path, header, &frame, SystemTime::now())?;
    if settings.output.progress.shows_progress() && past.n_answers() > 0 {
        stderr::note(&format!(
            "resuming with {} responses from {}",
            past.n_answers(),
            path.display()
        ));
    }
    Ok(Some((journal, past)))
}

/// Returns the notice for an implicit fallback to gossip.
fn fallback(settings: &PeersSettings) -> Option<String> {
    let is_fallback =
        settings.wanted == Wanted::Either && matches!(settings.source, Source::Gossip(_));
    let (topic, secs) = (settings.network.topic(), settings.limits.timeout.as_secs_f64());
    is_fallback.then(|| {
        format!(
            "no node runs on this machine; listening in the network `{topic}` instead, for {secs} s \
             at most (Ctrl-C stops and prints the peers found)"
        )
    })
}

/// The state of a search, by crawl (`rpc`) or by listening (`gossip`).
struct Search<'a> {
    settings: &'a PeersSettings,
    endpoint: Endpoint,
    client: Client,
    /// The start of the command, from which its timeout counts.
    started: Instant,
    interrupt: &'a mut Interrupt,
    progress: Progress,
    printer: Printer,
    /// The `--resume` journal, and the responses already in it.
    resumed: Option<(Journal, Past)>,
    /// Why a listener has received no announcement so far.
    silence: Option<Silence>,
}

/// The result of a search.
#[derive(Debug)]
struct Outcome {
    document: Document,
    stopped_by: Option<StopReason>,
    verdict: Verdict,
    /// The announcements to import.
    found: Vec<SignedAnnouncement>,
    /// The error of a failed or partial import.
    not_handed: Option<CliError>,
    /// Why a listener has received no announcement.
    silence: Option<Silence>,
    /// The standing of a node that lists only itself, if it explains that.
    lone: Option<Standing>,
    /// The ids of the peers that have taken an expected name from a revoked or renamed machine.
    namesakes: Vec<String>,
}
