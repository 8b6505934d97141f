//! The list of this machine's node, for a user who may not read its secret.

use std::{num::NonZeroUsize, time::SystemTime};

use anyhow::Result;
use id_client::{
    Limits, Network,
    internals::{Need, Wait},
};
use id_render::{Header, model::NetworkInfo};

use super::{list, printer, verdict, warn_of_incomplete_tags};
use crate::{
    cli::PeersArgs,
    commands::node_state::wait_note,
    context::CommandContext,
    exit::Exit,
    output::TOOL,
    settings::{MAX_LISTED, OutputSettings, shows_edges},
    shown::{ShownNode, unreadable},
};

/// Prints what `--depth 0` prints for the node's owner.
pub(super) async fn run(
    args: &PeersArgs,
    node: &ShownNode,
    is_patient: bool,
    ctx: &CommandContext,
) -> Result<Exit> {
    if let Some(option) = args.dialling_option() {
        return Err(node.cannot_dial(option).into());
    }
    let (output, time) = (OutputSettings::new(args), args.crawl.timeout);
    let limits = Limits {
        max_peers: if args.limits_peers() { args.crawl.max_peers } else { MAX_LISTED },
        timeout: time,
        concurrency: NonZeroUsize::MIN,
        max_edges: shows_edges(output.format, args.edges)?.into(),
        ..Limits::default()
    };
    let mut wait = Wait::new(time)
        .patient(is_patient)
        .on_long_wait(wait_note(output.progress.shows_progress()));
    let (target, bind) = (ctx.local().target(), |_| ctx.local_endpoint());
    let mut outcome = loop {
        let start = target.start(Need::List, &mut wait, bind).await;
        let start =
            start.map_err(|it| it.downcast().map_or_else(|it| it, |it| unreadable(it).into()))?;
        let header = Header::new(TOOL, &Network::public(), SystemTime::now());
        let outcome =
            list::read(&start, header, &limits, &output, &wait).await.map_err(unreadable)?;
        if !wait.retries(&outcome.verdict, None).await {
            break outcome;
        }
    };
    let own = outcome.found.iter().find(|it| it.node_id == node.addr.id);
    let tag = own.map(|it| it.network_tag.to_string()).unwrap_or_default();
    outcome.document.header.network = NetworkInfo { topic: node.topic.clone(), tag, private: true };
    printer(&output, &outcome.document.header, ctx)?.finish(&outcome.document)?;
    warn_of_incomplete_tags(&outcome);
    Ok(verdict::report_outcome(&outcome, &output))
}
