//! Queries for what a node knows beyond its table.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime},
};

use id_client::{
    AskError, Client, Session,
    id_proto::{StatusReport, iroh_base::EndpointAddr},
};
use id_node::{Standing, StandingState};
use id_render::{Absence, sanitize};
use tokio::time::{Instant, sleep};

use crate::{
    context::CommandContext, doctor::hub_advice, exit::CliError, relays::Relays, source::LocalNode,
    stderr,
};

/// Origin: a join takes a few round trips, and a node serves many more requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a wait lasts before it is mentioned. Origin: people start to wonder.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// Queries a node for its suspected and gone peers.
pub(super) async fn absence(client: Client, node: EndpointAddr) -> Result<Absence, AskError> {
    let (states, now) = (client.connect(node).await?.states().await?, SystemTime::now());
    let mut absence = Absence::default();
    for peer in &states {
        absence.add(&peer.entry.announcement, peer.state, peer.gone_for, now);
    }
    Ok(absence)
}

/// Returns a counter, or 0 if the node's release lacks it.
pub(super) fn counter(status: &StatusReport, name: &str) -> u64 {
    status.counters.iter().find(|it| it.0 == name).map_or(0, |it| it.1)
}

/// Returns the node's standing as text, if it has lost its membership.
pub(super) fn lost_membership(mut status: StatusReport) -> Option<String> {
    let standing = Standing::take_from(&mut status.channels)?;
    matches!(standing.state, StandingState::Revoked | StandingState::Expired)
        .then(|| format!("the node is {}", sanitize::text(&standing.to_string())))
}

/// Waits until the node has joined, or has found that it is alone. Returns `false` if it was last
/// known to be joining.
pub(super) async fn await_join(node: &Session, deadline: Instant, prints_notes: bool) -> bool {
    let (mut is_joining, mut note_at) = (false, prints_notes.then(|| Instant::now() + QUIET_TIME));
    while let Ok(status) = node.status().await {
        is_joining = counter(&status, "joining") > 0;
        if let Some(warning) = lost_membership(status) {
            prints_notes.then(|| stderr::warning(&warning));
            return true;
        }
        if !is_joining || Instant::now() >= deadline {
            break;
        }
        if note_at.take_if(|at| Instant::now() >= *at).is_some() {
            stderr::note("the node has just started; waiting for it to find its peers");
        }
        sleep(POLL_INTERVAL).await;
    }
    !is_joining
}

/// Adds what this machine's node knows about its hubs to the error of a dial that got no response.
pub(super) async fn with_hub_advice(
    error: CliError,
    data_dir: Option<&Path>,
    ctx: &CommandContext,
) -> CliError {
    let channels = async {
        let local = LocalNode::find(data_dir).ok()?;
        let client = Client::new(ctx.endpoint(Relays::NONE, local.key()).await.ok()?);
        let client = client.with_network(local.network()?.network().ok()?).with_timeout(QUIET_TIME);
        let status = client.connect(local.addr()?).await.ok()?.status().await.ok()?;
        Some(status.channels.into_iter().collect::<BTreeMap<_, _>>())
    };
    match channels.await.as_ref().and_then(hub_advice) {
        Some(advice) => {
            error.with_hint(format!("if it is up and behind NAT: {}", sanitize::text(&advice)))
        }
        None => error,
    }
}
