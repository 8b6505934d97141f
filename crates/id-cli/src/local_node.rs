//! Reads the data directory of this machine's node, and builds the errors and hints about that
//! node.

use std::{
    io::ErrorKind,
    net::SocketAddr,
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Result;
use id_client::{
    Target,
    id_proto::{
        DEFAULT_TOPIC, Invitation, Network, NetworkTag,
        iroh_base::{EndpointAddr, PublicKey, SecretKey},
    },
    local,
};
use id_discovery::{
    DataDirError, Relay,
    daemon::{
        Roster, beacon,
        data_dir::{
            RuntimeFileError, SecretHistory, keyring, operator_key, pending_enrolment, roster,
            secret_history,
        },
        endpoint::saved_token,
        read_secret,
    },
};
use id_settings::{
    running, running_accepted_secret,
    system_service::{self, ROOT, hidden_data_dir},
};

use crate::{clock::unix_now, exit::CliError};

/// The node on this machine, which may not be running. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct LocalNode {
    found: Arc<local::LocalNode>,
    /// The value of `--data-dir`.
    named_dir: Option<PathBuf>,
}

impl Deref for LocalNode {
    type Target = local::LocalNode;

    fn deref(&self) -> &Self::Target {
        &self.found
    }
}

impl From<local::LocalNode> for LocalNode {
    fn from(found: local::LocalNode) -> Self {
        Self { found: Arc::new(found), named_dir: None }
    }
}

/// No node.
impl Default for LocalNode {
    fn default() -> Self {
        local::LocalNode { data_dir: None, runtime: None }.into()
    }
}

impl LocalNode {
    /// Finds the node like [`local::LocalNode::find`].
    pub(crate) fn find(data_dir: Option<&Path>) -> Result<Self> {
        let found = local::LocalNode::find(data_dir).map_err(hidden)?;
        Ok(Self { named_dir: data_dir.map(Path::to_owned), ..found.into() })
    }

    /// Repeats the search, for a command that outlives a restart or a change of the secret.
    pub(crate) fn find_again(&self) -> Result<Self> {
        Self::find(self.named_dir.as_deref())
    }

    /// Returns the node's topic and secret, if it has no secret or this user may read it.
    pub(crate) fn network(&self) -> Option<Invitation> {
        self.found.network().or_else(|| Some(self.open_network()?.invitation()))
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

    /// Returns the node's id if it is running in `network`.
    pub(crate) fn id_in(&self, network: &Network) -> Option<PublicKey> {
        Some(self.in_network(network).ok()??.id)
    }

    /// Returns `network` with the other secrets that the node knows, including one that only its
    /// settings accept.
    pub(crate) fn with_other_secrets(&self, network: Network) -> Network {
        let network = self.with_saved_secrets(network);
        let is_new = |it: &Network| self.is_in(&network) && !network.tags().contains(&it.tag());
        self.accepted_secret().filter(is_new).into_iter().fold(network, Network::accepting)
    }

    /// Returns the network of the secret that the running node's settings accept.
    fn accepted_secret(&self) -> Option<Network> {
        let file = running_accepted_secret(self.data_dir.as_deref()?)?;
        Network::derive(&self.runtime.as_ref()?.topic, &read_secret(&file).ok()?).ok()
    }

    /// Returns the node as a target, which follows its restarts and changes of the secret.
    pub(crate) fn target(&self) -> Target {
        let target = self.named_dir.as_ref().map_or_else(Target::local, Target::in_data_dir);
        target.managed().accepting(self.accepted_secret())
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
    pub(crate) fn unreadable_network_error(&self) -> Option<CliError> {
        let public = Network::public().tag().to_string();
        let stop = match &self.runtime {
            Some(runtime) if runtime.network_tag == public => return None,
            Some(runtime) if self.network().is_none() => CliError::usage(format!(
                "this needs the secret of this machine's node (topic `{}`), and you may not read it",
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

    /// Returns an error if the node is meant for a private network, but has left it or failed to
    /// join it. Such a node refuses to fall back to the public network, and commands must refuse
    /// too.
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
                "check --data-dir and {}, or run `id-node init NAME` or `id-node join`; --topic \
                 {DEFAULT_TOPIC} is the public network",
                local::variables::of_client()
            ))
        })
    }

    /// Returns an error if a node of a private network runs on this machine. Callers have found no
    /// node, so it belongs to another user or data directory.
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

    /// Returns the node's relays if it runs in `network`.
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

    /// Returns the operator key, or `None` if there is none.
    ///
    /// Fails if the key is unreadable, or readable by other users.
    pub(crate) fn operator_key(&self) -> Result<Option<SecretKey>, DataDirError> {
        self.data_dir.as_deref().map_or(Ok(None), operator_key)
    }

    /// Returns an error if the data directory is that of a node on another machine.
    pub(crate) fn elsewhere(&self) -> Option<CliError> {
        let dir = self.data_dir()?;
        let error = CliError::no_source(format!(
            "no node runs on this machine: that of {} runs on {}, which shares the directory",
            dir.display(),
            local::other_host(dir)?
        ));
        Some(
            error.with_hint(
                "run this there, or give each machine its own directory with ID_DATA_DIR",
            ),
        )
    }

    pub(crate) fn missing(&self) -> CliError {
        if let Some(error) = self.elsewhere() {
            return error;
        }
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

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::exit::Exit;
    use id_client::local::RuntimeFile;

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
            host: None,
        };
        Ok(local::LocalNode { data_dir: None, runtime: Some(runtime) }.into())
    }

    pub(crate) fn idle() -> Result<LocalNode> {
        Ok(LocalNode::default())
    }

    #[test]
    fn relays_default_to_local_node() {
        let dir = tempfile::tempdir().unwrap();
        let runtime =
            RuntimeFile { pid: std::process::id(), ..running().unwrap().runtime.clone().unwrap() };
        std::fs::write(dir.path().join("node.json"), runtime.to_json()).unwrap();
        let relay = |network: Network| LocalNode::find(Some(dir.path())).unwrap().relay(&network);
        assert_eq!(relay(Network::public()), None, "no settings are recorded");
        let settings = r#"{"settings": {"relay": {"value": "http://relay.example/"}}}"#;
        std::fs::write(dir.path().join("settings.json"), settings).unwrap();
        let own = "http://relay.example/".parse().unwrap();
        assert_eq!(relay(Network::public()), Some(own));
        assert_eq!(relay(Network::derive("office", "secret").unwrap()), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn node_is_elsewhere_only_by_host_name_port_and_socket() {
        let dir = tempfile::tempdir().unwrap();
        let _lock = id_discovery::DataDir::open(dir.path()).unwrap();
        let find = |host: Option<String>, addrs: &[SocketAddr]| {
            let runtime = running().unwrap().runtime.clone().unwrap();
            RuntimeFile { host, addrs: addrs.to_vec(), ..runtime }.publish(dir.path()).unwrap();
            LocalNode::find(Some(dir.path())).unwrap()
        };
        let other = || Some("other-machine".to_owned());
        let shared = find(other(), &[]);
        assert!(!shared.runs());
        assert!(shared.missing().to_string().contains("runs on other-machine"));
        assert!(find(local::host_name(), &[]).runs());
        assert!(find(None, &[]).runs(), "an earlier release records no host");
        let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        assert!(find(other(), &[port.local_addr().unwrap()]).runs(), "the machine was renamed");
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("node.sock")).unwrap();
        assert!(find(other(), &[]).runs(), "a container shares the directory");
    }

    #[test]
    fn private_service_prevents_public_fallback() {
        let dir = tempfile::tempdir().unwrap();
        let published = || {
            local::LocalNode::published(dir.path(), &dir.path().join("unreadable"))
                .map(LocalNode::from)
        };
        assert!(published().is_none());
        let public = running().unwrap().runtime.clone().unwrap();
        public.publish(dir.path()).unwrap();
        assert!(published().unwrap().unreadable_network_error().is_none());
        assert_eq!(
            published().unwrap().in_network(&Network::public()).unwrap().unwrap().id,
            addr(1).id
        );
        let office = Network::derive("office", "secret").unwrap().tag().to_string();
        RuntimeFile { network_tag: office, ..public }.publish(dir.path()).unwrap();
        let error = published().unwrap().unreadable_network_error().unwrap();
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
