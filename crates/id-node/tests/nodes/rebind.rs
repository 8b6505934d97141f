//! A stopped node's port can be bound again at once.

use std::{
    net::{SocketAddr, UdpSocket},
    time::Duration,
};

use id_discovery::{
    Discovery,
    daemon::endpoint::{self, EndpointOptions},
};
use id_node::{
    Node,
    iroh::{Endpoint, protocol::Router},
};

use crate::lab::{addr, awaited, fast, lab, private, through};

const GREET: &[u8] = b"test/greet/1";
/// Restarts per test. A race must be won in each.
const N_ROUNDS: usize = 10;

/// Binds an endpoint of which the lab keeps no clone. No other test takes a port of its IP address.
async fn bind() -> (Endpoint, SocketAddr) {
    let ip = if cfg!(target_os = "linux") { "127.0.0.77:0" } else { "127.0.0.1:0" };
    let options = EndpointOptions { bind: ip.parse().ok(), ..EndpointOptions::default() };
    let endpoint = endpoint::bind(options).await.unwrap();
    let at = endpoint.bound_sockets()[0];
    (endpoint, at)
}

async fn join(peer: &Node) -> (Discovery, SocketAddr) {
    let (endpoint, at) = bind().await;
    let builder =
        Discovery::builder(endpoint, peer.discovery().network().clone()).bootstrap([addr(peer)]);
    (builder.spawn().await.unwrap(), at)
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_shutdown_frees_the_port() {
    lab(async |lab| {
        let peer = lab.node(fast(private("rebind"))).await;
        for round in 0..N_ROUNDS {
            let (id, at) = join(&peer).await;
            let mut connections = id.accept_members(&[GREET]).unwrap();
            let _topic = id.join_member_topic([7; 32], |_| true).unwrap();
            awaited("the peer", id.find(|it| it.id == peer.id())).await;
            let dialled = peer.endpoint().connect(id.endpoint().addr(), GREET);
            let (dialled, accepted) = tokio::join!(dialled, connections.next());
            drop(accepted.unwrap());
            id.shutdown().await;
            UdpSocket::bind(at).unwrap_or_else(|error| panic!("round {round}: {error}"));
            drop(dialled);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_shutdown_frees_the_port_after_a_router() {
    lab(async |lab| {
        let peer = lab.node(fast(private("rebind"))).await;
        for round in 0..N_ROUNDS {
            let (id, at) = join(&peer).await;
            let router = id.register(Router::builder(id.endpoint().clone())).unwrap().spawn();
            awaited("the peer", id.find(|it| it.id == peer.id())).await;
            id.say_goodbye().await;
            router.shutdown().await.unwrap();
            drop(router);
            id.shutdown().await;
            UdpSocket::bind(at).unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_shutdown_frees_the_port() {
    lab(async |lab| {
        let peer = lab.node(fast(private("rebind"))).await;
        for round in 0..N_ROUNDS {
            let (endpoint, at) = bind().await;
            let config = through(&[&peer], fast(private("rebind")));
            let node = Node::spawn(endpoint, config).await.unwrap();
            awaited("the peer", node.discovery().joined(Duration::from_secs(60))).await.unwrap();
            node.shutdown().await;
            UdpSocket::bind(at).unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_shutdown_frees_the_port_during_a_dial_to_a_dead_peer() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let dead = id_node::iroh::EndpointAddr::new(id_node::iroh::SecretKey::generate().public());
    let mut config = fast(private("rebind"));
    config.bootstrap = vec![dead.with_ip_addr(silent.local_addr().unwrap())];
    let (endpoint, at) = bind().await;
    let node = Node::spawn(endpoint, config).await.unwrap();
    tokio::task::spawn_blocking(move || silent.peek(&mut [0]).map(|_| silent)).await.unwrap().ok();
    node.shutdown().await;
    UdpSocket::bind(at).unwrap();
}
