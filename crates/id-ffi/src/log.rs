//! A bounded queue of log records. The host language pulls from it, so that no network thread calls
//! into an interpreter or waits for one.

use std::{
    collections::VecDeque,
    fmt::{self, Write},
    sync::{
        Mutex, Once,
        atomic::{AtomicU8, Ordering},
    },
    time::SystemTime,
};

use tokio::sync::Notify;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
    span,
    subscriber::Interest,
};

use crate::{lock, process::Process};

/// Maximum number of queued records. Origin: a guess at the joins in one second of a large network.
const MAX_QUEUED: usize = 1024;
/// Maximum length of a message in bytes. Origin: ten times the longest warning.
const MAX_MESSAGE_LEN: usize = 2048;

/// The severity of a log record, from the highest to the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, uniffi::Enum)]
pub enum LogLevel {
    /// The node cannot do its job.
    Error,
    /// The node works, but probably needs attention.
    Warn,
    /// A change of peers or addresses.
    Info,
    /// A detail for troubleshooting.
    Debug,
}

/// A log record. It contains no secret or invitation.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct LogRecord {
    /// The severity.
    pub level: LogLevel,
    /// The Rust module that logged the record.
    pub target: String,
    /// The message and its fields as `key=value`, without control characters.
    pub message: String,
    /// The stable name of the event, such as `peer_added`, if it has one.
    pub event: Option<String>,
    /// The time at which the record was logged.
    pub time: SystemTime,
}

/// The lowest [`LogLevel`] that is queued.
static LEVEL: AtomicU8 = AtomicU8::new(LogLevel::Warn as u8);

/// Queues the records of `level` and above from now on. Nothing is queued before the first call.
///
/// Has no effect in a Rust program that has set a global `tracing` subscriber.
#[uniffi::export]
pub fn set_log_level(level: LogLevel) {
    static SUBSCRIBE: Once = Once::new();
    LEVEL.store(level as u8, Ordering::Relaxed);
    SUBSCRIBE.call_once(|| drop(tracing::subscriber::set_global_default(QueueSubscriber)));
}

/// Waits for the next log record. Cancel safe.
///
/// While 1,024 records are queued, further ones are dropped, and a warning counts them.
#[uniffi::export]
pub async fn next_log() -> LogRecord {
    loop {
        match try_next_log() {
            Some(record) => return record,
            None => wait_for_log().await,
        }
    }
}

/// Waits until a log record is queued, and leaves it there.
#[uniffi::export]
pub async fn wait_for_log() {
    let queue = &Process::current().logs;
    let pushed = queue.pushed.notified();
    if queue.is_empty() {
        pushed.await;
    }
}

/// Returns the next log record if one is queued.
#[uniffi::export]
pub fn try_next_log() -> Option<LogRecord> {
    Process::current().logs.pop()
}

/// The records that the host language has not pulled yet.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    backlog: Mutex<Backlog>,
    pushed: Notify,
}

#[derive(Debug, Default)]
struct Backlog {
    records: VecDeque<LogRecord>,
    n_dropped: u64,
}

impl LogQueue {
    fn push(&self, record: LogRecord) {
        let mut backlog = lock(&self.backlog);
        match backlog.records.len() {
            ..MAX_QUEUED => backlog.records.push_back(record),
            _ => backlog.n_dropped += 1,
        }
        drop(backlog);
        self.pushed.notify_waiters();
    }

    fn is_empty(&self) -> bool {
        let backlog = lock(&self.backlog);
        backlog.records.is_empty() && backlog.n_dropped == 0
    }

    fn pop(&self) -> Option<LogRecord> {
        let mut backlog = lock(&self.backlog);
        backlog.records.pop_front().or_else(|| {
            let n_dropped = std::mem::take(&mut backlog.n_dropped);
            (n_dropped > 0).then(|| LogRecord {
                level: LogLevel::Warn,
                target: module_path!().to_owned(),
                message: format!("dropped {n_dropped} log records that were not read in time"),
                event: Some("logs_dropped".to_owned()),
                time: SystemTime::now(),
            })
        })
    }
}

/// A subscriber that ignores spans. The registry of `tracing-subscriber` has global locks, which a
/// forked child could inherit while they are held.
struct QueueSubscriber;

/// Returns the level of a call site, or `None` if it is never queued.
fn level_of(metadata: &Metadata<'_>) -> Option<LogLevel> {
    let level = match *metadata.level() {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG => LogLevel::Debug,
        _ => return None,
    };
    // iroh warns of every departing peer, and its debug records may contain credentials. mainline
    // repeats errors that the rendezvous reports once, and a relay's orderly close is an error.
    let is_in = |prefixes: &[&str]| prefixes.iter().any(|it| metadata.target().starts_with(it));
    let is_wanted = is_in(&["id_"])
        || level == LogLevel::Error && !is_in(&["mainline", "iroh::socket::transports::relay"]);
    (metadata.is_event() && is_wanted).then_some(level)
}

impl Subscriber for QueueSubscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        level_of(metadata).map_or(Interest::never(), |_| Interest::sometimes())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::DEBUG)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        level_of(metadata).is_some_and(|level| level as u8 <= LEVEL.load(Ordering::Relaxed))
    }

    fn event(&self, event: &Event<'_>) {
        let Some(level) = level_of(event.metadata()) else { return };
        let mut fields = Fields::default();
        event.record(&mut fields);
        Process::current().logs.push(LogRecord {
            level,
            target: event.metadata().target().to_owned(),
            message: printable(&(fields.message + &fields.others)),
            event: fields.event,
            time: SystemTime::now(),
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// The formatted fields of an event.
#[derive(Default)]
struct Fields {
    message: String,
    others: String,
    event: Option<String>,
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "event" => self.event = Some(value.to_owned()),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.others, " {name}={value:?}"),
        };
    }
}

/// Truncates `text` and replaces its control characters, since errors may quote a peer.
fn printable(text: &str) -> String {
    let text = &text[..text.floor_char_boundary(MAX_MESSAGE_LEN)];
    text.replace(char::is_control, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use tracing::{debug, error, info, warn};

    use super::*;

    // One test, because the subscriber and the queue are global.
    #[test]
    fn records_are_filtered_formatted_and_bounded() {
        set_log_level(LogLevel::Info);
        debug!("below the level");
        warn!(target: "iroh::socket", "a dependency's warning");
        error!(target: "mainline::rpc", "a repeated error");
        info!(event = "peer_added", reason = %"a\nb", n = 2, "peer added");
        let record = try_next_log().unwrap();
        assert_eq!(record.message, "peer added reason=a\u{fffd}b n=2");
        assert_eq!((record.level, record.event.as_deref()), (LogLevel::Info, Some("peer_added")));
        assert_eq!(try_next_log(), None);

        (0..MAX_QUEUED + 3).for_each(|_| warn!("{}", "ä".repeat(MAX_MESSAGE_LEN)));
        let records: Vec<_> = std::iter::from_fn(try_next_log).collect();
        assert_eq!(records.len(), MAX_QUEUED + 1);
        assert_eq!(records[0].message.len(), MAX_MESSAGE_LEN);
        assert!(records[MAX_QUEUED].message.starts_with("dropped 3 "));
    }
}
