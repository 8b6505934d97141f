//! `get -r`: all blobs whose names begin with that of a folder, into files.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use id_client::id_proto::{BlobKey, BlobName, IfTaken, NamedBlob};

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
    transfer::{Meter, holds},
};

/// How many blobs are fetched at once. Origin: a node answers as many requests of one connection at once.
const AT_ONCE: usize = 8;
/// Most blobs of a folder. Origin: a node has no more names.
const MAX_BLOBS: u32 = 1 << 18;

/// A blob, and what is to become of its file.
#[derive(Debug)]
struct Planned {
    blob: NamedBlob,
    path: PathBuf,
    action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// The file holds the blob already.
    Keep,
    Fetch(IfTaken),
}

/// Returns nothing if there is no such folder.
pub(super) async fn run(args: &GetArgs, host: &CommandContext) -> Result<Option<Exit>> {
    let settings = GetFolderSettings::new(args)?;
    let mut node = BlobNode::reach(&settings.ask, host).await?;
    let blobs = blobs(&node, &settings.prefixes).await?;
    if blobs.is_empty() {
        return Ok(None);
    }
    let (placed, mut left_out) = placing::place(blobs, &settings.prefixes);
    left_out.extend(namesake(&node, &settings.prefixes).await);
    warn_left_out(&left_out, host);
    // The sizes are the node's word.
    let size = placed.iter().fold(0_u64, |size, it| size.saturating_add(it.blob.size));
    let meter = Meter::new(args.progress, &format!("{} files", placed.len()), size);
    let plan = plan(placed, &settings, &meter, host)?;
    if plan.iter().any(|it| it.action != Action::Keep) {
        // It may have taken long to read what is there, and a node forgets who may ask.
        node = BlobNode::reach(&settings.ask, host).await?;
    }
    let fetch = |planned| fetch(&node, planned, meter.part());
    let (done, failed) = in_order(&plan, AT_ONCE, fetch).await;
    drop(meter);
    let failed = failed.or_else(|| incomplete(left_out.len()));
    print(args.json, &done, failed.as_ref())?;
    failed.map_or(Ok(Some(Exit::Ok)), Err)
}

async fn blobs(node: &BlobNode, prefixes: &[String]) -> Result<Vec<NamedBlob>> {
    let names = node.names_below(prefixes.to_vec(), None, MAX_BLOBS + 1);
    let blobs: Result<Vec<_>, _> = names.try_collect().await;
    let blobs = blobs.map_err(|error| node.refused("listing names", &error))?;
    ensure!(blobs.len() <= MAX_BLOBS as usize, "the node lists more than {MAX_BLOBS} such names");
    Ok(blobs)
}

/// A blob that is called as the folder is: there is no place for both.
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

/// Looks at all files before any is fetched: none is lost that isn't to be replaced.
fn plan(
    placed: Vec<Placed>,
    settings: &GetFolderSettings,
    meter: &Meter,
    host: &CommandContext,
) -> Result<Vec<Planned>> {
    let (mut plan, mut taken, mut obstacles) = (Vec::new(), Vec::new(), Vec::new());
    for Placed { blob, path } in placed {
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
                plan.push(Planned { blob, path, action: found.into() });
            }
        }
    }
    if settings.target.exists() && !settings.target.is_dir() {
        obstacles = vec![format!("{} is not a folder", settings.target.display())];
    }
    obstacles.dedup();
    if !obstacles.is_empty() {
        let message = format!("nothing was fetched: {}", some_of(&obstacles, host));
        return Err(CliError::usage(message).with_hint("NAME:PATH writes elsewhere").into());
    }
    if !taken.is_empty() {
        let taken = some_of(&taken, host);
        let message = format!("nothing was fetched: these files exist with other content: {taken}");
        return Err(CliError::usage(message)
            .with_hint("--force overwrites them; NAME:PATH writes elsewhere")
            .into());
    }
    Ok(plan)
}

/// What is where a blob goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Blob,
    Folder,
    Other,
}

impl From<Found> for Action {
    fn from(found: Found) -> Self {
        match found {
            Found::Blob => Self::Keep,
            Found::Other => Self::Fetch(IfTaken::Replace),
            // Two names may be one file, where upper and lower case are the same.
            Found::Nothing | Found::Folder => Self::Fetch(IfTaken::Refuse),
        }
    }
}

fn found(path: &Path, blob: &NamedBlob) -> Result<Found> {
    let found = match path.symlink_metadata() {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        // A file is in the place of a folder.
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
    let Planned { blob, path, action } = planned;
    let Action::Fetch(if_taken) = *action else {
        return get::fetched(blob, &node.peer, path, 0);
    };
    let cant_fetch = || format!("can't fetch {}", blob.name);
    fs::create_dir_all(path.parent().unwrap_or(Path::new("."))).with_context(cant_fetch)?;
    get::to_file(blob, &node.peer, path, if_taken, meter).await.with_context(cant_fetch)
}
