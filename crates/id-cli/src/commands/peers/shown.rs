//! The list of this machine's node, for a user who may not read its secret.

use std::{io::stdout, time::Duration};

use anyhow::Result;
use id_client::{Graph, StopReason, Verdict};
use id_render::model::{Crawl, LimitsInfo, SourceKind, millis, thousandths};

use super::{Outcome, verdict, warn_of_incomplete_tags};
use crate::{
    cli::PeersArgs,
    commands::node_state::TableWait,
    context::CommandContext,
    exit::Exit,
    known::MAX_KNOWN,
    output::{Detail, Format, Printer, TOOL},
    settings::{OutputSettings, shows_edges},
    shown::ShownNode,
    wrap,
};

/// Prints what `--depth 0` prints for the node's owner.
pub(super) async fn run(args: &PeersArgs, node: &ShownNode, ctx: &CommandContext) -> Result<Exit> {
    if let Some(option) = args.dialling_option() {
        return Err(node.cannot_dial(option).into());
    }
    let (output, time) = (OutputSettings::new(args), args.crawl.timeout);
    let has_edges = shows_edges(output.format, args.edges)?;
    let mut wait = TableWait::new(time, output.progress.shows_progress());
    let time_left = |wait: &TableWait| -> Duration { time.saturating_sub(wait.started.elapsed()) };
    let (listing, verdict) = loop {
        let listing = node.peers(time_left(&wait)).await?;
        let verdict = match listing.doubt() {
            Some(state) => Verdict::Doubtful(node.status(time_left(&wait)).await?.explain(state)),
            None => Verdict::Complete,
        };
        if !wait.retries(&verdict, None).await {
            break (listing, verdict);
        }
    };
    let max_peers = if args.limits_peers() { args.crawl.max_peers.get() } else { MAX_KNOWN };
    let stopped_by = (listing.n_peers() > max_peers).then_some(StopReason::MaxPeers);
    let crawl = Crawl {
        source: SourceKind::Rpc,
        depth: Some(0),
        complete: stopped_by.is_none(),
        stopped_by: stopped_by.map(StopReason::as_str),
        duration_ms: millis(wait.started.elapsed()),
        limits: LimitsInfo {
            max_peers,
            timeout_secs: thousandths(time.as_secs_f64()),
            concurrency: 1,
        },
    };
    let (mut document, mut extras) =
        listing.into_document(TOOL, &node.id.to_string(), crawl, output.format == Format::Table);
    extras.apply_verdict(&mut document, &verdict);
    document.graph = has_edges.then(|| {
        let peers = || document.peers.iter().zip(0..);
        let own = peers().find(|(it, _)| it.depth == Some(0)).map_or(0, |(_, at)| at);
        let edges = peers().filter(|(_, at)| *at != own);
        let edges = edges.map(|(it, at)| ((own, at), it.age_secs.unwrap_or_default() as u32));
        Graph::with_ages(document.peers.len(), edges)
    });
    let detail = if ctx.is_verbose { Detail::All } else { Detail::Usual };
    Printer::start(stdout(), output.format, output.only.clone(), detail, &document.header)?
        .with_max_width(wrap::stdout_width())
        .finish(&document, &extras)?;
    let outcome = Outcome {
        document,
        extras,
        stopped_by,
        verdict,
        found: Vec::new(),
        not_handed: None,
        silence: None,
        lone: None,
        namesakes: Vec::new(),
    };
    warn_of_incomplete_tags(&outcome);
    Ok(verdict::report_outcome(&outcome, &output))
}
