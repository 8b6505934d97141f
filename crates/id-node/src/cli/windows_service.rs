//! `id-node service`: the node as a Windows service.
//!
//! These commands have their own parser, because [`Command`](super::Command) cannot gain variants.

mod install;
mod log;
mod run;
pub(crate) mod status;
pub(crate) mod win32;

use std::{env, process::ExitCode};

use clap::Parser;

use super::Given;

/// The first argument of these commands.
const COMMAND: &str = "service";
/// The name of the service's configuration file.
const CONFIG_FILE: &str = "id-node.toml";

/// Manages the Windows service. Needs an administrator's terminal.
#[derive(Debug, Parser)]
#[command(bin_name = "id-node service")]
enum Service {
    /// Copy the programs to %ProgramFiles%\id-node, and register the service
    ///
    /// The service starts with the system, or by `Start-Service id-node`. Run this again to
    /// upgrade: settings and identity stay, and a running service is restarted.
    Install,
    /// Stop and unregister the service; programs, settings and identity stay
    Uninstall,
    /// Run the node; only the service control manager can use this
    #[command(hide = true)]
    Run,
}

/// Runs the command if it is `id-node service`, and returns `None` otherwise.
pub(crate) fn main(run_node: fn(&Given) -> ExitCode) -> Option<anyhow::Result<()>> {
    env::args_os().nth(1).filter(|first| first == COMMAND)?;
    Some(match Service::parse_from(env::args_os().skip(1)) {
        Service::Install => install::install(),
        Service::Uninstall => install::uninstall(),
        Service::Run => run::dispatch(run_node),
    })
}

/// Returns the Win32 error code of a failed call.
fn code_of(error: &windows_service::Error) -> Option<u32> {
    match error {
        windows_service::Error::Winapi(error) => error.raw_os_error().map(i32::cast_unsigned),
        _ => None,
    }
}
