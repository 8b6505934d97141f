//! Reads the files that saved settings name with no more rights than the settings' author has.
//!
//! Root may run a node in another user's data directory. That user can edit the saved settings, and
//! could otherwise have root read any file, whose first line an error then quotes.

use std::{fs::File, io, path::Path};

/// Opens `file` as the owner of `saved` or of its directory, if root is not that owner.
#[cfg(unix)]
pub(super) fn open(file: &Path, saved: &Path) -> io::Result<File> {
    use std::os::unix::fs::MetadataExt;

    let owners = saved.parent().into_iter().chain([saved]).filter_map(|it| it.metadata().ok());
    let owner = owners.map(|it| (it.uid(), it.gid())).find(|(user, _)| *user != 0);
    let Some((user, group)) = owner.filter(|_| nix::unistd::geteuid().is_root()) else {
        return File::open(file);
    };
    let opened = open_as(file, user, group).unwrap_or_else(|| {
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

/// Opens `file` in a thread with that user's file system identity. Returns `None` if the process may
/// not assume it. The process loses root's supplementary groups.
#[cfg(target_os = "linux")]
fn open_as(file: &Path, user: u32, group: u32) -> Option<io::Result<File>> {
    use nix::unistd::{Uid, setfsgid, setfsuid, setgroups};

    let open = || {
        setgroups(&[]).ok()?;
        // Only a change away from root drops the capabilities, which this thread may have raised again.
        setfsuid(Uid::from_raw(0));
        setfsgid(group.into());
        setfsuid(user.into());
        // Each call returns the previous id, and none reports a failure.
        (setfsuid(user.into()) == user.into() && setfsgid(group.into()) == group.into())
            .then(|| File::open(file))
    };
    std::thread::scope(|scope| scope.spawn(open).join().ok().flatten())
}

#[cfg(all(unix, not(target_os = "linux")))]
fn open_as(_: &Path, _: u32, _: u32) -> Option<io::Result<File>> {
    None
}
