//! Protection of the file that stdout is redirected to, for commands that print a secret.

use std::io;

use crate::{
    cli::{Command, RosterCommand, SecretStep},
    exit::CliError,
};

/// Makes stdout private if `command` prints a secret and stdout is a regular file.
pub(crate) fn protect(command: &Command) -> Result<(), CliError> {
    if !prints_secret(command) {
        return Ok(());
    }
    restrict_stdout().map_err(|error| {
        CliError::failure(format!("can't make the output file private: {error}"))
            .with_hint("give it mode 600 first; through a pipe, the mode is not checked")
    })
}

fn prints_secret(command: &Command) -> bool {
    match command {
        Command::Roster(command) => matches!(command, RosterCommand::Invite(_)),
        Command::Secret(args) => matches!(args.step, SecretStep::Show(_)),
        Command::Ticket(args) => args.with_secret,
        _ => false,
    }
}

#[cfg(unix)]
fn restrict_stdout() -> io::Result<()> {
    use std::{
        fs::{File, Permissions},
        os::{fd::AsFd, unix::fs::PermissionsExt},
    };

    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        file.set_permissions(Permissions::from_mode(0o600))?;
    }
    Ok(())
}

/// Does nothing: a file has the access list of its folder.
#[cfg(not(unix))]
fn restrict_stdout() -> io::Result<()> {
    Ok(())
}
