//! `forget`: this machine's node forgets a peer that is gone.

use anyhow::Result;
use id_client::Client;

use crate::{
    cli::ForgetArgs,
    clock::unix_now,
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
    let roster = ctx.local().roster();
    let member = roster.as_ref().and_then(|it| it.member(&peer, unix_now()));
    // The membership of an ephemeral member ends with its lease.
    let retire = member.filter(|it| it.expires.is_none()).map(|_| {
        format!(
            "if it is gone for good, retire it on an operator: `id-cli revoke {}`",
            short_id(&id)
        )
    });
    match forgotten.await? {
        true => {
            stderr::note(&format!(
                "{} is forgotten; if it comes back, it is listed",
                short_id(&id)
            ));
            if let Some(retire) = retire {
                stderr::warning(
                    "it is still a member, so other nodes and this node's page report it as missing",
                );
                stderr::hint(&retire);
            }
            Ok(Exit::Ok)
        }
        false => {
            let unknown = format!("{} isn't among the peers that are gone", short_id(&id));
            Err(CliError { exit: Exit::Failure, message: unknown, hint: None }
                .with_hint(
                    ["`id-cli peers -v` lists them".to_owned()]
                        .into_iter()
                        .chain(retire)
                        .collect::<Vec<_>>()
                        .join("; "),
                )
                .into())
        }
    }
}
