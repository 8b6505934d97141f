//! `forget`: this machine's node forgets a peer that is gone.

use anyhow::Result;
use id_client::Client;

use crate::{
    cli::ForgetArgs,
    commands::ask_first,
    context::CommandContext,
    exit::{CliError, Exit},
    output::short_id,
    settings::ForgetSettings,
    stderr,
};

pub(crate) async fn run(args: ForgetArgs, ctx: &CommandContext) -> Result<Exit> {
    let ForgetSettings { peer, ask } = ForgetSettings::new(&args, &ctx.local())?;
    let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint).with_network(ask.network.clone()).with_timeout(ask.timeout);
    let forgotten = ask_first(&ask.nodes, |node| {
        let session = client.connect(node);
        async move { session.await?.forget(peer).await }
    });
    let id = peer.to_string();
    match forgotten.await? {
        true => {
            stderr::note(&format!(
                "{} is forgotten; if it comes back, it is listed",
                short_id(&id)
            ));
            Ok(Exit::Ok)
        }
        false => {
            let unknown = format!("{} isn't among the peers that are gone", short_id(&id));
            Err(CliError { exit: Exit::Failure, message: unknown, hint: None }
                .with_hint("`id-cli peers -v` lists them")
                .into())
        }
    }
}
