//! The configuration file: a TOML table whose keys are named like the flags.
//!
//! Values are parsed individually here; [`Settings`](crate::settings::Settings) merges them with
//! flags and variables and validates the result.

use std::{collections::BTreeMap, fmt, io, ops::Range, path::Path, str::FromStr};

use serde::Deserialize;

/// The settings in a file. Absent keys are `None`.
pub use crate::settings::Options as ConfigFile;
use crate::{settings::Added, text};

/// Maximum size of a configuration file, in bytes. Origin: fits 1,000 listed peers with long
/// comments, and keeps the parser below 128 MiB for any input.
pub const MAX_CONFIG_LEN: usize = 128 * 1024;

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
    /// Problems that need an operator's attention.
    #[default]
    Warn,
    /// Also membership changes.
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

/// The 1-based line number of each key in a file. Nested keys are dotted: `tag.role`.
pub type KeyLines = BTreeMap<String, usize>;

/// An error in a configuration file. None of the file's settings is applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigFileError {
    /// The file is unreadable or not valid text.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file exceeds [`MAX_CONFIG_LEN`] and was not parsed.
    #[error("file too long: more than {MAX_CONFIG_LEN} bytes")]
    TooLong,
    /// Invalid TOML, an unknown key or an invalid value. The line is not quoted, because it may
    /// contain the secret.
    #[error("line {line}: {}{message}", Key(.key))]
    Wrong {
        /// The 1-based line number.
        line: usize,
        /// The key, if the error is in its value.
        key: Option<String>,
        /// A description of the error.
        message: String,
    },
}

struct Key<'a>(&'a Option<String>);

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |key| write!(f, "{key}: "))
    }
}

impl ConfigFile {
    /// Reads and parses a file.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable, too long or invalid.
    pub fn read(path: &Path) -> Result<Self, ConfigFileError> {
        Self::read_with_lines(path).map(|(file, _)| file)
    }

    /// Reads and parses a file, and also returns the line of each key.
    ///
    /// # Errors
    ///
    /// See [`ConfigFile::read`].
    pub fn read_with_lines(path: &Path) -> Result<(Self, KeyLines), ConfigFileError> {
        Self::read_all(path).map(|(file, _, lines)| (file, lines))
    }

    /// Parses the text of a file.
    ///
    /// # Errors
    ///
    /// Fails if the text is invalid or exceeds [`MAX_CONFIG_LEN`].
    pub fn parse(text: &str) -> Result<Self, ConfigFileError> {
        Self::parse_all(text).map(|(file, _)| file)
    }

    /// Parses the text of a file, including the [`Added`] options.
    fn parse_all(text: &str) -> Result<(Self, Added), ConfigFileError> {
        if text.len() > MAX_CONFIG_LEN {
            return Err(ConfigFileError::TooLong);
        }
        let parse = || {
            let mut table = toml::de::DeTable::parse(text)?;
            let added = Added::take_from(table.get_mut())?;
            Ok((Self::deserialize(toml::de::Deserializer::from(table))?, added))
        };
        parse().map_err(|error| wrong(text, &error))
    }

    /// Returns all options in a file, and the line of each key.
    pub(crate) fn read_all(path: &Path) -> Result<(Self, Added, KeyLines), ConfigFileError> {
        let text = text::read(path, MAX_CONFIG_LEN as u64)?.ok_or(ConfigFileError::TooLong)?;
        let (file, added) = Self::parse_all(&text)?;
        Ok((file, added, key_lines(&text)))
    }
}

fn wrong(text: &str, error: &toml::de::Error) -> ConfigFileError {
    let at = error.span().map_or(0, |span| span.start);
    let is_no_break = text.get(at..).is_some_and(text::begins_with_no_break);
    let message = if is_no_break { text::NO_BREAK_SPACE } else { error.message() };
    ConfigFileError::Wrong {
        line: line_at(text, at),
        key: key_at(text, at),
        message: message.to_owned(),
    }
}

fn line_at(text: &str, at: usize) -> usize {
    1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count()
}

fn key_lines(text: &str) -> KeyLines {
    let Ok(table) = toml::de::DeTable::parse(text) else {
        return KeyLines::new();
    };
    let keys = all_keys(table.get_ref());
    keys.into_iter().map(|(key, name, _)| (name, line_at(text, key.start))).collect()
}

/// Returns the innermost key whose value spans the byte offset `at`.
fn key_at(text: &str, at: usize) -> Option<String> {
    let table = toml::de::DeTable::parse(text).ok()?;
    let keys = all_keys(table.get_ref()).into_iter();
    keys.rev().find_map(|(_, name, value)| value.contains(&at).then_some(name))
}

/// Returns the span, dotted name and value span of every key. Nested keys follow their table.
fn all_keys(table: &toml::de::DeTable<'_>) -> Vec<(Range<usize>, String, Range<usize>)> {
    let of_key = |(key, value): (&toml::Spanned<_>, &toml::Spanned<toml::de::DeValue<'_>>)| {
        let name: &toml::de::DeString<'_> = key.get_ref();
        let inner = value.get_ref().as_table().map(all_keys).unwrap_or_default();
        let inner =
            inner.into_iter().map(|(key, inner, value)| (key, format!("{name}.{inner}"), value));
        std::iter::once((key.span(), name.to_string(), value.span()))
            .chain(inner)
            .collect::<Vec<_>>()
    };
    table.iter().flat_map(of_key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        ConfigFile::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn array_equals_comma_separated_string() {
        let list = ConfigFile::parse("bootstrap = [\"a\", \"b\"]").unwrap();
        let text = ConfigFile::parse("bootstrap = \"a,b\"").unwrap();
        assert_eq!(list.bootstrap, text.bootstrap);
        assert_eq!(list.bootstrap.as_deref(), Some("a,b"));
    }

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

    #[test]
    fn keys_map_to_their_lines() {
        let lines = key_lines(
            "# a\nname = \"n\"\n\ndeny = [\n  \"x\",\n]\ntopic = \"t\"\n[tag]\nrole = \"db\"\n",
        );
        let expected = [("deny", 4), ("name", 2), ("tag", 8), ("tag.role", 9), ("topic", 7)];
        assert_eq!(lines, expected.map(|(key, line)| (key.to_owned(), line)).into());
    }

    #[test]
    fn errors_name_line_and_key() {
        assert!(error("name = \"n\"\n\nnmae = 1").starts_with("line 3: unknown field `nmae`"));
        let expected = "line 2: announce-addrs: invalid address policy \"most\": expected auto, all, relay or none";
        assert_eq!(error("name = \"n\"\nannounce-addrs = \"most\""), expected);
        assert!(error("[tag]\nrole = \"db\"\nport = [1]").starts_with("line 3: tag.port: "));
        assert!(error("bind = \"nowhere\"").starts_with("line 1: bind: "), "{}", error("bind = 1"));
        assert!(error("log-format = \"xml\"").contains("log-format: invalid log format"));
        assert!(
            error("name = \"n\"\ntopic =\u{a0}\"t\"").starts_with("line 2: contains a no-break")
        );
    }

    #[test]
    fn neither_error_nor_debug_shows_the_secret() {
        for wrong in ["topic-secret = 8675309", "topic-secret = [\"8675309\"]"] {
            assert_eq!(error(wrong), "line 1: topic-secret: expected a string");
        }
        let config = ConfigFile::parse("topic-secret = \"8675309\"").unwrap();
        assert!(!format!("{config:?}").contains("8675309"));
    }

    #[test]
    fn oversized_file_is_rejected() {
        let longest = "#".repeat(MAX_CONFIG_LEN);
        assert!(ConfigFile::parse(&longest).is_ok());
        let error = ConfigFile::parse(&(longest + "#")).unwrap_err();
        assert!(matches!(error, ConfigFileError::TooLong));
    }
}
