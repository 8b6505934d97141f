//! Reads the files that saved settings name with no more rights than the settings' author has.
//!
//! Root may run a node in another user's data directory. That user can edit the saved settings, and
//! could otherwise have root read any file, whose first line an error then quotes.

use std::{fs::File, io, path::Path};

/// Opens `file` as the owner of `saved` or of its directory, if root is not that owner.
#[cfg(unix)]
pub(super) fn open(file: &Path, saved: &Path) -> io::Result<File> {
    use std::os::unix::fs::MetadataExt;

    if !nix::unistd::geteuid().is_root() {
        return File::open(file);
    }
    let dir = saved.parent().unwrap_or(saved);
    let owners = [dir, saved].into_iter().filter_map(|it| it.metadata().ok());
    let mut owners = system::adopted().into_iter().chain(owners.map(|it| (it.uid(), it.gid())));
    let Some(owner @ (user, _)) = owners.find(|(user, _)| *user != 0) else {
        return File::open(file);
    };
    let opened = system::open_as(file, dir, owner).unwrap_or_else(|| {
        let file = File::open(file)?;
        let is_owned = file.metadata()?.uid() == user;
        is_owned.then_some(file).ok_or_else(|| io::ErrorKind::PermissionDenied.into())
    });
    opened.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => io::Error::other(
            "the owner of the data directory may not read it: change that, or name the file in the \
             configuration file",
        ),
        _ => error,
    })
}

#[cfg(not(unix))]
pub(super) fn open(file: &Path, _: &Path) -> io::Result<File> {
    File::open(file)
}

#[cfg(target_os = "linux")]
mod system {
    use std::{
        fs::File,
        io,
        os::{fd::AsRawFd, unix::fs::MetadataExt},
        path::Path,
    };

    use nix::unistd::{Gid, Uid, setfsgid, setfsuid, setgroups};

    /// Returns this thread's file system user and group. A running node has adopted those of the
    /// directory's owner, who cannot change them by replacing the directory.
    pub(super) fn adopted() -> Option<(u32, u32)> {
        // With an invalid id, these calls only return the current one.
        Some((setfsuid(Uid::from_raw(u32::MAX)).into(), setfsgid(Gid::from_raw(u32::MAX)).into()))
    }

    /// Opens `file` in a thread with the identity `owner`. Returns `None` if the process may not assume
    /// it. The process loses root's supplementary groups.
    pub(super) fn open_as(file: &Path, dir: &Path, owner: (u32, u32)) -> Option<io::Result<File>> {
        let (user, group) = owner;
        // systemd keeps a service's directory below one that only root can enter.
        let handle =
            File::open(dir).ok().filter(|it| it.metadata().is_ok_and(|it| it.uid() == user));
        let in_dir = handle.as_ref().zip(file.strip_prefix(dir).ok()).map(|(handle, rest)| {
            Path::new("/proc/self/fd").join(handle.as_raw_fd().to_string()).join(rest)
        });
        let open = || {
            setgroups(&[]).ok()?;
            // Only a change away from root drops the capabilities, which may have been raised again.
            setfsuid(Uid::from_raw(0));
            setfsgid(group.into());
            setfsuid(user.into());
            let retry = |error| in_dir.as_ref().and_then(|it| File::open(it).ok()).ok_or(error);
            (adopted() == Some(owner)).then(|| File::open(file).or_else(retry))
        };
        std::thread::scope(|scope| scope.spawn(open).join().ok().flatten())
    }
}

/// Other systems have no identity for a single thread.
#[cfg(all(unix, not(target_os = "linux")))]
mod system {
    use std::{fs::File, io, path::Path};

    pub(super) fn adopted() -> Option<(u32, u32)> {
        None
    }

    pub(super) fn open_as(_: &Path, _: &Path, _: (u32, u32)) -> Option<io::Result<File>> {
        None
    }
}
