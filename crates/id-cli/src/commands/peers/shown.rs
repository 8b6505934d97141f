//! The list of this machine's node, for a user who may not read its secret.

use std::{io::stdout, num::NonZeroUsize, time::SystemTime};

use anyhow::Result;
use futures::TryStreamExt;
use id_client::{AskError, FailKind, Limits, MAX_ENTRIES, Network, Peer, StartNode, Verdict};
use id_render::{Document, Header, model::NetworkInfo};

use super::{MAX_LISTED, Outcome, verdict, warn_of_incomplete_tags};
use crate::{
    cli::PeersArgs,
    commands::node_state::TableWait,
    context::CommandContext,
    exit::Exit,
    output::{Detail, Format, Printer, TOOL},
    settings::{OutputSettings, shows_edges},
    shown::{ShownNode, unreadable},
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
    let client = node.client().await?.with_timeout(time);
    let mut start = StartNode::query(&client, node.addr.clone()).await;
    wait.until_filled(&mut start).await;
    let read = async {
        let session = match (start.session(), start.verdict()) {
            (Some(session), _) => session,
            (None, Verdict::Failed(error)) => return Err(error),
            (None, verdict) => return Err(AskError::new(FailKind::Lost, verdict)),
        };
        let entries: Vec<_> = client.list_peers_over(session, MAX_ENTRIES).try_collect().await?;
        let (states, paths) = (session.states().await?, session.peer_paths().await?);
        Ok((entries, states, paths, session.peer_routes(None).await?))
    };
    let (entries, states, paths, routes) = read.await.map_err(unreadable)?;
    let verdict = start.confirm().await;
    let limits = Limits {
        max_peers: if args.limits_peers() { args.crawl.max_peers } else { MAX_LISTED },
        timeout: time,
        concurrency: NonZeroUsize::MIN,
        max_edges: has_edges.into(),
        ..Limits::default()
    };
    let (own, now) = (node.addr.id, SystemTime::now());
    let peers: Vec<_> = entries.into_iter().map(Peer::from).collect();
    let mut header = Header::new(TOOL, &Network::public(), now);
    let tag = peers
        .iter()
        .find(|it| it.id == own)
        .map(|it| it.network_tag.to_string())
        .unwrap_or_default();
    header.network = NetworkInfo { topic: node.topic.clone(), tag, private: true };
    let mut document = Document::of_peers(header, &peers, &own, &limits, wait.started.elapsed());
    document.set_states(&Vec::from_iter(states.into_iter().map(|it| Peer::stated(it, now))));
    document.mark_own(&own);
    document.choose_ips(&paths);
    if output.format == Format::Table {
        super::rpc::show_routes(&mut document, &routes);
    }
    let stopped_by = document.crawl.stopped_by;
    document.apply_verdict(&verdict);
    let detail = if ctx.is_verbose { Detail::All } else { Detail::Usual };
    Printer::start(stdout(), output.format, output.only.clone(), detail, &document.header)?
        .with_max_width(wrap::stdout_width())
        .finish(&document)?;
    let outcome = Outcome {
        document,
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
