use std::net::SocketAddr;

use futures::SinkExt;
use id_proto::{Network, hub::is_hub};
use iroh::{
    Endpoint, EndpointAddr, RelayMode, RelayUrl,
    address_lookup::{AddressLookup, EndpointData},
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

const TIMEOUT: Duration = Duration::from_secs(60);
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
    socket.send(Message::binary(frame::login_accepted())).await.unwrap();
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

#[tokio::test]
async fn dead_hub_blocks_no_other() {
    let (listener, (_reserved, dead)) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), closed_port());
    let both = [
        Hub { id: id(201), addr: dead },
        Hub { id: id(202), addr: listener.local_addr().unwrap() },
    ];
    let endpoint = builder().preset(&hubs(&both)).bind().await.unwrap();
    let dials = (1..=N_DIALS).map(|seed| endpoint.connect(id(seed), b"test"));
    tokio::select! {
        arrived = timeout(TIMEOUT, relay(listener)) => arrived.unwrap(),
        _ = futures::future::join_all(dials) => panic!("a dial has not reached the hub"),
    }
}

#[tokio::test]
async fn endpoint_has_one_relay_unless_its_proxy_is_replaced() {
    let (_reserved, addr) = closed_port();
    let hub = Hub { id: id(1), addr };
    let endpoint = builder().preset(&hubs(&[hub])).bind().await.unwrap();
    let mut uplinks = Uplinks::of(&endpoint).unwrap();
    uplinks.connect().await;
    let settled = async {
        while uplinks.attachment() != Login::Active || uplinks.logins() != [(hub, Login::Failed)] {
            uplinks.changed().await;
        }
    };
    timeout(TIMEOUT, settled).await.unwrap();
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

/// Covers the fallback that applies if iroh's debug output stops showing the endpoint's proxy.
#[tokio::test]
async fn hub_is_probed_and_dialled_through_an_unrecognised_proxy() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hub = Hub { id: id(200), addr: listener.local_addr().unwrap() };
    let proxy = Proxy::bind().unwrap();
    let endpoint = proxy.apply(builder().preset(&hubs(&[hub]))).bind().await.unwrap();
    let _proxy = Mux::start(proxy, SecretKey::generate(), Hubs::default()).unwrap();
    Uplinks::of(&endpoint).unwrap().connect().await;
    let serve = async {
        loop {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, [0; 2048]);
            let n = stream.read(&mut head).await.unwrap();
            let head = String::from_utf8_lossy(&head[..n]).to_lowercase();
            assert!(!head.contains("proxy-authorization"), "{head}");
            if head.contains("upgrade: websocket") {
                return;
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        }
    };
    timeout(TIMEOUT, serve).await.unwrap();
}

#[tokio::test]
async fn multiplexer_is_not_published() {
    #[derive(Debug)]
    struct Recorder(watch::Sender<Vec<EndpointData>>);
    impl AddressLookup for Recorder {
        fn publish(&self, data: &EndpointData) {
            self.0.send_modify(|all| all.push(data.clone()));
        }
    }
    let ((_reserved, addr), (sender, mut published)) = (closed_port(), watch::channel(Vec::new()));
    let builder = builder().address_lookup(Recorder(sender));
    let endpoint = builder.preset(&hubs(&[Hub { id: id(1), addr }])).bind().await.unwrap();
    Uplinks::of(&endpoint).unwrap().connect().await;
    timeout(TIMEOUT, endpoint.online()).await.unwrap();
    // This update is published after the relay, so waiting for it covers the relay's update too.
    endpoint.set_user_data_for_address_lookup(Some("last".parse().unwrap()));
    let all =
        published.wait_for(|all| all.iter().any(|it| it.user_data().is_some())).await.unwrap();
    assert!(all.iter().all(|it| it.relay_urls().next().is_none()), "{all:?}");
}

#[tokio::test]
async fn conflicting_settings_are_named() {
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<u8>>>);
    impl io::Write for Log {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            io::Write::write(&mut *lock(&self.0), bytes)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let (log, (_reserved, addr)) = (Log::default(), closed_port());
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_env_filter("id_client=warn");
    let _guard =
        tracing::subscriber::set_default(subscriber.with_writer(move || writer.clone()).finish());
    let url: RelayUrl = format!("http://{addr}").parse().unwrap();
    let relay = || RelayMode::custom([url.clone()]);
    let cases: [(&dyn Fn() -> Builder, _); 4] = [
        (&|| builder().preset(&hubs(&[])), ""),
        (&|| builder().relay_mode(relay()).preset(&hubs(&[])), "replaces the relays"),
        (&|| builder().preset(&hubs(&[])).relay_mode(relay()), "displace the relays"),
        (&|| builder().proxy_url((*url).clone()).preset(&hubs(&[])), "replaces the proxy"),
    ];
    for (builder, expected) in cases {
        builder().bind().await.unwrap().close().await;
        let text = String::from_utf8(std::mem::take(&mut lock(&log.0))).unwrap();
        assert!(
            text.contains(expected) && text.is_empty() == expected.is_empty(),
            "{expected}: {text}"
        );
    }
}
