//! Folder traversal for `put -r`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use id_client::id_proto::BlobName;
use walkdir::{DirEntry, WalkDir};

use super::secrets::is_data_dir;
use crate::{settings::ToPut, transfer::is_part};

/// The result of walking folders.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) files: Vec<ToPut>,
    /// Entries that can't be stored, each with the reason.
    pub(super) left_out: Vec<String>,
    /// Errors that abort the whole `put`.
    pub(super) faults: Vec<String>,
    /// Whether to enter data directories.
    pub(super) includes_secrets: bool,
    /// The data directories that were not entered.
    pub(super) data_dirs: Vec<PathBuf>,
}

impl Found {
    /// Adds the files below `folder`, sorted by name. Skips symbolic links, which may leave the
    /// folder or form a cycle.
    pub(super) fn walk(&mut self, folder: &Path, prefix: &str) {
        let mut entries = WalkDir::new(folder).sort_by_file_name().into_iter();
        while let Some(entry) = entries.next() {
            match entry {
                Ok(entry) if self.skips(&entry) => {
                    self.data_dirs.push(entry.into_path());
                    entries.skip_current_dir();
                }
                Ok(entry) => self.add(&entry, folder, prefix),
                Err(error) => self.faults.push(describe(&error)),
            }
        }
    }

    fn skips(&self, entry: &DirEntry) -> bool {
        !self.includes_secrets && entry.file_type().is_dir() && is_data_dir(entry.path())
    }

    fn add(&mut self, entry: &DirEntry, folder: &Path, prefix: &str) {
        let path = entry.path();
        let kind = entry.file_type();
        if kind.is_file() && is_part(&entry.file_name().to_string_lossy()) {
            return self
                .left_out
                .push(format!("{}: partial file of an interrupted get", path.display()));
        }
        if kind.is_file() {
            match name(path.strip_prefix(folder).unwrap_or(path), prefix) {
                Ok(name) => self.files.push(ToPut { path: path.to_owned(), name }),
                Err(why) => self.faults.push(format!("{}: {why}", path.display())),
            }
            return;
        }
        // The folder itself may be a link.
        let what = if kind.is_dir() || entry.depth() == 0 {
            if !is_empty(path) {
                return;
            }
            "an empty folder"
        } else if kind.is_symlink() {
            "a symbolic link"
        } else {
            "not a regular file"
        };
        self.left_out.push(format!("{}: {what}", path.display()));
    }
}

/// Returns the path and the cause of `error`, whose own message omits the cause.
fn describe(error: &walkdir::Error) -> String {
    match (error.path(), error.io_error()) {
        (Some(path), Some(cause)) => format!("{}: {cause}", path.display()),
        (None, Some(cause)) => cause.to_string(),
        (_, None) => error.to_string(),
    }
}

/// Returns whether `folder` is empty. The walk itself reports read errors.
fn is_empty(folder: &Path) -> bool {
    fs::read_dir(folder).is_ok_and(|mut inside| inside.next().is_none())
}

/// Joins the path's components with `/`, on every platform.
fn name(path: &Path, prefix: &str) -> Result<BlobName, String> {
    let parts = path.iter().map(|part| part.to_str().ok_or("its name isn't UTF-8"));
    let parts = parts.collect::<Result<Vec<_>, _>>()?;
    BlobName::new(&format!("{prefix}{}", parts.join("/"))).map_err(|error| error.to_string())
}

#[cfg(all(test, unix))]
mod tests {
    use std::{
        ffi::OsStr,
        os::unix::{ffi::OsStrExt, fs::symlink, net::UnixListener},
    };

    use super::*;

    #[test]
    fn only_regular_files_are_stored() {
        let home = tempfile::tempdir().unwrap();
        let root = home.path().join("photos");
        fs::create_dir_all(root.join("a/b/empty")).unwrap();
        for file in ["z", "a/b/c", "a/a b"] {
            fs::write(root.join(file), file).unwrap();
        }
        symlink(&root, root.join("loop")).unwrap();
        symlink("z", root.join("link")).unwrap();
        let _socket = UnixListener::bind(root.join("socket")).unwrap();
        let mut found = Found::default();
        found.walk(&root, "photos/");
        let names: Vec<_> = found.files.iter().map(|file| file.name.as_str()).collect();
        assert_eq!(names, ["photos/a/a b", "photos/a/b/c", "photos/z"]);
        assert_eq!(found.faults, [""; 0]);
        let left_out = found.left_out.join("\n");
        for what in
            ["empty: an empty folder", "link: a sym", "loop: a sym", "socket: not a regular file"]
        {
            assert!(left_out.contains(what), "{left_out}");
        }
        assert_eq!(found.left_out.len(), 4, "{left_out}");

        let mut through_link = Found::default();
        through_link.walk(&root.join("loop"), "");
        assert_eq!(through_link.files.len(), 3, "a named link is followed");
    }

    #[test]
    fn read_error_names_its_cause() {
        let home = tempfile::tempdir().unwrap();
        let missing = home.path().join("photos");
        let mut found = Found::default();
        found.walk(&missing, "photos/");
        let cause = fs::read_dir(&missing).unwrap_err();
        assert_eq!(found.faults, [format!("{}: {cause}", missing.display())]);
    }

    #[test]
    fn invalid_file_name_is_a_fault() {
        let home = tempfile::tempdir().unwrap();
        for name in [&b"b\xfcro"[..], b"a\nb", &[b'a'; 250]] {
            fs::write(home.path().join(OsStr::from_bytes(name)), "").unwrap();
        }
        let mut found = Found::default();
        found.walk(home.path(), "photos/");
        assert_eq!((found.files.len(), found.faults.len()), (0, 3), "{found:?}");
    }
}
