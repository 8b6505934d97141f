//! Reads a network secret from a file.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use id_proto::limits;

use super::text;

/// Reads a topic's secret from a file: its text without the line ends that editors add. A byte-order mark stays, for it was a
/// part of the secret of networks that there are; [`text::seen`] drops it.
///
/// # Errors
///
/// If the file can't be read, holds no text, or is much longer than a secret may be.
pub fn read_secret(file: &Path) -> io::Result<String> {
    const MARK: char = '\u{feff}';
    // In UTF-16 a character takes up to twice as much, and there is room for blanks around it.
    let max = 4 * limits::MAX_TOPIC_LEN as u64;
    let mut bytes = Vec::new();
    File::open(file)?.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "longer than a secret may be"));
    }
    let mut text = text::decode(&bytes)?;
    if bytes.starts_with(MARK.to_string().as_bytes()) {
        text.insert(0, MARK);
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
