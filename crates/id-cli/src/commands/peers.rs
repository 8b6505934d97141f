//! `peers`: lists peers by crawling nodes or by listening to gossip.
//!
//! [`list`], [`rpc`] or [`gossip`] collects one [`Outcome`]. The [`Printer`] filters and renders it, and
//! [`verdict`] derives the exit code, which therefore depends on no format.

mod awaited;
mod gossip;
mod handover;
mod list;
mod probe;
mod resume;
mod rpc;
mod shown;
mod silence;
mod verdict;

use std::{io::stdout, num::NonZeroUsize, time::SystemTime};

use anyhow::Result;
use id_client::{
    AskError, Client, Limits, Network, Standing, StandingState, StopReason, Verdict,
    id_proto::SignedAnnouncement,
    internals::{Need, Past, StartNode, Wait},
    iroh::Endpoint,
};
use tokio::time::timeout;

use self::{
    resume::{Frame, Journal},
    silence::Silence,
};
use super::node_state::wait_note;
use crate::{
    cli::PeersArgs,
    clock::unix_now,
    context::CommandContext,
    exit::{CliError, Exit},
    interrupt::Interrupt,
    output::{Detail, Format, Printer, TOOL},
    progress::Progress,
    settings::{MAX_LISTED, OutputSettings, PeersSettings, shown_node},
    shown::ShownNode,
    source::{Source, Wanted},
    stderr, wrap,
};
use id_render::{Document, Header};

pub(crate) async fn run(mut args: PeersArgs, ctx: &CommandContext) -> Result<Exit> {
    let (mut interrupt, mut is_patient) = (None, true);
    if args.wait {
        // This rules out every fallback, also after the wait.
        args.network.local |= args.node.is_none();
        let (interrupt, time) = (interrupt.insert(ctx.interrupts.listen()?), args.crawl.timeout);
        let waited = tokio::select! {
            biased;
            () = interrupt.asked() => return Ok(Exit::Interrupted),
            waited = timeout(time, awaited::until_met(&args, ctx)) => waited,
        };
        if let Ok(result) = waited {
            result?;
        } else {
            stderr::warning(&format!("stopped waiting after --timeout {}", time.as_secs_f64()));
            is_patient = false;
        }
        ctx.refresh_local()?;
    }
    if let Some(node) = guest_node(&args, ctx)? {
        drop(interrupt);
        return shown::run(&args, &node, is_patient, ctx).await;
    }
    let mut settings = match PeersSettings::new(args.clone(), &ctx.local(), ctx.is_verbose) {
        // Retry once: the node's files can be inconsistent if it changes its secret while they are
        // being read.
        Err(error) if Exit::of(&error) == Exit::Usage => {
            PeersSettings::new(args, &ctx.refresh_local()?, ctx.is_verbose)
        }
        settings => settings,
    }?;
    if settings.output.progress.prints_notes() {
        fallback(&settings).iter().for_each(|text| stderr::note(text));
    }
    let mut interrupt = interrupt.map_or_else(|| ctx.interrupts.listen(), Ok)?;
    let note = wait_note(settings.output.progress.shows_progress());
    let mut wait =
        Wait::before_crawl(settings.limits.timeout).patient(is_patient).on_long_wait(note);
    let (mut outcome, printer) = loop {
        let first = start(&settings, ctx, &mut interrupt, &mut wait).await?;
        first.iter().for_each(|node| settings.set_network(node.network()));
        let (outcome, printer) =
            search(&settings, first.as_ref(), ctx, &mut interrupt, &wait).await?;
        // Another attempt may give a complete list, unless a part of this one is printed or saved.
        if let Some(first) = first
            && settings.resume.is_none()
            && settings.output.format != Format::Jsonl
            && outcome.stopped_by != Some(StopReason::Interrupted)
            && wait.retries(&outcome.verdict, first.saved_secret).await
        {
            continue;
        }
        break (outcome, printer);
    };
    if let Some(handover) = &settings.handover {
        handover::perform(handover, &settings, ctx, &mut outcome, &mut interrupt).await;
    }
    // From here on, Ctrl-C exits at once.
    drop(interrupt);
    consult_roster(&mut outcome, &settings);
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

/// Returns this machine's node, if the command is meant for it and this user may not read its secret.
fn guest_node(args: &PeersArgs, ctx: &CommandContext) -> Result<Option<ShownNode>> {
    if args.node.is_some() || !args.crawl.bootstrap.is_empty() {
        return Ok(None);
    }
    shown_node(&args.network, &ctx.local())
}

/// Adds what the roster of this machine's node says about the peers, if that is the start node.
fn consult_roster(outcome: &mut Outcome, settings: &PeersSettings) {
    let is_table = settings.output.format == Format::Table;
    let dir =
        settings.local_dir.as_deref().filter(|_| is_table || !settings.output.expected.is_empty());
    let roster = dir.and_then(|dir| id_discovery::daemon::data_dir::roster(dir, unix_now()));
    if let Some(roster) = roster.filter(|it| it.topic() == settings.network.topic()) {
        let now = unix_now();
        if is_table {
            outcome.document.mark_unlisted(roster.members(now).map(|it| it.0));
            outcome.document.mark_churn(|id, name, state| roster.churn(id, name, state));
        }
        let named =
            outcome.document.peers.iter().filter_map(|it| Some((&it.node_id, it.name.as_ref()?)));
        let expected = &settings.output.expected;
        let named =
            named.filter(|(_, name)| expected.iter().any(|it| id_proto::is_same_name(it, name)));
        let inherits =
            |id: &str, name| id.parse().is_ok_and(|id| roster.would_inherit(&id, name, now));
        outcome.namesakes =
            named.filter(|(id, name)| inherits(id, name.as_str())).map(|it| it.0.clone()).collect();
    }
}

/// Returns the start node once its table has filled, unless there is none or the command is interrupted.
async fn start(
    settings: &PeersSettings,
    ctx: &CommandContext,
    interrupt: &mut Interrupt,
    wait: &mut Wait,
) -> Result<Option<StartNode>> {
    let Some(target) = &settings.target else { return Ok(None) };
    let need = if settings.is_list { Need::List } else { Need::Crawl };
    let bind = async |network| endpoint(settings, &network, ctx).await;
    let node = tokio::select! {
        biased;
        () = interrupt.asked() => return Ok(None),
        node = target.start(need, wait, bind) => node,
    };
    node.map(Some).map_err(|error| match error.downcast::<AskError>() {
        Ok(error) => CliError::no_source(error.message).into(),
        Err(error) => error,
    })
}

/// Lists, crawls or listens once.
async fn search(
    settings: &PeersSettings,
    first: Option<&StartNode>,
    ctx: &CommandContext,
    interrupt: &mut Interrupt,
    wait: &Wait,
) -> Result<(Outcome, Printer)> {
    let local = ctx.local();
    let own = if settings.is_local {
        local.addr().map(|it| it.id)
    } else {
        local.id_in(&settings.network)
    };
    let header = Header::new(TOOL, &settings.network, SystemTime::now()).with_own(own);
    let resumed = resumed(settings, &header)?;
    let printer = printer(&settings.output, &header, ctx)?;
    if let Some(node) = first.filter(|_| settings.is_list) {
        let limits = limits(settings, first);
        let listed = list::read(node, header.clone(), &limits, &settings.output, wait);
        // After a failure, the crawl reports the cause.
        tokio::select! {
            biased;
            () = interrupt.asked() => {}
            listed = listed => if let Ok(outcome) = listed {
                return Ok((outcome, printer));
            }
        }
    }
    let endpoint = endpoint(settings, &settings.network, ctx).await?;
    let mut search = Search {
        client: Client::new(endpoint.clone()).with_network(settings.network.clone()),
        progress: Progress::start(settings.output.progress),
        printer,
        wait,
        endpoint,
        settings,
        interrupt,
        resumed,
        silence: None,
    };
    let outcome = match &settings.source {
        Source::Rpc(seeds) => search.crawl(header, seeds, first).await?,
        Source::Gossip(bootstrap) => search.listen(header, bootstrap).await?,
    };
    Ok((outcome, search.printer))
}

fn printer(output: &OutputSettings, header: &Header, ctx: &CommandContext) -> Result<Printer> {
    let detail = if ctx.is_verbose { Detail::All } else { Detail::Usual };
    let printer = Printer::start(stdout(), output.format, output.only.clone(), detail, header)?;
    Ok(printer.with_max_width(wrap::stdout_width()))
}

/// Returns the limits of a search. The default limit on peers leaves room for the table of this
/// machine's node, and for as many that its peers may add.
fn limits(settings: &PeersSettings, first: Option<&StartNode>) -> Limits {
    let limits = settings.limits.clone();
    let n_own = first.filter(|_| settings.fits_own_table).map_or(0, StartNode::table_size);
    let room = NonZeroUsize::new(usize::try_from(n_own).unwrap_or(usize::MAX).saturating_mul(2));
    let max_peers = room.map_or(limits.max_peers, |it| it.min(MAX_LISTED).max(limits.max_peers));
    Limits { max_peers, ..limits }
}

/// Returns the standing of a node that lists only itself, if its owner can remove the cause.
async fn lone_standing(node: &StartNode, outcome: &Outcome, wait: &Wait) -> Option<Standing> {
    if !outcome.verdict.is_complete() || outcome.document.peers.len() != 1 {
        return None;
    }
    let mut status = timeout(wait.time_left(), node.session()?.status()).await.ok()?.ok()?;
    let standing = Standing::take_from(&mut status.channels)?;
    Some(standing).filter(|it| it.state == StandingState::Alone && it.advice.is_some())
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
async fn endpoint(
    settings: &PeersSettings,
    network: &Network,
    ctx: &CommandContext,
) -> Result<Endpoint> {
    let (relay, key) = (settings.relay.in_network(network), settings.key.clone());
    let Source::Rpc(seeds) = &settings.source else { return ctx.own_endpoint(relay, key).await };
    let endpoint = ctx.endpoint(relay, key).await?;
    if settings.mdns {
        ctx.locate(&endpoint, network, seeds);
    } else {
        #[cfg(feature = "dht")]
        ctx.locate_in_dht(&endpoint, network, seeds);
    }
    Ok(endpoint)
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
        is_private: settings.network.is_private(),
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
    /// The command's timeout.
    wait: &'a Wait,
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

impl Outcome {
    fn new(document: Document, stopped_by: Option<StopReason>, verdict: Verdict) -> Self {
        Self {
            document,
            stopped_by,
            verdict,
            found: Vec::new(),
            not_handed: None,
            silence: None,
            lone: None,
            namesakes: Vec::new(),
        }
    }
}
