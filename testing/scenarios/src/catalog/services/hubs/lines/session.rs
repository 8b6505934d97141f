//! Connections to the echo service of another host, through `id-cli connect`.

use std::{
    fmt, fs,
    io::{Read, Write},
    net::Shutdown,
    os::{fd::OwnedFd, unix::net::UnixStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Process, poll};
use tempfile::NamedTempFile;

use super::super::name;
use crate::{catalog::PATIENCE, world::World};

/// The pause after an attempt that has failed, or has found a relayed path.
const PAUSE: Duration = Duration::from_secs(2);
/// The bytes that are echoed to see which path a session takes.
const SAMPLE_LEN: usize = 8000;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) from: usize,
    pub(super) to: usize,
    stream: UnixStream,
    stderr: NamedTempFile,
    _command: Process,
}

impl Session {
    /// Starts `id-cli connect`, without waiting for the connection.
    pub(super) fn start(world: &World, from: usize, to: usize) -> Result<Self> {
        let ((stream, stdio), stderr) =
            (UnixStream::pair()?, NamedTempFile::new_in(world.file(""))?);
        let mut command = world.cli_command(from, &["connect", &name(to), "echo"]);
        command.stdin(OwnedFd::from(stdio.try_clone()?)).stdout(OwnedFd::from(stdio));
        let _command = Process::spawn(command.stderr(stderr.reopen()?))?;
        Ok(Self { from, to, stream, stderr, _command })
    }

    /// Returns a session that has echoed `len` bytes. Like a user, it waits for each attempt, and
    /// makes another only if that has failed.
    pub(super) fn open(
        world: &World,
        (from, to): (usize, usize),
        len: usize,
        deadline: Instant,
    ) -> Result<Self> {
        loop {
            let session = Self::start(world, from, to)?;
            match session.echo(len, deadline) {
                Ok(()) => return Ok(session),
                Err(error) if Instant::now() + 2 * PAUSE > deadline => return Err(error),
                Err(_) => thread::sleep(PAUSE),
            }
        }
    }

    /// Sends `len` bytes, and checks that they come back. A failure ends the session.
    pub(super) fn echo(&self, len: usize, deadline: Instant) -> Result<()> {
        let sent: Vec<u8> = (0..len).map(|n| (n % 251) as u8).collect();
        let (mut received, mut n_received) = (vec![0; len], 0);
        thread::scope(|scope| {
            scope.spawn(|| (&self.stream).write_all(&sent));
            while n_received < len {
                // A timeout of zero is refused, which ends the wait.
                let left = deadline.saturating_duration_since(Instant::now());
                let read = self.stream.set_read_timeout(Some(left));
                match read.and_then(|()| (&self.stream).read(&mut received[n_received..])) {
                    Ok(n @ 1..) => n_received += n,
                    _ => return drop(self.stream.shutdown(Shutdown::Both)),
                }
            }
        });
        let said = fs::read_to_string(&self.stderr)?.replace('\n', " ");
        ensure!(n_received == len, "{self}: {n_received} of {len} bytes came back. {said}");
        ensure!(received == sent, "{self}: other bytes came back");
        Ok(())
    }

    /// Returns whether an echo avoids the hub, by the meter of the caller's line.
    pub(super) fn is_direct(&self, world: &World) -> Result<bool> {
        let before = world.network().traffic(self.from)?.tcp;
        self.echo(SAMPLE_LEN, Instant::now() + PATIENCE)?;
        Ok(world.network().traffic(self.from)?.tcp - before < SAMPLE_LEN as u64 / 2)
    }

    /// Waits until the session is direct in both directions.
    pub(super) fn await_direct(&self, world: &World, deadline: Instant) -> Result<()> {
        let is_direct = || Ok(self.is_direct(world)?.then_some(()));
        poll(deadline, PAUSE, is_direct)?.with_context(|| format!("{self} stays on the hub"))
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", name(self.from), name(self.to))
    }
}
