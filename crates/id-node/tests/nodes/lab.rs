//! Helpers for starting nodes in a test and waiting for them.

use std::{
    future::Future,
    net::SocketAddr,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use id_discovery::{
    Relay,
    daemon::{
        endpoint::{self, EndpointOptions},
        membership::{Entry, View},
    },
};
use id_node::{
    Node, NodeConfig,
    id_client::id_proto::{Network, iroh_base::PublicKey},
    iroh::{Endpoint, EndpointAddr, SecretKey},
};
use tokio::time::timeout;

/// Serializes the CPU-heavy tests.
pub(crate) static CORE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Timeout for any wait, generous enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);
/// The announcement interval of nodes that should become stale quickly.
pub(crate) const FAST: Duration = Duration::from_secs(1);

/// The endpoints of one test.
#[derive(Debug, Default)]
pub(crate) struct Lab {
    endpoints: Mutex<Vec<Endpoint>>,
}

/// Runs a test, and closes every endpoint that it opened, also if it fails.
pub(crate) async fn lab(test: impl AsyncFnOnce(&Lab)) {
    let lab = Lab::default();
    let outcome = AssertUnwindSafe(Box::pin(test(&lab))).catch_unwind().await;
    let endpoints = std::mem::take(&mut *lab.endpoints.lock().unwrap());
    join_all(endpoints.iter().map(Endpoint::close)).await;
    if let Err(panic) = outcome {
        resume_unwind(panic);
    }
}

impl Lab {
    /// Binds an endpoint on loopback that contacts no third party.
    pub(crate) async fn endpoint(&self) -> Endpoint {
        self.endpoint_of(SecretKey::generate()).await
    }

    pub(crate) async fn endpoint_of(&self, key: SecretKey) -> Endpoint {
        self.bind(EndpointOptions { secret_key: Some(key), ..Default::default() }).await
    }

    /// Binds an endpoint to this address only.
    pub(crate) async fn endpoint_at(&self, at: SocketAddr) -> Endpoint {
        self.bind(EndpointOptions { bind: Some(at), ..Default::default() }).await
    }

    async fn bind(&self, options: EndpointOptions) -> Endpoint {
        let options = EndpointOptions {
            bind: options.bind.or(Some("127.0.0.1:0".parse().unwrap())),
            relay: Relay::Disabled,
            ..options
        };
        let endpoint = Box::pin(endpoint::bind(options)).await.unwrap();
        self.owns(&endpoint);
        endpoint
    }

    /// Closes `endpoint` at the end of the test.
    pub(crate) fn owns(&self, endpoint: &Endpoint) {
        self.endpoints.lock().unwrap().push(endpoint.clone());
    }

    pub(crate) async fn node(&self, config: NodeConfig) -> Node {
        Node::spawn(self.endpoint().await, config).await.unwrap()
    }

    /// Starts a member of the public network with the default announcement interval.
    pub(crate) async fn slow(&self, bootstrap: &[&Node]) -> Node {
        self.node(through(bootstrap, NodeConfig::new(Network::public()))).await
    }

    /// Starts a member of the public network that announces every second.
    pub(crate) async fn fast(&self, bootstrap: &[&Node]) -> Node {
        self.node(through(bootstrap, fast(Network::public()))).await
    }

    /// Starts `n` [`Lab::slow`] nodes, and waits until all know each other.
    pub(crate) async fn settled(&self, n: usize) -> Vec<Node> {
        let mut nodes = vec![self.slow(&[]).await];
        for _ in 1..n {
            nodes.push(self.slow(&[&nodes[0]]).await);
        }
        all_know_all(&nodes).await;
        nodes
    }
}

/// Returns the configuration of a member that announces every second.
pub(crate) fn fast(network: Network) -> NodeConfig {
    let mut config = NodeConfig::new(network);
    config.membership.announce_interval = FAST;
    config
}

pub(crate) fn through(bootstrap: &[&Node], config: NodeConfig) -> NodeConfig {
    NodeConfig { bootstrap: bootstrap.iter().map(|node| addr(node)).collect(), ..config }
}

pub(crate) fn private(secret: &str) -> Network {
    Network::derive("orchard", secret).unwrap()
}

pub(crate) fn addr(node: &Node) -> EndpointAddr {
    node.endpoint().addr()
}

/// Waits for a view that satisfies `wanted`, and returns it.
pub(crate) async fn until(node: &Node, what: &str, wanted: impl Fn(&View) -> bool) -> Arc<View> {
    let mut views = node.discovery().watch();
    match timeout(TIMEOUT, views.wait_for(|view| wanted(view))).await {
        Ok(view) => view.expect("the node runs").clone(),
        Err(_) => panic!("{what}: not after {TIMEOUT:?}; {:#?}", node.discovery().view()),
    }
}

/// Awaits `event`, and panics on timeout.
pub(crate) fn awaited<T>(what: &str, event: impl Future<Output = T>) -> impl Future<Output = T> {
    // An unoptimised test has a stack slot for each future that it awaits.
    let event = Box::pin(event);
    async move {
        timeout(TIMEOUT, event).await.unwrap_or_else(|_| panic!("{what}: not after {TIMEOUT:?}"))
    }
}

pub(crate) async fn all_know_all(nodes: &[Node]) {
    for node in nodes {
        for other in nodes.iter().filter(|other| other.id() != node.id()) {
            until(node, "a peer is known", |view| knows(view, other.id())).await;
        }
    }
}

pub(crate) fn knows(view: &View, peer: PublicKey) -> bool {
    entry(view, peer).is_some()
}

pub(crate) fn entry(view: &View, peer: PublicKey) -> Option<&Entry> {
    view.entries.iter().find(|entry| entry.node_id() == peer).map(|entry| &**entry)
}

/// Returns the sorted ids of `nodes`.
pub(crate) fn ids<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<PublicKey> {
    let mut ids: Vec<_> = nodes.into_iter().map(Node::id).collect();
    ids.sort();
    ids
}

pub(crate) fn known_ids(view: &View) -> Vec<PublicKey> {
    view.entries.iter().map(|entry| entry.node_id()).collect()
}
