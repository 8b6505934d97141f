//! What the program says on stderr. stdout carries data only.
//!
//! `eprintln!` panics when nobody reads stderr; these don't mind.

use std::io::{Write, stderr};

use anyhow::{Error, Result};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};

use id_node::{
    endpoint::RelayLogFilter,
    terminal::{is_coloured, log_filter},
    text::without_tickets,
};
use id_render::sanitize;

use crate::exit::{CliError, Exit, is_closed_pipe};

/// What is logged unless `-v` or `RUST_LOG` say otherwise. The network stack reports as errors what
/// is an everyday event for us, such as a peer that is gone; so only our own crates are heard,
/// and the warning of a relay's rate limit.
const FILTERS: [&str; 4] = [
    "off,id_cli=warn,id_client=warn,id_node=warn,id_discovery=warn,\
     iroh::socket::transports::relay::actor=warn",
    "off,id_cli=info,id_client=info,id_node=info,id_discovery=info,\
     iroh::socket::transports::relay::actor=warn",
    "info,id_cli=debug,id_client=debug,id_node=debug,id_discovery=debug",
    "debug,id_cli=trace,id_client=trace,id_node=trace,id_discovery=trace",
];

/// Sends logs to stderr; each `-v` shows more of them.
pub(crate) fn init_logs(verbosity: u8) {
    let default = FILTERS[usize::from(verbosity).min(FILTERS.len() - 1)];
    let from_env = match verbosity {
        0 => std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty()),
        _ => None,
    };
    let filter = from_env.and_then(|filter| EnvFilter::try_new(log_filter(&filter)).ok());
    tracing_subscriber::fmt()
        .with_env_filter(filter.unwrap_or_else(|| EnvFilter::new(default)))
        .with_writer(stderr)
        .with_ansi(is_coloured(&stderr()))
        .finish()
        .with(RelayLogFilter)
        .init();
}

/// Says why a command ended without having done what was asked for, if it did.
pub(crate) fn outcome(outcome: Result<Exit>) -> Exit {
    outcome.unwrap_or_else(|failed| {
        error(&failed);
        Exit::of(&failed)
    })
}

fn error(error: &Error) {
    if is_closed_pipe(error) {
        return;
    }
    failure(&format!("{error:#}"));
    error.downcast_ref::<CliError>().into_iter().for_each(advise);
}

/// Says what a session can't do now, and what to try next.
pub(crate) fn stop(stop: &CliError) {
    note(&stop.message);
    advise(stop);
}

fn advise(stop: &CliError) {
    stop.hint.iter().for_each(|text| hint(text));
}

/// Says what is wrong.
pub(crate) fn failure(text: &str) {
    line("error", text);
}

/// Says what is not as the caller may think.
pub(crate) fn warning(text: &str) {
    line("warning", text);
}

/// Says what to try next.
pub(crate) fn hint(text: &str) {
    line("hint", text);
}

/// Says something that is neither wrong nor data.
pub(crate) fn note(text: &str) {
    let _ = writeln!(stderr(), "{}", sanitize::text(&without_tickets(text)));
}

/// Says what is wrong with the arguments, or prints the help that was asked for.
pub(crate) fn usage(usage: &clap::Error) {
    let rendered = usage.render();
    // Nobody may be reading; the exit code says it too.
    let _ = match (usage.use_stderr(), is_coloured(&stderr())) {
        (false, _) => usage.print(),
        (true, true) => write!(stderr(), "{}", without_tickets(&rendered.ansi().to_string())),
        (true, false) => write!(stderr(), "{}", without_tickets(&rendered.to_string())),
    };
}

fn line(kind: &str, text: &str) {
    note(&format!("{kind}: {text}"));
}
