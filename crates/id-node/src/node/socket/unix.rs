//! The node's end of a Unix socket.

use std::{
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::PathBuf,
};

use id_client::local::socket::Audience;
pub(super) use tokio::net::UnixStream as Stream;
use tokio::net::{UnixListener, UnixSocket};

/// Most connections that wait to be accepted. Origin: the default of tokio's TCP listeners.
const BACKLOG: u32 = 128;

pub(super) struct Listener {
    socket: UnixListener,
    /// If set, only this user and root are served.
    owner: Option<u32>,
}

/// A guard that removes the socket's file.
pub(super) struct SocketFile(PathBuf);

impl Listener {
    pub(super) fn bind(path: PathBuf, audience: Audience) -> io::Result<(Self, SocketFile)> {
        // A killed node leaves its socket, and so does a copy of its directory.
        let _ = fs::remove_file(&path);
        let socket = UnixSocket::new_stream()?;
        // Linux gives the file this mode. Elsewhere the call fails, and `accept` alone decides.
        let descriptor = File::from(socket.as_fd().try_clone_to_owned()?);
        let _ = descriptor.set_permissions(Permissions::from_mode(0o600));
        socket.bind(&path)?;
        let file = SocketFile(path);
        let owner = match audience {
            Audience::Owner => Some(fs::symlink_metadata(&file.0)?.uid()),
            Audience::Guests => {
                fs::set_permissions(&file.0, Permissions::from_mode(0o666))?;
                None
            }
        };
        Ok((Self { socket: socket.listen(BACKLOG)?, owner }, file))
    }

    /// Accepts the next caller that belongs to the audience.
    pub(super) async fn accept(&mut self) -> io::Result<Stream> {
        loop {
            let (stream, _) = self.socket.accept().await?;
            let is_owner =
                |owner| stream.peer_cred().is_ok_and(|it| [0, owner].contains(&it.uid()));
            if self.owner.is_none_or(is_owner) || self.is_closed() {
                return Ok(stream);
            }
        }
    }

    /// Returns whether the file's mode admits only its owner and root. Root has no id inside another
    /// user namespace, and a mount may map the owner's.
    fn is_closed(&self) -> bool {
        let metadata = || fs::symlink_metadata(self.socket.local_addr().ok()?.as_pathname()?).ok();
        cfg!(target_os = "linux") && metadata().is_some_and(|it| it.mode() & 0o077 == 0)
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
