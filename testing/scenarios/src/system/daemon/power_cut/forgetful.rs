//! A disk that loses with the power whatever was never brought to it. Preloaded, it takes the place of the C library's
//! functions, and keeps each file and each list of names as it was when it was synced last.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

/// The directory that is on this disk.
const ROOT: &str = "FORGETFUL_ROOT";
/// Where it is kept: a file for each number of a file, or of a directory.
const KEPT: &str = "FORGETFUL_KEPT";

#[unsafe(no_mangle)]
pub extern "C" fn fsync(fd: i32) -> i32 {
    keep(fd).map_or(0, |()| 0)
}

#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(fd: i32) -> i32 {
    fsync(fd)
}

fn keep(fd: i32) -> Option<()> {
    let open = format!("/proc/self/fd/{fd}");
    let path = fs::read_link(&open).ok()?;
    if !path.starts_with(std::env::var_os(ROOT)?) {
        return None;
    }
    let (kept, file) = (PathBuf::from(std::env::var_os(KEPT)?), fs::metadata(&open).ok()?);
    let new = kept.join(format!("{}-{:?}", file.ino(), std::thread::current().id()));
    if file.is_dir() {
        let names = fs::read_dir(&path).ok()?.flatten().filter_map(|entry| {
            let file = entry.metadata().ok()?;
            let kind = if file.is_dir() { "names" } else { "content" };
            Some(format!("{}.{kind} {}\n", file.ino(), entry.file_name().to_str()?))
        });
        fs::write(&new, names.collect::<String>()).ok()?;
        return fs::rename(new, kept.join(format!("{}.names", file.ino()))).ok();
    }
    fs::copy(&open, &new).ok()?;
    fs::rename(new, kept.join(format!("{}.content", file.ino()))).ok()
}
