//! `ping`: a node's reachability, path and latency.

use std::io::{Write, stdout};

use anyhow::Result;
use id_client::{AskError, Client, FailKind, Pong};
use id_render::GonePeer;

use crate::{
    cli::PingArgs,
    commands::{ask_first, node_state::with_dial_advice},
    context::CommandContext,
    exit::Exit,
    output::short_id,
    settings::AskSettings,
};

pub(crate) async fn run(args: PingArgs, ctx: &CommandContext) -> Result<Exit> {
    let settings = AskSettings::try_from(&args)?;
    let endpoint = ctx.endpoint(settings.relay.clone(), settings.key.clone()).await?;
    let client =
        Client::new(endpoint).with_network(settings.network.clone()).with_timeout(settings.timeout);
    let is_silent = &std::cell::Cell::new(false);
    for _ in 0..args.count.get() {
        // Any of a ticket's nodes may respond, so return the id too.
        let ping = |node: id_client::iroh::EndpointAddr| {
            let id = node.id.to_string();
            let pong = client.ping(node);
            let is_silence = |it: &AskError| {
                is_silent.set(matches!(it.kind, FailKind::Timeout | FailKind::NoAddress))
            };
            async move { pong.await.inspect_err(is_silence).map(|pong| (id, pong)) }
        };
        let (node_id, pong) = match ask_first(&settings.nodes, ping)
            .await
            .map_err(|it| it.downcast())
        {
            Ok(answer) => answer,
            Err(Ok(error)) if is_silent.get() && settings.relay.hubs.is_some() => {
                let is_it = |it: &GonePeer| {
                    settings.nodes.iter().any(|node| node.id.to_string() == it.node_id)
                };
                return Err(with_dial_advice(error, is_it, args.network.data_dir.as_deref(), ctx)
                    .await
                    .into());
            }
            Err(error) => return Err(error.map_or_else(|it| it, Into::into)),
        };
        writeln!(stdout(), "{}", line(&node_id, &pong))?;
    }
    Ok(Exit::Ok)
}

fn line(node_id: &str, pong: &Pong) -> String {
    let millis = |duration: std::time::Duration| duration.as_secs_f64() * 1e3;
    format!(
        "{} answered in {:.1} ms, {} path, RTT {:.1} ms",
        short_id(node_id),
        millis(pong.elapsed),
        pong.route.path.as_str(),
        millis(pong.route.rtt),
    )
}
