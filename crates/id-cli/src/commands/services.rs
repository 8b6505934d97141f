//! `services`, `connect`, `forward` and `drain`, which this machine's node performs.

mod connect;
mod failure;
mod forward;
mod stdio;

use std::{
    io::{Write, stdout},
    time::Duration,
};

use anyhow::{Error, Result, anyhow};
use id_client::{
    AskError, FailKind,
    id_proto::{
        iroh_base::{PublicKey, SecretKey},
        services::{
            Health, ServiceName,
            wire::{self, Listed, Refusal, Request, Response},
        },
    },
    local::socket::Audience,
};
use id_discovery::daemon::data_dir::read_key;
use id_render::sanitize;
use id_streams::Stream;
use tokio::{io::AsyncReadExt, time::timeout};

use crate::{
    cli::{LocalArgs, ServiceCommand},
    commands::node_state::hub_warning,
    context::CommandContext,
    exit::{CliError, Exit},
    local_node::LocalNode,
    output::{self, services::Item},
    shown::{ShownNode, unreadable},
    stderr,
};

/// Timeout for the first bytes from the socket. Origin: it equals that of a request with a key.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a listing through the socket. Origin: a node that has just started searches for up to 30 s,
/// and then waits for up to 15 s for the hosts of services.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(command: ServiceCommand, is_verbose: bool) -> Result<Exit> {
    let ctx = CommandContext::once(is_verbose);
    let mut interrupt = ctx.interrupts.listen_with_timeout()?;
    let outcome = tokio::select! {
        outcome = perform(command, &ctx) => outcome,
        () = interrupt.asked() => Ok(Exit::Interrupted),
    };
    ctx.close().await;
    outcome
}

async fn perform(command: ServiceCommand, ctx: &CommandContext) -> Result<Exit> {
    let (ServiceCommand::Services { local, .. }
    | ServiceCommand::Connect { local, .. }
    | ServiceCommand::Forward { local, .. }
    | ServiceCommand::Drain { local, .. }) = &command;
    ctx.find_local(local.data_dir.as_deref())?;
    match command {
        ServiceCommand::Services { service, json, local } => {
            let exit = list(listing(ctx, &local).await?, service, json)?;
            // Warn about hubs only after a successful listing. An incomplete list has its own
            // message, and an isolated node cannot reach a hub anyway.
            if matches!(exit, Exit::Ok)
                && let Some(warning) = hub_warning(ctx).await
            {
                stderr::warning(&warning);
            }
            Ok(exit)
        }
        ServiceCommand::Connect { host, service, fail_fast, local } => {
            let target = connect::Target { ctx, local: &local, host: &host, service: &service };
            if fail_fast { target.join_until_lost().await } else { target.join().await }
        }
        ServiceCommand::Forward { listen, service, on, local } => {
            forward::run(ctx, &local, listen, &service, &on).await
        }
        ServiceCommand::Drain { service, undo: true, local, .. } => {
            let subject = service.to_string();
            Call::start(ctx, &local, &subject, Request::Resume(service)).await?.done().await?;
            stderr::note(&format!("{subject} takes new connections while it passes its check"));
            Ok(Exit::Ok)
        }
        ServiceCommand::Drain { service, wait, local, .. } => {
            drain(
                Call::start(ctx, &local, &service.to_string(), Request::Drain(service)).await?,
                wait,
            )
            .await
        }
    }
}

/// The response to a request for the list.
#[derive(Default)]
struct Listing {
    items: Vec<Item>,
    /// Why the list may lack instances.
    doubt: Option<String>,
}

impl Listing {
    /// Adds a message of the response. Returns it if it is the last one.
    fn push(&mut self, (listed, is_unchecked): (Listed, bool)) -> Option<Response> {
        let reason = listed.reason().map(str::to_owned);
        match listed.into() {
            Response::Instance(instance) => {
                self.items.push(Item { instance, reason, is_unchecked });
                None
            }
            last => Some(last),
        }
    }

    /// Ends the list with its `last` message, and sorts it by service and member.
    fn end(mut self, last: Response) -> Self {
        self.items.sort_by_cached_key(|Item { instance: it, .. }| {
            (it.offer.name.clone(), it.member.clone(), it.node)
        });
        Self {
            doubt: (!matches!(last, Response::Done)).then(|| failure_of(last).to_string()),
            ..self
        }
    }
}

/// Requests the list through the node's socket, or else with a key.
async fn listing(ctx: &CommandContext, args: &LocalArgs) -> Result<Listing> {
    let local = ctx.local();
    // A guest of a node without HTTP gets the advice about keys.
    let socket = match ShownNode::of(&local) {
        _ if args.key.is_some() || is_public(&local) => None,
        Ok(Some(_)) => Some(local.socket(Audience::Guests).await.map_err(unreadable)?),
        _ => local.socket(Audience::Owner).await.ok(),
    };
    let Some(socket) = socket else {
        return Call::start(ctx, args, "services", Request::List).await?.listing().await;
    };
    let silent = |_| AskError::new(FailKind::Timeout, "it does not respond");
    let opened = timeout(GREETING_TIMEOUT, socket.services()).await.map_err(silent).flatten();
    let (mut messages, mut listing) = (opened.map_err(unreadable)?, Listing::default());
    let read = async {
        loop {
            let mut body = vec![0; messages.read_u16().await.ok()?.into()];
            messages.read_exact(&mut body).await.ok()?;
            if let Some(last) = listing.push(wire::decode_flagged(&body)?) {
                return Some(last);
            }
        }
    };
    let last = timeout(LIST_TIMEOUT, read).await.map_err(silent).map_err(unreadable)?;
    Ok(listing.end(last.ok_or_else(closed)?))
}

fn is_public(local: &LocalNode) -> bool {
    local.network().and_then(|it| it.network().ok()).is_some_and(|it| !it.is_private())
}

fn closed() -> CliError {
    CliError::no_source("this machine's node has stopped, or closed the connection")
}

/// Returns the error for a response that is neither expected nor a refusal.
fn failure_of(response: Response) -> Error {
    match response {
        Response::Error(text) => anyhow!("{}", sanitize::text(&text)),
        _ => anyhow!("unexpected response from this machine's node"),
    }
}

fn list(listing: Listing, only: Option<ServiceName>, is_json: bool) -> Result<Exit> {
    let Listing { items: mut instances, doubt } = listing;
    instances.retain(|it| only.as_ref().is_none_or(|name| *name == it.instance.offer.name));
    let render = if is_json { output::services::json } else { output::services::table };
    stdout().write_all(render(&instances).as_bytes())?;
    let is_not_up = |it: &Item| it.instance.offer.health != Health::Up;
    let unmet = match (doubt, only) {
        (Some(doubt), _) => format!("{}; the list is incomplete", sanitize::text(&doubt)),
        (_, Some(name)) if instances.iter().all(is_not_up) => {
            format!("no instance of {name} is up")
        }
        _ => {
            let services =
                instances.chunk_by(|a, b| a.instance.offer.name == b.instance.offer.name);
            for down in services.filter(|it| it.iter().all(is_not_up)) {
                let name = &down[0].instance.offer.name;
                stderr::warning(&format!("{name} is down: no instance is up"));
            }
            return Ok(Exit::Ok);
        }
    };
    stderr::failure(&unmet);
    Ok(Exit::Unmet)
}

async fn drain(mut call: Call, wait: Option<Duration>) -> Result<Exit> {
    let response = call.next().await?;
    let Response::Open(n) = response else { return Err(call.unexpected(response)) };
    stderr::note(&format!("{} is draining; forwarded connections: {n}", call.subject));
    let Some(wait) = wait else { return Ok(Exit::Ok) };
    match timeout(wait, call.done()).await {
        Ok(result) => result.map(|()| Exit::Ok),
        Err(_) => {
            stderr::failure(&format!("{} still has open connections", call.subject));
            Ok(Exit::StoppedEarly)
        }
    }
}

/// A request to this machine's node.
struct Call {
    stream: Stream,
    /// The subject of the request, with which error messages begin.
    subject: String,
    key: PublicKey,
    node: PublicKey,
}

impl Call {
    async fn start(
        ctx: &CommandContext,
        args: &LocalArgs,
        subject: &str,
        request: Request,
    ) -> Result<Self> {
        let local = ctx.local();
        let missing = || local.missing().with_hint("start `id-node`, or give its --data-dir");
        let node = local.addr().ok_or_else(missing)?;
        if is_public(&local) {
            let error = CliError::usage("services require a private network");
            return Err(error.with_hint("`id-node init NAME` starts one").into());
        }
        let (id, key) = (node.id, key(args, &local)?);
        let endpoint = ctx.endpoint_beside(&node).await.map_err(|error| {
            CliError::no_source(format!("cannot query the node: {error:#}")).with_hint(
                "run this on the node's machine, or in its container; if you do, check its --bind",
            )
        })?;
        let stream = match request {
            Request::Connect { .. } | Request::Forward { .. } | Request::AwaitLoss(_) => {
                id_streams::attach(&endpoint, node, &key, &request).await
            }
            _ => id_streams::request(&endpoint, node, &key, &request).await,
        };
        let stream = stream.map_err(|error| {
            CliError::no_source(format!("cannot query this machine's node: {error:#}"))
                .with_hint("it must be in a private network, and run this release")
        })?;
        Ok(Self { stream, subject: subject.to_owned(), key: key.public(), node: id })
    }

    /// Reads the response to [`Request::List`].
    async fn listing(&mut self) -> Result<Listing> {
        let mut listing = Listing::default();
        loop {
            match listing.push(self.read().await?) {
                Some(Response::Refused(refusal)) => return Err(self.refused(refusal).into()),
                Some(last) => return Ok(listing.end(last)),
                None => {}
            }
        }
    }

    async fn next(&mut self) -> Result<Response> {
        Ok(self.read().await?.0)
    }

    async fn read<T: serde::de::DeserializeOwned>(&mut self) -> Result<(T, bool)> {
        Ok(self.stream.read_flagged().await.map_err(|_| closed())?)
    }

    async fn done(&mut self) -> Result<()> {
        match self.next().await? {
            Response::Done => Ok(()),
            other => Err(self.unexpected(other)),
        }
    }

    fn unexpected(&self, response: Response) -> Error {
        match response {
            Response::Refused(refusal) => self.refused(refusal).into(),
            other => failure_of(other),
        }
    }

    fn refused(&self, refusal: Refusal) -> CliError {
        let add_key = format!(
            "add {} to the node's --service-user; `drain` needs its data directory",
            self.key
        );
        let (exit, hint) = match refusal {
            Refusal::UnknownService | Refusal::UnknownMember => {
                (Exit::Usage, "`id-cli services` lists them")
            }
            Refusal::AmbiguousMember => (
                Exit::Usage,
                "use a node id, or have an operator run `id-cli members admit ID --name NAME`",
            ),
            Refusal::NoRoster => (Exit::Usage, "use a node id"),
            Refusal::Failing => (
                Exit::Unmet,
                "on its machine, start the program behind the service, or correct the service's port or check",
            ),
            Refusal::Draining => (Exit::Unmet, "`id-cli drain --undo` on its machine ends that"),
            Refusal::Unreachable => (
                Exit::NoSource,
                "run `id-cli doctor`; two machines behind NAT need a hub or a relay",
            ),
            Refusal::NotAllowed => (
                Exit::Failure,
                "this machine must be on the roster, and match the service's allow= if it has one; \
                 the host logs the cure as `service_refused`",
            ),
            Refusal::NotForwarded => (Exit::Failure, "connect to its port directly"),
            Refusal::UnknownKey => (Exit::Failure, add_key.as_str()),
            Refusal::NotMember => (
                Exit::Failure,
                "check `id-cli members`, where an operator can admit an unlisted node; without a roster, check `id-cli secret status`",
            ),
            _ => (Exit::Failure, "try again later"),
        };
        CliError {
            exit,
            message: format!("{}: {refusal}", self.subject),
            hint: Some(hint.to_owned()),
        }
    }
}

fn key(args: &LocalArgs, local: &LocalNode) -> Result<SecretKey, CliError> {
    let Some(file) = &args.key else {
        return local.operator_key().ok().flatten().ok_or_else(|| {
            CliError::failure("can't read the key in the node's data directory")
                .with_hint("use --key with a key that the node's --service-user names, or `sudo`")
        });
    };
    let read = read_key(file).map_err(|error| CliError::usage(format!("--key: {error}")))?;
    read.ok_or_else(|| {
        CliError::usage(format!("--key: {} doesn't exist", file.display()))
            .with_hint("create it with `(umask 077; openssl rand -hex 32 >FILE)`")
    })
}
