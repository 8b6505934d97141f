//! Finds an invitation in a mail, a chat message or a commented file.

use id_proto::{INVISIBLE, Ticket, limits::MAX_TICKET_LEN, roster::RosterInvitation};

const KIND: &str = "idticket";
/// Maximum number of lines that mention a ticket. Origin: a guess; a thread quotes it a few times.
const MAX_MENTIONS: usize = 16;

/// Returns the ticket in `text`, if it has exactly one outside of comments.
///
/// The ticket may be quoted by `>`, and broken by plain or quoted-printable line breaks.
#[doc(hidden)]
pub fn invitation_in(text: &str) -> Option<String> {
    let text = super::with_line_feeds(text).replace(INVISIBLE, "").to_ascii_lowercase();
    let is_margin = |c: char| c.is_whitespace() || ">=\\".contains(c);
    let lines = text.lines().map(|line| line.trim_matches(is_margin));
    let lines: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let mentions = lines.iter().enumerate().filter_map(|(n, line)| Some((n, line.find(KIND)?)));
    let mut found =
        mentions.take(MAX_MENTIONS).filter_map(|(n, at)| ticket(&lines[n][at..], &lines[n + 1..]));
    found.next().filter(|first| found.all(|other| other == *first))
}

/// Joins lines until they form a ticket.
fn ticket(first: &str, rest: &[&str]) -> Option<String> {
    let mut joined = String::new();
    for line in [first].iter().chain(rest) {
        let end = line.find(|c: char| !c.is_ascii_alphanumeric());
        joined += &line[..end.unwrap_or(line.len())];
        if joined.parse::<RosterInvitation>().is_ok() || joined.parse::<Ticket>().is_ok() {
            return Some(joined);
        }
        if end.is_some() || joined.len() > 2 * MAX_TICKET_LEN {
            break;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use id_proto::{iroh_base::SecretKey, roster::RosterId};
    use proptest::prelude::*;

    use super::*;

    fn invitation(seed: u8) -> String {
        let key = SecretKey::from_bytes(&[seed; 32]);
        let peers = vec![key.public().into()];
        let invitation = RosterInvitation { roster: RosterId([seed; 32]), key, peers };
        invitation.to_string_with_hosts(&["hub.example:4433".parse().unwrap()]).unwrap()
    }

    proptest! {
        #[test]
        fn invitation_survives_mail(
            width in 20_usize..300,
            quote in "(> ?){0,3}",
            line_end in "=?\r?\n",
            before in "\\PC{0,40}",
            after in "\\PC{0,40}",
        ) {
            let (wanted, old) = (invitation(1), invitation(2));
            let lines = wanted.as_bytes().chunks(width).map(String::from_utf8_lossy);
            let body: String = lines.map(|line| format!("{quote}{line}{line_end}")).collect();
            let found = invitation_in(&format!("{before}\n# {old}\n{body}{after}"));
            prop_assert_eq!(found, Some(wanted));
        }
    }

    #[test]
    fn two_invitations_or_half_of_one_are_refused() {
        assert_eq!(invitation_in(&format!("{}\n{}", invitation(1), invitation(2))), None);
        assert_eq!(invitation_in(&invitation(1)[..100]), None);
    }
}
