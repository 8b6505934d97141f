//! State shared by commands: for a single command, or for all lines of a REPL session.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result};
use id_client::{
    id_proto::{Network, iroh_base::SecretKey},
    iroh::{Endpoint, EndpointAddr},
};
use id_discovery::daemon::{
    checkup::LanLookup,
    endpoint::{EndpointOptions, bind_beside},
};
use id_render::Document;
use tokio::time::timeout;

use crate::{
    environment::variable, interrupt::Interrupts, known::Known, local_node::LocalNode,
    relays::Relays,
};

/// Timeout for closing an endpoint. Origin: live peers receive the close at once; waiting longer
/// only serves unresponsive ones, and would exceed `--timeout`.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Maximum number of cached endpoints. Origin: commands differ in relays and key, and a session
/// rarely alternates between more combinations.
const MAX_CACHED_ENDPOINTS: usize = 4;

/// The environment of a command. Its creator must call [`Self::close`].
#[derive(Debug)]
pub(crate) struct CommandContext {
    /// Whether `-v` was given.
    pub(crate) is_verbose: bool,
    pub(crate) interrupts: Interrupts,
    /// This machine's node, as the current command has found it.
    local: Mutex<LocalNode>,
    /// In a session, the nodes that the last `peers` has found.
    listed: Option<Arc<Mutex<Known>>>,
    /// The endpoints that are open, the oldest first.
    bound: Mutex<Vec<BoundEndpoint>>,
}

#[derive(Debug)]
struct BoundEndpoint {
    endpoint: Endpoint,
    /// The address lookup on the local network. It is added to the endpoint when a command first
    /// needs it.
    lan: Option<LanLookup>,
    /// The same for the DHT.
    #[cfg(feature = "dht")]
    dht: Option<id_discovery::daemon::checkup::IdLookup>,
    /// The cache key, if later commands may reuse the endpoint.
    kept: Option<Spec>,
}

/// The properties in which the endpoints of commands differ.
#[derive(Debug)]
struct Spec {
    relay: Relays,
    key: Option<SecretKey>,
    /// This machine's node, if the endpoint listens only on its IP addresses.
    beside: Option<EndpointAddr>,
}

impl CommandContext {
    /// Creates the context of a single command.
    pub(crate) fn once(is_verbose: bool) -> Self {
        Self {
            is_verbose,
            interrupts: Interrupts::of_program(),
            local: Mutex::default(),
            listed: None,
            bound: Mutex::default(),
        }
    }

    /// Creates the context of a REPL session. `listed` receives the results of `peers`.
    pub(crate) fn session(is_verbose: bool, listed: Arc<Mutex<Known>>) -> Result<Self> {
        let interrupts = Interrupts::of_session().context("can't install signal handlers")?;
        let (local, listed) = (Mutex::default(), Some(listed));
        Ok(Self { is_verbose, interrupts, local, listed, bound: Mutex::default() })
    }

    /// Looks for this machine's node. Each command does so once, before anything else.
    pub(crate) fn find_local(&self, data_dir: Option<&Path>) -> Result<LocalNode> {
        let found = LocalNode::find(data_dir);
        *lock(&self.local) = found.as_ref().cloned().unwrap_or_default();
        if self.dials_private() {
            id_client::default_route::lift();
        }
        found
    }

    /// Returns the setting `dial-private`, from its variable or from this machine's node.
    fn dials_private(&self) -> bool {
        match variable("ID_NODE_DIAL_PRIVATE") {
            Some(value) => value == "true",
            None => {
                let node = self.local().data_dir().and_then(id_settings::running);
                node.is_some_and(|it| it.dial_private == Some(true))
            }
        }
    }

    /// Repeats the search for this machine's node.
    pub(crate) fn refresh_local(&self) -> Result<LocalNode> {
        let found = self.local().find_again()?;
        lock(&self.local).clone_from(&found);
        Ok(found)
    }

    /// Returns this machine's node.
    pub(crate) fn local(&self) -> LocalNode {
        lock(&self.local).clone()
    }

    /// Returns the nodes that the last `peers` of the session has found.
    pub(crate) fn listed(&self) -> Option<MutexGuard<'_, Known>> {
        self.listed.as_deref().map(lock)
    }

    /// Records the peers that `peers` found in `network`.
    pub(crate) fn learn(&self, network: &Network, found: &Document) {
        if let Some(mut listed) = self.listed() {
            listed.learn(network, found, self.local().addr().as_ref());
            let roster = self.local().roster().filter(|it| it.topic() == network.topic());
            roster.iter().for_each(|roster| listed.mark_namesakes(roster));
        }
    }

    /// Returns a client endpoint, reusing a cached one with the same relays and key. Without `key`,
    /// it has a random one. The caller must not close it.
    pub(crate) async fn endpoint(&self, relay: Relays, key: Option<SecretKey>) -> Result<Endpoint> {
        self.cached(Spec { relay, key, beside: None }).await
    }

    /// Returns the endpoint for a query of this machine's node, if that has no socket.
    pub(crate) async fn local_endpoint(&self) -> Result<Endpoint> {
        self.endpoint(Relays::NONE, self.local().key()).await
    }

    /// Like [`Self::endpoint`], for requests that this machine's `node` serves only to local programs.
    pub(crate) async fn endpoint_beside(&self, node: &EndpointAddr) -> Result<Endpoint> {
        self.cached(Spec { relay: Relays::NONE, key: None, beside: Some(node.clone()) }).await
    }

    async fn cached(&self, spec: Spec) -> Result<Endpoint> {
        let is_like = |bound: &&BoundEndpoint| {
            bound.kept.as_ref().is_some_and(|it| {
                it.relay.is_like(&spec.relay)
                    && bytes(it.key.as_ref()) == bytes(spec.key.as_ref())
                    && it.beside == spec.beside
            })
        };
        let kept = self.bound().iter().find(is_like).map(|bound| bound.endpoint.clone());
        match kept {
            Some(endpoint) => {
                // The machine may have changed networks since the last command.
                if let Ok(resolver) = endpoint.dns_resolver() {
                    resolver.reset();
                }
                spec.relay.apply(&endpoint);
                Ok(endpoint)
            }
            None => self.bind(spec, true).await,
        }
    }

    /// Lets `endpoint` find the bare ids among `nodes` in the DHT. That is a third party, so it is
    /// used only in a public network, beside the public relays, and unless this machine's node
    /// avoids it.
    #[cfg(feature = "dht")]
    pub(crate) fn locate_in_dht(
        &self,
        endpoint: &Endpoint,
        network: &Network,
        nodes: &[EndpointAddr],
    ) {
        // A bare id has been given all relays, since it may use any of them.
        let is_bare =
            |it: &&EndpointAddr| it.ip_addrs().next().is_none() && it.relay_urls().count() != 1;
        let ids: Vec<_> = nodes.iter().filter(is_bare).map(|it| it.id).collect();
        let avoids_dht = || {
            let node = self.local().data_dir().and_then(id_settings::running);
            node.is_some_and(|it| it.no_dht == Some(true) || it.dht_bootstrap.is_some())
        };
        if ids.is_empty() || network.is_private() || avoids_dht() {
            return;
        }
        let mut bound = self.bound();
        let Some(bound) = bound.iter_mut().find(|it| it.endpoint.id() == endpoint.id()) else {
            return;
        };
        let is_public = |it: &Spec| it.relay.servers == id_discovery::Relay::Default;
        if !bound.kept.as_ref().is_some_and(is_public) {
            return;
        }
        if let (None, Ok(lookups)) = (&bound.dht, endpoint.address_lookup()) {
            lookups.add(bound.dht.insert(Default::default()).clone());
        }
        let policy = id_client::AddressPolicy::of_crawl(network, &endpoint.addr(), &[]);
        bound.dht.as_ref().inspect(|it| it.search(id_discovery::DhtBootstrap::Public, policy, ids));
    }

    /// Lets `endpoint` find nodes in the DHT, and on the local network if one of `nodes` has no IP
    /// address.
    pub(crate) fn locate(&self, endpoint: &Endpoint, network: &Network, nodes: &[EndpointAddr]) {
        #[cfg(feature = "dht")]
        self.locate_in_dht(endpoint, network, nodes);
        let is_forbidden = variable("ID_CLI_NO_MDNS").is_some_and(|it| it == "true");
        if is_forbidden || nodes.iter().all(|it| it.ip_addrs().next().is_some()) {
            return;
        }
        for bound in self.bound().iter_mut().filter(|it| it.endpoint.id() == endpoint.id()) {
            if let (None, Ok(lookups)) = (&bound.lan, bound.endpoint.address_lookup()) {
                lookups.add(bound.lan.insert(LanLookup::default()).clone());
            }
            bound.lan.iter().for_each(|lan| lan.search(network));
        }
    }

    /// Binds an unshared endpoint, for commands that accept connections.
    pub(crate) async fn own_endpoint(
        &self,
        relay: Relays,
        key: Option<SecretKey>,
    ) -> Result<Endpoint> {
        self.bind(Spec { relay, key, beside: None }, false).await
    }

    async fn bind(&self, spec: Spec, is_kept: bool) -> Result<Endpoint> {
        let options =
            EndpointOptions { secret_key: spec.key.clone(), ..EndpointOptions::default() };
        let endpoint = match &spec.beside {
            Some(node) => bind_beside(node).await.context("can't open a socket at its address")?,
            None => spec.relay.bind(options).await.context("can't open a socket")?,
        };
        self.bound().push(BoundEndpoint {
            endpoint: endpoint.clone(),
            lan: None,
            #[cfg(feature = "dht")]
            dht: None,
            kept: is_kept.then_some(spec),
        });
        Ok(endpoint)
    }

    /// Closes the endpoints that the next command can't reuse, including those of an aborted
    /// command.
    pub(crate) async fn tidy(&self) {
        let mut kept = 0;
        let unwanted: Vec<BoundEndpoint> = {
            let mut bound = self.bound();
            let is_wanted = |bound: &BoundEndpoint| {
                kept += usize::from(bound.kept.is_some());
                bound.kept.is_some() && kept <= MAX_CACHED_ENDPOINTS
            };
            // The newest are kept.
            bound.reverse();
            let (mut wanted, unwanted) = bound.drain(..).partition::<Vec<_>, _>(is_wanted);
            wanted.reverse();
            *bound = wanted;
            unwanted
        };
        close(unwanted).await;
    }

    /// Closes all endpoints.
    pub(crate) async fn close(&self) {
        let bound = std::mem::take(&mut *self.bound());
        close(bound).await;
    }

    fn bound(&self) -> MutexGuard<'_, Vec<BoundEndpoint>> {
        lock(&self.bound)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn bytes(key: Option<&SecretKey>) -> Option<[u8; 32]> {
    key.map(SecretKey::to_bytes)
}

/// Closes endpoints within a timeout; peers that miss the close time out by themselves.
async fn close(bound: Vec<BoundEndpoint>) {
    let all = bound.iter().map(|bound| bound.endpoint.close());
    let _ = timeout(CLOSE_TIMEOUT, futures::future::join_all(all)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn matching_endpoint_is_reused() {
        let ctx = CommandContext::once(false);
        let [a, again] = [ctx.endpoint(Relays::NONE, None).await.unwrap(), {
            ctx.tidy().await;
            ctx.endpoint(Relays::NONE, None).await.unwrap()
        }];
        assert_eq!(a.id(), again.id());
        let key = SecretKey::from_bytes(&[7; 32]);
        let other = ctx.endpoint(Relays::NONE, Some(key.clone())).await.unwrap();
        assert_eq!(other.id(), key.public());
        ctx.close().await;
        assert!(a.is_closed() && other.is_closed());
    }

    #[tokio::test]
    async fn unshared_endpoint_is_closed_after_command() {
        let ctx = CommandContext::once(false);
        let own = ctx.own_endpoint(Relays::NONE, None).await.unwrap();
        let shared = ctx.endpoint(Relays::NONE, None).await.unwrap();
        assert_ne!(own.id(), shared.id());
        ctx.tidy().await;
        assert!(own.is_closed() && !shared.is_closed());
        ctx.close().await;
    }

    #[tokio::test]
    async fn only_the_newest_endpoints_are_kept() {
        let ctx = CommandContext::once(false);
        let mut bound = Vec::new();
        for n in 0..=MAX_CACHED_ENDPOINTS {
            let key = SecretKey::from_bytes(&[n as u8 + 1; 32]);
            bound.push(ctx.endpoint(Relays::NONE, Some(key)).await.unwrap());
        }
        ctx.tidy().await;
        let closed: Vec<_> = bound.iter().map(Endpoint::is_closed).collect();
        assert_eq!(closed, [true, false, false, false, false]);
        ctx.close().await;
    }
}
