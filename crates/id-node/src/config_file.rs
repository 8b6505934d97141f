//! The configuration file: a TOML table whose keys are named like the flags.
//!
//! Values are parsed individually here; [`Settings`](crate::settings::Settings) merges them with
//! flags and variables and validates the result.

/// The settings in a file. Absent keys are `None`.
pub use crate::settings::Options as ConfigFile;
pub use crate::settings::{
    file::{ConfigFileError, KeyLines, MAX_CONFIG_LEN},
    log::{LogFormat, LogLevel},
};
