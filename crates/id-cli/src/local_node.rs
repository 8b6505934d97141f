//! This machine's node: how to find it, and what its data directory says.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

use id_client::id_proto::{
    DEFAULT_TOPIC, Invitation, Network, NetworkTag, SecretState,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
};

use id_node::{
    beacon,
    config::read_secret,
    data_dir::{
        DataDirError, RuntimeFile, RuntimeFileError, SecretHistory, as_created, cli_key,
        default_data_dir, is_locked, keyring, last_network, operator_key, pending_enrolment,
        roster, secret_history,
    },
    endpoint::{Relay, saved_token},
    roster::Roster,
    settings::{running, running_accepted_secret},
    system_service::{self, ROOT, hidden_data_dir},
};

use crate::{clock::unix_now, exit::CliError};

/// How long a starting node may take from locking its data directory to writing `node.json`.
/// Origin: a guess; it takes milliseconds, and longer on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The node on this machine, which may not be running.
#[derive(Debug)]
pub(crate) struct LocalNode {
    data_dir: Option<PathBuf>,
    runtime: Option<RuntimeFile>,
}

impl LocalNode {
    /// Looks in `data_dir` if given, else in the default data directory, the services' data
    /// directories and the service's runtime directory. If no node runs, prefers one that was set up.
    pub(crate) fn find(data_dir: Option<&Path>) -> Result<Self> {
        let own =
            Self::in_dir(data_dir.map(|dir| as_created(dir.to_owned())).or_else(default_data_dir))?;
        if data_dir.is_some() || own.runs() {
            return Ok(own);
        }
        let service = system_service::data_dirs()
            .into_iter()
            .find_map(|dir| Self::in_dir(Some(dir)).ok().filter(Self::runs));
        let published =
            || Self::published(&system_service::runtime_dir(), &system_service::data_dir());
        let stopped = || {
            let mut dirs = own.data_dir.iter().cloned().chain(system_service::data_dirs());
            let dir = dirs.find(|dir| system_service::is_set_up(dir))?;
            Some(Self { data_dir: Some(dir), runtime: None })
        };
        Ok(service.or_else(published).or_else(stopped).unwrap_or(own))
    }

    /// Reads the service's world-readable runtime file. The service manager removes it on exit.
    fn published(runtime_dir: &Path, data_dir: &Path) -> Option<Self> {
        let runtime = RuntimeFile::read(runtime_dir).ok()??;
        Some(Self { data_dir: Some(data_dir.to_owned()), runtime: Some(runtime) })
    }

    /// Looks in a data directory, waiting for a node that is starting.
    fn in_dir(data_dir: Option<PathBuf>) -> Result<Self> {
        let deadline = Instant::now() + STARTS_WITHIN;
        loop {
            let local = Self::seen_in(data_dir.clone())?;
            let is_starting = !local.runs() && data_dir.as_deref().is_some_and(is_locked);
            if !is_starting || Instant::now() >= deadline {
                return Ok(local);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn seen_in(data_dir: Option<PathBuf>) -> Result<Self> {
        let runtime = data_dir.as_deref().map(RuntimeFile::read).transpose().map_err(hidden)?;
        let runtime = runtime.flatten();
        let is_alive =
            |dir: &Path, runtime: &RuntimeFile| is_visible(runtime.pid) || is_locked(dir);
        let runtime = match (&data_dir, runtime) {
            (Some(dir), Some(runtime)) => Some(runtime).filter(|runtime| is_alive(dir, runtime)),
            _ => None,
        };
        Ok(Self { data_dir, runtime })
    }

    /// Returns the node's address if it is running.
    ///
    /// Fails if it runs in another network, since a query would only appear to find no peers.
    pub(crate) fn in_network(&self, network: &Network) -> Result<Option<EndpointAddr>> {
        let Some(runtime) = &self.runtime else {
            return Ok(None);
        };
        if !self.is_in(network) {
            let whose = format!("this machine's node (topic `{}`)", runtime.topic);
            return Err(other_network(&whose, &runtime.network_tag, network).into());
        }
        Ok(Some(runtime.endpoint_addr()))
    }

    /// Returns the node's address if it is running, in any network.
    pub(crate) fn addr(&self) -> Option<EndpointAddr> {
        self.runtime.as_ref().map(RuntimeFile::endpoint_addr)
    }

    /// Returns whether the node runs in `network`, under any live secret: its runtime file may
    /// still name the previous one.
    fn is_in(&self, network: &Network) -> bool {
        let Some(RuntimeFile { network_tag: noted, .. }) = &self.runtime else { return false };
        let keyring = || self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        let knows_both = |secrets: Vec<(Network, SecretState)>| {
            let is_live = |(it, state): &(Network, SecretState)| {
                it.tag() == network.tag() && *state != SecretState::Removed
            };
            secrets.iter().any(is_live)
                && secrets.iter().any(|(it, _)| it.tag().to_string() == *noted)
        };
        *noted == network.tag().to_string()
            || keyring().and_then(|it| it.networks().ok()).is_some_and(knows_both)
    }

    /// Returns the node's current or last network, if readable.
    pub(crate) fn network(&self) -> Option<Invitation> {
        self.data_dir.as_deref().and_then(|dir| last_network(dir).ok()?)
    }

    /// Returns `network` with the other secrets that the node knows, and with the one in use as
    /// primary.
    pub(crate) fn with_other_secrets(&self, network: Network) -> Network {
        let keyring = self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        let Some(keyring) = keyring.filter(|it| it.topic == network.topic()) else {
            return self.with_unsigned(network);
        };
        let secret = network.invitation().secret;
        // A caller that gives a removed secret wants to see the nodes left behind.
        let is_live = keyring
            .secrets
            .iter()
            .any(|it| it.secret == secret && it.state != SecretState::Removed);
        let all = Network::of_keyring(&keyring).ok().filter(|_| is_live);
        self.with_unsigned(all.unwrap_or(network))
    }

    /// Adds the secrets that no keyring has: the one accepted through settings, and the replaced
    /// ones.
    fn with_unsigned(&self, network: Network) -> Network {
        let dir = self.data_dir.as_deref().filter(|_| self.is_in(&network));
        let network = network.formerly(dir.map(secret_history).unwrap_or_default().removed());
        let secret = dir.and_then(running_accepted_secret).and_then(|file| read_secret(&file).ok());
        let accepted = secret.and_then(|secret| Network::derive(network.topic(), &secret).ok());
        let is_new = |it: &Network| !network.tags().contains(&it.tag());
        accepted.filter(is_new).into_iter().fold(network, Network::accepting)
    }

    /// Returns the node's secret history, if readable.
    pub(crate) fn secret_history(&self) -> SecretHistory {
        self.data_dir.as_deref().map(secret_history).unwrap_or_default()
    }

    /// Returns the node's roster, if readable.
    pub(crate) fn roster(&self) -> Option<Roster> {
        let roster = roster(self.data_dir.as_deref()?, unix_now())?;
        self.network().is_some_and(|it| it.topic == roster.topic()).then_some(roster)
    }

    /// Returns the members and revoked nodes that the keyring lists, if readable.
    pub(crate) fn keyring_ids(&self) -> Vec<PublicKey> {
        let keyring = self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        keyring.iter().flat_map(|it| it.members.union(&it.excluded)).copied().collect()
    }

    /// Returns an error if the local node may be in a private network that we can't read. Commands
    /// must not fall back to the public network then.
    pub(crate) fn hidden_network(&self) -> Option<CliError> {
        let public = Network::public().tag().to_string();
        let stop = match &self.runtime {
            Some(runtime) if runtime.network_tag == public => return None,
            Some(runtime) if self.network().is_none() => CliError::usage(format!(
                "this machine's node is in another network (topic `{}`), and you may not read its \
                 secret",
                runtime.topic
            )),
            None => CliError::no_source(format!(
                "this machine may have a node in another network: you may not read {}",
                hidden_data_dir()?.display()
            )),
            _ => return None,
        };
        Some(stop.with_hint(format!(
            "run this as {ROOT}, or give --topic and --topic-secret-file; --topic {DEFAULT_TOPIC} \
             is the public network"
        )))
    }

    /// Returns an error if the node is meant for a private network, but is in none. It refuses to enter
    /// the public network then, and so must commands.
    pub(crate) fn unenrolled(&self) -> Option<CliError> {
        let dir = self.data_dir.as_deref().filter(|_| !self.runs())?;
        pending_enrolment(dir)?;
        let error = CliError::no_source(format!(
            "no node runs on this machine: {} has left its network, or has failed to join one",
            dir.display()
        ));
        Some(error.with_hint(format!(
            "run `id-node join` or `id-node init NAME`; --topic {DEFAULT_TOPIC} is the public network"
        )))
    }

    /// Returns an error if no node has used the data directory, which the caller has named.
    pub(crate) fn unused_dir(&self) -> Option<CliError> {
        let dir = self.data_dir.as_deref().filter(|_| !self.runs() && self.network().is_none())?;
        let message = format!("{}, and that directory has no node's data", self.missing());
        (!system_service::is_set_up(dir)).then(|| {
            CliError::no_source(message).with_hint(format!(
                "check --data-dir and ID_CLI_DATA_DIR, or run `id-node init NAME` or `id-node \
                 join`; --topic {DEFAULT_TOPIC} is the public network"
            ))
        })
    }

    /// Returns the error for a private node that runs on this machine, but was not found.
    pub(crate) fn foreign() -> Option<CliError> {
        beacon::is_any_lit().then(|| {
            CliError::no_source(
                "this machine's node is in a private network, but belongs to another user or data \
                 directory",
            )
            .with_hint(format!(
                "run this as that user, or give its --data-dir; --topic {DEFAULT_TOPIC} is the \
                 public network"
            ))
        })
    }

    /// Returns whether the keyring, if readable, revokes `peer`.
    pub(crate) fn has_revoked(&self, peer: &PublicKey) -> bool {
        let keyring = self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        keyring.is_some_and(|keyring| keyring.excluded.contains(peer))
    }

    /// Returns the node's relays if it runs in `network`. Earlier releases don't record them.
    pub(crate) fn relay(&self, network: &Network) -> Option<Relay> {
        let dir = self.data_dir.as_deref().filter(|_| self.is_in(network))?;
        Some(running(dir)?.relay?.with_token(saved_token(dir).as_deref()))
    }

    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.data_dir.as_deref()
    }

    /// Returns the node's HTTP address, if it serves HTTP.
    pub(crate) fn http(&self) -> Option<SocketAddr> {
        self.runtime.as_ref()?.http
    }

    /// Returns the node's address, or an error if it isn't running in `network`.
    pub(crate) fn required(&self, network: &Network) -> Result<EndpointAddr> {
        self.in_network(network)?.ok_or_else(|| self.missing().into())
    }

    /// Returns the key that a node with an allow list admits, if readable.
    pub(crate) fn key(&self) -> Option<SecretKey> {
        self.data_dir.as_deref().filter(|_| self.runtime.is_some()).and_then(cli_key)
    }

    /// Returns the operator key, or `None` if the node's release creates none.
    ///
    /// Fails if the key is unreadable, or readable by other users.
    pub(crate) fn operator_key(&self) -> Result<Option<SecretKey>, DataDirError> {
        self.data_dir.as_deref().map_or(Ok(None), operator_key)
    }

    /// Returns whether the node is running.
    pub(crate) fn runs(&self) -> bool {
        self.runtime.is_some()
    }

    pub(crate) fn missing(&self) -> CliError {
        let message = match &self.data_dir {
            Some(dir) => format!("no node runs on this machine (looked into {})", dir.display()),
            None => "no node runs on this machine".to_owned(),
        };
        CliError::no_source(message).with_hint(match hidden_data_dir().is_some() {
            true if cfg!(windows) => {
                "start `id-node`, or name a NODE; query a service as an administrator"
            }
            true => "start `id-node`, or name a NODE; use `sudo` for a node that runs as a service",
            false => "start `id-node`, name a NODE, or give the --data-dir of a running node",
        })
    }
}

/// Returns the error for a node or ticket, `whose`, that is in another network than the selected
/// one.
pub(crate) fn other_network(whose: &str, tag: &str, network: &Network) -> CliError {
    let (topic, own_tag): (_, NetworkTag) = (network.topic(), network.tag());
    CliError::usage(format!("{whose} is in network {tag}, not in {own_tag} (topic `{topic}`)"))
        .with_hint("give the --topic and --topic-secret-file of that network")
}

/// Converts a read error, with a hint if the directory belongs to another user.
fn hidden(error: RuntimeFileError) -> anyhow::Error {
    let is_hidden = matches!(
        &error,
        RuntimeFileError::Io { why, .. } if why.kind() == ErrorKind::PermissionDenied
    );
    match is_hidden {
        true => CliError::no_source(error)
            .with_hint("it belongs to another user: run this as that user, or with `sudo`")
            .into(),
        false => error.into(),
    }
}

/// Returns whether the process is visible in `/proc`. It may run even if not: on other platforms,
/// or in a container.
fn is_visible(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::exit::Exit;

    pub(crate) fn addr(seed: u8) -> EndpointAddr {
        SecretKey::from_bytes(&[seed; 32]).public().into()
    }

    /// Returns a local node in the public network, with the id of `addr(1)`.
    pub(crate) fn running() -> Result<LocalNode> {
        let runtime = RuntimeFile {
            node_id: addr(1).id,
            addrs: Vec::new(),
            pid: 1,
            topic: "a\x1b[2Jb".to_owned(),
            network_tag: Network::public().tag().to_string(),
            http: None,
        };
        Ok(LocalNode { data_dir: None, runtime: Some(runtime) })
    }

    pub(crate) fn idle() -> Result<LocalNode> {
        Ok(LocalNode { data_dir: None, runtime: None })
    }

    #[test]
    fn relays_default_to_local_node() {
        let dir = tempfile::tempdir().unwrap();
        let runtime =
            RuntimeFile { pid: std::process::id(), ..running().unwrap().runtime.unwrap() };
        std::fs::write(dir.path().join("node.json"), runtime.to_json()).unwrap();
        let relay = |network: Network| LocalNode::find(Some(dir.path())).unwrap().relay(&network);
        assert_eq!(relay(Network::public()), None, "of a release that notes no settings");
        let settings = r#"{"settings": {"relay": {"value": "http://relay.example/"}}}"#;
        std::fs::write(dir.path().join("settings.json"), settings).unwrap();
        let own = "http://relay.example/".parse().unwrap();
        assert_eq!(relay(Network::public()), Some(own));
        assert_eq!(relay(Network::derive("office", "secret").unwrap()), None);
    }

    #[test]
    fn private_service_prevents_public_fallback() {
        let dir = tempfile::tempdir().unwrap();
        let published = || LocalNode::published(dir.path(), &dir.path().join("unreadable"));
        assert!(published().is_none());
        let public = running().unwrap().runtime.unwrap();
        public.publish(dir.path()).unwrap();
        assert!(published().unwrap().hidden_network().is_none());
        assert_eq!(
            published().unwrap().in_network(&Network::public()).unwrap().unwrap().id,
            addr(1).id
        );
        let office = Network::derive("office", "secret").unwrap().tag().to_string();
        RuntimeFile { network_tag: office, ..public }.publish(dir.path()).unwrap();
        let error = published().unwrap().hidden_network().unwrap();
        assert_eq!(error.exit, Exit::Usage);
        assert!(error.hint.unwrap().contains("--topic"));
    }

    #[test]
    fn local_node_in_other_network_is_usage_error() {
        let other = Network::derive("office", "secret").unwrap();
        let error = running().unwrap().in_network(&other).unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage);
        assert!(error.to_string().contains(&other.tag().to_string()), "{error}");
    }
}
