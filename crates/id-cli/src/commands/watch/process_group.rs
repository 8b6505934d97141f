//! Ends a command with all its children, however `watch` itself ends.

use std::{io, process::Stdio};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
};

/// The leader of the group prints a line once it runs, and then waits for one. The end of its input,
/// which even SIGKILL of `watch` causes, makes it terminate the group. Origin of the 10 s for cleaning
/// up: Docker's.
const LEADER: &str =
    "trap '' TERM HUP; echo; read -r _ && exit; kill -TERM 0; sleep 10; kill -KILL 0";

/// The process group of one command. Dropping it ends the group. On Windows, only the command's own
/// process is ended.
pub(super) struct Group(Option<Child>);

impl Group {
    /// Starts a group, which `command` will join.
    pub(super) async fn start(command: &mut Command) -> io::Result<Self> {
        if cfg!(windows) {
            command.kill_on_drop(true);
            return Ok(Self(None));
        }
        let mut leader = Command::new("/bin/sh");
        leader
            .args(["-c", LEADER])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        #[cfg(unix)]
        leader.process_group(0);
        let mut leader = leader.spawn()?;
        // Under qemu-user, `spawn` can return before the child has created its group.
        if let Some(mut stdout) = leader.stdout.take() {
            stdout.read_u8().await?;
        }
        #[cfg(unix)]
        command.process_group(leader.id().unwrap_or_default().cast_signed());
        Ok(Self(Some(leader)))
    }

    /// Lets the processes run on that a finished command has left in the background.
    pub(super) async fn release(&mut self) {
        if let Some(stdin) = self.0.as_mut().and_then(|leader| leader.stdin.as_mut()) {
            // An error means that the command has ended the group itself.
            let _ = stdin.write_all(b"\n").await;
        }
        self.end().await;
    }

    /// Terminates the group, and waits until it has been killed.
    pub(super) async fn end(&mut self) {
        if let Some(leader) = &mut self.0 {
            // Waiting closes the leader's input.
            let _ = leader.wait().await;
        }
    }
}
