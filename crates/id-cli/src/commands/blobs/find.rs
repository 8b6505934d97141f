//! `find`: searches names for a substring.

use anyhow::Result;
use futures::stream;

use super::BlobNode;
use crate::{
    cli::FindArgs,
    context::CommandContext,
    exit::Exit,
    settings::{AskSettings, Purpose},
};

/// Maximum number of results of one search. Origin: a node ends a search there, without an error.
const MAX_FOUND: u32 = 10_000;

pub(crate) async fn run(args: FindArgs, ctx: &CommandContext) -> Result<Exit> {
    let ask =
        AskSettings::file_store(args.at.at.as_deref(), &args.at.ask, Purpose::Read, &ctx.local())?;
    let node = BlobNode::reach(&ask, ctx).await?;
    let names = node.find(&args.query, args.limit, MAX_FOUND).await;
    node.list(stream::iter(names), args.at.json).await
}
