//! Nodes with services, and their local user.

use std::net::SocketAddr;

use id_discovery::SecretSettings;
use id_node::{
    DaemonOptions, Node,
    services::{self, Services},
};
use id_proto::{
    iroh_base::SecretKey,
    services::wire::{Request, Response},
};
use id_streams::Stream;
use iroh::Endpoint;
use tokio::net::{TcpListener, TcpStream};

use crate::lab::{Lab, addr, awaited, fast, knows, private, through, until};

/// A node with a `service-user`. It announces only the health that its services have at the start.
pub(crate) struct Host {
    pub(crate) node: Node,
    pub(super) services: Services,
    pub(super) user: SecretKey,
    pub(super) program: Endpoint,
}

/// A forwarded port, which closes on drop.
pub(super) struct Port {
    pub(super) addr: SocketAddr,
    pub(super) responses: Stream,
}

impl Host {
    /// Starts a node, and waits until it and `peers` know each other.
    pub(crate) async fn start(lab: &Lab, specs: &[String], peers: &[&Node]) -> Self {
        Self::start_in(lab, SecretSettings::of(private("ours")), specs, peers).await
    }

    /// Like [`Self::start`], in the network of `secrets`.
    pub(super) async fn start_in(
        lab: &Lab,
        secrets: SecretSettings,
        specs: &[String],
        peers: &[&Node],
    ) -> Self {
        let (user, config) = (SecretKey::generate(), fast(secrets.network.clone()));
        let (endpoint, config) = (lab.endpoint().await, through(peers, config));
        let services = declare(specs, &user);
        let options = DaemonOptions { services, secrets: Some(secrets), ..Default::default() };
        let start = Node::spawn_daemon(endpoint, config, options);
        let (node, services) = Box::pin(start).await.unwrap();
        for peer in peers {
            until(&node, "the peer is known", |view| knows(view, peer.id())).await;
            until(peer, "the node is known", |view| knows(view, node.id())).await;
        }
        Self { node, services, user, program: lab.endpoint().await }
    }

    pub(super) fn reload(&self, specs: &[String]) {
        self.services.configure(declare(specs, &self.user));
    }

    /// Returns the first response to `request`, and the rest.
    pub(super) async fn send(&self, request: Request) -> (Response, Stream) {
        let attach = id_streams::attach(&self.program, addr(&self.node), &self.user, &request);
        let mut stream = awaited("the handover", attach).await.unwrap();
        (awaited("a response", stream.read()).await.unwrap(), stream)
    }

    pub(super) async fn connect(&self, host: &Self, service: &str) -> Response {
        let (member, service) = (host.node.id().to_string(), service.parse().unwrap());
        self.send(Request::Connect { member, service }).await.0
    }

    pub(super) async fn forward(&self, service: &str) -> Port {
        match self.send(forward(0, service)).await {
            (Response::Listening(addr), responses) => Port { addr, responses },
            (other, _) => panic!("{other:?}"),
        }
    }
}

fn declare(specs: &[String], user: &SecretKey) -> services::Config {
    let specs = id_settings::service::parse_all(specs).unwrap();
    services::Config { specs, users: [user.public()].into(), ..Default::default() }
}

pub(super) fn forward(port: u16, service: &str) -> Request {
    let (listen, service) = (([127, 0, 0, 1], port).into(), service.parse().unwrap());
    Request::Forward { listen, service, hosts: Vec::new() }
}

/// Returns a backend, and its declaration without a check.
pub(super) async fn backend(name: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let spec = format!("{name}={},check=none", listener.local_addr().unwrap().port());
    (listener, spec)
}

/// Connects to `addr`, which leads to `backend`, and returns the client's and the backend's socket.
pub(super) async fn pair(addr: SocketAddr, backend: &TcpListener) -> [TcpStream; 2] {
    let client = TcpStream::connect(addr).await.unwrap();
    [client, awaited("the backend's connection", backend.accept()).await.unwrap().0]
}
