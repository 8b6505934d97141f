//! `find`: searches names for a substring.

use anyhow::Result;

use super::BlobNode;
use crate::{
    cli::FindArgs,
    context::CommandContext,
    exit::Exit,
    settings::{AskSettings, Purpose},
};

pub(crate) async fn run(args: FindArgs, ctx: &CommandContext) -> Result<Exit> {
    let ask =
        AskSettings::file_store(args.at.at.as_deref(), &args.at.ask, Purpose::Read, &ctx.local())?;
    let node = BlobNode::reach(&ask, ctx).await?;
    let names = node.session().find_names(&args.query, args.limit);
    node.list(names, args.at.json).await
}
