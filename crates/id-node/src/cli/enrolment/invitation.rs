//! Reads the invitation of `join`.

use std::{
    fs::File,
    io::{self, IsTerminal, Read},
    path::Path,
};

use anyhow::{Context, Result, ensure};
use id_node::{settings::Join, text};

const VARIABLE: &str = "ID_NODE_INVITATION";
/// Maximum length of an invitation file. Origin: a guess; a mail with its headers, in UTF-16.
const MAX_FILE_LEN: u64 = 256 * 1024;

/// Returns the invitation, without any text around it. A missing or empty one is an error.
pub(super) fn read(join: &Join) -> Result<String> {
    let (text, source) = match (&join.invitation, &join.file) {
        (Some(text), _) => (text.clone(), "the invitation".to_owned()),
        (None, Some(file)) => {
            let source = text::without_tickets(&format!("--file {}", file.display()));
            (read_file(file).context(source.clone())?, source)
        }
        (None, None) => {
            let missing = format!("expected an invitation, --file or {VARIABLE}");
            (std::env::var(VARIABLE).ok().context(missing)?, VARIABLE.to_owned())
        }
    };
    ensure!(!text::seen(&text).is_empty(), "{source} is empty: make one with `id-cli invite`");
    Ok(text::invitation_in(&text).unwrap_or(text))
}

fn read_file(file: &Path) -> Result<String> {
    let source: Box<dyn Read> = match file == Path::new("-") {
        true => {
            if io::stdin().is_terminal() {
                let end = if cfg!(windows) { "Ctrl-Z and Enter" } else { "Ctrl-D" };
                crate::cli::logging::note(&format!(
                    "paste the invitation, and press Enter, then {end}:"
                ));
            }
            Box::new(io::stdin())
        }
        false => Box::new(File::open(file)?),
    };
    let mut bytes = Vec::new();
    source.take(MAX_FILE_LEN + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_LEN, "too large for an invitation");
    // The invitation is ASCII, whatever the encoding of a comment.
    Ok(String::from_utf8_lossy(&text::without_mark(bytes)?).into_owned())
}
