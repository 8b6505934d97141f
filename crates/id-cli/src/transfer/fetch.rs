//! From a node into a file.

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
use crate::settings::there_already;

/// Fetches a blob into the file `target`, which comes into being whole or not at all, also if the power fails. Returns how
/// many of its bytes had to be fetched: what an earlier attempt has fetched, however it ended, is in a file beside `target`.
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
    // What comes is checked as it comes; what was there may have been written to since, or lost with the power.
    if n_there > 0 && !part.is_whole()? {
        part.file.set_len(0)?;
        part.file.rewind()?;
        n_fetched += stream(peer, hash, 0, &mut part.file, meter).await?;
    }
    // The disk takes its time, which others use.
    let target = target.to_owned();
    spawn_blocking(move || part.finish(&target, if_taken)).await??;
    Ok(n_fetched)
}

/// How long a file's name may be if there shall be room for more behind it. Origin: file systems take 255 bytes.
const MAX_SHOWN: usize = 200;

/// The beginning of a blob, in a file beside the one that it is to become.
#[derive(Debug)]
struct Part {
    path: PathBuf,
    file: File,
    hash: BlobHash,
}

impl Part {
    /// Nobody else writes to it until this is dropped.
    fn open(target: &Path, hash: BlobHash) -> Result<Self> {
        let path = path_of_part(target, &hash)?;
        ensure!(!path.is_symlink(), "{} is a symbolic link", path.display());
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.with_context(|| format!("can't write {}", path.display()))?;
        // Whoever held the lock until now has moved the file to its place.
        let is_ours = file.try_lock().is_ok() && path.exists();
        ensure!(is_ours, "{} is already being fetched", target.display());
        Ok(Self { path, file, hash })
    }

    /// Forgets what is behind the last whole group, and goes there. At least one group is left to fetch, whose proof
    /// says how long the blob is. Returns how much is kept.
    fn keep_groups(&mut self) -> io::Result<u64> {
        let n_there = self.file.metadata()?.len().saturating_sub(1) / GROUP * GROUP;
        self.file.set_len(n_there)?;
        self.file.seek(io::SeekFrom::End(0))
    }

    /// Brings the file to disk, and to its place. Somebody may have put another one there meanwhile.
    fn finish(&self, target: &Path, if_taken: IfTaken) -> Result<()> {
        let moved = self.file.sync_all().and_then(|()| match if_taken {
            IfTaken::Replace => fs::rename(&self.path, target),
            IfTaken::Refuse => {
                let part = TempPath::try_from_path(&self.path)?;
                part.persist_noclobber(target).map_err(|failed| {
                    // It is kept for another try.
                    let _ = failed.path.keep();
                    failed.error
                })
            }
        });
        match moved.and_then(|()| sync_dir(target)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(there_already(target).into())
            }
            moved => moved.with_context(|| format!("can't write {}", target.display())),
        }
    }

    fn is_whole(&mut self) -> io::Result<bool> {
        self.file.rewind()?;
        has_hash(&mut self.file, &self.hash)
    }
}

/// Whether the file holds this blob.
pub(crate) fn holds(path: &Path, hash: &BlobHash) -> io::Result<bool> {
    has_hash(&mut File::open(path)?, hash)
}

fn has_hash(file: &mut File, hash: &BlobHash) -> io::Result<bool> {
    let mut hasher = Hasher::new();
    io::copy(file, &mut hasher)?;
    Ok(*hasher.finalize().as_bytes() == hash.0)
}

/// Brings the name of a file to disk. Other systems do so by themselves.
#[cfg(unix)]
fn sync_dir(file: &Path) -> io::Result<()> {
    File::open(std::path::absolute(file)?.parent().unwrap_or(Path::new("/")))?.sync_all()
}

#[cfg(not(unix))]
fn sync_dir(_: &Path) -> io::Result<()> {
    Ok(())
}

/// Whether a file of this name is what an interrupted fetch has left.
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
    fn part_is_beside_the_file_and_of_one_blob() {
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
    fn file_that_came_meanwhile_is_replaced_only_if_that_is_asked_for() {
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
    fn whole_groups_are_kept_but_for_the_last_and_one_writes_at_a_time() {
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
