//! The streaming output of the file store commands: lines of text, or one JSON document.

use std::{
    fmt::Display,
    io::{self, BufWriter, IsTerminal, Write},
    time::SystemTime,
};

use id_client::id_proto::{BlobHash, NameChange, NamedBlob};
use id_render::{Tool, model::generated_at, sanitize};
use indicatif::HumanBytes;
use serde::Serialize;

use crate::output::TOOL;

/// The version of the document described by `docs/blobs.schema.json`.
const FORMAT_VERSION: &str = "1.0";

/// The output record of one blob.
pub(crate) trait Item: Serialize {
    /// Returns the sanitized line for scripts.
    fn line(&self) -> String;

    /// Returns the line for terminals.
    fn line_for_people(&self) -> String {
        self.line()
    }
}

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Json,
    /// A line each, for programs.
    Lines,
    /// A line each, for people.
    People,
}

impl Form {
    /// Chooses the format for stdout.
    pub(crate) fn of_stdout(json: bool) -> Self {
        match json {
            true => Self::Json,
            false if io::stdout().is_terminal() => Self::People,
            false => Self::Lines,
        }
    }
}

/// A name and its blob.
#[derive(Debug, Serialize)]
pub(crate) struct Named {
    name: String,
    hash: String,
    size: u64,
}

/// The result of a name change.
#[derive(Debug, Serialize)]
pub(crate) struct Changed {
    name: String,
    hash: String,
    size: u64,
    /// The number of names that now refer to the blob.
    n_names: u64,
    /// The hash that the name referred to before.
    replaced: Option<String>,
    /// The number of bytes uploaded; `None` except for `put`.
    sent_bytes: Option<u64>,
}

/// A blob that was fetched.
#[derive(Debug, Serialize)]
pub(crate) struct Fetched {
    pub(crate) name: String,
    pub(crate) hash: String,
    pub(crate) size: u64,
    /// The path of the written file.
    pub(crate) path: String,
    /// The node that sent it.
    pub(crate) node_id: String,
    /// The number of bytes downloaded.
    pub(crate) fetched_bytes: u64,
}

impl From<&NamedBlob> for Named {
    fn from(blob: &NamedBlob) -> Self {
        let (name, hash) = (blob.name.to_string(), blob.hash.to_string());
        Self { name, hash, size: blob.size }
    }
}

impl Changed {
    pub(crate) fn new(name: impl Display, change: &NameChange, sent_bytes: Option<u64>) -> Self {
        Self {
            name: name.to_string(),
            hash: change.hash.to_string(),
            size: change.size,
            n_names: change.n_names,
            replaced: change.replaced.as_ref().map(BlobHash::to_string),
            sent_bytes,
        }
    }
}

impl Item for Named {
    fn line(&self) -> String {
        line(&self.hash, self.size, &self.name)
    }

    fn line_for_people(&self) -> String {
        let size = HumanBytes(self.size).to_string();
        format!("{size:>11}  {}", sanitize::text(&self.name))
    }
}

impl Item for Changed {
    fn line(&self) -> String {
        line(&self.hash, self.size, &self.name)
    }
}

impl Item for Fetched {
    fn line(&self) -> String {
        line(&self.hash, self.size, &self.path)
    }
}

/// Formats a line. The name is last, because it may contain spaces.
fn line(hash: &str, size: u64, name: &str) -> String {
    format!("{hash} {size:>12} {}", sanitize::text(name))
}

/// A streaming printer of blobs.
#[derive(Debug)]
pub(crate) struct Listing<W: Write> {
    out: BufWriter<W>,
    form: Form,
    n_items: u64,
}

#[derive(Serialize)]
struct Header {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
}

#[derive(Serialize)]
struct Footer<'a> {
    /// Whether the list is complete.
    complete: bool,
    error: Option<&'a str>,
}

impl<W: Write> Listing<W> {
    /// Prints the JSON header, if any.
    pub(crate) fn start(out: W, form: Form, now: SystemTime) -> io::Result<Self> {
        let mut listing = Self { out: BufWriter::new(out), form, n_items: 0 };
        if form == Form::Json {
            let header = Header {
                format_version: FORMAT_VERSION,
                generated_at: generated_at(now),
                tool: TOOL,
            };
            let header = encode(&header)?;
            let open = header.strip_suffix('}').unwrap_or(&header);
            write!(listing.out, "{open},\"blobs\":[")?;
        }
        Ok(listing)
    }

    /// Prints one blob.
    pub(crate) fn item(&mut self, item: &impl Item) -> io::Result<()> {
        self.n_items += 1;
        match self.form {
            Form::Lines => writeln!(self.out, "{}", item.line()),
            Form::People => writeln!(self.out, "{}", item.line_for_people()),
            Form::Json => {
                let separator = if self.n_items == 1 { "" } else { "," };
                write!(self.out, "{separator}\n{}", encode(item)?)
            }
        }
    }

    /// Flushes the output.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Prints the JSON footer, if any, with the error that ended the list early.
    pub(crate) fn end(mut self, error: Option<&str>) -> io::Result<()> {
        if self.form == Form::Json {
            let footer = encode(&Footer { complete: error.is_none(), error })?;
            writeln!(self.out, "\n],{}", footer.strip_prefix('{').unwrap_or(&footer))?;
        }
        self.out.flush()
    }
}

fn encode(value: &impl Serialize) -> io::Result<String> {
    Ok(sanitize::json(&serde_json::to_string(value)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Named {
        Named { name: name.to_owned(), hash: "ab".repeat(32), size: 7 }
    }

    fn printed(form: Form, names: &[&str], error: Option<&str>) -> String {
        let mut out = Vec::new();
        let mut listing = Listing::start(&mut out, form, SystemTime::UNIX_EPOCH).unwrap();
        names.iter().for_each(|name| listing.item(&named(name)).unwrap());
        listing.end(error).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn text_has_one_sanitized_line_per_blob() {
        for (form, start) in [
            (Form::Lines, format!("{}            7 a b\n", "ab".repeat(32))),
            (Form::People, "        7 B  a b\n".to_owned()),
        ] {
            let lines = printed(form, &["a b", "\u{202e}evil"], None);
            assert_eq!(lines.lines().count(), 2);
            assert!(lines.starts_with(&start), "{lines}");
            assert!(!lines.contains('\u{202e}'));
        }
    }

    #[test]
    fn json_is_valid_for_any_length_or_error() {
        for (names, error) in [(&[][..], None), (&["a"], None), (&["a", "b\""], Some("lost"))] {
            let document: serde_json::Value =
                serde_json::from_str(&printed(Form::Json, names, error)).unwrap();
            let listed: Vec<_> = document["blobs"].as_array().unwrap().iter().collect();
            assert_eq!(listed.len(), names.len());
            assert!(listed.iter().zip(names).all(|(it, name)| it["name"] == **name));
            assert_eq!(document["complete"], error.is_none());
            assert_eq!(document["error"].as_str(), error);
        }
    }
}
