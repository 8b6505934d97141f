//! The process's queue of log records.

use std::sync::Once;

use id_ffi::log as ffi;
use napi_derive::napi;

use crate::{call::Call, peer::epoch_millis};

/// The severity of a log record.
#[napi(string_enum = "lowercase")]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
}

/// A log record. See [`ffi::LogRecord`] for the fields.
#[napi(object, object_from_js = false)]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub struct LogRecord {
    pub level: LogLevel,
    pub target: String,
    pub message: String,
    pub event: Option<String>,
    pub time: f64,
}

impl From<ffi::LogRecord> for LogRecord {
    fn from(record: ffi::LogRecord) -> Self {
        let ffi::LogRecord { level, target, message, event, time } = record;
        let level = match level {
            ffi::LogLevel::Error => LogLevel::Error,
            ffi::LogLevel::Warn => LogLevel::Warn,
            ffi::LogLevel::Info => LogLevel::Info,
            ffi::LogLevel::Debug => LogLevel::Debug,
        };
        Self { level, target, message, event, time: epoch_millis(time) }
    }
}

/// Starts to queue records. Without `level`, keeps the level that any thread has set, or else
/// queues warnings and errors.
#[napi]
pub fn enable_logs(level: Option<LogLevel>) {
    static DEFAULT: Once = Once::new();
    DEFAULT.call_once(|| ffi::set_log_level(ffi::LogLevel::Warn));
    ffi::set_log_level(match level {
        Some(LogLevel::Error) => ffi::LogLevel::Error,
        Some(LogLevel::Warn) => ffi::LogLevel::Warn,
        Some(LogLevel::Info) => ffi::LogLevel::Info,
        Some(LogLevel::Debug) => ffi::LogLevel::Debug,
        None => return,
    });
}

/// Waits for the next record.
#[napi]
pub fn next_log() -> Call {
    Call::new(async { Ok(LogRecord::from(ffi::next_log().await)) })
}

/// Returns the next record if one is queued.
#[napi]
pub fn try_next_log() -> Option<LogRecord> {
    ffi::try_next_log().map(LogRecord::from)
}
