//! Downloads to files.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Seek},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bao_tree::blake3::Hasher;
use id_client::id_proto::{BlobHash, FileMode, IfTaken};
use tokio::task::spawn_blocking;

use super::{
    Meter, Peer,
    file_system::{Lock, rename_new, sync, sync_dir, try_lock},
    permissions::Allowed,
    stream,
    stream::GROUP,
};
use crate::{settings::already_exists, stderr};

/// The file that a blob is fetched into.
#[derive(Debug, Clone)]
pub(crate) struct Destination {
    pub(crate) path: PathBuf,
    pub(crate) if_taken: IfTaken,
    /// The mode from the node.
    pub(crate) mode: FileMode,
}

/// Fetches a blob into `target` atomically, even across a power failure, and returns the number of
/// bytes fetched. Resumes from the partial file that an earlier attempt left beside `target`.
pub(crate) async fn fetch(
    peer: &Peer,
    hash: BlobHash,
    target: Destination,
    meter: &mut Meter,
) -> Result<u64> {
    let mut part = Part::open(target, hash)?;
    let n_there = part.keep_groups()?;
    let mut n_fetched = stream(peer, hash, n_there, &mut part.file, meter).await?;
    // New data is verified on arrival, but the partial file may have been modified or lost in a
    // power failure.
    if n_there > 0 && !part.is_whole()? {
        part.resume_at(0)?;
        n_fetched += stream(peer, hash, 0, &mut part.file, meter).await?;
    }
    // Syncing blocks, and other downloads continue meanwhile.
    spawn_blocking(move || part.finish()).await??;
    Ok(n_fetched)
}

/// Sets the mode of a file that already holds its blob, as if it had been replaced.
pub(crate) fn restore_mode(target: &Destination) -> Result<()> {
    let allowed = Allowed::new(target.mode, &target.path);
    let restored =
        File::open(&target.path).and_then(|file| set_mode(&file, &target.path, &allowed));
    restored.with_context(|| format!("can't set the mode of {}", target.path.display()))
}

fn set_mode(file: &File, path: &Path, allowed: &Allowed) -> io::Result<()> {
    if !allowed.apply(file)? {
        let path = path.display();
        stderr::warning(&format!(
            "can't set the mode of {path}: other users may be able to read it"
        ));
    }
    Ok(())
}

/// Longest file name that leaves room for the suffix. Origin: file systems allow 255 bytes.
const MAX_SHOWN: usize = 200;

/// A partial download, beside its target.
///
/// Without file locks, several downloads may share it. They write the same bytes at the same
/// offsets and never truncate it below the blob's end, so none damages the result of another.
#[derive(Debug)]
struct Part {
    path: PathBuf,
    file: File,
    hash: BlobHash,
    target: Destination,
    is_locked: bool,
}

impl Part {
    /// Opens the partial file, and locks it until dropped if the file system can.
    fn open(target: Destination, hash: BlobHash) -> Result<Self> {
        let path = path_of_part(&target.path, &hash)?;
        ensure!(!path.is_symlink(), "{} is a symbolic link", path.display());
        let cant_write = || format!("can't write {}", path.display());
        let allowed = Allowed::new(target.mode, &target.path);
        let mut options = File::options();
        allowed.on_create(options.read(true).write(true).create(true).truncate(false));
        let file = options.open(&path).with_context(cant_write)?;
        let lock = try_lock(&file).with_context(|| format!("can't lock {}", path.display()))?;
        // The previous lock holder may have renamed the file to its target.
        let is_ours = lock != Lock::Busy && path.exists();
        ensure!(is_ours, "{} is already being fetched", target.path.display());
        allowed.apply_to_part(&file).with_context(cant_write)?;
        Ok(Self { path, file, hash, target, is_locked: lock == Lock::Held })
    }

    /// Resumes after the whole groups, and returns their length. At least one group is left to
    /// fetch, because its proof verifies the blob's size.
    fn keep_groups(&mut self) -> io::Result<u64> {
        self.resume_at(self.file.metadata()?.len().saturating_sub(1) / GROUP * GROUP)
    }

    fn resume_at(&mut self, offset: u64) -> io::Result<u64> {
        if self.is_locked {
            self.file.set_len(offset)?;
        }
        self.file.seek(io::SeekFrom::Start(offset))
    }

    /// Discards anything after the last written byte.
    fn trim(&mut self) -> io::Result<()> {
        let end = self.file.stream_position()?;
        if self.file.metadata()?.len() > end { self.file.set_len(end) } else { Ok(()) }
    }

    fn is_whole(&mut self) -> io::Result<bool> {
        self.trim()?;
        self.file.rewind()?;
        has_hash(&mut self.file, &self.hash)
    }

    /// Syncs the file and renames it to its target, which may have been created meanwhile.
    fn finish(mut self) -> Result<()> {
        let target = self.target.path.clone();
        let cant_write = || format!("can't write {}", target.display());
        self.trim().with_context(cant_write)?;
        if !self.is_locked && !self.is_still_there().with_context(cant_write)? {
            let is_done = holds(&target, &self.hash).unwrap_or(false);
            ensure!(is_done, "{} was changed by another process", self.path.display());
            return Ok(());
        }
        // The target may have changed meanwhile. The owner keeps write access until the rename, so
        // that a retry can resume.
        let allowed = Allowed::new(self.target.mode, &target);
        allowed.apply_to_part(&self.file).with_context(cant_write)?;
        sync(&self.file).with_context(cant_write)?;
        let moved = match self.target.if_taken {
            IfTaken::Replace => fs::rename(&self.path, &target),
            IfTaken::Refuse => rename_new(&self.path, &target),
        };
        let moved = moved.and_then(|()| set_mode(&self.file, &target, &allowed));
        match moved.and_then(|()| sync_dir(&target)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(already_exists(&target).into())
            }
            moved => moved.with_context(cant_write),
        }
    }

    /// Returns whether the file at the partial path holds the blob. Another download may have
    /// renamed ours, and a third may have begun a new one.
    fn is_still_there(&self) -> io::Result<bool> {
        match holds(&self.path, &self.hash) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            holds => holds,
        }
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
    use std::io::Write;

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

    fn open(target: &Path, if_taken: IfTaken) -> Result<Part> {
        let hash = BlobHash(*bao_tree::blake3::hash(b"fetched").as_bytes());
        Part::open(Destination { path: target.to_owned(), if_taken, mode: FileMode::DEFAULT }, hash)
    }

    fn fetched(mut part: Part) -> Part {
        part.keep_groups().unwrap();
        part.file.write_all(b"fetched").unwrap();
        part
    }

    #[test]
    fn concurrently_created_target_needs_force() {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        let fetch = |if_taken| fetched(open(&target, if_taken).unwrap()).finish();
        let n_files = || fs::read_dir(home.path()).unwrap().count();
        fs::write(&target, "mine").unwrap();
        let refused = fetch(IfTaken::Refuse).unwrap_err();
        assert!(refused.to_string().contains("already exists"), "{refused}");
        assert_eq!(fs::read_to_string(&target).unwrap(), "mine");
        assert_eq!(n_files(), 2, "the partial file is kept");
        fetch(IfTaken::Replace).unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "fetched");
        fs::remove_file(&target).unwrap();
        fetch(IfTaken::Refuse).unwrap();
        assert_eq!(n_files(), 1);
    }

    #[test]
    fn resume_keeps_whole_groups_under_a_lock() {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        for (n_there, n_kept) in
            [(0, 0), (1, 0), (GROUP, 0), (GROUP + 1, GROUP), (3 * GROUP, 2 * GROUP)]
        {
            let mut part = open(&target, IfTaken::Refuse).unwrap();
            assert!(open(&target, IfTaken::Refuse).is_err(), "it is written already");
            part.file.set_len(n_there).unwrap();
            assert_eq!(part.keep_groups().unwrap(), n_kept);
            assert_eq!(part.file.metadata().unwrap().len(), n_kept);
        }
    }

    #[test]
    fn unlocked_downloads_never_damage_the_target() {
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        let unlocked = || {
            let part = open(&target, IfTaken::Replace).unwrap();
            part.file.unlock().unwrap();
            Part { is_locked: false, ..part }
        };
        let (first, mut second) = (fetched(unlocked()), unlocked());
        first.finish().unwrap();
        second.keep_groups().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"fetched", "the second must not truncate it");
        let _third = unlocked();
        fetched(second).finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"fetched", "nor rename the third's empty file");
    }

    #[cfg(unix)]
    #[test]
    fn partial_file_is_as_private_as_its_target() {
        use std::os::unix::fs::PermissionsExt;
        let home = tempfile::tempdir().unwrap();
        let target = home.path().join("a");
        let chmod = |path: &Path, bits| fs::set_permissions(path, PermissionsExt::from_mode(bits));
        let mode = |part: &Part| part.file.metadata().unwrap().permissions().mode() & 0o777;
        fs::write(&target, "mine").unwrap();
        chmod(&target, 0o600).unwrap();
        let part = open(&target, IfTaken::Replace).unwrap();
        assert_eq!(mode(&part), 0o600);
        chmod(&part.path, 0o644).unwrap();
        drop(part);
        assert_eq!(mode(&open(&target, IfTaken::Replace).unwrap()), 0o600, "resumed");
    }
}
