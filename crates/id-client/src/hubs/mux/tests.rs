use std::net::SocketAddr;

use futures::SinkExt;
use id_proto::{Network, hub::is_hub};
use iroh::{
    Endpoint, EndpointAddr, RelayMode, RelayUrl,
    endpoint::{Builder, presets},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket},
    time::timeout,
};
use tokio_websockets::{Message, ServerBuilder};

use super::*;
use crate::hubs::Uplinks;

const PATIENCE: Duration = Duration::from_secs(60);
/// More handshakes than fit into iroh's queue for one relay.
const N_DIALS: u8 = 100;

fn id(seed: u8) -> PublicKey {
    SecretKey::from_bytes(&[seed; 32]).public()
}

/// Returns a port that refuses connections.
fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let addr = socket.local_addr().unwrap();
    (socket, addr)
}

fn builder() -> Builder {
    Endpoint::builder(presets::Minimal).clear_ip_transports().bind_addr("127.0.0.1:0").unwrap()
}

fn hubs(list: &[Hub]) -> Hubs {
    let hubs = Hubs::default();
    hubs.set(&Network::derive("office", "secret").unwrap(), list.iter().copied());
    hubs
}

/// Admits one client, and returns when it has sent a packet for each dialled peer. The dials run
/// in tasks of their own, so any of them may be the last.
async fn relay(listener: TcpListener) {
    let protocol = (http::header::SEC_WEBSOCKET_PROTOCOL, frame::PROTOCOL.parse().unwrap());
    let server = ServerBuilder::new().add_header(protocol.0, protocol.1).unwrap();
    let mut socket = loop {
        // Other requests are iroh's probes.
        if let Ok((_, socket)) = server.accept(listener.accept().await.unwrap().0).await {
            break socket;
        }
    };
    socket.send(Message::binary(&[0; 17][..])).await.unwrap();
    uplink::next_frame(&mut socket).await.expect("the signature");
    socket.send(Message::binary(frame::admitted())).await.unwrap();
    let mut awaited: Vec<_> = (1..=N_DIALS).map(id).collect();
    while let Some(bytes) = uplink::next_frame(&mut socket).await {
        if let Some(Frame::To { peer, .. }) = Frame::parse(&bytes) {
            awaited.retain(|it| peer != it.as_bytes());
        }
        if awaited.is_empty() {
            return;
        }
    }
    panic!("the client has left");
}

/// Dials many peers through `urls` or by lookup.
async fn dial_all(endpoint: &Endpoint, urls: &[RelayUrl]) {
    let dials = (1..=N_DIALS).map(|seed| {
        let addr =
            urls.iter().cloned().fold(EndpointAddr::new(id(seed)), EndpointAddr::with_relay_url);
        endpoint.connect(addr, b"test")
    });
    futures::future::join_all(dials).await;
}

/// Returns whether all dials arrive at a working relay within `time`, beside a dead one.
async fn all_dials_arrive(uses_mux: bool, time: Duration) -> bool {
    let (listener, (_reserved, dead)) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), closed_port());
    let both = [
        Hub { id: id(201), addr: dead },
        Hub { id: id(202), addr: listener.local_addr().unwrap() },
    ];
    let (builder, urls) = match uses_mux {
        true => (builder().preset(&hubs(&both)), Vec::new()),
        false => (builder().relay_mode(RelayMode::custom([])), both.map(|it| it.url()).to_vec()),
    };
    let endpoint = builder.bind().await.unwrap();
    tokio::select! {
        arrived = timeout(time, relay(listener)) => arrived.is_ok(),
        () = dial_all(&endpoint, &urls) => false,
    }
}

/// If this fails, iroh has been fixed, and the first reason for the multiplexer is gone.
#[tokio::test]
async fn dead_relay_blocks_the_others() {
    // QUIC sends each handshake three times within this time.
    assert!(!all_dials_arrive(false, Duration::from_secs(4)).await);
}

#[tokio::test]
async fn dead_hub_blocks_no_other() {
    assert!(all_dials_arrive(true, PATIENCE).await);
}

#[tokio::test]
async fn endpoint_has_one_relay_unless_its_proxy_is_replaced() {
    let (_reserved, addr) = closed_port();
    let hub = Hub { id: id(1), addr };
    let endpoint = builder().preset(&hubs(&[hub])).bind().await.unwrap();
    let mut uplinks = Uplinks::of(&endpoint).unwrap();
    uplinks.connect().await;
    timeout(PATIENCE, async { tokio::join!(uplinks.changed(), endpoint.online()) }).await.unwrap();
    assert_eq!(uplinks.logins(), [(hub, Login::Failed)]);
    assert!(endpoint.addr().relay_urls().all(|url| is_hub(url) && *url != hub.url()));

    let other = format!("http://{addr}").parse().unwrap();
    let endpoint = builder().preset(&hubs(&[hub])).proxy_url(other).bind().await.unwrap();
    let mut uplinks = Uplinks::of(&endpoint).unwrap();
    uplinks.connect().await;
    assert_eq!(uplinks.logins(), []);
    assert!(endpoint.remove_relay(&hub.url()).await.is_some());
}

#[tokio::test]
async fn other_relays_are_reached_through_the_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    let endpoint = builder().preset(&hubs(&[])).bind().await.unwrap();
    let request = async {
        let (mut stream, mut line) = (listener.accept().await.unwrap().0, [0; 10]);
        stream.read_exact(&mut line).await.unwrap();
        stream.shutdown().await.unwrap();
        line
    };
    tokio::select! {
        line = request => assert_eq!(&line, b"GET /relay"),
        result = endpoint.connect(EndpointAddr::new(id(1)).with_relay_url(url), b"test") => panic!("{result:?}"),
    }
}
