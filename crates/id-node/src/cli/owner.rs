//! Lets root write to another user's data directory as that user.
//!
//! All new files then belong to the owner, also those of the blob store, and the kernel refuses a write
//! through a link that the owner has planted. The process keeps its other privileges: it still reads
//! root's configuration, and binds any port. Other systems than Linux change the owner of each file
//! instead, which omits the blob store.

use std::path::Path;

/// Gives this thread, and the threads that it starts, the file system identity of the owner of `dir`.
#[cfg(target_os = "linux")]
pub(crate) fn adopt(dir: &Path) {
    use std::os::unix::fs::MetadataExt;

    let is_root = linux::file_system_user() == 0;
    let Some(owner) = dir.metadata().ok().filter(|it| is_root && it.uid() != 0) else { return };
    // These are changed in place, and an existing one may belong to root.
    let is_in_the_way = |entry: &std::fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        (["blobs", "lock", "saved.lock"].contains(&&*name) || name.starts_with("previous-"))
            && entry.metadata().is_ok_and(|it| it.uid() == 0)
    };
    match dir.read_dir().into_iter().flatten().flatten().find(is_in_the_way) {
        Some(entry) => super::logging::note(&format!(
            "{} belongs to root, so the directory's owner cannot use it: run `chown -R {}:{}` on it",
            entry.path().display(),
            owner.uid(),
            owner.gid()
        )),
        None => linux::become_user(owner.uid(), owner.gid()),
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn adopt(_: &Path) {}

/// Runs `work` with the identity that the process was started with, for files outside the directory.
pub(crate) fn as_started<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    #[cfg(target_os = "linux")]
    if linux::has_become_user() {
        let restored = || {
            linux::become_user(0, 0);
            work()
        };
        let result = std::thread::scope(|scope| scope.spawn(restored).join());
        return result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }
    work()
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library has none of these system calls")]
mod linux {
    /// From linux/capability.h.
    const VERSION_3: u32 = 0x2008_0522;
    const DAC_OVERRIDE: u32 = 1 << 1;
    const DAC_READ_SEARCH: u32 = 1 << 2;

    pub(super) fn file_system_user() -> u32 {
        // SAFETY: setfsuid(2) takes no pointer. With an invalid id, it only returns the current one.
        unsafe { libc::setfsuid(u32::MAX) }.cast_unsigned()
    }

    pub(super) fn has_become_user() -> bool {
        // SAFETY: geteuid(2) takes no argument, and cannot fail.
        file_system_user() != unsafe { libc::geteuid() }
    }

    /// Has no effect in a container that lacks the capability.
    pub(super) fn become_user(user: u32, group: u32) {
        // The effective, permitted and inheritable sets, in two halves.
        let (mut header, mut sets) = ([VERSION_3, 0], [[0_u32; 3]; 2]);
        // SAFETY: an empty list of groups is not read, and the arrays have the layout of capget(2).
        unsafe {
            libc::setgroups(0, std::ptr::null());
            libc::setfsgid(group);
            libc::setfsuid(user);
            if libc::syscall(libc::SYS_capget, header.as_mut_ptr(), sets.as_mut_ptr()) == 0 {
                // Docker permits only the broader of the two.
                let to_read =
                    [DAC_READ_SEARCH, DAC_OVERRIDE].into_iter().find(|it| sets[0][1] & it != 0);
                sets[0][0] |= to_read.unwrap_or(0);
                libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr());
            }
        }
    }
}
