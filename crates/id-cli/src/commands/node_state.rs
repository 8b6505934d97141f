//! Queries for a node's state other than its peer table: its standing, gone peers and hubs.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use id_client::{
    AskError, Client, Peer, Standing, Verdict,
    id_proto::{PeerState, StatusReport, iroh_base::EndpointAddr},
};
use id_render::{Row, sanitize, text};

use crate::{context::CommandContext, doctor::hub_advice, exit::CliError, stderr};

/// Timeout of the queries that only add advice. Origin: after this long, users start to wonder about
/// the delay.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries a node for its suspected and gone peers.
pub(super) async fn absence(client: Client, node: EndpointAddr) -> Result<Vec<Peer>, AskError> {
    let (states, now) = (client.connect(node).await?.states().await?, SystemTime::now());
    Ok(states.into_iter().map(|it| Peer::stated(it, now)).collect())
}

/// Returns the message that explains why a node's peer list is incomplete. Returns `None` if the
/// list is complete, or if no list was received.
pub(super) fn incomplete(verdict: &Verdict) -> Option<String> {
    let is_partial = !matches!(verdict, Verdict::Complete | Verdict::Failed(_));
    is_partial.then(|| sanitize::text(&verdict.to_string()).into_owned())
}

/// Returns a counter, or 0 if the node's release lacks it.
pub(super) fn counter(status: &StatusReport, name: &str) -> u64 {
    status.counters.iter().find(|it| it.0 == name).map_or(0, |it| it.1)
}

/// Returns the node's standing as text, if it has lost its membership.
pub(super) fn lost_membership(mut status: StatusReport) -> Option<String> {
    let standing = Standing::take_from(&mut status.channels).filter(|it| it.state.is_out())?;
    Some(format!("the node is {}", sanitize::text(&standing.to_string())))
}

/// Returns the function that tells the user of a long wait for a node, if that is wanted.
pub(super) fn wait_note(is_wanted: bool) -> Option<fn(&Standing)> {
    fn note(standing: &Standing) {
        let cause = sanitize::text(&standing.cause);
        stderr::note(&format!("the node is joining ({cause}); waiting for it to find its peers"));
    }
    is_wanted.then_some(note)
}

/// Adds a hint to the error of a dial that got no response. The hint comes from this machine's
/// node, and is the first of these that applies: the node has lost its membership, a peer that
/// matches `is_target` is gone, or the node has advice about hubs.
pub(super) async fn with_dial_advice(
    error: CliError,
    is_target: impl Fn(&Row) -> bool,
    ctx: &CommandContext,
) -> CliError {
    let hint = async {
        let (client, node, status) = local_status(ctx).await?;
        let absence = absence(client, node).await.unwrap_or_default();
        let gone = absence.iter().filter(|it| it.state.is_missing() || it.state == PeerState::Left);
        let gone = gone.filter(|it| is_target(&Row::of(it))).min_by_key(|it| it.gone_for());
        let gone = gone.and_then(|it| departure(&Row::of(it)));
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

/// Returns whether a peer that matches `is_target` has left, or is lost while this machine's node has
/// other neighbours.
pub(super) async fn is_known_down(is_target: impl Fn(&Row) -> bool, ctx: &CommandContext) -> bool {
    let Some((client, node, status)) = local_status(ctx).await else { return false };
    let is_connected = !status.neighbours.is_empty();
    let is_down =
        |it: &&Peer| it.state == PeerState::Left || it.state == PeerState::Lost && is_connected;
    let absence = absence(client, node).await.unwrap_or_default();
    absence.iter().filter(is_down).any(|it| is_target(&Row::of(it)))
}

/// Returns a warning if the network has hubs, and none relays for this machine's node.
pub(super) async fn hub_warning(ctx: &CommandContext) -> Option<String> {
    let (.., status) = local_status(ctx).await?;
    let (_, advice) =
        status.channels.iter().find(|it| it.0 == id_discovery::daemon::HUB_ADVICE_CHANNEL)?;
    let warning = (counter(&status, "hubs_down") > 0).then(|| {
        let advice = sanitize::text(advice);
        format!("no hub relays for this node, so hosts behind NAT may be unreachable: {advice}")
    })?;
    Some(lost_membership(status).unwrap_or(warning))
}

/// Queries this machine's node. Returns the client and the node's address too.
async fn local_status(ctx: &CommandContext) -> Option<(Client, EndpointAddr, StatusReport)> {
    let local = ctx.local();
    // A peer that was gone before the last change of the secret is known under the old one.
    let network = local.with_other_secrets(local.network()?.network().ok()?);
    let client = match local.client(network.clone()).await {
        Some(client) => client,
        None => Client::new(ctx.local_endpoint().await.ok()?).with_network(network),
    };
    let client = client.with_timeout(ADVICE_TIMEOUT);
    let status = client.connect(local.addr()?).await.ok()?.status().await.ok()?;
    Some((client, local.addr()?, status))
}

/// Describes a peer that is known to be down.
fn departure(peer: &Row) -> Option<String> {
    let name = peer.name.as_deref().unwrap_or(text::short_id(&peer.node_id));
    let age = text::age(peer.gone_secs);
    match peer.state()? {
        PeerState::Left => Some(format!("{name} left {age} ago: its node was stopped")),
        PeerState::Lost => Some(format!("{name} was lost {age} ago: check that its node runs")),
        PeerState::Revoked => Some(format!("{name} was revoked, or the access lists exclude it")),
        _ => None,
    }
}
