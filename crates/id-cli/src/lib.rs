//! The program `id-cli`, which lists, queries and crawls id nodes. This crate has no API.
//!
//! Arguments (`cli`) are parsed once, `resolve` finds the nodes that they name, and the rest becomes
//! `settings`. A command (`commands`) does its work
//! through the libraries and renders one model (`output`); `doctor` holds the diagnosis logic.
//! stdout carries data, `stderr` carries messages, and `exit` defines the exit codes.

mod changes;
mod cli;
mod clock;
mod commands;
mod context;
mod doctor;
mod environment;
mod exit;
mod filter;
mod interrupt;
mod known;
mod local_node;
mod output;
mod progress;
mod relays;
mod resolve;
mod secret_output;
mod settings;
mod shown;
mod source;
mod stderr;
#[cfg(feature = "blobs")]
mod transfer;
mod usage;
mod wrap;

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use id_client::local::variables;

use crate::{cli::Cli, exit::Exit, usage::explain};

/// How long shutdown waits for tasks that can't be cancelled, such as system DNS lookups.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs the program with the arguments of this process.
#[doc(hidden)]
pub fn main() -> ExitCode {
    if !cfg!(windows) {
        return parse_and_run();
    }
    // Windows gives the main thread 1 MiB of stack, and debug builds need more.
    const STACK: usize = 8 * 1024 * 1024;
    let thread = std::thread::Builder::new().stack_size(STACK).spawn(parse_and_run);
    thread.expect("a thread can be started").join().unwrap_or(ExitCode::FAILURE)
}

fn parse_and_run() -> ExitCode {
    let exit = match cli::parse(std::env::args_os().collect()) {
        Ok(cli) => run(cli),
        Err(usage) => explain(&usage),
    };
    exit.into()
}

fn run(cli: Cli) -> Exit {
    stderr::init_logs(cli.global.verbose);
    let node_dir = variables::dir_in(variables::of_node());
    node_dir.and_then(|dir| variables::mismatch(&dir)).inspect(|it| stderr::warning(it));
    let exit = stderr::outcome(perform(cli));
    stderr::flush();
    exit
}

fn perform(cli: Cli) -> Result<Exit> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // One worker remains, which handles signals while the command blocks in a write.
    if cli.invocation.is_sequential() && cli.global.verbose == 0 {
        builder.worker_threads(1);
    }
    let runtime = builder.enable_all().build().context("can't start the runtime")?;
    let outcome = runtime.block_on(commands::run(cli.invocation, cli.global.verbose > 0));
    // While the runtime lives, a second signal ends the wait for a slow reader.
    stderr::flush();
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    outcome
}
