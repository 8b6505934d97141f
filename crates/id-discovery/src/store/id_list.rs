//! Parser of the node id lists in flags and files.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
};

use id_proto::iroh_base::PublicKey;

use super::text;

/// Maximum number of nodes in a list. Origin: the capacity of the peer table.
pub const MAX_LISTED: usize = 65_536;
/// Maximum length of a list file, in bytes. Origin: [`MAX_LISTED`] ids, each with a comment of 60
/// bytes.
pub const MAX_LIST_LEN: u64 = 8 * 1024 * 1024;

/// Maximum number of characters that an error quotes. Origin: an id has 64.
const MAX_QUOTED: usize = 80;

/// An error from reading a list of node ids.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// A line of a file is not a valid node id.
    #[error("line {line}: invalid node id {found:?}: expected 64 hex digits")]
    BadLine {
        /// The line number, starting at 1.
        line: usize,
        /// The line's content, truncated if long.
        found: String,
    },
    /// An item of a comma-separated list is not a valid node id.
    #[error("invalid node id {found:?}: expected 64 hex digits")]
    BadItem {
        /// The item, truncated if long.
        found: String,
    },
    /// The list has more than [`MAX_LISTED`] nodes.
    #[error("too many node ids: the limit is {MAX_LISTED}")]
    TooMany,
    /// The file is longer than [`MAX_LIST_LEN`].
    #[error("file too large: the limit is {MAX_LIST_LEN} bytes")]
    TooLong,
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads a file of node ids, in the format of [`parse_list`].
///
/// # Errors
///
/// Fails if the file is unreadable or invalid. The error does not contain the path.
pub fn read_list(path: &Path) -> Result<BTreeSet<PublicKey>, ListError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_LIST_LEN + 1).read_to_end(&mut bytes)?;
    parse_list(&bytes)
}

/// Parses node ids, one per line. `#` starts a comment, also after an id. Empty lines and
/// duplicates are ignored.
///
/// # Errors
///
/// Fails at the first invalid line, or if the list exceeds a limit.
pub fn parse_list(bytes: &[u8]) -> Result<BTreeSet<PublicKey>, ListError> {
    if bytes.len() as u64 > MAX_LIST_LEN {
        return Err(ListError::TooLong);
    }
    // Ids are ASCII, so comments may be in any encoding.
    let text = text::with_line_feeds(&text::decode_lossy(bytes));
    let mut ids = BTreeSet::new();
    for (number, line) in text.lines().enumerate() {
        let item = line.split('#').next().unwrap_or_default().trim();
        if item.is_empty() {
            continue;
        }
        let id = item.parse();
        let id = id.map_err(|_| ListError::BadLine { line: number + 1, found: quoted(item) })?;
        insert(&mut ids, id)?;
    }
    Ok(ids)
}

/// Parses a comma-separated list of node ids.
///
/// # Errors
///
/// Fails if an item is not a valid node id, or if there are too many.
pub fn parse_ids(list: &str) -> Result<BTreeSet<PublicKey>, ListError> {
    let mut ids = BTreeSet::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let id = item.parse().map_err(|_| ListError::BadItem { found: quoted(item) })?;
        insert(&mut ids, id)?;
    }
    Ok(ids)
}

fn insert(ids: &mut BTreeSet<PublicKey>, id: PublicKey) -> Result<(), ListError> {
    ids.insert(id);
    if ids.len() > MAX_LISTED { Err(ListError::TooMany) } else { Ok(()) }
}

fn quoted(item: &str) -> String {
    item.chars().take(MAX_QUOTED).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;
    use crate::testing::{id, ids};

    #[test]
    fn comments_and_empty_lines_are_ignored() {
        let text = format!("# flooders\n\n{}\r\n  {}  # since Monday\n\t\n{}", id(1), id(2), id(1));
        assert_eq!(parse_list(text.as_bytes()).unwrap(), ids(&[1, 2]));
        let marked = format!("\u{feff}{text}").replace('\n', "\r\n");
        assert_eq!(parse_list(marked.as_bytes()).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_list(text.replace('\n', "\r").as_bytes()).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_list(b"").unwrap(), ids(&[]));
        assert_eq!(parse_list(b"# empty\n").unwrap(), ids(&[]));
    }

    #[test]
    fn error_quotes_first_invalid_line() {
        let text = format!("{}\n# fine\nalice\x1b[2J\nbob\n", id(1));
        let error = parse_list(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(error, "line 3: invalid node id \"alice\\u{1b}[2J\": expected 64 hex digits");
        let two = format!("{} {}", id(1), id(2));
        assert!(parse_list(two.as_bytes()).unwrap_err().to_string().starts_with("line 1: "));
        let long = "x".repeat(10_000);
        assert!(parse_list(long.as_bytes()).unwrap_err().to_string().len() < 200);
    }

    #[test]
    fn invalid_utf8_is_an_error_only_outside_comments() {
        let list = [b"# B\xfcro\n", id(1).to_string().as_bytes(), b" # caf\xe9\n"].concat();
        assert_eq!(parse_list(&list).unwrap(), ids(&[1]));
        let error = parse_list(b"# fine\n\xff").unwrap_err();
        assert!(matches!(error, ListError::BadLine { line: 2, .. }), "{error}");
    }

    #[test]
    #[ignore = "long"]
    fn file_length_limit_is_exact() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&vec![b'\n'; MAX_LIST_LEN as usize]).unwrap();
        assert_eq!(read_list(file.path()).unwrap(), ids(&[]));
        file.write_all(b"\n").unwrap();
        assert!(matches!(read_list(file.path()), Err(ListError::TooLong)));
        assert!(matches!(read_list("/nowhere/list".as_ref()), Err(ListError::Io(_))));
    }

    #[test]
    #[ignore = "long"]
    fn node_limit_is_exact() {
        // About half of all 32-byte strings encode a curve point, and so are valid ids.
        let candidates = (1_u64..).map(|n| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&n.to_le_bytes());
            bytes
        });
        let ids = candidates.filter_map(|bytes| PublicKey::from_bytes(&bytes).ok());
        let lines: Vec<_> = ids.take(MAX_LISTED + 1).map(|id| format!("{id}\n")).collect();
        let all_but_one = lines[1..].concat();
        assert_eq!(parse_list(all_but_one.as_bytes()).unwrap().len(), MAX_LISTED);
        assert!(matches!(parse_list(lines.concat().as_bytes()), Err(ListError::TooMany)));
        let twice = [&all_but_one, lines[1].as_str()].concat();
        assert!(parse_list(twice.as_bytes()).is_ok(), "duplicates count once");
    }

    #[test]
    fn comma_separated_list_accepts_only_ids() {
        assert_eq!(parse_ids(&format!("{}, {},", id(1), id(2))).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_ids(" , ").unwrap(), ids(&[]));
        let error = parse_ids(&format!("{},alice", id(1))).unwrap_err().to_string();
        assert_eq!(error, "invalid node id \"alice\": expected 64 hex digits");
        // Only --bootstrap accepts addresses.
        assert!(parse_ids(&format!("{}@127.0.0.1:1", id(1))).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_yield_list_or_line_error(bytes: Vec<u8>) {
            let n_lines = 1 + bytes.iter().filter(|byte| matches!(byte, b'\n' | b'\r')).count();
            match parse_list(&bytes) {
                Ok(ids) => prop_assert!(ids.len() <= n_lines),
                Err(ListError::BadLine { line, found }) => {
                    prop_assert!((1..=n_lines).contains(&line) && !found.is_empty());
                }
                Err(error) => prop_assert!(false, "{error}"),
            }
        }

        #[test]
        fn ids_round_trip_among_comments(
            seeds in prop::collection::vec((0_u16..50, "[ \t]{0,3}(#[^\n]{0,20})?", "\n(#[^\n]{0,9}\n|[ \t]*\n){0,3}"), 0..20),
        ) {
            let text: String =
                seeds.iter().map(|(seed, comment, rest)| format!("{}{comment}{rest}", id(*seed))).collect();
            let written = seeds.iter().map(|(seed, ..)| id(*seed)).collect();
            prop_assert_eq!(parse_list(text.as_bytes()).unwrap(), written);
        }


    }
}
