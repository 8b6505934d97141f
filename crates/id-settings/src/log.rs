//! The values of the settings `log-format` and `log-level`.

use std::{fmt, str::FromStr};

/// The log format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Text, coloured on a terminal.
    #[default]
    Auto,
    /// Text without colours.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// The names accepted by `--log-format`.
    pub const NAMES: [&str; 3] = ["auto", "text", "json"];
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "auto" => Ok(Self::Auto),
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            other => Err(format!("invalid log format {other:?}: expected auto, text or json")),
        }
    }
}

impl fmt::Display for LogFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize])
    }
}

/// The log level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Problems that need an operator's attention, and joins and departures in a private network.
    #[default]
    Warn,
    /// Also all other changes of membership.
    Info,
    /// Also the reasons for them.
    Debug,
    /// Also the network stack's debug output.
    All,
}

impl LogLevel {
    /// The names accepted by `--log-level`, from least to most verbose.
    pub const NAMES: [&str; 4] = ["warn", "info", "debug", "all"];

    const ALL: [Self; 4] = [Self::Warn, Self::Info, Self::Debug, Self::All];

    /// Returns the level for `n` occurrences of `-v`.
    pub fn of_verbosity(n: u8) -> Self {
        Self::ALL[usize::from(n).min(Self::ALL.len() - 1)]
    }
}

impl FromStr for LogLevel {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let named = Self::ALL.into_iter().find(|level| level.to_string() == s);
        named.ok_or_else(|| format!("invalid log level {s:?}: expected warn, info, debug or all"))
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::NAMES[*self as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_round_trip() {
        for (n, name) in LogLevel::NAMES.into_iter().enumerate() {
            assert_eq!(name.parse(), Ok(LogLevel::of_verbosity(n as u8)));
            assert_eq!(LogLevel::of_verbosity(n as u8).to_string(), name);
        }
        assert_eq!(LogLevel::of_verbosity(9), LogLevel::All);
        for name in LogFormat::NAMES {
            assert_eq!(name.parse::<LogFormat>().unwrap().to_string(), name);
        }
    }
}
