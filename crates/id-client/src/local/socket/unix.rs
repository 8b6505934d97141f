//! The caller's end of a Unix socket.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

pub(super) use tokio::net::UnixStream as Stream;

use crate::local::RuntimeFile;

pub(super) async fn connect(address: &Path) -> io::Result<Stream> {
    Stream::connect(address).await
}

/// Returns whether the listener can be the node that has written the `node.json` in `dir`.
pub(super) fn is_trusted(stream: &Stream, dir: &Path) -> io::Result<bool> {
    let author = fs::metadata(dir.join(RuntimeFile::NAME))?.uid();
    Ok(trusts(stream.peer_cred()?.uid(), author, fs::metadata(dir)?.mode()))
}

fn trusts(listener: u32, author: u32, dir_mode: u32) -> bool {
    // The ids alone do not decide. They differ on a mount that maps them, such as the private
    // directory of a systemd service, and all strangers have the same one in a user namespace.
    let (is_private, is_open) = (dir_mode & 0o077 == 0, dir_mode & 0o002 != 0);
    is_private || listener == 0 || listener == author && !is_open
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_is_root_or_the_author_unless_nobody_else_can_enter() {
        for (listener, mode, expected) in [
            (1000, 0o755, true),
            (1000, 0o2770, true),
            (0, 0o1777, true),
            (61_000, 0o700, true),
            (1001, 0o755, false),
            (1001, 0o2770, false),
            (1001, 0o1777, false),
            (1000, 0o777, false),
        ] {
            assert_eq!(trusts(listener, 1000, mode), expected, "{listener} {mode:o}");
        }
    }
}
