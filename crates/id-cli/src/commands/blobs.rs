//! What the commands about blobs have in common.

mod find;
mod from_any;
mod get;
mod get_folder;
mod ls;
mod many;
mod names;
mod node;
mod placing;
mod put;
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
pub(super) async fn perform(command: BlobCommand, host: &CommandContext) -> Result<Exit> {
    match command {
        BlobCommand::Put(args) => put::run(args, host).await,
        BlobCommand::Get(args) => get::run(args, host).await,
        BlobCommand::Cat(args) => get::cat(args, host).await,
        BlobCommand::Ls(args) => ls::run(args, host).await,
        BlobCommand::Rm(args) => names::rm(args, host).await,
        BlobCommand::Mv(args) => names::mv(args, host).await,
        BlobCommand::Cp(args) => names::cp(args, host).await,
        BlobCommand::Find(args) => find::run(args, host).await,
    }
}

/// Asks about one after the other, until one is found; the first error counts.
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

/// Prints what was done, as far as it was done.
fn print<I: Item>(json: bool, done: &[I], failed: Option<&anyhow::Error>) -> Result<()> {
    let mut listing = start(json)?;
    done.iter().try_for_each(|item| listing.item(item))?;
    let error = failed.map(|error| format!("{error:#}"));
    Ok(listing.end(error.as_deref())?)
}
