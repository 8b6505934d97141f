//! Errors in the command line.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use id_settings::Args;

use crate::{
    exit::{CliError, Exit},
    stderr,
};

/// The hint for an invalid NODE or PEER.
pub(crate) const NODE_HINT: &str =
    "`id-node` prints its id and a ticket when it starts, `id-cli ticket` prints one later";

/// An error in a REPL line.
pub(crate) enum ParseError {
    /// A word can't be resolved.
    Words(CliError),
    /// The syntax is invalid, or help was requested.
    Clap(clap::Error),
}

/// Prints a usage error, or the requested help or version.
pub(crate) fn explain(usage: &clap::Error) -> Exit {
    stderr::usage(to_node(usage).as_ref().unwrap_or(usage));
    if names_a_node(usage) {
        stderr::hint(NODE_HINT);
    }
    if usage.use_stderr() { Exit::Usage } else { Exit::Ok }
}

/// Returns an error that names `id-node`, if the unknown subcommand is one of that program's.
fn to_node(usage: &clap::Error) -> Option<clap::Error> {
    let ContextValue::String(name) = usage.get(ContextKind::InvalidSubcommand)? else {
        return None;
    };
    // Both programs have these, which are unknown only below another command.
    let is_shared = ["completions", "man"].contains(&name.as_str());
    let is_foreign = !is_shared && Args::command_line().find_subcommand(name).is_some();
    let message = format!("`{name}` is a command of the other program: run `id-node {name}`\n");
    is_foreign.then(|| clap::Error::raw(ErrorKind::InvalidSubcommand, message))
}

/// Returns whether the error is about an invalid NODE or PEER argument.
fn names_a_node(usage: &clap::Error) -> bool {
    let Some(ContextValue::String(arg)) = usage.get(ContextKind::InvalidArg) else {
        return false;
    };
    usage.kind() == ErrorKind::ValueValidation && ["NODE", "PEER"].iter().any(|it| arg.contains(it))
}
