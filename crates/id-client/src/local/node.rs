//! The search for this machine's node.

use std::{
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use id_proto::{
    Invitation, Network, SecretState,
    iroh_base::{EndpointAddr, SecretKey},
};

use super::{
    KEYRING, RuntimeFile, RuntimeFileError, as_created, cli_key, default_data_dir,
    files::refuse_loose_mode,
    host::{is_elsewhere, other_host},
    is_set_up,
    keyring_file::{KeyringFile, keyring},
    last_network,
    location::runtime_dir_of,
    lock::is_locked,
    service_dir, service_dirs, service_runtime_dir,
    socket::{Audience, Socket},
    variables,
};
use crate::{AskError, Client, FailKind};

/// How long a starting node may take from locking its data directory to writing `node.json`.
/// Origin: a guess. It normally takes milliseconds, but longer on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The node on this machine, which may not be running.
#[derive(Debug)]
pub struct LocalNode {
    /// Its data directory, which this user may be unable to read.
    pub data_dir: Option<PathBuf>,
    /// Its `node.json`, if it runs.
    pub runtime: Option<RuntimeFile>,
}

impl LocalNode {
    /// Finds the node in `data_dir`, or in the directory that the [`variables`] name. Otherwise
    /// searches the default data directory, the services' data directories and the service's runtime
    /// directory, in this order. If no node is running, prefers a directory that was set up. Blocks
    /// while a node is starting.
    pub fn find(data_dir: Option<&Path>) -> Result<Self, RuntimeFileError> {
        let named = data_dir.map(Path::to_owned);
        if let Some(dir) = named.or_else(|| variables::dir_in(variables::of_client())) {
            return Self::in_named_dir(&as_created(dir));
        }
        let own = Self::in_dir(default_data_dir())?;
        if own.runs() {
            return Ok(own);
        }
        let service = service_dirs()
            .into_iter()
            .find_map(|dir| Self::in_dir(Some(dir)).ok().filter(Self::runs));
        let published = || Self::published(&service_runtime_dir(), &service_dir());
        let stopped = || {
            let dir =
                own.data_dir.iter().cloned().chain(service_dirs()).find(|it| is_set_up(it))?;
            Some(Self { data_dir: Some(dir), runtime: None })
        };
        Ok(service.or_else(published).or_else(stopped).unwrap_or(own))
    }

    /// Looks in `dir`, and for a service also in its runtime directory, which all users may read.
    fn in_named_dir(dir: &Path) -> Result<Self, RuntimeFileError> {
        let found = Self::in_dir(Some(dir.to_owned()));
        if found.as_ref().is_ok_and(Self::runs) {
            return found;
        }
        runtime_dir_of(dir).and_then(|it| Self::published(&it, dir)).map_or(found, Ok)
    }

    /// Reads the service's world-readable runtime file. The service manager removes it on exit.
    pub fn published(runtime_dir: &Path, data_dir: &Path) -> Option<Self> {
        let runtime = RuntimeFile::read(runtime_dir).ok()??;
        Some(Self { data_dir: Some(data_dir.to_owned()), runtime: Some(runtime) })
    }

    /// Looks in a data directory, waiting for a node that is starting.
    fn in_dir(data_dir: Option<PathBuf>) -> Result<Self, RuntimeFileError> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        loop {
            let local = Self::inspect_dir(data_dir.clone())?;
            let is_locked_here = |dir| is_locked(dir) && other_host(dir).is_none();
            let is_starting = !local.runs() && data_dir.as_deref().is_some_and(is_locked_here);
            if !is_starting || Instant::now() >= deadline {
                return Ok(local);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn inspect_dir(data_dir: Option<PathBuf>) -> Result<Self, RuntimeFileError> {
        let Some(dir) = &data_dir else { return Ok(Self { data_dir, runtime: None }) };
        let runtime = RuntimeFile::read(dir)?
            .filter(|it| (is_visible(it.pid) || is_locked(dir)) && !is_elsewhere(it, dir));
        Ok(Self { data_dir, runtime })
    }

    /// Returns whether the node is running.
    pub fn runs(&self) -> bool {
        self.runtime.is_some()
    }

    /// Returns the node's address if it is running, in any network.
    pub fn addr(&self) -> Option<EndpointAddr> {
        self.runtime.as_ref().map(RuntimeFile::endpoint_addr)
    }

    /// Returns a client in `network` that reaches the node through its owner's socket, and has no
    /// endpoint. Returns `None` if the node must be dialled instead.
    pub async fn client(&self, network: Network) -> Option<Client> {
        let socket = self.socket(Audience::Owner).await;
        let socket =
            socket.inspect_err(|error| tracing::debug!(%error, "no usable socket")).ok()?;
        Some(Client::with_links(None, Some(socket)).with_network(network))
    }

    /// Returns a client without an endpoint, for a user who may not read the node's secret.
    pub async fn guest_client(&self) -> Result<Client, AskError> {
        Ok(Client::with_links(None, Some(self.socket(Audience::Guests).await?)))
    }

    /// Returns the node's socket for `audience`, if the node listens on it and this user may connect.
    /// Does not wait for a response.
    pub async fn socket(&self, audience: Audience) -> Result<Socket, AskError> {
        let (Some(data_dir), Some(runtime)) = (&self.data_dir, &self.runtime) else {
            return Err(AskError::new(FailKind::NoAddress, "no node runs on this machine"));
        };
        // The socket is beside the `node.json` that this user has read.
        let is_published =
            audience == Audience::Guests && !matches!(RuntimeFile::read(data_dir), Ok(Some(_)));
        let dir = if is_published {
            runtime_dir_of(data_dir).unwrap_or_else(service_runtime_dir)
        } else {
            data_dir.clone()
        };
        Socket::find(dir, runtime, audience).await
    }

    /// Returns whether the node is running in `network`. The runtime file may still have the tag of
    /// the previous secret, so any secret that the node's keyring has not removed also matches.
    pub fn is_in(&self, network: &Network) -> bool {
        let Some(RuntimeFile { network_tag: runtime_tag, .. }) = &self.runtime else {
            return false;
        };
        let keyring = || self.data_dir.as_deref().and_then(|dir| keyring(dir).ok()?);
        let knows_both = |secrets: Vec<(Network, SecretState)>| {
            let is_live = |(it, state): &(Network, SecretState)| {
                it.tag() == network.tag() && *state != SecretState::Removed
            };
            secrets.iter().any(is_live)
                && secrets.iter().any(|(it, _)| it.tag().to_string() == *runtime_tag)
        };
        *runtime_tag == network.tag().to_string()
            || keyring().and_then(|it| it.networks().ok()).is_some_and(knows_both)
    }

    /// Returns the network of the running node, if that has no secret. Any user can tell.
    pub fn open_network(&self) -> Option<Network> {
        Network::open(&self.runtime.as_ref()?.topic).ok().filter(|it| self.is_in(it))
    }

    /// Returns the node's current or last network, if readable.
    pub fn network(&self) -> Option<Invitation> {
        self.data_dir.as_deref().and_then(|dir| last_network(dir).ok()?)
    }

    /// Returns the key with which local programs pass the node's allow list, if the node is running
    /// and the key file is readable.
    pub fn key(&self) -> Option<SecretKey> {
        self.data_dir.as_deref().filter(|_| self.runtime.is_some()).and_then(cli_key)
    }

    /// Extends `network` with the secrets in the node's keyring, and makes the keyring's current
    /// secret the primary one. Also adds the tags of replaced secrets, because the announcements of
    /// gone peers still carry them.
    pub fn with_saved_secrets(&self, network: Network) -> Network {
        let Some(dir) = &self.data_dir else { return network };
        let (path, secret) = (dir.join(KEYRING), network.invitation().secret);
        let KeyringFile { keyring, history, .. } = KeyringFile::read(&path).unwrap_or_default();
        // Ignore the keyring if the caller passed a removed secret: that caller wants to see the
        // nodes that still use it.
        let keyring = keyring.filter(|it| {
            refuse_loose_mode(&path).is_ok()
                && it.topic == network.topic()
                && it
                    .secrets
                    .iter()
                    .any(|it| it.secret == secret && it.state != SecretState::Removed)
        });
        let network = keyring.and_then(|it| Network::of_keyring(&it).ok()).unwrap_or(network);
        if !self.is_in(&network) {
            return network;
        }
        network
            .formerly(history.into_iter().filter(|it| it.1 == SecretState::Removed).map(|it| it.0))
    }
}

/// Returns whether the process is visible in `/proc`. An invisible process may still be running, in
/// a container or on a platform without `/proc`.
fn is_visible(pid: u32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}
