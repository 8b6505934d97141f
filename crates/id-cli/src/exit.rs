//! Exit codes, and the mapping from errors to them.

use std::{fmt, io, process::ExitCode};

use anyhow::Error;

/// The exit codes. Scripts rely on them; docs/reference/errors.md lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success, also with an empty result.
    Ok,
    /// Any failure not listed below.
    Failure,
    /// `diff` found a difference, as in diff(1).
    Different,
    /// Invalid arguments, variables, or files that they name.
    Usage,
    /// The command ran, but a condition such as `--min-peers` or `--check` is not met.
    Unmet,
    /// Stopped at a limit; partial results are printed.
    StoppedEarly,
    /// No node could be queried.
    NoSource,
    /// Ctrl-C or SIGTERM; partial results are printed.
    Interrupted,
}

impl Exit {
    /// Returns the numeric code.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failure | Self::Different => 1,
            Self::Usage => 2,
            Self::Unmet => 3,
            Self::StoppedEarly => 4,
            Self::NoSource => 5,
            Self::Interrupted => 130,
        }
    }

    /// Returns the exit code for `error`.
    pub(crate) fn of(error: &Error) -> Self {
        match error.downcast_ref::<CliError>() {
            _ if is_closed_pipe(error) => Self::Ok,
            Some(stop) => stop.exit,
            None => Self::Failure,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// Returns whether the reader closed stdout, as `| head -1` does. That is not a failure.
///
/// Only stdout errors propagate as a bare [`io::Error`]; all others have a context or their own
/// type.
pub(crate) fn is_closed_pipe(error: &Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

/// An expected error, with an exit code and an optional hint.
#[derive(Debug)]
pub(crate) struct CliError {
    /// The exit code.
    pub(crate) exit: Exit,
    /// The error message.
    pub(crate) message: String,
    /// A suggested remedy.
    pub(crate) hint: Option<String>,
}

impl CliError {
    /// Creates a usage error.
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self { exit: Exit::Usage, message: message.to_string(), hint: None }
    }

    /// Creates an error without a more specific exit code.
    pub(crate) fn failure(message: impl fmt::Display) -> Self {
        Self { exit: Exit::Failure, message: message.to_string(), hint: None }
    }

    /// Creates an error for an unreachable node.
    pub(crate) fn no_source(message: impl fmt::Display) -> Self {
        Self { exit: Exit::NoSource, message: message.to_string(), hint: None }
    }

    /// Adds a suggested remedy.
    pub(crate) fn with_hint(self, hint: impl fmt::Display) -> Self {
        Self { hint: Some(hint.to_string()), ..self }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CliError {}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn exit_codes_are_stable() {
        use Exit::*;
        let all = [Ok, Failure, Different, Usage, Unmet, StoppedEarly, NoSource, Interrupted];
        assert_eq!(all.map(Exit::code), [0, 1, 1, 2, 3, 4, 5, 130]);
    }

    #[test]
    fn errors_map_to_exit_codes() {
        assert_eq!(Exit::of(&CliError::usage("x").into()), Exit::Usage);
        assert_eq!(Exit::of(&CliError::no_source("x").with_hint("y").into()), Exit::NoSource);
        assert_eq!(Exit::of(&anyhow::anyhow!("x")), Exit::Failure);
        let wrapped = Err::<(), _>(CliError::usage("x")).context("while reading").unwrap_err();
        assert_eq!(Exit::of(&wrapped), Exit::Usage);
    }

    #[test]
    fn broken_pipe_is_success() {
        let closed = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(Exit::of(&closed.into()), Exit::Ok);
        let full = io::Error::from(io::ErrorKind::StorageFull);
        assert_eq!(Exit::of(&full.into()), Exit::Failure);
    }
}
