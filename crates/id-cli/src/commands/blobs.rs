//! The file store commands, and their shared helpers.

mod archive;
mod find;
mod from_any;
mod get;
mod get_folder;
mod ls;
mod many;
mod names;
mod node;
mod placing;
mod private_keys;
mod put;
mod rm;
mod secrets;
mod walk;

use std::{
    io::{Stdout, stdout},
    time::SystemTime,
};

use anyhow::Result;
use id_client::{AskError, FailKind};

use self::node::BlobNode;
use crate::{
    cli::BlobCommand,
    context::CommandContext,
    exit::Exit,
    output::blobs::{Form, Item, Listing},
};

/// Performs a command.
pub(super) async fn perform(command: BlobCommand, ctx: &CommandContext) -> Result<Exit> {
    match command {
        BlobCommand::Put(args) => put::run(args, ctx).await,
        BlobCommand::Get(args) => get::run(args, ctx).await,
        BlobCommand::Cat(args) => get::cat(args, ctx).await,
        BlobCommand::Ls(args) => ls::run(args, ctx).await,
        BlobCommand::Rm(args) => rm::run(args, ctx).await,
        BlobCommand::Mv(args) => names::mv(args, ctx).await,
        BlobCommand::Cp(args) => names::cp(args, ctx).await,
        BlobCommand::Find(args) => find::run(args, ctx).await,
    }
}

/// Queries the keys in order until one is found. Returns the first error if none is.
async fn first_found<'a, K, T, F>(keys: &'a [K], ask: impl Fn(&'a K) -> F) -> Result<T, AskError>
where
    F: Future<Output = Result<T, AskError>>,
{
    let mut first = None;
    for key in keys {
        match ask(key).await {
            Err(error) if error.kind == FailKind::NotFound => {
                first.get_or_insert(error);
            }
            answer => return answer,
        }
    }
    Err(first.unwrap_or_else(|| AskError::new(FailKind::NotFound, "no name given")))
}

fn start(json: bool) -> Result<Listing<Stdout>> {
    Ok(Listing::start(stdout(), Form::of_stdout(json), SystemTime::now())?)
}

/// Prints the completed items, and the error that stopped the rest.
fn print<I: Item>(json: bool, done: &[I], failed: Option<&anyhow::Error>) -> Result<()> {
    let mut listing = start(json)?;
    done.iter().try_for_each(|item| listing.item(item))?;
    let error = failed.map(|error| format!("{error:#}"));
    Ok(listing.end(error.as_deref())?)
}
