//! Opens untrusted `peers --json` documents.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use id_discovery::daemon::text;
use id_render::{Document, json};

use crate::exit::CliError;

/// Largest file that is read. Origin: twice what a million edges take.
pub(crate) const MAX_FILE_LEN: u64 = 320 << 20;

/// Reads and validates a document.
pub(crate) fn read(path: &Path) -> Result<Document, CliError> {
    let said = |what: String| CliError::usage(format!("{}: {what}", path.display()));
    let text = read_capped(path, MAX_FILE_LEN).and_then(|bytes| text::decode(&bytes));
    json::parse(text.map_err(|error| said(error.to_string()))?.as_bytes())
        .map_err(|what| said(what).with_hint("expected the output of `id-cli peers --json`"))
}

/// Reads at most `max` bytes, regardless of the file's reported length.
fn read_capped(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let too_long = || io::Error::other(format!("it is longer than {} MiB", max >> 20));
    let file = File::open(path)?;
    if file.metadata()?.len() > max {
        return Err(too_long());
    }
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max { Err(too_long()) } else { Ok(bytes) }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::Value;

    use super::*;
    use crate::output::{Format, samples};

    pub(crate) fn document(value: &Value) -> Result<Document, String> {
        json::parse(value.to_string().as_bytes())
    }

    pub(crate) fn sample() -> Value {
        let written = samples::rendered(Format::Json, &samples::partial_with_edges());
        serde_json::from_str(&written).unwrap()
    }

    #[test]
    fn bom_and_utf16_are_read() {
        let home = tempfile::tempdir().unwrap();
        let (path, written) = (home.path().join("a.json"), sample().to_string());
        let utf16 = [0xfeff].into_iter().chain(written.encode_utf16()).flat_map(u16::to_le_bytes);
        for saved in [format!("\u{feff}{written}\r\n").into_bytes(), utf16.collect()] {
            std::fs::write(&path, saved).unwrap();
            assert!(read(&path).is_ok());
        }
    }

    #[cfg(unix)]
    #[test]
    fn endless_file_is_capped() {
        let error = read_capped(Path::new("/dev/zero"), 3 << 20).unwrap_err();
        assert_eq!(error.to_string(), "it is longer than 3 MiB");
    }
}
