//! The parser of configuration files.

use std::{collections::BTreeMap, fmt, io, ops::Range, path::Path};

use id_discovery::daemon::text;

use super::{
    kinds::InvalidValue,
    service_list::ServiceList,
    table::{Options, Setting},
};

/// Maximum size of a configuration file, in bytes. Origin: fits 1,000 listed peers with long
/// comments, and keeps the parser below 128 MiB for any input.
pub const MAX_CONFIG_LEN: usize = 128 * 1024;

/// The start of every file of saved settings.
pub(super) const SAVED_MARK: &str = "# Saved by `id-node init`";

/// The 1-based line number of each key in a file. Nested keys are dotted: `tag.role`.
pub(super) type KeyLines = BTreeMap<String, usize>;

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

impl Options {
    /// Parses the text of a file.
    ///
    /// # Errors
    ///
    /// Fails if the text is invalid or exceeds [`MAX_CONFIG_LEN`].
    pub fn parse(text: &str) -> Result<Self, ConfigFileError> {
        parse(text).map(|it| it.layer)
    }
}

/// The content of a file.
#[derive(Debug, Clone, Default)]
pub(super) struct Document {
    pub(super) layer: Options,
    pub(super) lines: KeyLines,
    /// The keys that are not settings.
    pub(super) unknown: Vec<String>,
    /// Whether `id-node` has written the text as saved settings.
    pub(super) is_saved: bool,
}

impl Document {
    /// Marks the content as saved settings, in which each service has a text of its own.
    pub(super) fn into_saved(mut self) -> Self {
        self.layer.service = self.layer.service.map(ServiceList::into_saved);
        Self { is_saved: true, ..self }
    }
}

pub(super) fn read(path: &Path) -> Result<Document, ConfigFileError> {
    parse(&text::read(path, MAX_CONFIG_LEN as u64)?.ok_or(ConfigFileError::TooLong)?)
}

pub(super) fn parse(text: &str) -> Result<Document, ConfigFileError> {
    let document = parse_known(text)?;
    let first = document.unknown.iter().map(|key| (document.lines[key], key)).min();
    let Some((line, key)) = first else { return Ok(document) };
    let message = format!("unknown field `{}`: {}", key.escape_debug(), Setting::suggest(key));
    Err(ConfigFileError::Wrong { line, key: None, message })
}

/// Like [`parse`], but only lists unknown keys.
pub(super) fn parse_known(text: &str) -> Result<Document, ConfigFileError> {
    if text.len() > MAX_CONFIG_LEN {
        return Err(ConfigFileError::TooLong);
    }
    let table = toml::de::DeTable::parse(text).map_err(|error| wrong(text, error.into(), 0))?;
    let mut document = Document { lines: key_lines(text, table.get_ref()), ..Document::default() };
    for (key, value) in table.into_inner() {
        let (key, at) = (key.into_inner(), value.span().start);
        match Setting::named(&key) {
            Some(it) if (it.is_set)(&document.layer) => {
                let message =
                    format!("`{}` is the former name of `{}`: keep one", it.key, it.name());
                return Err(ConfigFileError::Wrong { line: line_at(text, at), key: None, message });
            }
            Some(it) => {
                (it.read_toml)(&mut document.layer, value).map_err(|it| wrong(text, it, at))?
            }
            None => document.unknown.push(key.into_owned()),
        }
    }
    Ok(if text.starts_with(SAVED_MARK) { document.into_saved() } else { document })
}

/// Locates an error, at `otherwise` if it has no offset of its own.
fn wrong(text: &str, error: InvalidValue, otherwise: usize) -> ConfigFileError {
    let at = error.at.unwrap_or(otherwise);
    let is_no_break = text.get(at..).is_some_and(text::begins_with_no_break);
    let message = if is_no_break { text::NO_BREAK_SPACE.to_owned() } else { error.message };
    ConfigFileError::Wrong { line: line_at(text, at), key: key_at(text, at), message }
}

fn line_at(text: &str, at: usize) -> usize {
    1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count()
}

fn key_lines(text: &str, table: &toml::de::DeTable<'_>) -> KeyLines {
    let ends: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line = |at: usize| 1 + ends.partition_point(|end| *end < at);
    all_keys(table).into_iter().map(|(key, name, _)| (name, line(key.start))).collect()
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
        Options::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn array_equals_comma_separated_string() {
        let list = Options::parse("bootstrap = [\"a\", \"b\"]").unwrap();
        let text = Options::parse("bootstrap = \"a,b\"").unwrap();
        assert_eq!(list.bootstrap, text.bootstrap);
        assert_eq!(list.bootstrap.as_deref(), Some("a,b"));
    }

    #[test]
    fn keys_map_to_their_lines() {
        let document = parse(
            "# a\nname = \"n\"\n\ndeny = [\n  \"x\",\n]\ntopic = \"t\"\n[tag]\nrole = \"db\"\n",
        );
        let lines = document.unwrap().lines;
        let expected = [("deny", 4), ("name", 2), ("tag", 8), ("tag.role", 9), ("topic", 7)];
        assert_eq!(lines, expected.map(|(key, line)| (key.to_owned(), line)).into());
    }

    #[test]
    fn errors_name_line_and_key() {
        let expected = "line 3: unknown field `nmae`: did you mean `name`?";
        assert_eq!(error("name = \"n\"\n\nnmae = 1"), expected);
        assert!(error("[service]\nssh = 22").contains("service = [\"ssh=22\""));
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
        let config = Options::parse("topic-secret = \"8675309\"").unwrap();
        assert!(!format!("{config:?}").contains("8675309"));
    }

    #[test]
    fn oversized_file_is_rejected() {
        let longest = "#".repeat(MAX_CONFIG_LEN);
        assert!(Options::parse(&longest).is_ok());
        let error = Options::parse(&(longest + "#")).unwrap_err();
        assert!(matches!(error, ConfigFileError::TooLong));
    }
}
