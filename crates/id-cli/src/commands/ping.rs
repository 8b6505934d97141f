//! `ping`: a node's reachability, path and latency.
//!
//! This machine's node pings the peers that it lists, because it keeps direct paths that a new
//! endpoint lacks. The command dials other nodes itself.

use std::{
    cell::Cell,
    io::{Write, stdout},
    time::Duration,
};

use anyhow::Result;
use id_client::{
    AskError, Client, FailKind, Route, Session,
    id_proto::{PeerRef, iroh_base::PublicKey},
    iroh::EndpointAddr,
};
use id_render::Row;
use tokio::time::{sleep, timeout};

use crate::{
    cli::PingArgs,
    commands::{ask_first, node_state::with_dial_advice},
    context::CommandContext,
    exit::{CliError, Exit},
    relays::Relays,
    settings::AskSettings,
};

/// Delay before retrying a ping that the node's rate limit has refused. Origin: the node allows
/// five pings a second.
pub(super) const BUSY_DELAY: Duration = Duration::from_millis(200);
/// Timeout for dialling this machine's node. Origin: it allows for two lost packets.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The route of a ping, and the time from the dial to the response.
type Pong = (Route, Duration);

pub(crate) async fn run(args: PingArgs, ctx: &CommandContext) -> Result<Exit> {
    let settings = AskSettings::of_ping(&args, &ctx.local())?;
    let local = local_session(&args, &settings, ctx).await;
    let is_silent = Cell::new(false);
    let endpoint = ctx.endpoint(settings.relay.clone(), settings.key.clone()).await?;
    ctx.locate(&endpoint, &settings.network, &settings.nodes);
    let client =
        Client::new(endpoint).with_network(settings.network.clone()).with_timeout(settings.timeout);
    // Any of a ticket's nodes may respond, so return the id too.
    let ping = async |node: EndpointAddr| {
        let id = node.id;
        let pong = match ping_from(local.as_ref(), id, settings.timeout).await {
            Some(pong) => pong,
            None => client.ping(node).await.map(|it| (it.route, it.elapsed)),
        };
        let kind = pong.as_ref().err().map(|it| it.kind);
        is_silent.set(matches!(kind, Some(FailKind::Timeout | FailKind::NoAddress)));
        pong.map(|pong| (id, pong))
    };
    // The node no longer knows a revoked peer that it has forgotten.
    let is_revoked = settings.nodes.iter().all(|it| ctx.local().has_revoked(&it.id));
    for _ in 0..args.count.get() {
        let (node_id, pong) =
            match ask_first(&settings.nodes, &ping).await.map_err(|it| it.downcast()) {
                Ok(answer) => answer,
                Err(Ok(error)) if is_silent.get() && is_revoked => {
                    return Err(CliError::with_hint(error, "that machine was revoked").into());
                }
                Err(Ok(error)) if is_silent.get() && settings.relay.hubs.is_some() => {
                    let is_it = |it: &Row| {
                        settings.nodes.iter().any(|node| node.id.to_string() == it.node_id)
                    };
                    return Err(with_dial_advice(error, is_it, ctx).await.into());
                }
                Err(error) => return Err(error.map_or_else(|it| it, Into::into)),
            };
        writeln!(stdout(), "{}", line(&node_id, pong))?;
    }
    Ok(Exit::Ok)
}

/// Connects to this machine's node, unless the arguments name an address or relays to test.
async fn local_session(
    args: &PingArgs,
    settings: &AskSettings,
    ctx: &CommandContext,
) -> Option<Session> {
    let has_address = matches!(args.node.as_deref()?, PeerRef::Addr(addr) if !addr.is_empty());
    if has_address || args.network.relay.is_some() || args.network.no_relay {
        return None;
    }
    let local = ctx.local();
    let node = local.in_network(&settings.network).ok()??;
    let client = Client::new(ctx.endpoint(Relays::NONE, local.key()).await.ok()?);
    let client = client.with_network(settings.network.clone()).with_timeout(settings.timeout);
    timeout(LOCAL_TIMEOUT, client.connect(node)).await.ok()?.ok()
}

/// Requests that `node` ping `peer`. Returns `None` if `node` does not list the peer, or refuses the
/// request.
async fn ping_from(
    node: Option<&Session>,
    peer: PublicKey,
    time: Duration,
) -> Option<Result<Pong, AskError>> {
    let node = node?;
    let request = async {
        loop {
            match node.peer_routes(Some(peer)).await {
                Err(error) if error.kind == FailKind::Busy => sleep(BUSY_DELAY).await,
                Err(error) if error.kind != FailKind::Timeout => return None,
                routes => return Some(routes.unwrap_or_default().pop()),
            }
        }
    };
    let route = timeout(time, request).await.unwrap_or(Some(None))?;
    let pong = route.map(|it| (it.into(), it.elapsed.unwrap_or(it.rtt)));
    Some(pong.ok_or_else(|| AskError::new(FailKind::Timeout, "no response to this machine's node")))
}

fn line(node_id: &PublicKey, (route, elapsed): Pong) -> String {
    let millis = |duration: Duration| duration.as_secs_f64() * 1e3;
    format!(
        "{} answered in {:.1} ms, {} path, RTT {:.1} ms",
        node_id.fmt_short(),
        millis(elapsed),
        route.path.as_str(),
        millis(route.rtt),
    )
}
