//! Reads the invitation of `join`.

use std::{
    fs::File,
    io::{self, BufRead, ErrorKind, IsTerminal, Read},
    path::Path,
};

use anyhow::{Context, Result, ensure};

use crate::{cli::logging::note, settings::Join, text};

const VARIABLE: &str = "ID_NODE_INVITATION";
/// Maximum length of an invitation file. Origin: a guess; a mail with its headers, in UTF-16.
const MAX_FILE_LEN: u64 = 256 * 1024;

/// The content of the source that the command names.
pub(super) enum Invitation {
    /// The invitation, without any text around it.
    Given(String),
    /// The source is missing or empty. Holds a description of that.
    Absent(String),
}

pub(super) fn read(join: &Join) -> Result<Invitation> {
    let (text, source) = match (&join.invitation, &join.file) {
        (Some(text), _) => (text.clone(), "the invitation".to_owned()),
        (None, Some(file)) => {
            let source = text::without_tickets(&format!("--file {}", file.display()));
            // An invitation in place of the file's name is a mistake, also for a member.
            let is_path = text::invitation_in(&file.to_string_lossy()).is_none();
            match open(file) {
                Err(error) if error.kind() == ErrorKind::NotFound && is_path => {
                    return Ok(Invitation::Absent(format!("{source}: {error}")));
                }
                opened => {
                    (opened.map_err(Into::into).and_then(decode).context(source.clone())?, source)
                }
            }
        }
        (None, None) => match std::env::var(VARIABLE) {
            Ok(text) => (text, VARIABLE.to_owned()),
            Err(_) => {
                return Ok(Invitation::Absent(format!(
                    "expected an invitation, --file or {VARIABLE}"
                )));
            }
        },
    };
    Ok(match text::seen(&text).is_empty() {
        true => Invitation::Absent(format!("{source} is empty")),
        false => Invitation::Given(text::invitation_in(&text).unwrap_or(text)),
    })
}

fn open(file: &Path) -> io::Result<Box<dyn Read>> {
    if file != Path::new("-") {
        return Ok(Box::new(File::open(file)?));
    }
    if !io::stdin().is_terminal() {
        return Ok(Box::new(io::stdin()));
    }
    note("paste the invitation, and press Enter:");
    let pasted = read_pasted(io::stdin().lock().take(MAX_FILE_LEN + 1))?;
    // The shell would run any lines that were pasted after the invitation.
    #[cfg(unix)]
    let _ = nix::sys::termios::tcflush(io::stdin(), nix::sys::termios::FlushArg::TCIFLUSH);
    Ok(Box::new(io::Cursor::new(pasted)))
}

/// Reads lines until they contain an invitation, which may be wrapped or part of a mail. An empty
/// line after an incomplete one ends the input too.
fn read_pasted(mut terminal: impl BufRead) -> io::Result<Vec<u8>> {
    let (mut pasted, mut has_begun) = (Vec::new(), false);
    loop {
        let start = pasted.len();
        let is_end = terminal.read_until(b'\n', &mut pasted)? == 0;
        let is_empty = pasted[start..].trim_ascii().is_empty();
        let text = String::from_utf8_lossy(&pasted);
        if is_end || (is_empty && has_begun) || text::invitation_in(&text).is_some() {
            return Ok(pasted);
        }
        if !has_begun && text.to_ascii_lowercase().contains("idticket") {
            has_begun = true;
            note("waiting for the rest of the invitation; an empty line ends it");
        }
    }
}

fn decode(source: Box<dyn Read>) -> Result<String> {
    let mut bytes = Vec::new();
    source.take(MAX_FILE_LEN + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_LEN, "too large for an invitation");
    // The invitation is ASCII, whatever the encoding of a comment.
    Ok(String::from_utf8_lossy(&text::without_mark(bytes)?).into_owned())
}

#[cfg(test)]
mod tests {
    use id_proto::{
        iroh_base::SecretKey,
        roster::{RosterId, RosterInvitation},
    };

    use super::*;

    #[test]
    fn pasting_ends_with_the_invitation() {
        let key = SecretKey::from_bytes(&[1; 32]);
        let peers = vec![key.public().into()];
        let whole = RosterInvitation { roster: RosterId([1; 32]), key, peers }.to_string();
        let (start, end) = whole.split_at(60);
        for wanted in
            [format!("{whole}\n"), format!("Hello,\n\n{start}\n{end}\n"), format!("{start}\n\n")]
        {
            let typed = format!("{wanted}a line that must not be awaited\n");
            assert_eq!(read_pasted(typed.as_bytes()).unwrap(), wanted.as_bytes());
        }
    }
}
