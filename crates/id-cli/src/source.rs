//! Whom to ask: the nodes that were named, this machine's own, or the topic.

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
    config::read_secret,
    data_dir::{
        DataDirError, RuntimeFile, RuntimeFileError, SERVICE_DIR, SERVICE_RUNTIME_DIR,
        SecretHistory, as_created, cli_key, default_data_dir, is_locked, keyring, last_network,
        operator_key, secret_history,
    },
    endpoint::{Relay, saved_token},
    settings::{running, running_accepted_secret},
};

use crate::exit::CliError;

/// Where peers come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// Ask these nodes.
    Rpc(Vec<EndpointAddr>),
    /// Listen in the topic, joined through these nodes, or found in the DHT if there are none.
    Gossip(Vec<EndpointAddr>),
}

/// Which of the two the caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// To ask if there is somebody to ask, else to listen.
    Either,
    /// To ask.
    Rpc,
    /// To listen.
    Gossip,
}

/// How long a node may take from locking its data directory to saying there where it is. Origin: a guess; it takes some milliseconds,
/// and longer on a busy machine.
const STARTS_WITHIN: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The node that runs on this machine, if one does.
#[derive(Debug)]
pub(crate) struct LocalNode {
    data_dir: Option<PathBuf>,
    runtime: Option<RuntimeFile>,
}

impl LocalNode {
    /// Looks into `data_dir`; or where a node's data is by default, where that of the packages' service is, and where that tells
    /// other users of itself.
    pub(crate) fn find(data_dir: Option<&Path>) -> Result<Self> {
        let own =
            Self::in_dir(data_dir.map(|dir| as_created(dir.to_owned())).or_else(default_data_dir))?;
        if data_dir.is_some() || own.runs() {
            return Ok(own);
        }
        let service = Self::in_dir(Some(SERVICE_DIR.into())).ok().filter(Self::runs);
        let told = || Self::told(Path::new(SERVICE_RUNTIME_DIR), Path::new(SERVICE_DIR));
        Ok(service.or_else(told).unwrap_or(own))
    }

    /// The service that has told all users of itself; its manager removes what it said as soon as it ends.
    fn told(runtime_dir: &Path, data_dir: &Path) -> Option<Self> {
        let runtime = RuntimeFile::read(runtime_dir).ok()??;
        Some(Self { data_dir: Some(data_dir.to_owned()), runtime: Some(runtime) })
    }

    /// Looks into a data directory. A node that has just been started is waited for.
    fn in_dir(data_dir: Option<PathBuf>) -> Result<Self> {
        let deadline = Instant::now() + STARTS_WITHIN;
        loop {
            let local = Self::seen_in(data_dir.clone())?;
            let is_starting = !local.runs() && data_dir.as_deref().is_some_and(is_locked);
            if !is_starting || Instant::now() >= deadline {
                return Ok(local);
            }
            thread::sleep(LOOK_AGAIN);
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

    /// Its address, if it runs and is in `network`.
    ///
    /// # Errors
    ///
    /// If it runs in another network: then asking it would only look like finding nobody.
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

    /// Whether it runs in `network`, be it by another secret: it may not have noted yet that it uses a new one.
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

    /// The network in which it is, or was last, if we may know that.
    pub(crate) fn network(&self) -> Option<Invitation> {
        self.data_dir.as_deref().and_then(|dir| last_network(dir).ok()?)
    }

    /// The network as this machine's node knows it: with its other secrets, and by the one that is used now.
    pub(crate) fn with_other_secrets(&self, network: Network) -> Network {
        let keyring = self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        let Some(keyring) = keyring.filter(|it| it.topic == network.topic()) else {
            return self.with_unsigned(network);
        };
        let secret = network.invitation().secret;
        // Who names one that was removed wants to see who is left behind.
        let is_live = keyring
            .secrets
            .iter()
            .any(|it| it.secret == secret && it.state != SecretState::Removed);
        let all = Network::of_keyring(&keyring).ok().filter(|_| is_live);
        self.with_unsigned(all.unwrap_or(network))
    }

    /// With what no keyring has: the secret that the node accepts by its settings alone, and all that were replaced.
    fn with_unsigned(&self, network: Network) -> Network {
        let dir = self.data_dir.as_deref().filter(|_| self.is_in(&network));
        let network = network.formerly(dir.map(secret_history).unwrap_or_default().removed());
        let secret = dir.and_then(running_accepted_secret).and_then(|file| read_secret(&file).ok());
        let accepted = secret.and_then(|secret| Network::derive(network.topic(), &secret).ok());
        let is_new = |it: &Network| !network.tags().contains(&it.tag());
        accepted.filter(is_new).into_iter().fold(network, Network::accepting)
    }

    /// The secrets that it has had, if we may read that.
    pub(crate) fn secret_history(&self) -> SecretHistory {
        self.data_dir.as_deref().map(secret_history).unwrap_or_default()
    }

    /// Who has made the last change of its secrets, if we may read that.
    pub(crate) fn last_operator(&self) -> Option<PublicKey> {
        Some(keyring(self.data_dir.as_deref()?).ok()??.operator)
    }

    /// That a node of this machine may be in another network than the public one, and we may not know in which: then nobody is taken
    /// to strangers instead.
    pub(crate) fn hidden_network(&self) -> Option<CliError> {
        let public = Network::public().tag().to_string();
        let stop = match &self.runtime {
            Some(runtime) if runtime.network_tag == public => return None,
            Some(runtime) if self.network().is_none() => CliError::usage(format!(
                "this machine's node is in another network (topic `{}`), and you may not read its secret",
                runtime.topic
            )),
            None if may_hide(Path::new(SERVICE_DIR)) => CliError::no_source(format!(
                "this machine may have a node in another network: you may not read {SERVICE_DIR}"
            )),
            _ => return None,
        };
        Some(stop.with_hint(format!(
            "run this as root, or give --topic and --topic-secret-file; --topic {DEFAULT_TOPIC} is the public network"
        )))
    }

    /// Whether the keyring of its network shuts the peer out, if we may read that.
    pub(crate) fn has_shut_out(&self, peer: &PublicKey) -> bool {
        let keyring = self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        keyring.is_some_and(|keyring| keyring.excluded.contains(peer))
    }

    /// The relays that it uses, if it runs in `network`. A node of an earlier release doesn't note them.
    pub(crate) fn relay(&self, network: &Network) -> Option<Relay> {
        let dir = self.data_dir.as_deref().filter(|_| self.is_in(network))?;
        Some(running(dir)?.relay?.with_token(saved_token(dir).as_deref()))
    }

    /// Its data directory.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.data_dir.as_deref()
    }

    /// Its address, if it runs, in whichever network.
    pub(crate) fn addr(&self) -> Option<EndpointAddr> {
        self.runtime.as_ref().map(RuntimeFile::endpoint_addr)
    }

    /// Where it serves HTTP, if it runs and does.
    pub(crate) fn http(&self) -> Option<SocketAddr> {
        self.runtime.as_ref()?.http
    }

    /// Its address, which must be there.
    pub(crate) fn required(&self, network: &Network) -> Result<EndpointAddr> {
        self.in_network(network)?.ok_or_else(|| self.missing().into())
    }

    /// The key as which it answers us, if it answers only some and we may read its data directory.
    pub(crate) fn key(&self) -> Option<SecretKey> {
        self.data_dir.as_deref().filter(|_| self.runtime.is_some()).and_then(cli_key)
    }

    /// The key that shows its operator. `None` if it is of a release that makes none.
    ///
    /// # Errors
    ///
    /// If we may not read its data directory, or others may.
    pub(crate) fn operator_key(&self) -> Result<Option<SecretKey>, DataDirError> {
        self.data_dir.as_deref().map_or(Ok(None), operator_key)
    }

    /// Whether it runs.
    pub(crate) fn runs(&self) -> bool {
        self.runtime.is_some()
    }

    pub(crate) fn missing(&self) -> CliError {
        let message = match &self.data_dir {
            Some(dir) => format!("no node runs on this machine (looked into {})", dir.display()),
            None => "no node runs on this machine".to_owned(),
        };
        CliError::no_source(message).with_hint(match may_hide(Path::new(SERVICE_DIR)) {
            true => "start `id-node`, or name a NODE; use `sudo` for a node that runs as a service",
            false => "start `id-node`, name a NODE, or give the --data-dir of a running node",
        })
    }
}

impl Source {
    /// Decides. `node` and `more` are the peers that were named as the one to start from, and others.
    pub(crate) fn choose(
        wanted: Wanted,
        node: Option<&[EndpointAddr]>,
        more: Vec<EndpointAddr>,
        local: impl FnOnce() -> Result<LocalNode>,
        network: &Network,
    ) -> Result<Self> {
        let with_more = |first: &[EndpointAddr]| [first, &more].concat();
        match (wanted, node) {
            (Wanted::Gossip, Some(node)) => return Ok(Self::Gossip(with_more(node))),
            (_, Some([])) if more.is_empty() => {
                return Err(CliError::usage("the ticket names no peer").into());
            }
            (_, Some(node)) => return Ok(Self::Rpc(with_more(node))),
            _ => {}
        }
        let local = local()?;
        match (wanted, local.in_network(network)?) {
            (Wanted::Gossip, addr) => Ok(Self::Gossip(with_more(addr.as_slice()))),
            (_, Some(addr)) => Ok(Self::Rpc(with_more(&[addr]))),
            (Wanted::Rpc, None) if more.is_empty() => Err(local.missing().into()),
            (Wanted::Rpc, None) => Ok(Self::Rpc(more)),
            (Wanted::Either, None) => Ok(Self::Gossip(more)),
        }
    }
}

/// What to say when `whose` network isn't the one that the arguments make.
pub(crate) fn other_network(whose: &str, tag: &str, network: &Network) -> CliError {
    let (topic, own_tag): (_, NetworkTag) = (network.topic(), network.tag());
    CliError::usage(format!("{whose} is in network {tag}, not in {own_tag} (topic `{topic}`)"))
        .with_hint("give the --topic and --topic-secret-file of that network")
}

/// What to say of a data directory that can't be read: it may be another user's.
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

/// Whether there is a directory into which we may not look.
fn may_hide(dir: &Path) -> bool {
    dir.read_dir().is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied)
}

/// Whether the process is seen to run. Only Linux tells; others may be hidden or in a container.
fn is_visible(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::iroh_base::SecretKey;

    use super::*;
    use crate::exit::Exit;

    fn addr(seed: u8) -> EndpointAddr {
        SecretKey::from_bytes(&[seed; 32]).public().into()
    }

    /// This machine with a node of the public network, whose address is the first.
    fn running() -> Result<LocalNode> {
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

    fn idle() -> Result<LocalNode> {
        Ok(LocalNode { data_dir: None, runtime: None })
    }

    fn unasked() -> Result<LocalNode> {
        panic!("who names a node doesn't mean this machine's")
    }

    fn choose(
        wanted: Wanted,
        node: Option<u8>,
        more: &[u8],
        local: fn() -> Result<LocalNode>,
    ) -> Result<Source> {
        let node = node.map(|seed| vec![addr(seed)]);
        let more = more.iter().copied().map(addr).collect();
        Source::choose(wanted, node.as_deref(), more, local, &Network::public())
    }

    #[test]
    fn node_that_is_named_is_asked_unless_listening_is_wanted() {
        use Wanted::{Either, Gossip, Rpc};
        let both = vec![addr(2), addr(3)];
        assert_eq!(choose(Either, Some(2), &[3], unasked).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Rpc, Some(2), &[3], unasked).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Gossip, Some(2), &[3], unasked).unwrap(), Source::Gossip(both));
    }

    #[test]
    fn without_a_name_this_machines_node_is_meant() {
        use Wanted::{Either, Gossip, Rpc};
        let both = vec![addr(1), addr(3)];
        assert_eq!(choose(Either, None, &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Rpc, None, &[3], running).unwrap(), Source::Rpc(both.clone()));
        assert_eq!(choose(Gossip, None, &[3], running).unwrap(), Source::Gossip(both));
    }

    #[test]
    fn where_no_node_runs_the_topic_is_listened_to_unless_asking_is_wanted() {
        use Wanted::{Either, Gossip, Rpc};
        assert_eq!(choose(Either, None, &[], idle).unwrap(), Source::Gossip(vec![]));
        assert_eq!(choose(Gossip, None, &[3], idle).unwrap(), Source::Gossip(vec![addr(3)]));
        assert_eq!(choose(Rpc, None, &[3], idle).unwrap(), Source::Rpc(vec![addr(3)]));
        assert_eq!(Exit::of(&choose(Rpc, None, &[], idle).unwrap_err()), Exit::NoSource);
    }

    #[test]
    fn relays_are_those_of_the_node_that_runs_in_the_network() {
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
    fn service_of_another_user_is_known_by_what_it_says_and_nobody_is_taken_elsewhere() {
        let dir = tempfile::tempdir().unwrap();
        let told = || LocalNode::told(dir.path(), &dir.path().join("unreadable"));
        assert!(told().is_none());
        let public = running().unwrap().runtime.unwrap();
        public.publish(dir.path()).unwrap();
        assert!(told().unwrap().hidden_network().is_none());
        assert_eq!(told().unwrap().in_network(&Network::public()).unwrap().unwrap().id, addr(1).id);
        let office = Network::derive("office", "secret").unwrap().tag().to_string();
        RuntimeFile { network_tag: office, ..public }.publish(dir.path()).unwrap();
        let error = told().unwrap().hidden_network().unwrap();
        assert_eq!(error.exit, Exit::Usage);
        assert!(error.hint.unwrap().contains("--topic"));
    }

    #[test]
    fn local_node_of_another_network_is_a_mistake_to_be_told() {
        let other = Network::derive("office", "secret").unwrap();
        let error = running().unwrap().in_network(&other).unwrap_err();
        assert_eq!(Exit::of(&error), Exit::Usage);
        assert!(error.to_string().contains(&other.tag().to_string()), "{error}");
    }
}
