//! The node's end of a named pipe.

use std::{io, mem, path::PathBuf};

use id_client::local::socket::Audience;
pub(super) use tokio::net::windows::named_pipe::NamedPipeServer as Stream;
use tokio::net::windows::named_pipe::ServerOptions;

use crate::cli::windows_service::win32::create_pipe;

/// Full access for the system, the administrators and the pipe's owner.
const OWNER_ONLY: &str = "D:P(A;;GA;;;SY)(A;;GA;;;BA)(A;;GA;;;OW)";
/// Lets authenticated users read and write data. Generic write access would also let them create
/// instances of the pipe, and so pose as the node.
const GUESTS_TOO: &str = "D:P(A;;GA;;;SY)(A;;GA;;;BA)(A;;GA;;;OW)(A;;0x12008b;;;AU)";

pub(super) struct Listener {
    name: PathBuf,
    sddl: &'static str,
    /// The instance for the next caller. It keeps the name from becoming free.
    next: Stream,
}

impl Listener {
    /// Fails if the pipe exists, because its creator would own every further instance.
    pub(super) fn bind(name: PathBuf, audience: Audience) -> io::Result<(Self, ())> {
        let sddl = match audience {
            Audience::Owner => OWNER_ONLY,
            Audience::Guests => GUESTS_TOO,
        };
        let next = create_pipe(ServerOptions::new().first_pipe_instance(true), &name, sddl)?;
        Ok((Self { name, sddl, next }, ()))
    }

    pub(super) async fn accept(&mut self) -> io::Result<Stream> {
        let connected = self.next.connect().await;
        let next = create_pipe(&ServerOptions::new(), &self.name, self.sddl)?;
        let stream = mem::replace(&mut self.next, next);
        connected.map(|()| stream)
    }
}
