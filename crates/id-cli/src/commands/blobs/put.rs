//! `put`: uploads files to a node and names them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use id_client::{AskError, FailKind, id_proto::IfTaken};

use super::{
    BlobNode,
    many::{in_order, some_of, warn_left_out},
    print,
    private_keys::is_private_key,
    secrets::{Secrets, enclosing_data_dir},
    walk::Found,
};
use crate::{
    cli::PutArgs,
    context::CommandContext,
    exit::{CliError, Exit},
    output::blobs::Changed,
    settings::{PutSettings, PutSource, ToPut},
    stderr,
    transfer::{FAILED_HINT, Meter, Uploads, mode_to_store},
};

/// Concurrent puts with `-r`. Origin: a node batches concurrent name writes into one sync, and
/// accepts 32 concurrent requests per connection.
const AT_ONCE: usize = 32;

/// Uploads of one file. Origin: a store that recovers from a fault loses the unnamed blobs of its last
/// commit; the second upload then succeeds, or reports that fault.
const MAX_UPLOADS: usize = 2;

/// Puts files, stopping at the first failure.
pub(crate) async fn run(args: PutArgs, ctx: &CommandContext) -> Result<Exit> {
    let settings = PutSettings::new(&args, &ctx.local())?;
    let (files, n_withheld) = files(&settings, &args, ctx)?;
    let node = BlobNode::reach(&settings.ask, ctx).await?;
    if !args.public && node.is_public(&settings.ask.network).await? {
        let message = "nothing was put: the node is in a public network, where anyone can list and \
                       read its files";
        let hint = "--public publishes them; `id-node init NAME` starts a private network";
        return Err(CliError::usage(message).with_hint(hint).into());
    }
    let size = |file: &ToPut| std::fs::metadata(&file.path).map_or(0, |file| file.len());
    let label = match &files[..] {
        [file] => file.name.to_string(),
        files => format!("{} files", files.len()),
    };
    let meter = Meter::new(args.progress, &label, files.iter().map(size).sum());
    let uploads = Uploads::new();
    // Without `-r`, puts are sequential, because a later file may replace an earlier name.
    let n_at_once = if settings.is_recursive { AT_ONCE } else { 1 };
    let put = |file| put(&node, &uploads, file, settings.if_taken, meter.part());
    let (done, failed) = in_order(&files, n_at_once, put).await;
    drop(meter);
    let failed = failed.or_else(|| {
        let message = format!("left out {n_withheld} of the named paths to protect secrets");
        (n_withheld > 0).then(|| CliError { exit: Exit::Failure, message, hint: None }.into())
    });
    print(args.json, &done, failed.as_ref())?;
    failed.map_or(Ok(Exit::Ok), Err)
}

/// Returns the files to put, and the number of named paths that are left out to protect secrets.
///
/// Fails before anything is sent if a file can't be put.
fn files(
    settings: &PutSettings,
    args: &PutArgs,
    ctx: &CommandContext,
) -> Result<(Vec<ToPut>, usize)> {
    let mut found = Found { includes_secrets: args.include_secrets, ..Found::default() };
    let mut withheld = Vec::new();
    let mut data_dirs = BTreeSet::new();
    for source in &settings.sources {
        let data_dir = enclosing_data_dir(source.path()).filter(|_| !args.include_secrets);
        match (data_dir, source) {
            (Some(dir), _) => {
                let reason = format!("part of a node's data directory, {}", dir.display());
                withheld.push((source.path().to_owned(), reason));
                data_dirs.insert(dir);
            }
            (None, PutSource::File(file)) => found.files.push(file.clone()),
            (None, PutSource::Folder { path, prefix }) => found.walk(path, prefix),
        }
    }
    if !args.include_secrets {
        let mut secrets = Secrets::configured(&args.ask, &settings.ask.network);
        data_dirs.iter().chain(&found.data_dirs).for_each(|dir| secrets.add_data_dir(dir));
        let reason = "a node's data directory, which holds its keys";
        withheld.extend(found.data_dirs.iter().map(|dir| (dir.clone(), reason.to_owned())));
        found.files.retain(|file| {
            let Some(secret) = secrets.find_in(&file.path) else { return true };
            withheld.push((file.path.clone(), format!("it contains {secret}")));
            false
        });
    }
    report_withheld(&withheld, "--include-secrets");
    if !args.include_private_keys {
        let keys = found.files.extract_if(.., |file| is_private_key(&file.path));
        let keys: Vec<_> =
            keys.map(|file| (file.path, "a private key or password".to_owned())).collect();
        report_withheld(&keys, "--include-private-keys");
        withheld.extend(keys);
    }
    if !found.faults.is_empty() {
        let message = format!("nothing was put: {}", some_of(&found.faults, ctx));
        return Err(CliError::usage(message).into());
    }
    found.files.iter().try_for_each(|file| readable(&file.path))?;
    if settings.is_recursive {
        distinct(&found.files)?;
    }
    warn_left_out(&found.left_out, ctx);
    let named: BTreeSet<_> = settings.sources.iter().map(PutSource::path).collect();
    Ok((found.files, withheld.iter().filter(|(path, _)| named.contains(path.as_path())).count()))
}

/// Lists all withheld paths, however many there are, because the user may want some of them stored.
fn report_withheld(withheld: &[(PathBuf, String)], option: &str) {
    for (path, reason) in withheld {
        stderr::warning(&format!("left out {}: {reason}", path.display()));
    }
    if !withheld.is_empty() {
        stderr::hint(&format!("{option} stores them too, readable by every member of the network"));
    }
}

fn readable(path: &Path) -> Result<()> {
    let cant_read = || format!("can't read {}", path.display());
    let file = std::fs::metadata(path).with_context(cant_read)?;
    if file.is_dir() {
        let dir = path.display();
        return Err(CliError::usage(format!("{dir} is a directory"))
            .with_hint(format!("-r puts all files below it: id-cli put -r {dir}"))
            .into());
    }
    anyhow::ensure!(file.is_file(), "{} is not a regular file", path.display());
    File::open(path).map(drop).with_context(cant_read)
}

/// Rejects duplicate names, which would lose a file.
fn distinct(files: &[ToPut]) -> Result<(), CliError> {
    let mut by_name = BTreeMap::new();
    for file in files {
        if let Some(other) = by_name.insert(&file.name, &file.path) {
            let (a, b) = (other.display(), file.path.display());
            return Err(CliError::usage(format!("{a} and {b} would both be named {}", file.name))
                .with_hint("give one of them another name: FILE:NAME"));
        }
    }
    Ok(())
}

/// Puts one file. Tries to name it first, so that nothing is sent without permission or if the node
/// already has the blob.
async fn put(
    node: &BlobNode,
    uploads: &Uploads,
    file: &ToPut,
    if_taken: IfTaken,
    mut meter: Meter,
) -> Result<Changed> {
    let not_put = || format!("can't put {}", file.path.display());
    let outgoing = uploads.read(&file.path, &mut meter).await.with_context(not_put)?;
    let mode = mode_to_store(&std::fs::metadata(&file.path).with_context(not_put)?);
    let name = || node.put_name(&file.name, outgoing.hash(), mode, if_taken);
    let (mut named, mut n_sent) = (name().await, 0);
    for _ in 0..MAX_UPLOADS {
        if !is_missing(&named) {
            break;
        }
        match uploads.send(&outgoing, &node.peer, &mut meter).await {
            Ok(n_bytes) => (named, n_sent) = (name().await, n_sent + n_bytes),
            Err(error) => {
                // A stream has only an error code, and a response also has the cause.
                if is_store_failure(&error) {
                    named = name().await;
                }
                if is_missing(&named) {
                    return Err(error.context(not_put()));
                }
            }
        }
    }
    let change = named.map_err(|error| node.refused(file.name.as_str(), &error))?;
    meter.at(outgoing.size());
    Ok(Changed::new(&file.name, &change, Some(n_sent)))
}

fn is_missing<T>(named: &Result<T, AskError>) -> bool {
    named.as_ref().is_err_and(|error| error.kind == FailKind::NoBlob)
}

fn is_store_failure(error: &anyhow::Error) -> bool {
    error.downcast_ref::<CliError>().is_some_and(|it| it.hint.as_deref() == Some(FAILED_HINT))
}
