//! `diff`: compares two crawls.

use std::{
    io::{self, BufWriter, Write, stdout},
    time::SystemTime,
};

use anyhow::{Error, Result};
use id_render::Document;

use crate::{
    changes::{self, Difference},
    cli::DiffArgs,
    exit::{CliError, Exit, is_closed_pipe},
    output::diff,
    stderr,
};

pub(crate) fn run(args: &DiffArgs) -> Result<Exit> {
    let (a, b) = (changes::read(&args.a)?, changes::read(&args.b)?);
    if a.header.network.tag != b.header.network.tag && !has_new_secret(&a, &b) {
        let (a, b) = (&a.header.network.tag, &b.header.network.tag);
        return Err(
            CliError::usage(format!("the crawls are of different networks: {a} and {b}")).into()
        );
    }
    changes::doubts(&a, &b).iter().for_each(|doubt| stderr::warning(doubt));
    let difference = Difference::of(&a, &b).without(&args.ignore);
    print(args, &a, &b, &difference).or_else(ignore_closed_pipe)?;
    Ok(if difference.is_empty() { Exit::Ok } else { Exit::Different })
}

/// Returns whether both crawls are of one private network, whose tag has changed with its secret.
fn has_new_secret(a: &Document, b: &Document) -> bool {
    (a.header.network.private
        && b.header.network.private
        && a.header.network.topic == b.header.network.topic)
        && a.peers.iter().any(|it| b.position(&it.node_id).is_some())
}

fn print(
    args: &DiffArgs,
    a: &Document,
    b: &Document,
    difference: &Difference<'_>,
) -> io::Result<()> {
    let mut out = BufWriter::new(stdout().lock());
    match args.json {
        true => diff::json([a, b], difference, SystemTime::now(), &mut out)?,
        false => diff::text(difference, &mut out)?,
    }
    out.flush()
}

/// Ignores a closed pipe, so that the exit code still reports the difference. Other write errors
/// exit with 2, as in diff(1).
fn ignore_closed_pipe(error: io::Error) -> Result<()> {
    let error = Error::from(error);
    match is_closed_pipe(&error) {
        true => Ok(()),
        false => Err(CliError::usage(format!("can't write: {error}")).into()),
    }
}
