//! `rm`, `mv` and `cp`: change names without moving blobs.

use anyhow::Result;
use id_client::{AskError, id_proto::NameChange};

use super::{BlobNode, first_found, print};
use crate::{
    cli::{AtArgs, CpArgs, FromTo, MvArgs, RmArgs},
    context::CommandContext,
    exit::Exit,
    output::blobs::Changed,
    settings::{AskSettings, Purpose, if_taken, spellings},
};

/// Removes names in order, stopping at the first failure.
pub(crate) async fn rm(args: RmArgs, ctx: &CommandContext) -> Result<Exit> {
    let node = writable(&args.at, ctx).await?;
    let mut removed = Vec::new();
    let mut failed = None;
    for name in &args.names {
        match first_found(&spellings(name), |name| node.session().delete_name(name)).await {
            Ok(change) => removed.push(Changed::new(name, &change, None)),
            Err(error) => {
                failed = Some(node.refused(name.as_str(), &error).into());
                break;
            }
        }
    }
    print(args.at.json, &removed, failed.as_ref())?;
    failed.map_or(Ok(Exit::Ok), Err)
}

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

async fn writable(at: &AtArgs, ctx: &CommandContext) -> Result<BlobNode> {
    let ask = AskSettings::file_store(at.at.as_ref(), &at.ask, Purpose::Write)?;
    BlobNode::reach(&ask, ctx).await
}

fn changed(node: &BlobNode, names: &FromTo, asked: Result<NameChange, AskError>) -> Result<Exit> {
    let about = || format!("{} to {}", names.name, names.new);
    let change = asked.map_err(|error| node.refused(&about(), &error))?;
    print(names.at.json, &[Changed::new(&names.new, &change, None)], None)?;
    Ok(Exit::Ok)
}
