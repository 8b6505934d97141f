//! The list of this machine's node, which needs no crawl.

use futures::future::OptionFuture;
use id_client::{
    AskError, FailKind, Limits, StopReason,
    internals::{StartNode, Wait},
};
use id_render::{Document, Header};
use tokio::time::timeout;

use super::{Outcome, lone_standing, rpc::show_routes};
use crate::{output::Format, settings::OutputSettings};

/// Returns what a crawl of depth 0 from `node` would find.
pub(super) async fn read(
    node: &StartNode,
    header: Header,
    limits: &Limits,
    output: &OutputSettings,
    wait: &Wait,
) -> Result<Outcome, AskError> {
    let session = node.connection()?;
    let routes = (output.format == Format::Table).then(|| session.peer_routes(None));
    let requests =
        async { tokio::join!(node.list(), session.peer_paths(), OptionFuture::from(routes)) };
    let (list, paths, routes) = timeout(wait.time_left(), requests)
        .await
        .map_err(|_| AskError::new(FailKind::Timeout, "it does not respond"))?;
    let (list, id) = (list?, session.remote_id());
    let mut document = Document::of_list(header, &list, &id, limits, wait.elapsed());
    document.mark_own(&id);
    let own = document.peers.iter_mut().filter(|it| it.is_own);
    own.for_each(|it| it.set_route(Some(session.route())));
    document.choose_ips(&paths.unwrap_or_default());
    routes.into_iter().flatten().for_each(|routes| show_routes(&mut document, &routes));
    let stopped_by = (list.peers.len() > limits.max_peers.get()).then_some(StopReason::MaxPeers);
    let mut outcome = Outcome::new(document, stopped_by, list.verdict);
    outcome.found = list.peers.iter().map(|it| it.announcement().clone()).collect();
    outcome.lone = lone_standing(node, &outcome, wait).await;
    Ok(outcome)
}
