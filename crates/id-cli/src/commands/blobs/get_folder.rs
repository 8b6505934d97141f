//! `get -r`: downloads all blobs under a prefix into a folder.

use std::{fs, io, path::Path};

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use id_client::id_proto::{BlobKey, BlobName, IfTaken, NamedBlob, NamedFile};

use super::{
    BlobNode, get,
    many::{in_order, some_of, warn_left_out},
    placing::{self, NAMESAKE, Placed, obstacle},
    print,
};
use crate::{
    cli::GetArgs,
    context::CommandContext,
    exit::{CliError, Exit},
    output::blobs::Fetched,
    settings::GetFolderSettings,
    transfer::{Destination, Meter, holds, restore_mode},
};

/// Concurrent downloads. Origin: the number of requests that a node serves at once per connection.
const AT_ONCE: usize = 8;

/// A blob and its file.
#[derive(Debug)]
struct Planned {
    blob: NamedBlob,
    target: Destination,
    /// Whether the file holds the blob already.
    is_there: bool,
}

/// Fetches a folder. Returns `None` if no name has its prefix.
pub(super) async fn run(args: &GetArgs, ctx: &CommandContext) -> Result<Option<Exit>> {
    let settings = GetFolderSettings::new(args, &ctx.local())?;
    let mut node = BlobNode::reach(&settings.ask, ctx).await?;
    let files = files(&node, &settings.prefixes).await?;
    if files.is_empty() {
        return Ok(None);
    }
    let (placed, mut left_out) = placing::place(files, &settings.prefixes);
    left_out.extend(namesake(&node, &settings.prefixes).await);
    warn_left_out(&left_out, ctx);
    // The sizes are untrusted.
    let size = placed.iter().fold(0_u64, |size, it| size.saturating_add(it.blob.size));
    let meter = Meter::new(args.progress, &format!("{} files", placed.len()), size);
    let plan = plan(placed, &settings, &meter, ctx)?;
    if plan.iter().any(|it| !it.is_there) {
        // Hashing the existing files may have outlasted the membership proof.
        node = BlobNode::reach(&settings.ask, ctx).await?;
    }
    let fetch = |planned| fetch(&node, planned, meter.part());
    let (done, failed) = in_order(&plan, AT_ONCE, fetch).await;
    drop(meter);
    let failed = failed.or_else(|| incomplete(left_out.len()));
    print(args.json, &done, failed.as_ref())?;
    failed.map_or(Ok(Some(Exit::Ok)), Err)
}

async fn files(node: &BlobNode, prefixes: &[String]) -> Result<Vec<NamedFile>> {
    let max = BlobNode::MAX_NAMES;
    let files = node.files_below(prefixes.to_vec(), None, max + 1, true);
    let files: Result<Vec<_>, _> = files.try_collect().await;
    let files = files.map_err(|error| node.refused("listing names", &error))?;
    ensure!(files.len() <= max as usize, "the node lists more than {max} such names");
    Ok(files)
}

/// Reports a blob named like the folder itself, since both can't exist on disk.
async fn namesake(node: &BlobNode, prefixes: &[String]) -> Option<String> {
    for prefix in prefixes {
        let name = prefix.strip_suffix('/').and_then(|name| BlobName::new(name).ok());
        let Some(key) = name.map(BlobKey::Name) else { continue };
        if node.session().get_name(&key).await.is_ok() {
            return Some(format!("{key}: {NAMESAKE}"));
        }
    }
    None
}

fn incomplete(n_left_out: usize) -> Option<anyhow::Error> {
    let message = match n_left_out {
        0 => return None,
        1 => "one file was left out".to_owned(),
        n => format!("{n} files were left out"),
    };
    let stop = CliError { exit: Exit::Failure, message, hint: None };
    Some(stop.with_hint("without -r, each can be fetched into another file: NAME:PATH").into())
}

/// Checks all target files before the first download, so that none is overwritten unintentionally.
fn plan(
    placed: Vec<Placed>,
    settings: &GetFolderSettings,
    meter: &Meter,
    ctx: &CommandContext,
) -> Result<Vec<Planned>> {
    let (mut plan, mut taken, mut obstacles) = (Vec::new(), Vec::new(), Vec::new());
    for Placed { blob, mode, path } in placed {
        let obstacle = obstacle(&settings.target, &path);
        let path = settings.target.join(path);
        match (obstacle, found(&path, &blob)?) {
            (Some(obstacle), _) => obstacles.push(obstacle),
            (None, Found::Folder) => obstacles.push(format!("{} is a folder", path.display())),
            (None, Found::Other) if settings.if_taken == IfTaken::Refuse => {
                taken.push(path.display().to_string());
            }
            (None, found) => {
                if found == Found::Blob {
                    meter.part().hashed(blob.size);
                }
                // On a case-insensitive file system, two names may be one file.
                let if_taken =
                    if found == Found::Nothing { IfTaken::Refuse } else { settings.if_taken };
                let target = Destination { path, if_taken, mode };
                plan.push(Planned { blob, target, is_there: found == Found::Blob });
            }
        }
    }
    if settings.target.exists() && !settings.target.is_dir() {
        obstacles = vec![format!("{} is not a folder", settings.target.display())];
    }
    obstacles.dedup();
    if !obstacles.is_empty() {
        let message = format!("nothing was fetched: {}", some_of(&obstacles, ctx));
        return Err(CliError::usage(message).with_hint("NAME:PATH writes elsewhere").into());
    }
    if !taken.is_empty() {
        let taken = some_of(&taken, ctx);
        let message = format!("nothing was fetched: these files exist with other content: {taken}");
        return Err(CliError::usage(message)
            .with_hint("--force overwrites them; NAME:PATH writes elsewhere")
            .into());
    }
    Ok(plan)
}

/// The current content of a target path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Blob,
    Folder,
    Other,
}

fn found(path: &Path, blob: &NamedBlob) -> Result<Found> {
    let found = match path.symlink_metadata() {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        // A parent is a file; `obstacle` reports that.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(Found::Nothing),
        Err(error) => {
            return Err(error)
                .with_context(|| format!("can't read the metadata of {}", path.display()));
        }
    };
    if found.is_dir() {
        return Ok(Found::Folder);
    }
    let may_be_it = found.is_file() && found.len() == blob.size;
    let is_it = may_be_it && holds(path, &blob.hash).with_context(|| cant_read(path))?;
    Ok(if is_it { Found::Blob } else { Found::Other })
}

fn cant_read(path: &Path) -> String {
    format!("can't read {}", path.display())
}

async fn fetch(node: &BlobNode, planned: &Planned, meter: Meter) -> Result<Fetched> {
    let Planned { blob, target, is_there } = planned;
    let path = &target.path;
    if *is_there {
        if target.if_taken == IfTaken::Replace {
            restore_mode(target)?;
        }
        return get::fetched(blob, &node.peer, path, 0);
    }
    let cant_fetch = || format!("can't fetch {}", blob.name);
    fs::create_dir_all(path.parent().unwrap_or(Path::new("."))).with_context(cant_fetch)?;
    get::to_file(blob, &node.peer, target, meter).await.with_context(cant_fetch)
}
