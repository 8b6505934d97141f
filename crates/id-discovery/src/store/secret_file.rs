//! Reads a network secret from a file.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use id_proto::limits;

use super::text;

/// Reads a topic secret from a file, without trailing line ends.
///
/// A UTF-8 byte-order mark is kept, because it is part of existing networks' secrets;
/// [`text::seen`] removes it.
///
/// # Errors
///
/// Fails if the file is unreadable, is not text, or is far longer than a valid secret.
pub fn read_secret(file: &Path) -> io::Result<String> {
    const MARK: char = '\u{feff}';
    // UTF-16 can double the length; the rest allows for surrounding whitespace.
    let max = 4 * limits::MAX_TOPIC_LEN as u64;
    let mut bytes = Vec::new();
    File::open(file)?.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "file too large for a secret"));
    }
    let mut text = text::decode(&bytes)?;
    if bytes.starts_with(MARK.to_string().as_bytes()) {
        text.insert(0, MARK);
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
