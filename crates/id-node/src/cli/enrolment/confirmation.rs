//! Prompts before a machine leaves its private network.

use std::{
    fs::File,
    io::{BufRead, BufReader, IsTerminal, Read, Write, stderr, stdin},
    path::Path,
};

use anyhow::{Result, ensure};
use id_discovery::daemon::enrolment::Stored;
use id_settings::{Join, Start};

use super::only_hub;
use crate::cli::logging::note;

/// The process's terminal, whatever its standard input is.
const TERMINAL: &str = if cfg!(windows) { "CONIN$" } else { "/dev/tty" };
/// Maximum length of an answer. Origin: a line of a terminal on Linux.
const MAX_ANSWER_LEN: u64 = 4096;

/// The means by which a command gets its confirmation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Confirmation {
    /// Whether the command has `--yes`.
    is_given: bool,
    /// Whether standard input holds the invitation, and so cannot hold the answer.
    is_stdin_taken: bool,
}

impl Confirmation {
    pub(super) fn of_flag(yes: bool) -> Self {
        Self { is_given: yes, is_stdin_taken: false }
    }

    pub(super) fn of_join(Join { file, start: Start { yes, .. }, .. }: &Join) -> Self {
        let is_stdin = |file: &Path| ["-", "/dev/stdin"].map(Path::new).contains(&file);
        Self { is_given: *yes, is_stdin_taken: file.as_deref().is_some_and(is_stdin) }
    }

    /// Confirms `leave`, which needs that only on the only operator or the only hub.
    pub(super) fn before_leave(self, stored: &Stored, path: &Path) -> Result<()> {
        let is_only_hub = only_hub(stored, path).inspect(|it| note(it)).is_some();
        if is_only_hub || stored.is_only_operator() {
            self.ask(stored, "run `id-node leave --yes`")?;
        }
        Ok(())
    }

    /// Confirms the move to another network, if the node is in a private one.
    pub(super) fn before_switch(self, stored: &Stored, path: &Path) -> Result<()> {
        only_hub(stored, path).inspect(|it| note(it));
        if stored.topic().is_some() {
            self.ask(stored, "repeat this command with --yes")?;
        }
        Ok(())
    }

    /// Prompts at a terminal. Without one, the only operator fails with an error that suggests
    /// `otherwise`, and any other machine proceeds.
    fn ask(self, stored: &Stored, otherwise: &str) -> Result<()> {
        if self.is_given {
            return Ok(());
        }
        let (terminal, topic) = (self.terminal(), stored.topic().unwrap_or_default());
        if stored.is_only_operator() {
            let risk = format!(
                "this machine is the only operator of {topic}, which can then neither invite nor revoke"
            );
            ensure!(
                terminal.is_some(),
                "{risk}: add another with `id-cli operators add NAME`, or {otherwise}"
            );
            note(&risk);
        }
        let Some(terminal) = terminal else { return Ok(()) };
        note(&format!("this machine is in the private network {topic}"));
        write!(stderr(), "Leave that network? [y/N] ")?;
        let mut answer = String::new();
        BufReader::new(terminal.take(MAX_ANSWER_LEN)).read_line(&mut answer)?;
        ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing is changed");
        Ok(())
    }

    /// Returns the input of the terminal at which a user has started the command.
    fn terminal(self) -> Option<Box<dyn Read>> {
        if !stderr().is_terminal() || is_container_command() {
            return None;
        }
        if stdin().is_terminal() {
            return Some(Box::new(stdin()));
        }
        let file = self.is_stdin_taken.then(|| File::open(TERMINAL))?.ok()?;
        Some(Box::new(file))
    }
}

/// Returns whether this is the first process of a container, or a child of that. With `docker run -t`
/// it has a terminal, which nobody reads.
#[cfg(unix)]
fn is_container_command() -> bool {
    std::process::id() == 1 || std::os::unix::process::parent_id() == 1
}

#[cfg(not(unix))]
fn is_container_command() -> bool {
    false
}
