//! Messages on stderr. stdout carries data only.
//!
//! Unlike `eprintln!`, these functions don't panic if stderr is closed.

use std::{
    io::{Write, stderr},
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use anyhow::{Error, Result};
use id_discovery::daemon::text::without_tickets;
use id_render::sanitize;
use id_terminal::{OutputQueue, RelayLogFilter, is_coloured};
use tracing_subscriber::{EnvFilter, layer::SubscriberExt, util::SubscriberInitExt};

use crate::{
    exit::{CliError, Exit, is_closed_pipe},
    wrap,
};

/// Log filters by verbosity. The network stack logs routine events, such as a dead peer, as errors,
/// so the default shows only our crates and the relay's rate limit warning.
const FILTERS: [&str; 4] = [
    "off,id_cli=warn,id_client=warn,id_discovery=warn,\
     iroh::socket::transports::relay::actor=warn",
    "off,id_cli=info,id_client=info,id_discovery=info,\
     iroh::socket::transports::relay::actor=warn",
    "info,id_cli=debug,id_client=debug,id_discovery=debug",
    "debug,id_cli=trace,id_client=trace,id_discovery=trace",
];

static QUEUE: LazyLock<OutputQueue> = LazyLock::new(|| {
    OutputQueue::spawn(stderr(), |n| {
        format!("warning: {n} lines were dropped, because stderr did not accept them\n")
    })
});
/// Whether messages and logs go through [`QUEUE`].
static IS_QUEUED: AtomicBool = AtomicBool::new(false);

/// Keeps a stalled reader from blocking the rest of the program, at the risk of dropped lines.
pub(crate) fn start_queueing() {
    IS_QUEUED.store(true, Relaxed);
}

/// Returns the queue in front of stderr.
pub(crate) fn queue() -> &'static OutputQueue {
    &QUEUE
}

/// Waits until the queued lines are written, or stderr has stalled.
pub(crate) fn flush() {
    LazyLock::get(&QUEUE).into_iter().for_each(OutputQueue::flush);
}

fn writer() -> Box<dyn Write> {
    if IS_QUEUED.load(Relaxed) { Box::new(queue()) } else { Box::new(stderr()) }
}

/// Sends logs to stderr; each `-v` shows more of them.
pub(crate) fn init_logs(verbosity: u8) {
    let default = FILTERS[usize::from(verbosity).min(FILTERS.len() - 1)];
    let from_env = match verbosity {
        0 => std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty()),
        _ => None,
    };
    let filter = from_env.and_then(|filter| EnvFilter::try_new(filter).ok());
    tracing_subscriber::fmt()
        .with_env_filter(filter.unwrap_or_else(|| EnvFilter::new(default)))
        .with_writer(writer)
        .with_ansi(is_coloured(&stderr()))
        .finish()
        .with(RelayLogFilter)
        .init();
}

/// Prints the error of a failed command, and returns the exit code.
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

/// Prints a non-fatal error of a REPL session, with its hint.
pub(crate) fn stop(stop: &CliError) {
    note(&stop.message);
    advise(stop);
}

fn advise(stop: &CliError) {
    stop.hint.iter().for_each(|text| hint(text));
}

/// Prints an error.
pub(crate) fn failure(text: &str) {
    line("error", text);
}

/// Prints a warning.
pub(crate) fn warning(text: &str) {
    line("warning", text);
}

/// Prints a suggested remedy.
pub(crate) fn hint(text: &str) {
    line("hint", text);
}

/// Prints a line, with tickets redacted and control characters replaced. On a terminal, wraps it
/// between words.
pub(crate) fn note(text: &str) {
    let text = sanitize::text(&without_tickets(text)).into_owned();
    let wrapped = wrap::stderr_width().map(|width| wrap::message(&text, width));
    let _ = writer().write_all((wrapped.unwrap_or(text) + "\n").as_bytes());
    // The next line may go to stdout.
    LazyLock::get(&QUEUE).map(OutputQueue::flush_briefly);
}

/// Prints a usage error, or the requested help.
pub(crate) fn usage(usage: &clap::Error) {
    let rendered = usage.render();
    // A write error is ignored; the exit code still reports the result.
    let _ = match (usage.use_stderr(), is_coloured(&stderr())) {
        (false, _) => usage.print(),
        (true, true) => write!(stderr(), "{}", without_tickets(&rendered.ansi().to_string())),
        (true, false) => write!(stderr(), "{}", without_tickets(&rendered.to_string())),
    };
}

fn line(kind: &str, text: &str) {
    note(&format!("{kind}: {text}"));
}
