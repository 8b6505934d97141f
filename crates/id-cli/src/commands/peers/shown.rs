//! The list of this machine's node, for a user who may not read its secret.

use std::{io::stdout, time::SystemTime};

use anyhow::Result;
use futures::TryStreamExt;
use id_client::{AskError, FailKind, Graph, MAX_ENTRIES, Network, StartNode, StopReason, Verdict};
use id_render::{
    Absence, Document, Extras, Header, Peer, Status,
    model::{Alone, Crawl, LimitsInfo, NetworkInfo, SourceKind, Told, millis, thousandths},
};

use super::{Outcome, verdict, warn_of_incomplete_tags};
use crate::{
    cli::PeersArgs,
    commands::node_state::TableWait,
    context::CommandContext,
    exit::Exit,
    known::MAX_KNOWN,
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
    let (mut entries, states, paths, routes) = read.await.map_err(unreadable)?;
    let verdict = start.confirm().await;
    let max_peers = if args.limits_peers() { args.crawl.max_peers.get() } else { MAX_KNOWN };
    let stopped_by = (entries.len() > max_peers).then_some(StopReason::MaxPeers);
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
    let (own, n_others) = (node.addr.id, entries.len().saturating_sub(1));
    entries.sort_by_key(|it| (it.announcement.node_id != own, it.announcement.node_id));
    entries.truncate(max_peers);
    let mut header = Header::new(TOOL, &Network::public(), SystemTime::now());
    let tag = entries.first().map(|it| it.announcement.network_tag.to_string()).unwrap_or_default();
    header.network = NetworkInfo { topic: node.topic.clone(), tag, private: true };
    let alone =
        Alone { known: entries.len().saturating_sub(1), asked: 0, failed: 0, is_barren: false };
    let told = Told { peers: n_others as u64, alone: Some(alone) };
    entries.sort_by_key(|it| it.announcement.node_id);
    let peers = entries.iter().map(|entry| {
        let is_own = entry.announcement.node_id == own;
        Peer {
            age_secs: Some(thousandths(entry.age.as_secs_f64())),
            answered_dial_age_secs: entry.verified_age.map(|it| thousandths(it.as_secs_f64())),
            status: if is_own { Status::Answered } else { Status::NotAsked },
            attempts: is_own.into(),
            depth: Some((!is_own).into()),
            via: if is_own { Vec::new() } else { vec![own.to_string()] },
            told: is_own.then_some(told),
            ..Peer::announced(&entry.announcement)
        }
    });
    let mut document = Document::new(header, crawl, peers.collect(), None);
    let mut extras = Extras::of_announcements(entries.iter().map(|it| &it.announcement));
    extras.absence = Some(Absence::of(states, SystemTime::now()).beside(&document));
    extras.own = Some(own.to_string());
    extras.choose_ips(&document, &paths);
    if output.format == Format::Table {
        super::rpc::show_routes(&mut document, &routes);
    }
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
