//! Queries for what a node knows beyond its table.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime},
};

use id_client::{
    AskError, Client, Session,
    id_proto::{PeerState, StatusReport, iroh_base::EndpointAddr},
};
use id_node::{Standing, StandingState};
use id_render::{Absence, GonePeer, sanitize, text};
use tokio::time::{Instant, sleep};

use crate::{
    context::CommandContext, doctor::hub_advice, exit::CliError, local_node::LocalNode,
    relays::Relays, stderr,
};

/// Origin: a join takes a few round trips, and a node serves many more requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a wait lasts before it is mentioned. Origin: people start to wonder.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// Queries a node for its suspected and gone peers.
pub(super) async fn absence(client: Client, node: EndpointAddr) -> Result<Absence, AskError> {
    Ok(Absence::of(client.connect(node).await?.states().await?, SystemTime::now()))
}

/// Queries a node for its standing, and returns it if the node's list cannot be trusted.
pub(super) async fn doubt(client: Client, node: EndpointAddr) -> Option<Standing> {
    Standing::doubt_in(client.connect(node).await.ok()?.status().await.ok()?)
}

/// Returns the message for a list from a node with this standing.
pub(super) fn incomplete(standing: &Standing) -> String {
    format!("the list is incomplete, because the node is {}", sanitize::text(&standing.to_string()))
}

/// Returns a counter, or 0 if the node's release lacks it.
pub(super) fn counter(status: &StatusReport, name: &str) -> u64 {
    status.counters.iter().find(|it| it.0 == name).map_or(0, |it| it.1)
}

/// Returns the node's standing as text, if it has lost its membership.
pub(super) fn lost_membership(mut status: StatusReport) -> Option<String> {
    let standing = Standing::take_from(&mut status.channels).filter(is_out)?;
    Some(format!("the node is {}", sanitize::text(&standing.to_string())))
}

fn is_out(standing: &Standing) -> bool {
    matches!(standing.state, StandingState::Revoked | StandingState::Expired)
}

/// What a node has last reported about its list.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    pub(super) is_joining: bool,
    /// The node's standing, if its list cannot be trusted for another reason.
    pub(super) doubt: Option<Standing>,
}

/// Waits until the node has joined, or has found that it cannot.
pub(super) async fn await_join(node: &Session, deadline: Instant, prints_notes: bool) -> Readiness {
    let (mut last, mut note_at) =
        (Readiness::default(), prints_notes.then(|| Instant::now() + QUIET_TIME));
    while let Ok(status) = node.status().await {
        let is_starting = counter(&status, "joining") > 0;
        let mut doubt = Standing::doubt_in(status);
        let is_joining = doubt.take_if(|it| it.state == StandingState::Joining).is_some();
        let is_out = doubt.as_ref().is_some_and(is_out);
        last = Readiness { is_joining: (is_joining || is_starting) && !is_out, doubt };
        if !last.is_joining || Instant::now() >= deadline {
            break;
        }
        if note_at.take_if(|at| Instant::now() >= *at).is_some() {
            stderr::note("the node has just started; waiting for it to find its peers");
        }
        sleep(POLL_INTERVAL).await;
    }
    last
}

/// Adds to the error of a dial that got no response what this machine's node knows about its own
/// standing, the gone peers that match `is_target`, or its hubs.
pub(super) async fn with_dial_advice(
    error: CliError,
    is_target: impl Fn(&GonePeer) -> bool,
    data_dir: Option<&Path>,
    ctx: &CommandContext,
) -> CliError {
    let hint = async {
        let (client, node, status) = local_status(data_dir, ctx).await?;
        let absence = absence(client, node).await.unwrap_or_default();
        let gone = absence.gone.iter().filter(|it| is_target(it));
        let gone = gone.min_by(|a, b| a.gone_secs.total_cmp(&b.gone_secs)).and_then(departure);
        let advice = hub_advice(&status.channels.iter().cloned().collect::<BTreeMap<_, _>>());
        let advice =
            advice.map(|it| format!("if it is up and behind NAT: {}", sanitize::text(&it)));
        lost_membership(status).or(gone).or(advice)
    };
    match hint.await {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

/// Returns a warning if the network has hubs, and none relays for this machine's node.
pub(super) async fn hub_warning(data_dir: Option<&Path>, ctx: &CommandContext) -> Option<String> {
    let (.., status) = local_status(data_dir, ctx).await?;
    let (_, advice) = status.channels.iter().find(|it| it.0 == id_node::HUB_ADVICE_CHANNEL)?;
    (counter(&status, "hubs_down") > 0).then(|| {
        let advice = sanitize::text(advice);
        format!("no hub relays for this node, so hosts behind NAT may be unreachable: {advice}")
    })
}

/// Queries this machine's node. Returns the client and the node's address too.
async fn local_status(
    data_dir: Option<&Path>,
    ctx: &CommandContext,
) -> Option<(Client, EndpointAddr, StatusReport)> {
    let local = LocalNode::find(data_dir).ok()?;
    let client = Client::new(ctx.endpoint(Relays::NONE, local.key()).await.ok()?);
    let client = client.with_network(local.network()?.network().ok()?).with_timeout(QUIET_TIME);
    let status = client.connect(local.addr()?).await.ok()?.status().await.ok()?;
    Some((client, local.addr()?, status))
}

/// Describes a peer that is known to be down.
fn departure(peer: &GonePeer) -> Option<String> {
    let name = peer.name.as_deref().unwrap_or(text::short_id(&peer.node_id));
    let age = text::age(Some(peer.gone_secs));
    match PeerState::from_name(peer.state)? {
        PeerState::Left => Some(format!("{name} left {age} ago: its node was stopped")),
        PeerState::Lost => Some(format!("{name} was lost {age} ago: check that its node runs")),
        _ => None,
    }
}
