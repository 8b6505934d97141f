//! Which network is meant: the one that the settings name, else the one in which the node of the data directory was last.
//!
//! So a node that was invited, or that got its secret otherwise, stays where it was when it is started without that. And
//! a private network is never left for a public one by a setting that is missing.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use id_proto::{DEFAULT_TOPIC, Invitation, Network, NetworkTag, PeerRef, SignedKeyring, Ticket};

use super::args::Options;
use crate::{
    config::read_secret,
    data_dir,
    text::{ambiguity, seen},
};

pub(super) const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
const SECRET: &str = "topic-secret";

/// What is known of the data directory's node.
#[derive(Debug, PartialEq, Eq)]
enum Past {
    /// It never ran, or leaves nothing behind.
    None,
    /// It ran as a release that took topic and secret as they are written, invisible characters and all. The tag is that of the
    /// peers that it remembers, if it does.
    Unnoted(Option<NetworkTag>),
    /// It was in this network, and knows these other secrets of it, old and new ones.
    In(Invitation, Vec<String>),
}

/// The network of these settings.
pub(super) fn network(
    options: &Options,
    accept_secret_file: Option<&Path>,
    bootstrap: &[PeerRef],
    data_dir: Option<&Path>,
) -> Result<Network> {
    let mut past = data_dir.map_or(Ok(Past::None), past)?;
    if let (Past::In(last, others), Some(file)) = (&mut past, accept_secret_file)
        && let Some(secret) = secret(options)?
        && seen(&read_accepted(file)?) == seen(&last.secret)
    {
        // The settings say themselves that the one replaces the other.
        others.push(seen(&secret));
    }
    let secret = secret(options)?;
    let names = choose(options.topic.as_deref(), secret.as_deref(), bootstrap, &past)?;
    let network = names.network().map_err(|error| {
        let is_secret = error.to_string().starts_with("the topic secret");
        anyhow::Error::new(error).context(if is_secret { secret_flag(options) } else { "--topic" })
    })?;
    ensure!(
        secret.is_some() || network.is_private() || !is_empty("ID_NODE_TOPIC_SECRET"),
        "ID_NODE_TOPIC_SECRET is empty, so anybody could join: give the secret, or unset it if that is meant"
    );
    Ok(network)
}

fn is_empty(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value.is_empty())
}

fn past(data_dir: &Path) -> Result<Past> {
    Ok(match data_dir::last_network(data_dir)? {
        Some(invitation) => {
            // A damaged one is told again by others.
            let keyring = data_dir::keyring(data_dir).ok().flatten();
            let is_its = |keyring: &SignedKeyring| {
                keyring.topic == invitation.topic
                    && keyring.secrets.iter().any(|it| it.secret == invitation.secret)
            };
            let secrets = keyring.filter(is_its).map(|keyring| keyring.secrets.clone());
            Past::In(invitation, secrets.into_iter().flatten().map(|it| it.secret).collect())
        }
        None if data_dir::is_used(data_dir) => Past::Unnoted(data_dir::network_of_peers(data_dir)),
        None => Past::None,
    })
}

fn choose(
    topic: Option<&str>,
    secret: Option<&str>,
    bootstrap: &[PeerRef],
    past: &Past,
) -> Result<Invitation> {
    let as_written = Invitation::choose(topic, secret, bootstrap);
    let is_invited = bootstrap.iter().any(invites);
    let is_named = topic.is_some() || secret.is_some();
    let last = match past {
        Past::Unnoted(Some(tag)) if !is_named && !is_invited && *tag != Network::public().tag() => {
            bail!(
                "this node's peers are in network {tag}, and without a topic it would join the public one: start it once as \
                 before, with the ticket or with --topic and the secret, and it stays there; or give --topic \
                 {DEFAULT_TOPIC} if the public one is meant"
            )
        }
        Past::Unnoted(_) => return Ok(as_written),
        Past::None => None,
        Past::In(last, _) => Some(last),
    };
    let Some(last) = last.filter(|_| is_named || !is_invited) else {
        return as_seen(topic, secret, as_written);
    };
    let is_topic = |topic: &str| seen(topic) == seen(&last.topic);
    let is_secret = |secret: &str| seen(secret) == seen(&last.secret);
    if topic.is_none_or(is_topic) && secret.is_none_or(is_secret) {
        return Ok(last.clone());
    }
    if let (Some(secret), Past::In(_, others)) = (secret, past)
        && let Some(other) = others.iter().find(|other| seen(other) == seen(secret))
        && topic.is_none_or(is_topic)
    {
        return Ok(Invitation { topic: last.topic.clone(), secret: other.clone() });
    }
    let network = last.network()?;
    let was = match network.is_private() {
        true => format!("this node was in the private network `{}`", last.topic),
        false => format!("this node was in the public network `{}`", last.topic),
    };
    match (topic, secret) {
        (None, Some(_)) if last.topic != DEFAULT_TOPIC => {
            bail!("{was}, and is given another secret: give the --topic as well")
        }
        (Some(topic), None) if network.is_private() && seen(topic) != DEFAULT_TOPIC => {
            bail!(
                "{was}, and `{topic}` has no secret, so anybody could join: give its secret, or this node another \
                 --data-dir"
            )
        }
        _ => as_seen(topic, secret, as_written),
    }
}

/// Tickets are for the network that is joined, or carry another secret of it: an old one, or the next.
pub(super) fn check_tickets(
    bootstrap: &[PeerRef],
    network: &Network,
    accept_secret_file: Option<&Path>,
    data_dir: Option<&Path>,
) -> Result<()> {
    let accepted = accepted(accept_secret_file, network)?;
    let leads_here = |ticket: NetworkTag| {
        let mut own = accepted.iter().chain([network]).map(Network::tag);
        own.any(|own| ticket == own || data_dir.is_some_and(|dir| knows_both(dir, ticket, own)))
    };
    for peer in bootstrap {
        if let PeerRef::Ticket(Ticket { network_tag, .. }) = peer
            && !leads_here(*network_tag)
        {
            let own = network.tag();
            bail!(
                "--bootstrap: the ticket is for network {network_tag}, and this topic and secret \
                 make network {own}: give those that it was made with, or a new ticket if the secret was changed"
            );
        }
    }
    Ok(())
}

/// Whether the node of the data directory knows both as its network, by different secrets.
fn knows_both(data_dir: &Path, one: NetworkTag, other: NetworkTag) -> bool {
    let history = data_dir::secret_history(data_dir);
    history.has(one) && history.has(other)
}

pub(super) fn invites(peer: &PeerRef) -> bool {
    matches!(peer, PeerRef::Ticket(ticket) if ticket.invitation.is_some())
}

/// The names as people see them. What a ticket says is taken as it is.
fn as_seen(topic: Option<&str>, secret: Option<&str>, written: Invitation) -> Result<Invitation> {
    if topic.is_none() && secret.is_none() {
        return Ok(written);
    }
    let names = Invitation { topic: seen(&written.topic), secret: seen(&written.secret) };
    for (flag, text) in [("--topic", &names.topic), ("--topic-secret", &names.secret)] {
        if let Some(why) = ambiguity(text) {
            bail!("{flag}: {why}");
        }
    }
    Ok(names)
}

fn secret(options: &Options) -> Result<Option<String>> {
    match (&options.topic_secret, &options.topic_secret_file) {
        (Some(_), Some(_)) => bail!("--topic-secret and --topic-secret-file exclude each other"),
        (Some(secret), None) => Ok(Some(secret.clone())),
        (None, Some(file)) => read_secret_file(file).map(Some),
        (None, None) => credential()?.as_deref().map(read_secret_file).transpose(),
    }
}

/// The file with the secret that a service manager has handed over.
pub(super) fn credential() -> Result<Option<PathBuf>> {
    let Some(dir) = std::env::var_os(CREDENTIALS_DIRECTORY).map(PathBuf::from) else {
        return Ok(None);
    };
    let file = dir.join(SECRET);
    if file.exists() {
        return Ok(Some(file));
    }
    let names = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name());
    let is_alike = |name: &String| name.to_lowercase().replace('_', "-").starts_with(SECRET);
    match names.map(|name| name.to_string_lossy().into_owned()).find(is_alike) {
        Some(name) => {
            bail!("the service manager hands over `{name}`, and `{SECRET}` is expected: call it so")
        }
        None => Ok(None),
    }
}

/// The network of the other secret that is accepted, if there is one.
pub(super) fn accepted(file: Option<&Path>, network: &Network) -> Result<Option<Network>> {
    let Some(file) = file else { return Ok(None) };
    ensure!(
        network.is_private(),
        "--accept-secret-file: this network is public, and has no secret that could be replaced"
    );
    let accepted = Network::derive(network.topic(), &seen(&read_accepted(file)?));
    let accepted = accepted.context("--accept-secret-file")?;
    Ok(Some(accepted).filter(|accepted| accepted.tag() != network.tag()))
}

fn read_accepted(file: &Path) -> Result<String> {
    read_secret(file).with_context(|| format!("--accept-secret-file {}", file.display()))
}

/// What has set the secret.
fn secret_flag(options: &Options) -> &'static str {
    match options.topic_secret {
        Some(_) => "--topic-secret",
        None => "--topic-secret-file",
    }
}

fn read_secret_file(file: &Path) -> Result<String> {
    read_secret(file).with_context(|| format!("--topic-secret-file {}", file.display()))
}

#[cfg(test)]
mod tests {
    use id_proto::DEFAULT_SECRET;

    use super::*;

    fn invitation(topic: &str, secret: &str) -> Invitation {
        Invitation { topic: topic.to_owned(), secret: secret.to_owned() }
    }

    fn chosen(topic: Option<&str>, secret: Option<&str>, past: &Past) -> Result<(String, String)> {
        choose(topic, secret, &[], past).map(|names| (names.topic, names.secret))
    }

    fn pair(topic: &str, secret: &str) -> (String, String) {
        (topic.to_owned(), secret.to_owned())
    }

    #[test]
    fn without_a_name_a_node_stays_where_it_was() {
        for (topic, secret) in
            [("office", "s"), (DEFAULT_TOPIC, DEFAULT_SECRET), ("open", DEFAULT_SECRET)]
        {
            let past = Past::In(invitation(topic, secret), Vec::new());
            assert_eq!(chosen(None, None, &past).unwrap(), pair(topic, secret));
            assert_eq!(chosen(Some(topic), None, &past).unwrap(), pair(topic, secret));
        }
        let past = Past::In(invitation("office", "s"), Vec::new());
        assert_eq!(chosen(None, Some("s\n"), &past).unwrap(), pair("office", "s"));
        assert_eq!(chosen(None, None, &Past::None).unwrap(), pair(DEFAULT_TOPIC, DEFAULT_SECRET));
    }

    #[test]
    fn another_network_is_asked_for_by_name() {
        let past = Past::In(invitation("office", "s"), Vec::new());
        let public = pair(DEFAULT_TOPIC, DEFAULT_SECRET);
        assert_eq!(chosen(Some(DEFAULT_TOPIC), None, &past).unwrap(), public);
        assert_eq!(chosen(Some("guild"), Some("t"), &past).unwrap(), pair("guild", "t"));
        assert_eq!(chosen(Some("office"), Some("new"), &past).unwrap(), pair("office", "new"));
        let typo = chosen(Some("ofice"), None, &past).unwrap_err().to_string();
        assert!(typo.contains("`office`") && typo.contains("anybody could join"), "{typo}");
        assert!(chosen(None, Some("new"), &past).unwrap_err().to_string().contains("--topic"));
        let ticket = Ticket {
            network_tag: Network::public().tag(),
            peers: Vec::new(),
            invitation: Some(invitation("guild", "t")),
        };
        let invited = choose(None, None, &[PeerRef::Ticket(ticket)], &past).unwrap();
        assert_eq!(invited, invitation("guild", "t"));
    }

    #[test]
    fn other_secrets_of_the_network_need_no_topic() {
        let past = Past::In(invitation("office", "new"), vec!["old".to_owned()]);
        assert_eq!(chosen(None, Some("old"), &past).unwrap(), pair("office", "old"));
        assert_eq!(chosen(Some("office"), Some("old\n"), &past).unwrap(), pair("office", "old"));
        assert!(chosen(None, Some("other"), &past).is_err());
        assert_eq!(chosen(Some("guild"), Some("old"), &past).unwrap(), pair("guild", "old"));
    }

    #[test]
    fn same_text_to_a_person_is_the_same_network() {
        let expected = pair("b\u{fc}ro", "one\ntwo");
        for topic in ["b\u{fc}ro", "bu\u{308}ro", "b\u{fc}ro ", "\u{feff}b\u{fc}ro\r"] {
            for secret in
                ["one\ntwo", "one\r\ntwo", "\u{feff}one\ntwo\n", " one\ntwo ", "one\ntwo\r\n"]
            {
                assert_eq!(chosen(Some(topic), Some(secret), &Past::None).unwrap(), expected);
            }
        }
        for topic in ["\"office\"", "off\u{200b}ice"] {
            assert!(chosen(Some(topic), Some("s"), &Past::None).is_err(), "{topic:?}");
        }
    }

    #[test]
    fn node_of_an_earlier_release_does_not_leave_its_peers_for_the_public_network() {
        let tag = invitation("office", "s").network().unwrap().tag();
        let past = Past::Unnoted(Some(tag));
        let error = chosen(None, None, &past).unwrap_err().to_string();
        assert!(error.contains(&tag.to_string()) && error.contains("--topic"), "{error}");
        let public = pair(DEFAULT_TOPIC, DEFAULT_SECRET);
        assert_eq!(chosen(Some(DEFAULT_TOPIC), None, &past).unwrap(), public);
        assert_eq!(chosen(Some("office"), Some("s"), &past).unwrap(), pair("office", "s"));
        let past = Past::Unnoted(Some(Network::public().tag()));
        assert_eq!(chosen(None, None, &past).unwrap(), public);
    }

    #[test]
    fn network_of_an_earlier_release_is_found_as_that_release_read_it() {
        let odd = pair("\"office\" ", "s\n");
        assert_eq!(chosen(Some(&odd.0), Some(&odd.1), &Past::Unnoted(None)).unwrap(), odd);
        // From then on it is noted, and found by what is seen.
        let past = Past::In(invitation(&odd.0, &odd.1), Vec::new());
        assert_eq!(chosen(Some("\"office\""), Some("s"), &past).unwrap(), odd);
    }
}
