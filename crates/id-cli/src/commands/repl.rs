//! `repl`: runs commands from a terminal or a pipe in one session, reusing endpoints.

mod completing;
mod editor;
mod script;
mod words;

use std::{
    io::{IsTerminal, stdin, stdout},
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::Result;

use self::{
    editor::{Editor, Read},
    script::Script,
};
use super::perform;
use crate::{
    cli::{Command, Line, LineCommand, NodeArgs, PeersArgs, ReplArgs},
    context::CommandContext,
    exit::{CliError, Exit},
    known::Known,
    resolve, stderr,
    usage::{ParseError, explain},
};

const UNAVAILABLE: &str = "no node running, peers unavailable";

/// The session's known nodes: updated by commands, read by completion.
type Nodes = Arc<Mutex<Known>>;

pub(crate) async fn run(mut args: ReplArgs, is_verbose: bool) -> Result<Exit> {
    let nodes = Nodes::default();
    // Ctrl-C ends the program until the session has installed its handlers.
    if args.node.is_some() {
        let ctx = CommandContext::once(is_verbose);
        ctx.find_local(args.network.data_dir.as_deref())?;
        let resolved =
            resolve::nodes(NodeArgs::query(&mut args.node, &mut args.network), &ctx).await;
        ctx.close().await;
        resolved?;
    }
    let session = Session { ctx: CommandContext::session(is_verbose, nodes.clone())?, nodes, args };
    let ended = match stdin().is_terminal() && stdout().is_terminal() {
        true => session.run_interactive().await,
        false => session.run_script().await,
    };
    session.ctx.close().await;
    ended
}

struct Session {
    args: ReplArgs,
    ctx: CommandContext,
    nodes: Nodes,
}

/// The outcome of a line.
#[derive(Debug, PartialEq, Eq)]
enum Done {
    /// The line had no command.
    Nothing,
    Command(Exit),
    /// stdout is closed.
    StdoutClosed,
    Quit,
}

impl Session {
    /// Runs lines from a terminal until the user quits.
    async fn run_interactive(&self) -> Result<Exit> {
        let mut editor = Editor::open(Arc::clone(&self.nodes), !self.args.no_history)?;
        stderr::note("`help` lists the commands, `quit` exits");
        if self.args.node.is_none() {
            self.missing()?.iter().for_each(stderr::stop);
        }
        let prompt = editor::prompt(self.args.node.as_deref());
        loop {
            // The endpoint's tasks keep running on other threads while this blocks.
            let done = match tokio::task::block_in_place(|| editor.read(&prompt))? {
                Read::Line(line) => self.perform(&line).await,
                Read::Abandoned => Done::Nothing,
                Read::End => Done::Quit,
            };
            if done == Done::Quit {
                return Ok(Exit::Ok);
            }
        }
    }

    /// Runs lines from a pipe or a file, up to the first failure unless `--keep-going` is set.
    async fn run_script(&self) -> Result<Exit> {
        let mut script = Script::new(stdin());
        let mut first_failure = None;
        while let Some(line) = tokio::task::block_in_place(|| script.next_line())? {
            match self.perform(&line).await {
                Done::Nothing | Done::Command(Exit::Ok) => {}
                Done::Command(exit) if self.args.keep_going && exit != Exit::Interrupted => {
                    first_failure.get_or_insert(exit);
                }
                Done::Command(exit) => {
                    stderr::note(&format!("the script stopped at line {}", script.line_number()));
                    return Ok(exit);
                }
                Done::StdoutClosed | Done::Quit => break,
            }
        }
        Ok(first_failure.unwrap_or(Exit::Ok))
    }

    /// Runs a line, and prints any error.
    async fn perform(&self, line: &str) -> Done {
        match self.parse_line(line) {
            Ok(None) => Done::Nothing,
            Ok(Some(LineCommand::Quit)) => Done::Quit,
            Ok(Some(LineCommand::Command(command))) => self.run_command(command).await,
            Err(ParseError::Clap(usage)) => {
                let exit = explain(&usage);
                if exit == Exit::Ok { Done::Nothing } else { Done::Command(exit) }
            }
            Err(ParseError::Words(stop)) => Done::Command(stderr::outcome(Err(stop.into()))),
        }
    }

    /// Parses a line. Returns `None` if it is blank or a comment.
    fn parse_line(&self, line: &str) -> Result<Option<LineCommand>, ParseError> {
        let words = words::split(line).map_err(ParseError::Words)?;
        if words.is_empty() {
            return Ok(None);
        }
        let words = lock(&self.nodes).resolve_references(words).map_err(ParseError::Words)?;
        let words: Vec<_> = words.into_iter().map(Into::into).collect();
        let matches = Line::matches_of(&words).map_err(ParseError::Clap)?;
        let line = Line::new(matches, &self.args).map_err(ParseError::Clap)?;
        Ok(Some(line.command))
    }

    async fn run_command(&self, command: Command) -> Done {
        let outcome = tokio::select! {
            outcome = self.try_run(command) => outcome,
            () = self.ctx.interrupts.ended() => {
                stderr::note("interrupted");
                Ok(Exit::Interrupted)
            }
        };
        self.ctx.tidy().await;
        let is_closed = outcome.as_ref().is_err_and(crate::exit::is_closed_pipe);
        match stderr::outcome(outcome) {
            _ if is_closed => Done::StdoutClosed,
            exit => Done::Command(exit),
        }
    }

    async fn try_run(&self, command: Command) -> Result<Exit> {
        if queries_local_node(&command)
            && let Some(stop) = self.missing()?
        {
            return Err(stop.into());
        }
        perform(command, &self.ctx).await
    }

    /// Returns an error if the local node isn't running. Not cached, because the node may start or
    /// stop during the session.
    fn missing(&self) -> Result<Option<CliError>> {
        let local = self.ctx.find_local(self.args.network.data_dir.as_deref())?;
        let stop = || CliError { message: UNAVAILABLE.to_owned(), ..local.missing() };
        Ok((!local.runs()).then(stop))
    }
}

/// Returns whether the command is `peers` on the local node. A session doesn't fall back to the
/// slow gossip listener.
fn queries_local_node(command: &Command) -> bool {
    matches!(command, Command::Peers(PeersArgs { node: None, gossip: false, crawl, .. }) if crawl.bootstrap.is_empty())
}

fn lock(nodes: &Nodes) -> std::sync::MutexGuard<'_, Known> {
    nodes.lock().unwrap_or_else(PoisonError::into_inner)
}
