//! `forward`: has the node listen, prints its warnings, and repeats the request after its restart.

use std::{
    io::{Write, stdout},
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::Result;
use id_client::id_proto::services::{
    Principal, ServiceName,
    wire::{Instance, Refusal, Request, Response},
};
use id_render::sanitize;
use tokio::time::sleep;

use super::{Call, failure};
use crate::{
    cli::LocalArgs,
    commands::node_state::with_dial_advice,
    context::CommandContext,
    exit::{CliError, Exit},
    known::is_called,
    stderr,
};

/// How long a warning is not repeated. Origin: a guess.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// The interval at which a stopped node is looked for. Origin: about the time of its start.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until it is cancelled, or the node refuses to listen.
pub(super) async fn run(
    ctx: &CommandContext,
    local: &LocalArgs,
    listen: SocketAddr,
    service: &ServiceName,
    hosts: &[Principal],
) -> Result<Exit> {
    let subject = service.to_string();
    let start = async |listen| {
        let request = Request::Forward { listen, service: service.clone(), hosts: hosts.to_vec() };
        Call::start(ctx, local, &subject, request).await
    };
    let mut call = start(listen).await?;
    let (addr, node) = match call.next().await? {
        Response::Listening(addr) => (addr, call.node),
        other => return Err(call.unexpected(other)),
    };
    writeln!(stdout(), "listening: {addr}")?;
    loop {
        print_warnings(&mut call, (service, hosts), ctx, local).await?;
        stderr::warning("this machine's node has closed the port; waiting for it");
        call = loop {
            sleep(POLL_INTERVAL).await;
            // Under another identity, the node may be in another network.
            let found = ctx.refresh_local().ok().and_then(|it| it.addr());
            if found.is_none_or(|it| it.id != node) {
                continue;
            }
            // The endpoint would first dial the port on which the node listened before.
            ctx.close().await;
            let Ok(mut call) = start(addr).await else { continue };
            match call.next().await {
                Ok(Response::Listening(_)) => break call,
                Ok(other) => return Err(call.unexpected(other)),
                Err(_) => {}
            }
        };
        stderr::note(&format!("listening on {addr} again"));
    }
}

/// Prints the node's refusals until it closes the connection.
async fn print_warnings(
    call: &mut Call,
    (service, hosts): (&ServiceName, &[Principal]),
    ctx: &CommandContext,
    local: &LocalArgs,
) -> Result<()> {
    let mut last: Option<(Refusal, Instant)> = None;
    while let Ok(response) = call.next().await {
        let Response::Refused(refusal) = response else { return Err(call.unexpected(response)) };
        if refusal == Refusal::UnknownMember {
            let names = hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let which = if hosts.len() > 1 { "at least one of " } else { "" };
            let names = sanitize::text(&names);
            stderr::warning(&format!("--on: {which}{names} is no member and no open invitation"));
        } else if last.is_none_or(|(it, at)| it != refusal || at.elapsed() >= REPEAT_AFTER) {
            let mut error = CliError { hint: None, ..call.refused(refusal) };
            if refusal == Refusal::Unreachable {
                error = with_dial_advice(error, |_| false, ctx).await;
            } else if refusal == Refusal::Failing {
                error = failure::with_cause(
                    error,
                    |it| it.offer.name == *service && is_on(it, hosts),
                    ctx,
                    local,
                )
                .await;
            }
            let hint = error.hint.map(|it| format!("; {it}")).unwrap_or_default();
            stderr::warning(&format!("{}{hint}", error.message));
            last = Some((refusal, Instant::now()));
        }
    }
    Ok(())
}

/// Returns whether `hosts` may select the host of `instance`. Only the node resolves groups.
fn is_on(instance: &Instance, hosts: &[Principal]) -> bool {
    let (id, name) = (instance.node.to_string(), instance.member.as_deref());
    let may_select = |host: &Principal| match host {
        Principal::Node(_) | Principal::Member(_) => is_called(&id, name, &host.to_string()),
        _ => true,
    };
    hosts.is_empty() || hosts.iter().any(may_select)
}
