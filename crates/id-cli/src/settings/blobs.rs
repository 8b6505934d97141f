//! Settings of the file store commands: node, key, sources and targets.

use std::{
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use id_client::id_proto::{BlobHash, BlobKey, BlobName, IfTaken, PeerRef, iroh_base::SecretKey};
use id_discovery::daemon::{data_dir::read_key, text};

use super::{AskSettings, PutSource, colon, named, network, relay, tilde};
use crate::{
    cli::{From, GetArgs, PutArgs, StoreArgs},
    exit::{CliError, Exit},
    local_node::LocalNode,
    relays::Relays,
};

/// The access that a command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Read,
    Write,
}

impl AskSettings {
    /// Returns the settings for a node's file store.
    pub(crate) fn file_store(
        node: Option<&PeerRef>,
        args: &StoreArgs,
        purpose: Purpose,
        local: &LocalNode,
    ) -> Result<Self> {
        let network = network(&args.network, local, node)?;
        let key = args.key.as_deref().map(given_key).transpose()?;
        let timeout = args.timeout;
        if let Some(node) = node {
            let relay = relay(&args.network, local, &network, [node])?;
            // Writing needs a stable key that the node can allow.
            let operators = || local.operator_key().ok()?;
            let key = key.or_else(|| operators().filter(|_| purpose == Purpose::Write));
            return Ok(Self { nodes: named(node, &relay.servers), key, relay, network, timeout });
        }
        let nodes = vec![local.required(&network)?];
        let key = match (key, purpose) {
            (Some(key), _) => Some(key),
            (None, Purpose::Write) => Some(operators(local)?),
            (None, Purpose::Read) => local.key(),
        };
        // The local node needs no relay.
        Ok(Self { nodes, key, relay: Relays::NONE, network, timeout })
    }
}

fn given_key(path: &Path) -> Result<SecretKey> {
    let read = read_key(path).context("--key")?;
    Ok(read.ok_or_else(|| CliError::usage(format!("--key: {} doesn't exist", path.display())))?)
}

fn operators(local: &LocalNode) -> Result<SecretKey, CliError> {
    let failed = |message: String| CliError { exit: Exit::Failure, message, hint: None };
    match local.operator_key() {
        Ok(Some(key)) => Ok(key),
        Ok(None) => Err(failed("this machine's node has no operator-key".to_owned())
            .with_hint("restart the node, which creates one")),
        Err(error) => Err(failed(error.to_string()).with_hint(
            "run this as the node's user, or pass a --key that the node allows to write",
        )),
    }
}

/// A file to put, and its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ToPut {
    pub(crate) path: PathBuf,
    pub(crate) name: BlobName,
}

/// Settings of `put`.
#[derive(Debug)]
pub(crate) struct PutSettings {
    pub(crate) sources: Vec<PutSource>,
    /// Whether `-r` was given.
    pub(crate) is_recursive: bool,
    pub(crate) if_taken: IfTaken,
    pub(crate) ask: AskSettings,
}

impl PutSettings {
    pub(crate) fn new(args: &PutArgs, local: &LocalNode) -> Result<Self> {
        let source = |text: &OsString| match args.recursive {
            true => PutSource::new(text),
            false => to_put(text, Path::exists).map(PutSource::File),
        };
        Ok(Self {
            sources: args.files.iter().map(source).collect::<Result<_, _>>()?,
            is_recursive: args.recursive,
            if_taken: if_taken(args.force),
            ask: AskSettings::file_store(args.to.as_deref(), &args.ask, Purpose::Write, local)?,
        })
    }
}

/// Converts `--force`.
pub(crate) fn if_taken(force: bool) -> IfTaken {
    if force { IfTaken::Replace } else { IfTaken::Refuse }
}

/// Parses `FILE[:NAME]`. An existing file whose name contains a colon takes precedence.
pub(super) fn to_put(text: &OsStr, is_there: impl Fn(&Path) -> bool) -> Result<ToPut, CliError> {
    let whole = &tilde::expand_source(Path::new(text));
    match path_and_name(text) {
        Some((path, name)) if !is_there(whole) => {
            let no_name = |error| CliError::usage(format!("invalid name `{name}`: {error}"));
            Ok(ToPut { path, name: BlobName::new(&name).map_err(no_name)? })
        }
        _ => Ok(ToPut { path: whole.to_owned(), name: own_name(whole)? }),
    }
}

/// Splits at the last colon, if both sides are non-empty. The path need not be UTF-8.
pub(super) fn path_and_name(text: &OsStr) -> Option<(PathBuf, String)> {
    let (path, name) = match text.to_str() {
        Some(text) => colon::split(text).map(|(path, name)| (path.into(), name.to_owned()))?,
        None => split_bytes(text)?,
    };
    (path != Path::new("") && !name.is_empty()).then(|| (tilde::expand_source(&path), name))
}

#[cfg(unix)]
fn split_bytes(text: &OsStr) -> Option<(PathBuf, String)> {
    use std::os::unix::ffi::OsStrExt;
    let bytes = text.as_bytes();
    let colon = bytes.iter().rposition(|byte| *byte == b':')?;
    let name = std::str::from_utf8(&bytes[colon + 1..]).ok()?;
    Some((OsStr::from_bytes(&bytes[..colon]).into(), name.to_owned()))
}

#[cfg(not(unix))]
fn split_bytes(_: &OsStr) -> Option<(PathBuf, String)> {
    None
}

pub(super) fn own_name(path: &Path) -> Result<BlobName, CliError> {
    let name = path.file_name().and_then(OsStr::to_str);
    let name = name.and_then(|name| BlobName::new(name).ok());
    let unnamed = || CliError::usage(format!("can't derive a blob name from {}", path.display()));
    name.ok_or_else(|| unnamed().with_hint("give a name: FILE:NAME"))
}

/// The destination of a blob.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Stdout,
    File(PathBuf),
}

/// The nodes to fetch a blob from.
#[derive(Debug)]
pub(crate) enum Sources {
    /// One node.
    BlobNode(AskSettings),
    /// This node, or any of its peers.
    Any(AskSettings),
}

impl Sources {
    pub(crate) fn new(from: Option<&From>, args: &StoreArgs, local: &LocalNode) -> Result<Self> {
        match from {
            Some(From::Any) => {
                let mut ask = AskSettings::file_store(None, args, Purpose::Read, local)?;
                // Its peers may be remote, and need relays.
                ask.relay = relay(&args.network, local, &ask.network, [])?;
                Ok(Self::Any(ask))
            }
            Some(From::Node(node)) => {
                AskSettings::file_store(Some(node), args, Purpose::Read, local).map(Self::BlobNode)
            }
            None => AskSettings::file_store(None, args, Purpose::Read, local).map(Self::BlobNode),
        }
    }
}

/// Settings of `get`.
#[derive(Debug)]
pub(crate) struct GetSettings {
    /// Candidate keys, the most likely first.
    pub(crate) keys: Vec<BlobKey>,
    pub(crate) target: Target,
    pub(crate) if_taken: IfTaken,
    pub(crate) sources: Sources,
}

impl GetSettings {
    pub(crate) fn new(args: &GetArgs, local: &LocalNode) -> Result<Self> {
        let (keys, target) = to_get(&args.blob, Path::is_dir)?;
        if let Target::File(path) = &target
            && path.exists()
            && !args.force
        {
            return Err(already_exists(path).into());
        }
        let sources = Sources::new(args.from.as_ref(), &args.ask, local)?;
        Ok(Self { keys, target, if_taken: if_taken(args.force), sources })
    }
}

/// Returns the error for an existing file without `--force`.
pub(crate) fn already_exists(path: &Path) -> CliError {
    CliError::usage(format!("{} already exists", path.display()))
        .with_hint("--force overwrites it; `NAME:PATH` writes elsewhere")
}

/// Returns the keys that `text` may denote, the most likely first. 64 hex digits may be a hash or a
/// name.
pub(crate) fn blob_keys(text: &str) -> Result<Vec<BlobKey>, CliError> {
    let no_name = |error| CliError::usage(format!("invalid name `{text}`: {error}"));
    let name = BlobName::new(text).map_err(no_name)?;
    let hash = text.parse::<BlobHash>().ok().map(BlobKey::Hash);
    Ok(hash.into_iter().chain(spellings(&name).into_iter().map(BlobKey::Name)).collect())
}

/// Returns `name`, followed by its other Unicode normalization forms.
pub(crate) fn spellings(name: &BlobName) -> Vec<BlobName> {
    let others = text::spellings(name.as_str());
    let others = others.iter().filter_map(|text| BlobName::new(text).ok());
    std::iter::once(name.clone()).chain(others.filter(|other| other != name)).collect()
}

fn to_get(text: &str, is_dir: impl Fn(&Path) -> bool) -> Result<(Vec<BlobKey>, Target), CliError> {
    let (blob, path) = colon::split(text).unwrap_or((text, ""));
    let keys = blob_keys(blob)?;
    let key = &keys[0];
    let target = match path {
        "-" => Target::Stdout,
        "" => Target::File(file_name(key)?.into()),
        path => match tilde::expand(path)? {
            dir if is_dir(&dir) => Target::File(dir.join(file_name(key)?)),
            path => Target::File(path),
        },
    };
    Ok((keys, target))
}

/// Derives the file name from the caller's key, never from a node's response.
fn file_name(key: &BlobKey) -> Result<String, CliError> {
    let name = key.to_string();
    match name.rsplit('/').next() {
        None | Some("" | "." | "..") => {
            Err(CliError::usage(format!("`{name}` is not a valid file name"))
                .with_hint("give a destination: NAME:PATH"))
        }
        Some(last) => Ok(last.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(text: &str, there: &[&str]) -> Result<(String, String), CliError> {
        let is_there = |path: &Path| there.iter().any(|it| Path::new(it) == path);
        let put = to_put(OsStr::new(text), is_there)?;
        Ok((put.path.display().to_string(), put.name.to_string()))
    }

    fn pair(a: &str, b: &str) -> (String, String) {
        (a.to_owned(), b.to_owned())
    }

    #[test]
    fn put_name_defaults_to_file_name() {
        assert_eq!(put("dir/a.pdf", &[]).unwrap(), pair("dir/a.pdf", "a.pdf"));
        assert_eq!(put("dir/a.pdf:b/c", &[]).unwrap(), pair("dir/a.pdf", "b/c"));
        assert_eq!(put("a:b", &["a:b"]).unwrap(), pair("a:b", "a:b"), "a file with a colon");
        assert_eq!(put("a:b:c", &["a:b"]).unwrap(), pair("a:b", "c"));
        assert!(put("..", &[]).unwrap_err().hint.is_some());
        assert!(put("a:b\u{7}", &[]).is_err());
    }

    #[cfg(unix)]
    #[test]
    fn non_utf8_file_needs_explicit_name() {
        use std::os::unix::ffi::OsStrExt;
        assert!(to_put(OsStr::from_bytes(b"b\xfcro.pdf"), |_| true).unwrap_err().hint.is_some());
        let put = to_put(OsStr::from_bytes(b"b\xfcro.pdf:buero.pdf"), |_| false).unwrap();
        assert_eq!(put.name.as_str(), "buero.pdf");
        assert_eq!(put.path.as_os_str().as_bytes(), b"b\xfcro.pdf");
    }

    #[test]
    fn get_target_defaults_to_blob_name() {
        let get = |text: &str| to_get(text, |path| path == Path::new("/tmp"));
        let file = |path: &str| Target::File(path.into());
        assert_eq!(get("a.pdf").unwrap().1, file("a.pdf"));
        assert_eq!(get("2026/a.pdf").unwrap().1, file("a.pdf"));
        assert_eq!(get("a.pdf:-").unwrap().1, Target::Stdout);
        assert_eq!(get("a.pdf:/tmp").unwrap().1, file("/tmp/a.pdf"));
        assert_eq!(get("a.pdf:b").unwrap().1, file("b"));
        let (keys, target) = get("a:b:").unwrap();
        assert_eq!((keys[0].to_string(), target), ("a:b".to_owned(), file("a:b")));
        for odd in ["a/..", ".", "a/", "", ":x"] {
            assert!(get(odd).is_err(), "{odd}");
        }
    }

    #[test]
    fn sixty_four_hex_digits_are_a_hash_or_a_name() {
        let hash = "ab".repeat(32);
        assert!(matches!(blob_keys(&hash).unwrap()[..], [BlobKey::Hash(_), BlobKey::Name(_)]));
        assert!(matches!(blob_keys(&hash[1..]).unwrap()[..], [BlobKey::Name(_)]));
        assert_eq!(blob_keys("b\u{fc}ro").unwrap().len(), 2, "its letters may be spelt otherwise");
        assert_eq!(to_get(&hash, |_| false).unwrap().1, Target::File(hash.into()));
    }
}
