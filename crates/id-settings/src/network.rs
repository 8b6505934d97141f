//! Selects the network: the configured one, else the one last recorded in the data directory.
//!
//! An invited node therefore stays in its network when restarted without the invitation, and a
//! missing setting never moves a node from a private network to a public one.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::daemon::{
    data_dir, read_secret,
    text::{ambiguity, seen},
};
use id_proto::{
    DEFAULT_SECRET, DEFAULT_TOPIC, Invitation, Network, NetworkTag, PeerRef, SignedKeyring, Ticket,
};

use super::{
    bootstrap_list,
    layers::{Layers, Origin},
    table::Options,
};

pub(super) const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
const SECRET: &str = "topic-secret";
/// The unit's second credential for the secret, by an absolute path, and its content if the file does
/// not exist. systemd before 251 silently skips the first.
const CREDSTORE: &str = "credstore-secret";
const NO_FILE: &str = "-";

/// The data directory's record of the previous network.
#[derive(Debug, PartialEq, Eq)]
enum Previous {
    /// The node has never run, or is ephemeral.
    None,
    /// The directory is in use, but records no network, so its topic and secret are not
    /// normalized. Holds the network tag of the saved peers, if any.
    Unrecorded(Option<NetworkTag>),
    /// The recorded network, and its other known secrets, old and new.
    In(Invitation, Vec<String>),
}

/// Returns the network that these settings select.
pub(super) fn network(
    options: &Options,
    accept_secret_file: Option<&Path>,
    bootstrap: &[PeerRef],
    data_dir: Option<&Path>,
) -> Result<Network> {
    let mut previous = data_dir.map_or(Ok(Previous::None), previous)?;
    if let (Previous::In(last, others), Some(file)) = (&mut previous, accept_secret_file)
        && let Some(secret) = secret(options)?
        && seen(&read_accepted(file)?) == seen(&last.secret)
    {
        // The previous secret is still accepted, so this is a rotation within the same network.
        others.push(seen(&secret));
    }
    let secret = secret(options)?;
    let names = choose(options.topic.as_deref(), secret.as_deref(), bootstrap, &previous)?;
    let network = names.network().map_err(|error| {
        let is_secret = error.to_string().starts_with("the topic secret");
        anyhow::Error::new(error).context(if is_secret { secret_flag(options) } else { "--topic" })
    })?;
    if secret.is_none() && !network.is_private() {
        check_open_on_purpose(&network, &previous, data_dir)?;
    }
    Ok(network)
}

/// Fails if there is a sign that a node without a secret was meant to be private.
fn check_open_on_purpose(
    network: &Network,
    previous: &Previous,
    data_dir: Option<&Path>,
) -> Result<()> {
    ensure!(
        !is_empty("ID_NODE_TOPIC_SECRET"),
        "ID_NODE_TOPIC_SECRET is empty, so anybody could join: set it to the secret, or unset it for a public network"
    );
    if let Some(file) = data_dir.and_then(data_dir::pending_enrolment) {
        bail!(
            "this data directory has left its network, or `id-node join` or `init` has failed on it, and this \
             start would enter a public network: run one of these commands, or delete {} to run a public node",
            file.display()
        );
    }
    // systemd sets the variable only for a unit that names credentials. The Windows service always does.
    let credentials = std::env::var_os(CREDENTIALS_DIRECTORY).filter(|_| cfg!(unix));
    let is_skipped = credentials.is_some_and(|dir| !Path::new(&dir).join(CREDSTORE).exists());
    ensure!(
        !(is_skipped && is_new_topic(network, previous)),
        "the service has received no `{SECRET}` credential, so anybody could join `{}`: give LoadCredential= an \
         absolute path, which systemd before 251 needs; or for an open network, set the topic secret to \
         `{DEFAULT_SECRET}`",
        network.topic()
    );
    Ok(())
}

/// Returns whether `network` has a topic of its own, in which the node has not been.
fn is_new_topic(network: &Network, previous: &Previous) -> bool {
    let is_new = match previous {
        Previous::None => true,
        Previous::Unrecorded(_) => false,
        Previous::In(last, _) => last.topic != network.topic(),
    };
    is_new && network.topic() != DEFAULT_TOPIC
}

/// Fails if only a default makes the network public, although the machine was configured: its data
/// directory may have been emptied, or a ticket or the secret may be missing.
pub(super) fn check_public_on_purpose(
    layers: &Layers,
    network: &Network,
    data_dir: Option<&Path>,
) -> Result<()> {
    let options = &layers.options;
    let bootstrap = bootstrap_list(options.bootstrap.as_deref())?;
    let has_ticket = bootstrap.peers.iter().any(|it| matches!(it, PeerRef::Ticket(_)));
    if network.is_private() || has_ticket || secret(options)?.is_some() {
        return Ok(());
    }
    let previous = data_dir.map_or(Ok(Previous::None), previous)?;
    if let Origin::File(file, _) = layers.origin("topic")
        && layers.file() == Some(&file)
        && is_new_topic(network, &previous)
    {
        bail!(
            "{} names the topic `{}`, but the node has no secret, so anybody could join: give it the \
             secret, remove the topic and run `id-node join`, or for an open network write \
             `topic-secret = \"{DEFAULT_SECRET}\"`",
            file.display(),
            network.topic()
        );
    }
    if options.topic.is_some()
        || matches!(previous, Previous::In(..) | Previous::Unrecorded(Some(_)))
    {
        return Ok(());
    }
    let has_peers = !bootstrap.peers.is_empty() || !bootstrap.seeds.is_empty();
    let sign = match layers.edited_file() {
        Some(file) => format!("{} has settings, but names no network", file.display()),
        None if has_peers => return Ok(()),
        None if options.bootstrap.is_some() => "--bootstrap is empty".to_owned(),
        None if is_empty("ID_NODE_BOOTSTRAP") => "ID_NODE_BOOTSTRAP is empty".to_owned(),
        None => return Ok(()),
    };
    bail!(
        "{sign}, and this node is in no network yet: run `id-node join` or `id-node init` for a private \
         network, or use --topic {DEFAULT_TOPIC} (in the file, `topic = \"{DEFAULT_TOPIC}\"`) for the \
         public one"
    )
}

fn is_empty(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value.is_empty())
}

fn previous(data_dir: &Path) -> Result<Previous> {
    Ok(match data_dir::last_network(data_dir)? {
        Some(invitation) => {
            // Peers will resend a damaged keyring.
            let keyring = data_dir::keyring(data_dir).ok().flatten();
            let is_its = |keyring: &SignedKeyring| {
                keyring.topic == invitation.topic
                    && keyring.secrets.iter().any(|it| it.secret == invitation.secret)
            };
            let secrets = keyring.filter(is_its).map(|keyring| keyring.secrets.clone());
            Previous::In(invitation, secrets.into_iter().flatten().map(|it| it.secret).collect())
        }
        None if data_dir::is_used(data_dir) => {
            Previous::Unrecorded(data_dir::network_of_peers(data_dir))
        }
        None => Previous::None,
    })
}

fn choose(
    topic: Option<&str>,
    secret: Option<&str>,
    bootstrap: &[PeerRef],
    previous: &Previous,
) -> Result<Invitation> {
    let as_written = Invitation::choose(topic, secret, bootstrap);
    let is_invited = bootstrap.iter().any(invites);
    let is_named = topic.is_some() || secret.is_some();
    let last = match previous {
        Previous::Unrecorded(Some(tag))
            if !is_named && !is_invited && *tag != Network::public().tag() =>
        {
            bail!(
                "this node's peers are in network {tag}, but without a topic it would join the public one: start it once \
                 with its ticket, or with --topic and the secret, to record the network; or use --topic \
                 {DEFAULT_TOPIC} to join the public one"
            )
        }
        Previous::Unrecorded(_) => return Ok(as_written),
        Previous::None => None,
        Previous::In(last, _) => Some(last),
    };
    let Some(last) = last.filter(|_| is_named || !is_invited) else {
        return normalized(topic, secret, as_written);
    };
    let is_topic = |topic: &str| seen(topic) == seen(&last.topic);
    let is_secret = |secret: &str| seen(secret) == seen(&last.secret);
    if topic.is_none_or(is_topic) && secret.is_none_or(is_secret) {
        return Ok(last.clone());
    }
    if let (Some(secret), Previous::In(_, others)) = (secret, previous)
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
            bail!("{was}, and the secret has changed: set --topic as well")
        }
        (Some(topic), None) if network.is_private() && seen(topic) != DEFAULT_TOPIC => {
            bail!(
                "{was}, and `{topic}` has no secret, so anybody could join: set its secret, or use another \
                 --data-dir"
            )
        }
        _ => normalized(topic, secret, as_written),
    }
}

/// Checks that every ticket is for this network, under its current, a former or the next secret.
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
                "--bootstrap: the ticket is for network {network_tag}, but the configured topic and secret \
                 select network {own}: use the ticket's topic and secret, or a new ticket if the secret was changed"
            );
        }
    }
    Ok(())
}

/// Returns whether both tags are in the secret history of the data directory.
fn knows_both(data_dir: &Path, one: NetworkTag, other: NetworkTag) -> bool {
    let history = data_dir::secret_history(data_dir);
    history.has(one) && history.has(other)
}

pub(super) fn invites(peer: &PeerRef) -> bool {
    matches!(peer, PeerRef::Ticket(ticket) if ticket.invitation.is_some())
}

/// Normalizes a configured topic and secret. Those of an invitation are used verbatim.
fn normalized(
    topic: Option<&str>,
    secret: Option<&str>,
    written: Invitation,
) -> Result<Invitation> {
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
        (Some(_), Some(_)) => bail!("--topic-secret cannot be used with --topic-secret-file"),
        (Some(secret), None) => Ok(Some(secret.clone())),
        (None, Some(file)) => read_secret_file(file).map(Some),
        (None, None) => credential()?.as_deref().map(read_secret_file).transpose(),
    }
}

/// Returns the path of the service manager's `topic-secret` credential, if any.
pub(super) fn credential() -> Result<Option<PathBuf>> {
    let Some(dir) = std::env::var_os(CREDENTIALS_DIRECTORY).map(PathBuf::from) else {
        return Ok(None);
    };
    let file = dir.join(SECRET);
    if file.exists() {
        return Ok(Some(file));
    }
    let file = dir.join(CREDSTORE);
    if file.exists() && !read_secret(&file).is_ok_and(|it| it == NO_FILE) {
        return Ok(Some(file));
    }
    let names = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name());
    let is_alike = |name: &String| name.to_lowercase().replace('_', "-").starts_with(SECRET);
    match names.map(|name| name.to_string_lossy().into_owned()).find(is_alike) {
        Some(name) => {
            bail!("unexpected service credential `{name}`: rename it to `{SECRET}`")
        }
        None => Ok(None),
    }
}

/// Returns the network of the additional accepted secret, if any.
pub(super) fn accepted(file: Option<&Path>, network: &Network) -> Result<Option<Network>> {
    let Some(file) = file else { return Ok(None) };
    ensure!(
        network.is_private(),
        "--accept-secret-file: a public network has no secret to replace"
    );
    let accepted = Network::derive(network.topic(), &seen(&read_accepted(file)?));
    let accepted = accepted.context("--accept-secret-file")?;
    Ok(Some(accepted).filter(|accepted| accepted.tag() != network.tag()))
}

fn read_accepted(file: &Path) -> Result<String> {
    read_secret(file).with_context(|| format!("--accept-secret-file {}", file.display()))
}

/// Returns the flag that set the secret.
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
    use super::*;

    fn invitation(topic: &str, secret: &str) -> Invitation {
        Invitation { topic: topic.to_owned(), secret: secret.to_owned() }
    }

    fn chosen(
        topic: Option<&str>,
        secret: Option<&str>,
        previous: &Previous,
    ) -> Result<(String, String)> {
        choose(topic, secret, &[], previous).map(|names| (names.topic, names.secret))
    }

    fn pair(topic: &str, secret: &str) -> (String, String) {
        (topic.to_owned(), secret.to_owned())
    }

    #[test]
    fn previous_network_is_the_default() {
        for (topic, secret) in
            [("office", "s"), (DEFAULT_TOPIC, DEFAULT_SECRET), ("open", DEFAULT_SECRET)]
        {
            let previous = Previous::In(invitation(topic, secret), Vec::new());
            assert_eq!(chosen(None, None, &previous).unwrap(), pair(topic, secret));
            assert_eq!(chosen(Some(topic), None, &previous).unwrap(), pair(topic, secret));
        }
        let previous = Previous::In(invitation("office", "s"), Vec::new());
        assert_eq!(chosen(None, Some("s\n"), &previous).unwrap(), pair("office", "s"));
        assert_eq!(
            chosen(None, None, &Previous::None).unwrap(),
            pair(DEFAULT_TOPIC, DEFAULT_SECRET)
        );
    }

    #[test]
    fn switching_networks_must_be_explicit() {
        let previous = Previous::In(invitation("office", "s"), Vec::new());
        let public = pair(DEFAULT_TOPIC, DEFAULT_SECRET);
        assert_eq!(chosen(Some(DEFAULT_TOPIC), None, &previous).unwrap(), public);
        assert_eq!(chosen(Some("guild"), Some("t"), &previous).unwrap(), pair("guild", "t"));
        assert_eq!(chosen(Some("office"), Some("new"), &previous).unwrap(), pair("office", "new"));
        let typo = chosen(Some("ofice"), None, &previous).unwrap_err().to_string();
        assert!(typo.contains("`office`") && typo.contains("anybody could join"), "{typo}");
        assert!(chosen(None, Some("new"), &previous).unwrap_err().to_string().contains("--topic"));
        let ticket = Ticket {
            network_tag: Network::public().tag(),
            peers: Vec::new(),
            invitation: Some(invitation("guild", "t")),
        };
        let invited = choose(None, None, &[PeerRef::Ticket(ticket)], &previous).unwrap();
        assert_eq!(invited, invitation("guild", "t"));
    }

    #[test]
    fn other_secrets_of_the_network_need_no_topic() {
        let previous = Previous::In(invitation("office", "new"), vec!["old".to_owned()]);
        assert_eq!(chosen(None, Some("old"), &previous).unwrap(), pair("office", "old"));
        assert_eq!(
            chosen(Some("office"), Some("old\n"), &previous).unwrap(),
            pair("office", "old")
        );
        assert!(chosen(None, Some("other"), &previous).is_err());
        assert_eq!(chosen(Some("guild"), Some("old"), &previous).unwrap(), pair("guild", "old"));
    }

    #[test]
    fn topic_and_secret_are_normalized() {
        let expected = pair("b\u{fc}ro", "one\ntwo");
        for topic in ["b\u{fc}ro", "bu\u{308}ro", "b\u{fc}ro ", "\u{feff}b\u{fc}ro\r"] {
            for secret in
                ["one\ntwo", "one\r\ntwo", "\u{feff}one\ntwo\n", " one\ntwo ", "one\ntwo\r\n"]
            {
                assert_eq!(chosen(Some(topic), Some(secret), &Previous::None).unwrap(), expected);
            }
        }
        for topic in ["\"office\"", "off\u{200b}ice"] {
            assert!(chosen(Some(topic), Some("s"), &Previous::None).is_err(), "{topic:?}");
        }
    }

    #[test]
    fn legacy_node_does_not_default_to_public_network() {
        let tag = invitation("office", "s").network().unwrap().tag();
        let previous = Previous::Unrecorded(Some(tag));
        let error = chosen(None, None, &previous).unwrap_err().to_string();
        assert!(error.contains(&tag.to_string()) && error.contains("--topic"), "{error}");
        let public = pair(DEFAULT_TOPIC, DEFAULT_SECRET);
        assert_eq!(chosen(Some(DEFAULT_TOPIC), None, &previous).unwrap(), public);
        assert_eq!(chosen(Some("office"), Some("s"), &previous).unwrap(), pair("office", "s"));
        let previous = Previous::Unrecorded(Some(Network::public().tag()));
        assert_eq!(chosen(None, None, &previous).unwrap(), public);
    }

    #[test]
    fn legacy_network_is_not_normalized() {
        let odd = pair("\"office\" ", "s\n");
        assert_eq!(chosen(Some(&odd.0), Some(&odd.1), &Previous::Unrecorded(None)).unwrap(), odd);
        // Once recorded, the network is matched by its normalized names.
        let previous = Previous::In(invitation(&odd.0, &odd.1), Vec::new());
        assert_eq!(chosen(Some("\"office\""), Some("s"), &previous).unwrap(), odd);
    }
}
