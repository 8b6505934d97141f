//! `mv` and `cp`: change names without moving blobs.

use anyhow::Result;
use id_client::{AskError, id_proto::NameChange};

use super::{BlobNode, first_found, print};
use crate::{
    cli::{AtArgs, CpArgs, FromTo, MvArgs},
    context::CommandContext,
    exit::Exit,
    output::blobs::Changed,
    settings::{AskSettings, Purpose, if_taken, spellings},
};

pub(crate) async fn mv(args: MvArgs, ctx: &CommandContext) -> Result<Exit> {
    let names = args.names;
    let node = writable(&names.at, ctx).await?;
    let if_taken = if_taken(names.force);
    let ask = |name| node.session().rename_name(name, &names.new, if_taken);
    let asked = first_found(&spellings(&names.name), ask).await;
    changed(&node, &names, asked)
}

pub(crate) async fn cp(args: CpArgs, ctx: &CommandContext) -> Result<Exit> {
    let names = args.names;
    let node = writable(&names.at, ctx).await?;
    let if_taken = if_taken(names.force);
    let ask = |name| node.session().copy_name(name, &names.new, if_taken);
    let asked = first_found(&spellings(&names.name), ask).await;
    changed(&node, &names, asked)
}

pub(super) async fn writable(at: &AtArgs, ctx: &CommandContext) -> Result<BlobNode> {
    let ask = AskSettings::file_store(at.at.as_deref(), &at.ask, Purpose::Write, &ctx.local())?;
    BlobNode::reach(&ask, ctx).await
}

fn changed(node: &BlobNode, names: &FromTo, asked: Result<NameChange, AskError>) -> Result<Exit> {
    let about = || format!("{} to {}", names.name, names.new);
    let change = asked.map_err(|error| node.refused(&about(), &error))?;
    print(names.at.json, &[Changed::new(&names.new, &change, None)], None)?;
    Ok(Exit::Ok)
}
