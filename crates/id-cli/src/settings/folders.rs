//! Settings of `put -r`, `get -r` and `rm -r`.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

use anyhow::Result;
use id_client::id_proto::{BlobName, IfTaken};

use super::{
    AskSettings,
    blobs::{Purpose, ToPut, if_taken, own_name, path_and_name, spellings, to_put},
    colon, tilde,
};
use crate::{
    cli::{From, GetArgs},
    exit::CliError,
    local_node::LocalNode,
};

/// An argument of `put`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PutSource {
    File(ToPut),
    /// All files below.
    Folder {
        path: PathBuf,
        /// The prefix of the names: empty, or ending in `/`.
        prefix: String,
    },
}

impl PutSource {
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::File(ToPut { path, .. }) | Self::Folder { path, .. } => path,
        }
    }

    pub(super) fn new(text: &OsStr) -> Result<Self, CliError> {
        match folder(text, Path::is_dir)? {
            Some(folder) => Ok(folder),
            None => to_put(text, Path::exists).map(Self::File),
        }
    }
}

/// Parses `FOLDER[:NAME]`, if it names a folder. An existing folder whose name contains a colon
/// takes precedence.
fn folder(text: &OsStr, is_dir: impl Fn(&Path) -> bool) -> Result<Option<PutSource>, CliError> {
    let whole = &tilde::expand_source(Path::new(text));
    if is_dir(whole) {
        let prefix = match whole.file_name() {
            Some(_) => format!("{}/", own_name(whole)?),
            // `.`, `..` and `/` have no name to use as a prefix.
            None => String::new(),
        };
        return Ok(Some(PutSource::Folder { path: whole.to_owned(), prefix }));
    }
    match path_and_name(text) {
        Some((path, name)) if is_dir(&path) => {
            Ok(Some(PutSource::Folder { path, prefix: prefix(&name)? }))
        }
        _ => Ok(None),
    }
}

/// Returns the prefix of names below `folder`, which is empty for `.`.
fn prefix(folder: &str) -> Result<String, CliError> {
    match folder.trim_end_matches('/') {
        "" | "." => Ok(String::new()),
        name => {
            let no_name = |error| CliError::usage(format!("invalid name `{name}/`: {error}"));
            BlobName::new(&format!("{name}/")).map(|name| name.to_string()).map_err(no_name)
        }
    }
}

/// Settings of `get -r`.
#[derive(Debug)]
pub(crate) struct GetFolderSettings {
    /// The prefix in each Unicode normalization form: empty, or ending in `/`.
    pub(crate) prefixes: Vec<String>,
    /// The target folder.
    pub(crate) target: PathBuf,
    pub(crate) if_taken: IfTaken,
    pub(crate) ask: AskSettings,
}

impl GetFolderSettings {
    pub(crate) fn new(args: &GetArgs, local: &LocalNode) -> Result<Self> {
        let (prefixes, target) = folder_to_get(&args.blob)?;
        let node = match &args.from {
            None => None,
            Some(From::Node(node)) => Some(&**node),
            Some(From::Any) => {
                return Err(CliError::usage(
                    "-r needs a single source node, because names differ between nodes",
                )
                .with_hint("give --from NODE; `id-cli peers -v` shows each peer's blob count")
                .into());
            }
        };
        let ask = AskSettings::file_store(node, &args.ask, Purpose::Read, local)?;
        Ok(Self { prefixes, target, if_taken: if_taken(args.force), ask })
    }
}

fn folder_to_get(text: &str) -> Result<(Vec<String>, PathBuf), CliError> {
    let (folder, path) = colon::split(text).unwrap_or((text, ""));
    let prefix = prefix(folder)?;
    let last = prefix.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let target = match (path, last) {
        ("-", _) => return Err(CliError::usage("a folder can't be written to stdout")),
        ("", "") => PathBuf::from("."),
        ("", "..") => {
            return Err(CliError::usage(format!("`{folder}` is not a valid folder name"))
                .with_hint("give a destination: NAME:PATH"));
        }
        ("", last) => PathBuf::from(last),
        (path, _) => tilde::expand(path)?,
    };
    Ok((prefix_spellings(&prefix), target))
}

/// Returns the prefixes of the names below `folder`. Only `.` itself stands for all names, so that
/// `"$unset/"` and `"./$unset"` in a script don't.
pub(crate) fn prefixes_to_remove(folder: &BlobName) -> Vec<String> {
    match folder.as_str() {
        "." => vec![String::new()],
        // No name is below a folder whose name has the maximum length.
        name => BlobName::new(&format!("{}/", name.trim_end_matches('/')))
            .map_or_else(|_| Vec::new(), |prefix| prefix_spellings(prefix.as_str())),
    }
}

fn prefix_spellings(prefix: &str) -> Vec<String> {
    match BlobName::new(prefix) {
        Ok(name) => spellings(&name).iter().map(ToString::to_string).collect(),
        // The prefix is empty.
        Err(_) => vec![String::new()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_defaults_to_folder_name() {
        let there = ["photos", "a/photos/", ".", "..", "a:b"];
        let is_dir = |path: &Path| there.iter().any(|it| Path::new(it) == path);
        let prefix = |text: &str| match folder(OsStr::new(text), is_dir).unwrap() {
            Some(PutSource::Folder { prefix, .. }) => Some(prefix),
            _ => None,
        };
        for (text, expected) in [
            ("photos", "photos/"),
            ("a/photos/", "photos/"),
            (".", ""),
            ("..", ""),
            ("a:b", "a:b/"),
            ("photos:2026/photos", "2026/photos/"),
            ("photos:2026/", "2026/"),
            ("photos:.", ""),
            (".:backup", "backup/"),
        ] {
            assert_eq!(prefix(text).as_deref(), Some(expected), "{text}");
        }
        assert_eq!(prefix("file:name"), None);
        assert!(folder(OsStr::new("photos:a\u{7}"), is_dir).is_err());
    }

    #[test]
    fn only_a_dot_removes_everything() {
        let prefixes = |text: &str| prefixes_to_remove(&BlobName::new(text).unwrap());
        for (text, expected) in [(".", ""), ("/", "/"), ("./", "./"), ("a", "a/"), ("a//", "a/")] {
            assert_eq!(prefixes(text), [expected], "{text}");
        }
        assert_eq!(prefixes(&"a".repeat(255)), [""; 0]);
    }

    #[test]
    fn target_defaults_to_folder_name() {
        let get = |text: &str| folder_to_get(text).unwrap();
        let pair = |prefix: &str, path: &str| (vec![prefix.to_owned()], PathBuf::from(path));
        assert_eq!(get("photos"), pair("photos/", "photos"));
        assert_eq!(get("2026/photos/"), pair("2026/photos/", "photos"));
        assert_eq!(get("photos:/tmp/x"), pair("photos/", "/tmp/x"));
        assert_eq!(get("."), pair("", "."));
        assert_eq!(get(".:all"), pair("", "all"));
        assert_eq!(get("b\u{fc}ro").0.len(), 2, "its letters may be spelt otherwise");
        assert!(folder_to_get("photos:-").is_err() && folder_to_get("a/..").is_err());
    }
}
