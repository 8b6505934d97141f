//! Joins stdin and stdout to a stream, unbuffered and with half-close.

use std::{
    fs::File,
    io::{self, IsTerminal, stdin, stdout},
};

use id_streams::Stream;
use tokio::{fs::File as AsyncFile, sync::Notify};

/// Copies until both directions have ended. Where the reader of stdout cannot be told that the
/// service has finished, as at a terminal, that ends the input too.
pub(super) async fn join(stream: &mut Stream) -> io::Result<()> {
    let (input, output) = files()?;
    let (copy, ended) = (output.try_clone()?, Notify::new());
    let on_end = || {
        if stdin().is_terminal() || close_stdout(copy).is_err() {
            ended.notify_one();
        }
    };
    tokio::select! {
        biased;
        result = stream.exchange(AsyncFile::from(input), AsyncFile::from(output), on_end) => result,
        () = ended.notified() => Ok(()),
    }
}

#[cfg(unix)]
fn files() -> io::Result<(File, File)> {
    use std::os::fd::AsFd;
    Ok((
        stdin().as_fd().try_clone_to_owned()?.into(),
        stdout().as_fd().try_clone_to_owned()?.into(),
    ))
}

#[cfg(windows)]
fn files() -> io::Result<(File, File)> {
    use std::os::windows::io::AsHandle;
    let input = stdin().as_handle().try_clone_to_owned()?;
    Ok((input.into(), stdout().as_handle().try_clone_to_owned()?.into()))
}

#[cfg(unix)]
fn close_stdout(copy: File) -> io::Result<()> {
    use std::os::{fd::OwnedFd, unix::net::UnixStream};
    // A socket may also be stdin, and would stay open.
    let _ = UnixStream::from(OwnedFd::from(copy)).shutdown(std::net::Shutdown::Write);
    Ok(nix::unistd::dup2_stdout(File::options().write(true).open("/dev/null")?)?)
}

#[cfg(windows)]
fn close_stdout(_: File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
