//! Logging, always to stderr, and through a queue, so that a stalled reader cannot block the node.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::stderr,
    panic::PanicHookInfo,
    sync::{
        LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::SystemTime,
};

use anyhow::Result;
use id_discovery::daemon::text::without_tickets;
use id_settings::{LogFormat, LogLevel};
use id_terminal::{OutputQueue, RelayLogFilter, is_coloured};
use serde_json::{Value, json};
use tracing_subscriber::{
    EnvFilter, Registry, fmt,
    layer::SubscriberExt,
    reload::{self, Handle},
    util::SubscriberInitExt,
};

static STDERR: LazyLock<OutputQueue> = LazyLock::new(|| OutputQueue::spawn(stderr(), dropped_line));
/// The format of the logger, once it is installed.
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// A handle for changing the log level. Dropping it waits until the log is written or stalled.
#[derive(Debug)]
pub(crate) struct Logger {
    filter: Handle<EnvFilter, Registry>,
    is_hurried: AtomicBool,
}

impl Logger {
    /// Installs the logger of this process.
    pub(crate) fn install(format: LogFormat, level: LogLevel) -> Self {
        let (filter, handle) = reload::Layer::new(filter(level));
        let logger = tracing_subscriber::registry().with(filter).with(RelayLogFilter);
        let lines = fmt::layer().with_writer(|| &*STDERR);
        FORMAT.get_or_init(|| format);
        std::panic::set_hook(Box::new(print_panic));
        match format {
            LogFormat::Json => logger.with(lines.json()).init(),
            LogFormat::Text => logger.with(lines.with_ansi(false)).init(),
            LogFormat::Auto => logger.with(lines.with_ansi(is_coloured(&stderr()))).init(),
        }
        Self { filter: handle, is_hurried: AtomicBool::new(false) }
    }

    /// Changes the level, unless `RUST_LOG` overrides it.
    pub(crate) fn set_level(&self, level: LogLevel) -> Result<()> {
        Ok(self.filter.reload(filter(level))?)
    }

    /// Keeps the exit from waiting for a slow reader.
    pub(crate) fn hurry(&self) {
        self.is_hurried.store(true, Relaxed);
    }
}

impl Drop for Logger {
    fn drop(&mut self) {
        if !STDERR.flush_briefly() && !self.is_hurried.load(Relaxed) {
            #[cfg(unix)]
            super::signals::exit_on_stop();
            STDERR.flush();
        }
    }
}

/// Gives the queued lines a moment to precede those of stdout.
pub(crate) fn flush_briefly() {
    STDERR.flush_briefly();
}

/// Returns the number of lines that the log has lost.
pub(crate) fn n_dropped() -> u64 {
    FORMAT.get().map_or(0, |_| STDERR.n_dropped())
}

/// Returns the filter in `RUST_LOG`, if it is set and valid.
pub(crate) fn filter_by_variable() -> Option<EnvFilter> {
    let filter = std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty())?;
    EnvFilter::try_new(filter).ok()
}

fn filter(level: LogLevel) -> EnvFilter {
    filter_by_variable().unwrap_or_else(|| EnvFilter::new(directives(level)))
}

fn directives(level: LogLevel) -> &'static str {
    match level {
        // Silenced: iroh warns of every departing peer; mainline logs repeated errors while the DHT
        // is unreachable, which the rendezvous reports once; the relay transport logs an error on
        // an orderly close. The outcome of a reload, members' joins and departures, and their use of
        // services are always logged.
        LogLevel::Warn => {
            "warn,id_node=warn,id_node::cli::reload=info,id_node::cli::peer_log=info,\
              id_node::services::access_log=info,mainline=off,\
              iroh=error,iroh_gossip=error,noq=error,iroh::socket::transports::relay=off,\
              iroh::socket::transports::relay::actor=warn"
        }
        LogLevel::Info => {
            "warn,id_node=info,id_discovery=info,mainline=off,iroh=error,iroh_gossip=error,\
              iroh::socket::transports::relay=off,\
              iroh::socket::transports::relay::actor=warn"
        }
        LogLevel::Debug => "info,id_node=debug,id_discovery=debug,id_client=debug",
        LogLevel::All => "debug",
    }
}

/// Prints a fatal error in `format`, regardless of the log filter.
pub(crate) fn print_error(format: LogFormat, error: &anyhow::Error) {
    let error = without_tickets(&format!("{error:#}"));
    let line = match format {
        LogFormat::Json => json_line("ERROR", &json!({ "event": "failed", "message": error })),
        LogFormat::Auto | LogFormat::Text => format!("error: {error}"),
    };
    // If stderr is closed, the exit code still reports the failure.
    print(&line);
}

/// The format of [`note`], for the rest of the process.
static NOTE_FORMAT: OnceLock<LogFormat> = OnceLock::new();

pub(crate) fn set_note_format(format: LogFormat) {
    NOTE_FORMAT.get_or_init(|| format);
}

/// Prints the progress or the result of a subcommand, regardless of the log filter.
pub(crate) fn note(message: &str) {
    let line = match NOTE_FORMAT.get() {
        Some(LogFormat::Json) => {
            json_line("INFO", &json!({ "event": "enrolment", "message": message }))
        }
        _ => message.replace(char::is_control, " "),
    };
    print(&line);
}

/// Prints a line, and waits until it is written or stderr has stalled. Not for a running node.
fn print(line: &str) {
    STDERR.push(format!("{line}\n").as_bytes());
    STDERR.flush();
}

fn print_panic(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(|at| format!(" at {}:{}", at.file(), at.line()));
    let message = panic.payload_as_str().unwrap_or("no message");
    let message = format!("panicked{}: {message}", place.unwrap_or_default());
    let line = if is_json() {
        json_line("ERROR", &json!({ "event": "panic", "message": message }))
    } else {
        let trace =
            Some(Backtrace::capture()).filter(|it| it.status() == BacktraceStatus::Captured);
        let trace = trace.map(|it| format!("\nstack backtrace:\n{it}")).unwrap_or_default();
        format!("thread '{}' {message}{trace}", thread::current().name().unwrap_or("<unnamed>"))
    };
    STDERR.push(format!("{line}\n").as_bytes());
    // The process may abort next.
    STDERR.flush_briefly();
}

/// Formats the line that replaces `n` dropped ones, regardless of the log filter.
fn dropped_line(n: u64) -> String {
    let message = "log lines were dropped, because stderr did not accept them";
    if is_json() {
        return json_line(
            "WARN",
            &json!({ "message": message, "event": "log_dropped", "lines": n }),
        ) + "\n";
    }
    format!("{}  WARN id_node: {message} event=\"log_dropped\" lines={n}\n", timestamp())
}

fn is_json() -> bool {
    matches!(FORMAT.get().or(NOTE_FORMAT.get()), Some(LogFormat::Json))
}

/// Formats a line like the JSON logger's, independently of the logger's filter and state.
fn json_line(level: &str, fields: &Value) -> String {
    json!({ "timestamp": timestamp(), "level": level, "fields": fields, "target": "id_node" })
        .to_string()
}

fn timestamp() -> String {
    humantime::format_rfc3339_micros(SystemTime::now()).to_string()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const CHILD: &str = "ID_NODE_TEST_PANICS";

    /// Runs in a child process, because the logger and the panic hook are global.
    #[test]
    fn json_format_covers_panics_and_fatal_errors() {
        if std::env::var_os(CHILD).is_some() {
            Logger::install(LogFormat::Json, LogLevel::Warn);
            tracing::error!("an error");
            let panicked = std::thread::spawn(|| panic!("a \"panic\"\nof two lines")).join();
            assert!(panicked.is_err());
            return print_error(LogFormat::Json, &anyhow::anyhow!("the last").context("why"));
        }
        let test = "cli::logging::tests::json_format_covers_panics_and_fatal_errors";
        for (filter, n) in [("off", 2), ("warn", 3)] {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.args(["--exact", test, "--nocapture"]).env(CHILD, "1").env("RUST_LOG", filter);
            let output = child.output().unwrap();
            let stderr = String::from_utf8(output.stderr).unwrap();
            let lines: Vec<serde_json::Value> =
                stderr.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
            assert_eq!(lines.len(), n, "{stderr}");
            let last: Vec<_> = lines[n - 2..].iter().map(|line| &line["fields"]).collect();
            assert_eq!(last[0]["event"], "panic");
            assert!(last[0]["message"].as_str().unwrap().ends_with("a \"panic\"\nof two lines"));
            assert_eq!(last[1], &json!({ "event": "failed", "message": "why: the last" }));
            let keys = |line: &serde_json::Value| {
                line.as_object().unwrap().keys().cloned().collect::<Vec<_>>()
            };
            assert_eq!(keys(&lines[0]), keys(&lines[n - 1]), "all lines are of one form");
        }
    }
}
