//! Shell-style word splitting.

use crate::exit::CliError;

/// Splits a line into words; none if it is blank or a comment.
pub(super) fn split(line: &str) -> Result<Vec<String>, CliError> {
    shlex::split(line).ok_or_else(|| {
        CliError::usage("unclosed quote or trailing backslash")
            .with_hint("quote as in a shell: 'my node'")
    })
}

/// Returns whether a line may contain a secret, and so must stay out of the history.
///
/// Errs on the safe side: a misspelt flag or a damaged ticket may still carry one.
pub(super) fn may_be_secret(line: &str) -> bool {
    let line = line.to_lowercase();
    let harmless = line.replace("--topic-secret-file", "").replace("--with-secret", "");
    harmless.contains("secret") || line.split_whitespace().any(is_invitation)
}

fn is_invitation(word: &str) -> bool {
    use id_client::id_proto::Ticket;
    const KIND: &str = "idticket";
    word.find(KIND).is_some_and(|at| match word[at..].trim_matches(['"', '\'', ',']).parse() {
        Ok(Ticket { invitation, .. }) => invitation.is_some(),
        Err(_) => true,
    })
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::{Invitation, Network, Ticket};

    use super::*;

    #[test]
    fn splits_like_a_shell() {
        assert_eq!(split("explain '@my node'  # why?").unwrap(), ["explain", "@my node"]);
        for blank in ["", "  \t", "# peers", "   # peers"] {
            assert!(split(blank).unwrap().is_empty(), "{blank}");
        }
        for open in ["peers 'a", "peers \"a", "peers \\"] {
            assert_eq!(split(open).unwrap_err().exit, crate::exit::Exit::Usage, "{open}");
        }
    }

    #[test]
    fn secrets_are_detected_despite_typos() {
        let network_tag = Network::public().tag();
        let ticket = |invitation| Ticket { network_tag, peers: vec![], invitation }.to_string();
        let invites =
            ticket(Some(Invitation { topic: "office".to_owned(), secret: "x".to_owned() }));
        for secret in [
            "peers --topic-secret hunter2",
            "peers --topic-secret=hunter2",
            "peers --Topic-Secrett hunter2",
            "peers --secret hunter2",
            &format!("status {invites}"),
            &format!("status \"{invites}\""),
            &format!("peers --bootstrap=9f86@192.0.2.7:4433,{invites}"),
            &format!("status {}", &invites[..40]),
        ] {
            assert!(may_be_secret(secret), "{secret}");
        }
        for harmless in [
            "peers --depth -1",
            "peers --topic office --topic-secret-file secrets",
            "ticket --with-secret",
            &format!("status {}", ticket(None)),
        ] {
            let is_file = harmless.contains("secrets");
            assert_eq!(may_be_secret(harmless), is_file, "{harmless}");
        }
    }
}
