//! Errors in the command line.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use id_node::settings::Args;

use crate::{
    cli,
    exit::{CliError, Exit},
    stderr,
};

/// An error in the command line or in a REPL line.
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
        stderr::hint(
            "`id-node` prints its id and a ticket when it starts, `id-cli ticket` prints one later",
        );
    }
    if usage.use_stderr() { Exit::Usage } else { Exit::Ok }
}

/// Returns an error that names `id-node`, if the unknown subcommand is one of that program's.
fn to_node(usage: &clap::Error) -> Option<clap::Error> {
    let ContextValue::String(name) = usage.get(ContextKind::InvalidSubcommand)? else {
        return None;
    };
    // Both programs have `help` and `completions`, which are unknown only below another command.
    let is_foreign = Args::command_line().find_subcommand(name).is_some()
        && cli::command().find_subcommand(name).is_none();
    let message = format!("`{name}` is a command of the other program: run `id-node {name}`\n");
    is_foreign.then(|| clap::Error::raw(ErrorKind::InvalidSubcommand, message))
}

/// Returns whether the error is about an invalid NODE or PEER argument.
pub(crate) fn names_a_node(usage: &clap::Error) -> bool {
    let Some(ContextValue::String(arg)) = usage.get(ContextKind::InvalidArg) else {
        return false;
    };
    usage.kind() == ErrorKind::ValueValidation && ["NODE", "PEER"].iter().any(|it| arg.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_of_the_daemon_name_it() {
        let error = |name| cli::command().try_get_matches_from(["id-cli", name]).unwrap_err();
        for name in ["init", "join", "leave", "config"] {
            let message = to_node(&error(name)).unwrap().to_string();
            assert!(message.contains(&format!("run `id-node {name}`")), "{message}");
        }
        assert!(to_node(&error("pears")).is_none());
    }

    #[test]
    fn daemon_advises_only_commands_that_exist() {
        for name in id_node::settings::CLI_COMMANDS {
            assert!(cli::command().find_subcommand(name).is_some(), "{name}");
        }
    }
}
