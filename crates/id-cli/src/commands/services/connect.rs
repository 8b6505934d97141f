//! `connect`: joins stdin and stdout to the service of one member.

use std::io::ErrorKind;

use anyhow::{Result, anyhow};
use id_client::{
    id_proto::services::{
        ServiceName,
        wire::{Instance, Refusal, Request, Response},
    },
    local::socket::Audience,
};
use id_discovery::daemon::line::{self, Report};
use id_render::{Row, sanitize};

use super::{Call, failure, stdio};
use crate::{
    cli::LocalArgs,
    commands::node_state::{is_known_down, with_dial_advice},
    context::CommandContext,
    exit::{CliError, Exit},
    known::is_called,
};

/// A member's service, and the way to this machine's node.
pub(super) struct Target<'a> {
    pub(super) ctx: &'a CommandContext,
    pub(super) local: &'a LocalArgs,
    pub(super) host: &'a str,
    pub(super) service: &'a ServiceName,
}

impl Target<'_> {
    /// Copies until the connection ends.
    pub(super) async fn join(&self) -> Result<Exit> {
        let (member, service) = (self.host.to_owned(), self.service.clone());
        let mut call = self.request(Request::Connect { member, service }).await?;
        match stdio::join(&mut call.stream).await {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                Err(anyhow!("{}: the connection was interrupted ({error})", call.subject))
            }
            _ => Ok(Exit::Ok),
        }
    }

    /// Copies until the connection ends, or the node reports the host as lost. The report needs a
    /// request of its own, because a connection can only be reset, without a reason.
    pub(super) async fn join_until_lost(&self) -> Result<Exit> {
        let mut watch = self.request(Request::AwaitLoss(self.host.to_owned())).await?;
        tokio::select! {
            biased;
            result = Box::pin(self.join()) => result,
            // Any other response means that the node stops, which also ends the connection.
            Ok(Response::Refused(Refusal::Unreachable)) = watch.next() => {
                let error = CliError::no_source(format!("{}: the host is lost", watch.subject));
                Err(error.with_hint("its node has crashed, or the network between you has failed").into())
            }
        }
    }

    /// Sends a request, and waits until the node has accepted it.
    async fn request(&self, request: Request) -> Result<Call> {
        let Self { ctx, local, host, service } = *self;
        let subject = format!("{service} on {}", sanitize::text(host));
        let is_dial = matches!(request, Request::Connect { .. });
        let mut call = Call::start(ctx, local, &subject, request).await?;
        match call.next().await? {
            Response::Done => Ok(call),
            Response::Refused(Refusal::Unreachable) => {
                let error = call.refused(Refusal::Unreachable);
                let is_it = |it: &Row| is_called(&it.node_id, it.name.as_deref(), host);
                let mut error = with_dial_advice(error, is_it, ctx).await;
                if is_dial
                    && !is_known_down(is_it, ctx).await
                    && let Some(cause) = broken_line(ctx).await
                {
                    let other = error.hint.map(|it| format!(". Otherwise, {it}"));
                    error.hint = Some(cause + &other.unwrap_or_default());
                }
                Err(error.into())
            }
            Response::Refused(Refusal::Failing) => {
                let error = call.refused(Refusal::Failing);
                let is_it = |it: &Instance| {
                    it.offer.name == *service
                        && is_called(&it.node.to_string(), it.member.as_deref(), host)
                };
                Err(failure::with_cause(error, is_it, ctx, local).await.into())
            }
            other => Err(call.unexpected(other)),
        }
    }
}

/// Has the node measure its lines, and describes a fault that can keep it from its peers.
async fn broken_line(ctx: &CommandContext) -> Option<String> {
    let socket = ctx.local().socket(Audience::Owner).await.ok()?;
    let report = Report::of(&line::request(&socket, &[]).await?)?;
    if report.has_relay {
        return None;
    }
    Some(sanitize::text(&report.hint()?).into_owned())
}
