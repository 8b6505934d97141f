//! Downloads to files.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Seek},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bao_tree::blake3::Hasher;
use id_client::id_proto::{BlobHash, IfTaken};
use tempfile::TempPath;
use tokio::task::spawn_blocking;

use super::{Meter, Peer, stream, stream::GROUP};
use crate::settings::already_exists;

/// Fetches a blob into `target` atomically, even across a power failure, and returns the number of
/// bytes fetched. Resumes from the partial file that an earlier attempt left beside `target`.
pub(crate) async fn fetch(
    peer: &Peer,
    hash: BlobHash,
    target: &Path,
    if_taken: IfTaken,
    meter: &mut Meter,
) -> Result<u64> {
    let mut part = Part::open(target, hash)?;
    let n_there = part.keep_groups()?;
    let mut n_fetched = stream(peer, hash, n_there, &mut part.file, meter).await?;
    // New data is verified on arrival, but the partial file may have been modified or lost in a
    // power failure.
    if n_there > 0 && !part.is_whole()? {
        part.file.set_len(0)?;
        part.file.rewind()?;
        n_fetched += stream(peer, hash, 0, &mut part.file, meter).await?;
    }
    // Syncing blocks, and other downloads continue meanwhile.
    let target = target.to_owned();
    spawn_blocking(move || part.finish(&target, if_taken)).await??;
    Ok(n_fetched)
}

/// Longest file name that leaves room for the suffix. Origin: file systems allow 255 bytes.
const MAX_SHOWN: usize = 200;

/// A partial download, beside its target.
#[derive(Debug)]
struct Part {
    path: PathBuf,
    file: File,
    hash: BlobHash,
}

impl Part {
    /// Opens the partial file, and locks it until dropped.
    fn open(target: &Path, hash: BlobHash) -> Result<Self> {
        let path = path_of_part(target, &hash)?;
        ensure!(!path.is_symlink(), "{} is a symbolic link", path.display());
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.with_context(|| format!("can't write {}", path.display()))?;
        // The previous lock holder may have renamed the file to its target.
        let is_ours = file.try_lock().is_ok() && path.exists();
        ensure!(is_ours, "{} is already being fetched", target.display());
        Ok(Self { path, file, hash })
    }

    /// Truncates to whole groups, seeks to the end, and returns the length. At least one group is
    /// left to fetch, because its proof verifies the blob's size.
    fn keep_groups(&mut self) -> io::Result<u64> {
        let n_there = self.file.metadata()?.len().saturating_sub(1) / GROUP * GROUP;
        self.file.set_len(n_there)?;
        self.file.seek(io::SeekFrom::End(0))
    }

    /// Syncs the file and renames it to `target`, which may have been created meanwhile.
    fn finish(&self, target: &Path, if_taken: IfTaken) -> Result<()> {
        let moved = self.file.sync_all().and_then(|()| match if_taken {
            IfTaken::Replace => fs::rename(&self.path, target),
            IfTaken::Refuse => {
                let part = TempPath::try_from_path(&self.path)?;
                part.persist_noclobber(target).map_err(|failed| {
                    // Keep it for a retry.
                    let _ = failed.path.keep();
                    failed.error
                })
            }
        });
        match moved.and_then(|()| sync_dir(target)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(already_exists(target).into())
            }
            moved => moved.with_context(|| format!("can't write {}", target.display())),
        }
    }

    fn is_whole(&mut self) -> io::Result<bool> {
        self.file.rewind()?;
        has_hash(&mut self.file, &self.hash)
    }
}

/// Returns whether the file's content has this hash.
pub(crate) fn holds(path: &Path, hash: &BlobHash) -> io::Result<bool> {
    has_hash(&mut File::open(path)?, hash)
}

fn has_hash(file: &mut File, hash: &BlobHash) -> io::Result<bool> {
    let mut hasher = Hasher::new();
    io::copy(file, &mut hasher)?;
    Ok(*hasher.finalize().as_bytes() == hash.0)
}

/// Syncs the file's directory entry. Other platforms need no such step.
#[cfg(unix)]
fn sync_dir(file: &Path) -> io::Result<()> {
    File::open(std::path::absolute(file)?.parent().unwrap_or(Path::new("/")))?.sync_all()
}

#[cfg(not(unix))]
fn sync_dir(_: &Path) -> io::Result<()> {
    Ok(())
}

/// Returns whether `name` is that of a partial download.
pub(crate) fn is_part(name: &str) -> bool {
    let hash = name.strip_prefix('.').and_then(|name| name.rsplit_once(".part-"));
    hash.is_some_and(|(_, hash)| hash.len() == 16 && hash.bytes().all(|it| it.is_ascii_hexdigit()))
}

fn path_of_part(target: &Path, hash: &BlobHash) -> Result<PathBuf> {
    let own = target.file_name().context("expected a file, not a directory")?;
    let mut name = OsString::from(".");
    match own.len() {
        0..=MAX_SHOWN => name.push(own),
        _ => name.push(bao_tree::blake3::hash(own.as_encoded_bytes()).to_hex().as_str()),
    }
    name.push(format!(".part-{}", &hash.to_string()[..16]));
    Ok(target.with_file_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_path_names_target_and_hash() {
        let hash: BlobHash = "ab".repeat(32).parse().unwrap();
        let beside = |target: &str| path_of_part(Path::new(target), &hash).unwrap();
        assert_eq!(beside("a.pdf"), Path::new(".a.pdf.part-abababababababab"));
        assert_eq!(beside("/tmp/a"), Path::new("/tmp/.a.part-abababababababab"));
        assert!(
            is_part(".a.part-abababababababab") && !is_part("a.part-1") && !is_part(".part-ab")
        );
        assert!(path_of_part(Path::new("/"), &hash).is_err());
        let long = beside(&"a".repeat(255));
        assert!(long.as_os_str().len() <= 255 && long != beside(&"b".repeat(255)));
    }

    #[test]
    fn concurrently_created_target_needs_force() {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        let fetched = || {
            let part = Part::open(&target, BlobHash([7; 32])).unwrap();
            fs::write(&part.path, "fetched").unwrap();
            part
        };
        fs::write(&target, "mine").unwrap();
        let refused = fetched().finish(&target, IfTaken::Refuse).unwrap_err();
        assert!(refused.to_string().contains("already exists"), "{refused}");
        assert_eq!(fs::read_to_string(&target).unwrap(), "mine");
        let part = fetched();
        assert!(part.path.exists(), "what was fetched is kept");
        part.finish(&target, IfTaken::Replace).unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "fetched");
        fs::remove_file(&target).unwrap();
        fetched().finish(&target, IfTaken::Refuse).unwrap();
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
    }

    #[test]
    fn resume_keeps_whole_groups_under_a_lock() {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        let hash = BlobHash([7; 32]);
        for (n_there, n_kept) in
            [(0, 0), (1, 0), (GROUP, 0), (GROUP + 1, GROUP), (3 * GROUP, 2 * GROUP)]
        {
            let mut part = Part::open(&target, hash).unwrap();
            assert!(Part::open(&target, hash).is_err(), "it is written already");
            part.file.set_len(n_there).unwrap();
            assert_eq!(part.keep_groups().unwrap(), n_kept);
            assert_eq!(part.file.metadata().unwrap().len(), n_kept);
        }
    }
}
