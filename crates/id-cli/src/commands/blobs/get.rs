//! `get` and `cat`: download a blob to a file or to stdout.

use std::{
    io::stdout,
    path::{Path, absolute},
};

use anyhow::{Result, ensure};
use id_client::id_proto::{BlobKey, NamedBlob, NamedFile};

use super::{BlobNode, first_found, from_any, get_folder, print};
use crate::{
    cli::{CatArgs, GetArgs},
    context::CommandContext,
    exit::Exit,
    output::blobs::Fetched,
    progress::ProgressMode,
    settings::{GetSettings, Sources, Target, blob_keys},
    transfer::{Destination, Meter, Peer, fetch, stream},
};

pub(crate) async fn run(args: GetArgs, ctx: &CommandContext) -> Result<Exit> {
    if args.recursive
        && let Some(exit) = get_folder::run(&args, ctx).await?
    {
        return Ok(exit);
    }
    let settings = GetSettings::new(&args, &ctx.local())?;
    let (blob, node) = located(&settings.keys, &settings.sources, ctx).await?;
    match settings.target {
        Target::Stdout => to_stdout(&blob, &node.peer, args.progress).await?,
        Target::File(path) => {
            let NamedFile { blob, mode } = with_mode(&node, blob, &settings.keys).await?;
            let target = Destination { path, if_taken: settings.if_taken, mode };
            let meter = Meter::new(args.progress, blob.name.as_str(), blob.size);
            let fetched = to_file(&blob, &node.peer, &target, meter).await?;
            print(args.json, &[fetched], None)?;
        }
    }
    Ok(Exit::Ok)
}

pub(crate) async fn cat(args: CatArgs, ctx: &CommandContext) -> Result<Exit> {
    let sources = Sources::new(args.from.as_ref(), &args.ask, &ctx.local())?;
    let (blob, node) = located(&blob_keys(&args.blob)?, &sources, ctx).await?;
    to_stdout(&blob, &node.peer, ProgressMode::None).await?;
    Ok(Exit::Ok)
}

/// Returns the blob of the first matching key, and the node that has it.
async fn located(
    keys: &[BlobKey],
    sources: &Sources,
    ctx: &CommandContext,
) -> Result<(NamedBlob, BlobNode)> {
    match sources {
        Sources::BlobNode(ask) => {
            let node = BlobNode::reach(ask, ctx).await?;
            let found = first_found(keys, |key| node.session().get_name(key)).await;
            let blob = found.map_err(|error| node.refused(&keys[0].to_string(), &error))?;
            Ok((blob, node))
        }
        Sources::Any(ask) => from_any::locate(keys, ask, ctx).await,
    }
}

/// Looks up the mode of a blob's name. If the name has been replaced meanwhile, returns its new
/// blob, because the mode belongs to that.
async fn with_mode(node: &BlobNode, blob: NamedBlob, keys: &[BlobKey]) -> Result<NamedFile> {
    let file = node.session().get_file(&blob.name).await;
    let file = file.map_err(|error| node.refused(blob.name.as_str(), &error))?;
    let is_by_hash = keys.contains(&BlobKey::Hash(blob.hash));
    ensure!(!is_by_hash || file.blob.hash == blob.hash, "{} has just lost its name", blob.hash);
    Ok(file)
}

async fn to_stdout(blob: &NamedBlob, peer: &Peer, progress: ProgressMode) -> Result<()> {
    let mut meter = Meter::new(progress, blob.name.as_str(), blob.size);
    stream(peer, blob.hash, 0, &mut stdout().lock(), &mut meter).await.map(drop)
}

pub(super) async fn to_file(
    blob: &NamedBlob,
    peer: &Peer,
    target: &Destination,
    mut meter: Meter,
) -> Result<Fetched> {
    let fetched_bytes = fetch(peer, blob.hash, target.clone(), &mut meter).await?;
    fetched(blob, peer, &target.path, fetched_bytes)
}

/// Builds the output record of a fetched blob.
pub(super) fn fetched(
    blob: &NamedBlob,
    peer: &Peer,
    path: &Path,
    fetched_bytes: u64,
) -> Result<Fetched> {
    // The node's size is only a claim; the file is verified.
    let size = std::fs::metadata(path)?.len();
    Ok(Fetched {
        name: blob.name.to_string(),
        hash: blob.hash.to_string(),
        size,
        path: absolute(path)?.display().to_string(),
        node_id: peer.addr.id.to_string(),
        fetched_bytes,
    })
}
