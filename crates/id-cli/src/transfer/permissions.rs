//! The permissions of stored and fetched files.

use std::{
    fs::{self, File, Metadata, OpenOptions, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::Path,
};

use id_client::id_proto::FileMode;

use super::file_system::is_unsupported_or_denied;

/// Returns the mode to store for a file. The results of the usual umasks count as the default.
pub(crate) fn mode_to_store(file: &Metadata) -> Option<FileMode> {
    Some(match file.mode() & 0o777 {
        0o664 | 0o666 => FileMode::DEFAULT,
        bits => FileMode::new(bits),
    })
}

/// The permissions that a fetched file may have.
#[derive(Debug)]
pub(super) struct Allowed {
    bits: u32,
    /// The group of the replaced file, if it has access that other users lack.
    group: Option<u32>,
}

impl Allowed {
    /// Combines the mode from the node with that of the file at `target`.
    pub(super) fn new(stored: FileMode, target: &Path) -> Self {
        let replaced = fs::metadata(target).ok().filter(Metadata::is_file);
        let bits = allowed(stored, replaced.as_ref().map(Metadata::mode));
        let group = replaced.filter(|_| without_group(bits) != bits).map(|file| file.gid());
        Self { bits, group }
    }

    /// Makes `options` create a file that is private from the start, and that a retry can write.
    pub(super) fn on_create(&self, options: &mut OpenOptions) {
        options.mode(self.bits | 0o600);
    }

    /// Restricts a partial file, which an earlier attempt may have created.
    pub(super) fn apply_to_part(&self, file: &File) -> io::Result<()> {
        Self { bits: self.bits | 0o600, ..*self }.apply(file).map(drop)
    }

    /// Sets the permissions of `file`. Returns false if it stays readable for more users than
    /// allowed, because the file system has no modes.
    pub(super) fn apply(&self, file: &File) -> io::Result<bool> {
        let current = file.metadata()?;
        let has_group = |gid| gid == current.gid() || fchown(file, None, Some(gid)).is_ok();
        let allowed = match self.group.is_none_or(has_group) {
            true => self.bits,
            false => without_group(self.bits),
        };
        // The file's current mode reflects the umask.
        let bits = limited_by(allowed, current.mode());
        if bits == current.mode() & 0o7777 {
            return Ok(true);
        }
        match file.set_permissions(Permissions::from_mode(bits)) {
            Err(error) if !is_unsupported_or_denied(&error) => Err(error),
            // Some file systems report success and change nothing.
            _ => Ok(file.metadata()?.mode() & !bits & 0o044 == 0),
        }
    }
}

/// Returns the permissions of a fetched file, before the umask.
fn allowed(stored: FileMode, replaced: Option<u32>) -> u32 {
    let bits = match stored {
        FileMode::DEFAULT => 0o666,
        // The mode is the node's claim, and must not lock the owner out.
        mode => mode.bits() | 0o400,
    };
    replaced.map_or(bits, |replaced| limited_by(bits, replaced))
}

/// Removes the access that group and others lack in `limit`. Reading implies executing.
fn limited_by(bits: u32, limit: u32) -> u32 {
    bits & (0o700 | limit | ((limit & 0o044) >> 2))
}

/// Reduces the group's access to that of other users.
fn without_group(bits: u32) -> u32 {
    bits & (0o707 | ((bits & 0o007) << 3))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn stored_and_replaced_modes_combine() {
        for (stored, replaced, expected) in [
            (0o600, None, 0o600),
            (0o644, None, 0o666),
            (0o000, None, 0o400),
            (0o600, Some(0o644), 0o600),
            (0o644, Some(0o600), 0o600),
            (0o755, Some(0o600), 0o700),
            (0o755, Some(0o644), 0o755),
            (0o644, Some(0o755), 0o644),
            (0o755, Some(0o4755), 0o755),
        ] {
            let allowed = allowed(FileMode::new(stored), replaced);
            assert_eq!(allowed, expected, "{stored:o} over {replaced:?}: {allowed:o}");
        }
    }

    proptest! {
        #[test]
        fn replacing_never_widens_access(stored: u32, replaced: u32) {
            let allowed = allowed(FileMode::new(stored), Some(replaced));
            prop_assert_eq!(allowed & !0o777, 0);
            prop_assert_eq!(allowed & !replaced & 0o066, 0);
        }
    }

    #[test]
    fn group_access_needs_the_replaced_group() {
        let file = tempfile::tempfile().unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        let other = file.metadata().unwrap().gid() + 1;
        assert!(Allowed { bits: 0o640, group: Some(other) }.apply(&file).unwrap());
        // Only root and the group's members can assign it.
        let file = file.metadata().unwrap();
        assert_eq!(file.mode() & 0o777, if file.gid() == other { 0o640 } else { 0o600 });
    }
}
