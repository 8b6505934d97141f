//! Parser of the node id lists in flags and files.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::Path,
};

use id_proto::iroh_base::PublicKey;

use super::text;

/// Most nodes of one list. Origin: as many as a table holds.
pub const MAX_LISTED: usize = 65_536;
/// Longest file that holds a list, in bytes. Origin: [`MAX_LISTED`] ids, each with a comment of 60
/// bytes.
pub const MAX_LIST_LEN: u64 = 8 * 1024 * 1024;

/// Most characters of a wrong id that an error quotes. Origin: an id is 64 long.
const MAX_QUOTED: usize = 80;

/// Why something is no list of nodes.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ListError {
    /// A line of a file holds something else than a node id.
    #[error("line {line}: {found:?} is no node id")]
    BadLine {
        /// Which, from 1.
        line: usize,
        /// What it holds, cut if it is long.
        found: String,
    },
    /// A line of a file isn't UTF-8.
    #[error("line {line}: not UTF-8")]
    NotText {
        /// Which, from 1.
        line: usize,
    },
    /// An item of a comma-separated list is no node id.
    #[error("{found:?} is no node id")]
    BadItem {
        /// What it is, cut if it is long.
        found: String,
    },
    /// More than [`MAX_LISTED`] nodes.
    #[error("more than {MAX_LISTED} nodes")]
    TooMany,
    /// A file that is longer than [`MAX_LIST_LEN`].
    #[error("longer than {MAX_LIST_LEN} bytes")]
    TooLong,
    /// The file can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads a file of node ids, as [`parse_list`] does.
///
/// # Errors
///
/// If it can't be read, or is no list. The error doesn't name the file.
pub fn read_list(path: &Path) -> Result<BTreeSet<PublicKey>, ListError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_LIST_LEN + 1).read_to_end(&mut bytes)?;
    parse_list(&bytes)
}

/// Reads node ids, one a line. `#` begins a comment, also behind an id; empty lines count for
/// nothing, and so does naming a node twice.
///
/// # Errors
///
/// If there is something else, or too much of it; the first such line is named.
pub fn parse_list(bytes: &[u8]) -> Result<BTreeSet<PublicKey>, ListError> {
    if bytes.len() as u64 > MAX_LIST_LEN {
        return Err(ListError::TooLong);
    }
    // Windows saves text with a mark, or in UTF-16.
    let decoded = text::decode(bytes).map(|text| text::with_line_feeds(&text));
    let bytes = decoded.as_ref().map_or(bytes, |text| text.as_bytes());
    let mut ids = BTreeSet::new();
    for (number, line) in bytes.split(|byte| *byte == b'\n').enumerate() {
        let line = std::str::from_utf8(line);
        let line = line.map_err(|_| ListError::NotText { line: number + 1 })?;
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

/// Reads a comma-separated list of node ids.
///
/// # Errors
///
/// If there is something else, or too much of it.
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
    fn a_file_holds_one_id_a_line_comments_and_empty_lines() {
        let text =
            format!("# who floods\n\n{}\r\n  {}  # since Monday\n\t\n{}", id(1), id(2), id(1));
        assert_eq!(parse_list(text.as_bytes()).unwrap(), ids(&[1, 2]));
        let marked = format!("\u{feff}{text}").replace('\n', "\r\n");
        assert_eq!(parse_list(marked.as_bytes()).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_list(text.replace('\n', "\r").as_bytes()).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_list(b"").unwrap(), ids(&[]));
        assert_eq!(parse_list(b"# nobody\n").unwrap(), ids(&[]));
    }

    #[test]
    fn the_first_wrong_line_is_named_with_what_it_holds() {
        let text = format!("{}\n# fine\nalice\x1b[2J\nbob\n", id(1));
        let error = parse_list(text.as_bytes()).unwrap_err().to_string();
        assert_eq!(error, "line 3: \"alice\\u{1b}[2J\" is no node id");
        let two = format!("{} {}", id(1), id(2));
        assert!(parse_list(two.as_bytes()).unwrap_err().to_string().starts_with("line 1: "));
        let long = "x".repeat(10_000);
        assert!(parse_list(long.as_bytes()).unwrap_err().to_string().len() < 200);
        let not_text = [b"# fine\n".as_slice(), &[0xff]].concat();
        assert_eq!(parse_list(&not_text).unwrap_err().to_string(), "line 2: not UTF-8");
    }

    #[test]
    #[ignore = "long"]
    fn a_file_is_neither_too_long_nor_names_too_many() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&vec![b'\n'; MAX_LIST_LEN as usize]).unwrap();
        assert_eq!(read_list(file.path()).unwrap(), ids(&[]));
        file.write_all(b"\n").unwrap();
        assert!(matches!(read_list(file.path()), Err(ListError::TooLong)));
        assert!(matches!(read_list("/nowhere/list".as_ref()), Err(ListError::Io(_))));
    }

    #[test]
    #[ignore = "long"]
    fn as_many_nodes_as_allowed_fit_and_one_more_does_not() {
        // Half of all x-coordinates belong to a point of the curve, and are ids.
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
        assert!(parse_list(twice.as_bytes()).is_ok(), "nobody is counted twice");
    }

    #[test]
    fn a_comma_separated_list_names_nodes_and_nothing_else() {
        assert_eq!(parse_ids(&format!("{}, {},", id(1), id(2))).unwrap(), ids(&[1, 2]));
        assert_eq!(parse_ids(" , ").unwrap(), ids(&[]));
        let error = parse_ids(&format!("{},alice", id(1))).unwrap_err().to_string();
        assert_eq!(error, "\"alice\" is no node id");
        // An address belongs to --bootstrap.
        assert!(parse_ids(&format!("{}@127.0.0.1:1", id(1))).is_err());
    }

    proptest! {
        #[test]
        fn whatever_a_file_holds_is_a_list_or_an_error(bytes: Vec<u8>) {
            let n_lines = 1 + bytes.iter().filter(|byte| **byte == b'\n').count();
            match parse_list(&bytes) {
                Ok(ids) => prop_assert!(ids.len() <= n_lines),
                Err(ListError::BadLine { line, found }) => {
                    prop_assert!((1..=n_lines).contains(&line) && !found.is_empty());
                }
                Err(ListError::NotText { line }) => prop_assert!((1..=n_lines).contains(&line)),
                Err(error) => prop_assert!(false, "{error}"),
            }
        }

        #[test]
        fn what_is_written_is_read_whatever_stands_between(
            seeds in prop::collection::vec((0_u16..50, "[ \t]{0,3}(#[^\n]{0,20})?", "\n(#[^\n]{0,9}\n|[ \t]*\n){0,3}"), 0..20),
        ) {
            let text: String =
                seeds.iter().map(|(seed, comment, rest)| format!("{}{comment}{rest}", id(*seed))).collect();
            let written = seeds.iter().map(|(seed, ..)| id(*seed)).collect();
            prop_assert_eq!(parse_list(text.as_bytes()).unwrap(), written);
        }


    }
}
