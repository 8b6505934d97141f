//! `ls`: lists a node's blob names.

use anyhow::Result;

use super::BlobNode;
use crate::{
    cli::LsArgs,
    context::CommandContext,
    exit::Exit,
    settings::{AskSettings, Purpose, spellings},
};

pub(crate) async fn run(args: LsArgs, ctx: &CommandContext) -> Result<Exit> {
    let ask =
        AskSettings::file_store(args.at.at.as_deref(), &args.at.ask, Purpose::Read, &ctx.local())?;
    let node = BlobNode::reach(&ask, ctx).await?;
    let prefixes = match &args.prefix {
        Some(prefix) => spellings(prefix).iter().map(ToString::to_string).collect(),
        None => vec![String::new()],
    };
    let names = node.names_below(prefixes, args.after.as_ref(), args.limit);
    node.list(names, args.at.json).await
}
