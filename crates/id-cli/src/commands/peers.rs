//! `peers`: lists peers by crawling nodes or by listening to gossip.
//!
//! [`rpc`] or [`gossip`] collects one [`Outcome`]. The [`Printer`] filters and renders it, and
//! [`verdict`] derives the exit code, which therefore depends on no format.

mod gossip;
mod handover;
mod probe;
mod resume;
pub(super) mod rpc;
mod verdict;

use std::{io::stdout, num::NonZeroUsize, time::SystemTime};

use anyhow::Result;
use id_client::{Depth, Past, StopReason, id_proto::SignedAnnouncement, iroh::Endpoint};

use self::resume::{Frame, Journal};
use super::find_network;
use crate::{
    cli::PeersArgs,
    context::CommandContext,
    exit::{CliError, Exit},
    interrupt::Interrupt,
    known::MAX_KNOWN,
    output::{Detail, Printer, TOOL},
    progress::Progress,
    relays::Relays,
    settings::PeersSettings,
    source::{Source, Wanted},
    stderr, wrap,
};
use id_render::{Document, Extras, Header};

/// Maximum number of peers in the plain table.
const MAX_LISTED: NonZeroUsize = NonZeroUsize::new(MAX_KNOWN).expect("not zero");

pub(crate) async fn run(mut args: PeersArgs, ctx: &CommandContext) -> Result<Exit> {
    find_network(args.node.as_ref(), &mut args.network, args.crawl.timeout, ctx).await?;
    // The node knows which peers are up. Dialling would only add the wait for peers behind
    // firewalls.
    let is_listing = args.is_plain_table() && !ctx.is_verbose;
    let mut settings = PeersSettings::new(args)?;
    if is_listing && matches!(settings.source, Source::Rpc(_)) {
        (settings.limits.max_depth, settings.limits.max_peers) = (Depth::Hops(0), MAX_LISTED);
        if settings.is_local {
            (settings.relay, settings.trusts_seed) = (Relays::NONE, true);
        }
    }
    if settings.progress.prints_notes() {
        fallback(&settings).iter().for_each(|text| stderr::note(text));
    }
    let interrupt = ctx.interrupts.listen()?;
    let header = Header::new(TOOL, &settings.network, SystemTime::now());
    let resumed = resumed(&settings, &header)?;
    let detail = if ctx.is_verbose { Detail::All } else { Detail::Usual };
    let mut search = Search {
        endpoint: endpoint(&settings, ctx).await?,
        printer: Printer::start(stdout(), settings.format, settings.only.clone(), detail, &header)?
            .with_max_width(wrap::stdout_width()),
        progress: Progress::start(settings.progress),
        settings: &settings,
        interrupt,
        resumed,
    };
    let mut outcome = match &settings.source {
        Source::Rpc(seeds) => search.crawl(header, seeds).await?,
        Source::Gossip(bootstrap) => search.listen(header, bootstrap).await?,
    };
    let Search { printer, progress, mut interrupt, .. } = search;
    // Clear the progress bar before printing data.
    drop(progress);
    if let Some(handover) = &settings.handover {
        handover::perform(handover, &settings, ctx, &mut outcome, &mut interrupt).await;
    }
    // From here on, Ctrl-C exits at once.
    drop(interrupt);
    printer.finish(&outcome.document, &outcome.extras)?;
    warn_of_incomplete_tags(&outcome);
    ctx.learn(&settings.network, &outcome.document);
    Ok(verdict::report_outcome(&outcome, &settings))
}

/// Warns of peers whose large tags no responder held, since filters may then miss them.
fn warn_of_incomplete_tags(Outcome { document, extras, .. }: &Outcome) {
    let n_peers = document.peers.iter().filter(|peer| extras.lacks_tags(peer)).count();
    if n_peers > 0 {
        stderr::warning(&format!(
            "peers with incomplete tags: {n_peers}; the queried nodes lack them, or run an earlier release"
        ));
    }
}

/// Returns the endpoint. A gossip listener accepts connections, so it can't share one.
async fn endpoint(settings: &PeersSettings, ctx: &CommandContext) -> Result<Endpoint> {
    let (relay, key) = (settings.relay.clone(), settings.key.clone());
    match settings.source {
        Source::Rpc(_) => ctx.endpoint(relay, key).await,
        Source::Gossip(_) => ctx.own_endpoint(relay, key).await,
    }
}

/// Opens the `--resume` journal, if requested.
fn resumed(settings: &PeersSettings, header: &Header) -> Result<Option<(Journal, Past)>> {
    let (Some(path), Source::Rpc(seeds)) = (&settings.resume, &settings.source) else {
        return Ok(None);
    };
    let frame = Frame {
        seeds: seeds.iter().map(|seed| seed.id).collect(),
        max_peers: settings.limits.max_peers.get(),
        network_tag: settings.network.tag(),
    };
    let (journal, past) = Journal::open(path, header, &frame, SystemTime::now())?;
    if settings.progress.prints_notes() && past.n_answers() > 0 {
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
    interrupt: Interrupt,
    progress: Progress,
    printer: Printer,
    /// The `--resume` journal, and the responses already in it.
    resumed: Option<(Journal, Past)>,
}

/// The result of a search.
#[derive(Debug)]
struct Outcome {
    document: Document,
    extras: Extras,
    stopped_by: Option<StopReason>,
    reached: Reached,
    /// The standing of the start node, if its list cannot be trusted.
    doubt: Option<id_node::Standing>,
    /// The announcements to import.
    found: Vec<SignedAnnouncement>,
    /// The error of a failed or partial import.
    not_handed: Option<CliError>,
}

/// Whether any node responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reached {
    SomeNode,
    NoNode,
}
