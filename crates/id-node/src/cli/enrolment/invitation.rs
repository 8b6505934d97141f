//! Reads the invitation of `join`.

use std::{
    fs::File,
    io::{self, BufRead, ErrorKind, IsTerminal, Read},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use id_discovery::daemon::text;
use id_proto::roster::RosterInvitation;
use id_settings::{Enrolment, Given, Join};
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    Node,
    cli::{hints::with_owner_hint, logging::note},
};

const VARIABLE: &str = "ID_NODE_INVITATION";
/// Maximum length of an invitation file. Origin: a guess that fits an email with its headers, in
/// UTF-16.
const MAX_FILE_LEN: u64 = 256 * 1024;

/// Interval at which a running node reads the file again. Origin: Kubernetes updates a mounted secret
/// about once a minute.
const REREAD_INTERVAL: Duration = Duration::from_secs(20);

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
            // Passing the invitation itself as the file name is an error, even on a member, for
            // which a missing file is not.
            let is_path = text::invitation_in(&file.to_string_lossy()).is_none();
            match open(file) {
                // Docker creates a directory in place of a missing file that it should mount.
                _ if file.read_dir().is_ok_and(|mut it| it.next().is_none()) => {
                    return Ok(Invitation::Absent(format!("{source} is an empty directory")));
                }
                Err(error) if error.kind() == ErrorKind::NotFound && is_path => {
                    return Ok(Invitation::Absent(format!("{source}: {error}")));
                }
                opened => {
                    let text = opened.map_err(with_owner_hint).and_then(decode);
                    (text.context(source.clone())?, source)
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

/// Passes each new invitation in the file of `join` to the node. Never returns.
pub(crate) async fn follow_file(given: &Given, node: &Node) {
    let file = match given.enrolment() {
        Some(Enrolment::Join(join)) if join.invitation.is_none() => join.file.clone(),
        _ => None,
    };
    let Some(file) = file.filter(|it| it != Path::new("-")) else {
        return std::future::pending().await;
    };
    let mut last = None;
    loop {
        sleep(REREAD_INTERVAL).await;
        let file = file.clone();
        let Ok(Some(invitation)) = spawn_blocking(move || in_file(&file)).await else { continue };
        if last.replace(invitation.key.public()) != Some(invitation.key.public()) {
            node.discovery().offer_invitation(invitation).await;
        }
    }
}

/// Reads the invitation from `file` if that is a regular file. Opening a pipe again would block.
fn in_file(file: &Path) -> Option<RosterInvitation> {
    let opened = file.is_file().then(|| File::open(file))?.ok()?;
    let text = text::invitation_in(&decode(Box::new(opened)).ok()?)?;
    Some(RosterInvitation::parse_with_hosts(&text).ok()?.0)
}

fn open(file: &Path) -> io::Result<Box<dyn Read>> {
    if file != Path::new("-") {
        return Ok(Box::new(File::open(file)?));
    }
    if !io::stdin().is_terminal() {
        return Ok(Box::new(io::stdin()));
    }
    #[cfg(unix)]
    let terminal = super::terminal::UnbufferedInput::begin()?;
    #[cfg(not(unix))]
    let terminal = io::stdin();
    note("paste the invitation, and press Enter:");
    let pasted = read_pasted(io::BufReader::new(terminal.take(MAX_FILE_LEN + 1)))?;
    Ok(Box::new(io::Cursor::new(pasted)))
}

/// Reads lines until they contain an invitation, which may be wrapped or part of an email. Also
/// stops at an empty line that follows an incomplete invitation.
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
    // Lossy decoding is safe: the invitation is ASCII, whatever the encoding of the text around it.
    Ok(text::decode_lossy(&bytes))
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
