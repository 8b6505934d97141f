//! The line editor, with completion and persistent history.

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::CommandFactory;
use id_client::id_proto::PeerRef;
use rustyline::{
    CompletionType, Config, Context, Helper,
    completion::{Completer, Pair},
    error::ReadlineError,
    highlight::Highlighter,
    hint::Hinter,
    history::FileHistory,
    validate::Validator,
};

use super::{Nodes, completing, lock, words};
use crate::{cli::Line, output::short_id, stderr};

/// Maximum number of history lines. Origin: twice bash's default.
const MAX_HISTORY: usize = 1000;

/// Maximum size of the history file. Origin: room for a ticket in each line.
const MAX_HISTORY_BYTES: u64 = 1024 * 1024;

/// Reads lines from a terminal.
pub(super) struct Editor {
    editor: rustyline::Editor<LineHelper, FileHistory>,
    /// The history file, if enabled.
    history: Option<PathBuf>,
}

/// The result of reading a line.
pub(super) enum Read {
    Line(String),
    /// Ctrl-C.
    Abandoned,
    /// Ctrl-D.
    End,
}

impl Editor {
    /// Opens the editor and, if `remembers`, loads the history. An unusable history is only a
    /// warning.
    pub(super) fn open(nodes: Nodes, remembers: bool) -> Result<Self> {
        let config = Config::builder()
            .max_history_size(MAX_HISTORY)
            .context("can't keep a history")?
            .completion_type(CompletionType::List)
            .auto_add_history(false)
            .build();
        let mut editor = rustyline::Editor::with_config(config).context("can't edit lines")?;
        editor.set_helper(Some(LineHelper { grammar: Line::command(), nodes }));
        let history = history_file().filter(|_| remembers);
        let mut editor = Self { editor, history };
        editor.recall();
        Ok(editor)
    }

    /// Blocks until the user has entered a line.
    pub(super) fn read(&mut self, prompt: &str) -> Result<Read> {
        match self.editor.readline(prompt) {
            Ok(line) => {
                self.remember(&line);
                Ok(Read::Line(line))
            }
            Err(ReadlineError::Interrupted) => Ok(Read::Abandoned),
            Err(ReadlineError::Eof) => Ok(Read::End),
            Err(error) => Err(error).context("can't read from the terminal"),
        }
    }

    fn recall(&mut self) {
        let Some(file) = &self.history else { return };
        let read = prepare(file).and_then(|()| match file.exists() {
            true => self.editor.load_history(file).map_err(io::Error::other),
            false => Ok(()),
        });
        if let Err(error) = read {
            let file = file.display();
            stderr::warning(&format!("{file}: {error}: this session keeps no history"));
            self.history = None;
        }
    }

    fn remember(&mut self, line: &str) {
        if line.trim().is_empty() || words::may_be_secret(line) {
            return;
        }
        // History errors aren't worth interrupting the user.
        let _ = self.editor.add_history_entry(line.trim());
        if let Some(file) = &self.history {
            let _ = self.editor.append_history(file);
        }
    }
}

/// Returns the prompt: the short id of the session's node, or `id> `.
pub(super) fn prompt(node: Option<&PeerRef>) -> String {
    match node.map(PeerRef::addrs) {
        Some([first, ..]) => format!("{}> ", short_id(&first.id.to_string())),
        Some([]) | None => "id> ".to_owned(),
    }
}

/// Returns the history's path in the user's state directory, or `None` without a home.
fn history_file() -> Option<PathBuf> {
    let dirs = directories::ProjectDirs::from("", "", "id-cli")?;
    let dir = dirs.state_dir().unwrap_or_else(|| dirs.data_local_dir());
    Some(dir.join("history"))
}

/// Creates the directory, rejects an implausible history file, and makes it private.
fn prepare(file: &Path) -> io::Result<()> {
    if let Some(dir) = file.parent() {
        private_dir(dir)?;
    }
    match file.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(it) if !it.is_file() => Err(io::Error::other("not a regular file")),
        Ok(it) if it.len() > MAX_HISTORY_BYTES => Err(io::Error::other("it is longer than 1 MiB")),
        Ok(it) => restrict_to_owner(file, it.permissions()),
    }
}

#[cfg(unix)]
fn private_dir(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

#[cfg(unix)]
fn restrict_to_owner(file: &Path, mut permissions: std::fs::Permissions) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    permissions.set_mode(0o600);
    std::fs::set_permissions(file, permissions)
}

#[cfg(not(unix))]
fn private_dir(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)
}

#[cfg(not(unix))]
fn restrict_to_owner(_: &Path, _: std::fs::Permissions) -> io::Result<()> {
    Ok(())
}

/// The completer for commands, flags and known nodes.
struct LineHelper {
    grammar: clap::Command,
    nodes: Nodes,
}

impl Completer for LineHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        pos: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (start, found) = completing::complete(&line[..pos], &self.grammar, &lock(&self.nodes));
        let pair =
            |it: completing::Candidate| Pair { display: it.shown, replacement: it.typed + " " };
        Ok((start, found.into_iter().map(pair).collect()))
    }
}

impl Helper for LineHelper {}
impl Highlighter for LineHelper {}
impl Validator for LineHelper {}
impl Hinter for LineHelper {
    type Hint = String;
}
