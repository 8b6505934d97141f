//! The relay of a hub, as iroh's client meets it.

use std::{fs, net::TcpListener, path::Path};

use futures::{SinkExt, StreamExt};
use id_discovery::daemon::{
    data_dir::last_network,
    line::{self, Cause, Port, Report, Target},
};
use id_node::{
    id_client::{
        Hubs, crypto_provider,
        id_proto::{
            Network,
            hub::{self, Hub},
            iroh_base::SecretKey,
        },
        internals::{Login, Uplinks},
    },
    iroh::{Endpoint, dns::DnsResolver, tls::CaTlsConfig},
};
use iroh_relay::{
    client::{Client, ClientBuilder},
    protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg},
};
use tempfile::{TempDir, tempdir};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::lab::{IdNode, PATIENCE, Running, eventually, id_node};

fn node(dir: &Path) -> IdNode {
    id_node().args(["--data-dir", dir.to_str().unwrap()])
}

struct Founder {
    home: TempDir,
    node: Running,
    hub: Hub,
    network: Network,
}

impl Founder {
    async fn start() -> Self {
        // Another test's TCP port may have the number of a free UDP port, so that number is reserved.
        let (reserved, home) = (TcpSocket::new_v4().unwrap(), tempdir().unwrap());
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind("127.0.88.1:0".parse().unwrap()).unwrap();
        let addr = reserved.local_addr().unwrap();
        let node =
            node(home.path()).args(["init", "office", "--bind", &addr.to_string()]).start().await;
        let network = last_network(home.path()).unwrap().unwrap().network().unwrap();
        Self { hub: Hub { id: node.id(), addr }, home, node, network }
    }

    async fn connect(&self, key: &SecretKey, token: &str) -> Option<Client> {
        let tls = CaTlsConfig::embedded().client_config(crypto_provider()).unwrap();
        let builder = ClientBuilder::new(self.hub.url(), key.clone(), DnsResolver::new());
        builder.tls_client_config(tls).auth_token(token).connect().await.ok()
    }

    async fn guest(&self, key: &SecretKey) -> Client {
        self.connect(key, &hub::token(&self.network, &key.public())).await.expect("admitted")
    }

    async fn request(&self, bytes: &[u8]) -> String {
        let (mut stream, mut response) =
            (TcpStream::connect(self.hub.addr).await.unwrap(), String::new());
        // The relay may close the connection at any point.
        let _ = stream.write_all(bytes).await;
        let _ = timeout(PATIENCE, stream.read_to_string(&mut response)).await.unwrap();
        response
    }
}

async fn send(from: &mut Client, to: &SecretKey, bytes: &[u8]) {
    let datagrams = Datagrams::from(bytes);
    from.send(ClientToRelayMsg::Datagrams { dst_endpoint_id: to.public(), datagrams })
        .await
        .unwrap();
}

async fn next(client: &mut Client) -> Option<RelayToClientMsg> {
    timeout(PATIENCE, client.next()).await.unwrap()?.ok()
}

#[tokio::test]
async fn only_holders_of_the_secret_are_admitted_and_forwarded() {
    let (founder, [a, b]) = (Founder::start().await, [(); 2].map(|()| SecretKey::generate()));
    let of_other_key = hub::token(&founder.network, &b.public());
    let of_other_secret = hub::token(&Network::derive("office", "guess").unwrap(), &a.public());
    for token in ["none", &of_other_key, &of_other_secret] {
        assert!(founder.connect(&a, token).await.is_none());
    }
    let (mut sender, mut receivers) =
        (founder.guest(&a).await, [founder.guest(&b).await, founder.guest(&b).await]);
    send(&mut sender, &b, b"hello").await;
    let expected =
        RelayToClientMsg::Datagrams { remote_endpoint_id: a.public(), datagrams: b"hello".into() };
    for receiver in &mut receivers {
        assert_eq!(next(receiver).await.as_ref(), Some(&expected));
    }
    sender.send(ClientToRelayMsg::Ping([7; 8])).await.unwrap();
    assert_eq!(next(&mut sender).await, Some(RelayToClientMsg::Pong([7; 8])));
    let absent = SecretKey::generate();
    send(&mut sender, &absent, b"hello").await;
    assert_eq!(next(&mut sender).await, Some(RelayToClientMsg::EndpointGone(absent.public())));
    founder
        .node
        .logged(&format!("not a member event=\"relay_refused\" peer=\"{}\"", a.public()))
        .await;
}

/// iroh-relay 1.5 and later keep the path of the URL, and offer a newer protocol first.
#[tokio::test]
async fn later_clients_are_upgraded_and_may_ping() {
    /// A masked, empty ping, and its response.
    const PING: [u8; 6] = [0x89, 0x80, 0, 0, 0, 0];
    const PONG: [u8; 2] = [0x8a, 0];
    let founder = Founder::start().await;
    let path = Hub::path(&founder.hub.id);
    let probe = format!("GET {path}ping HTTP/1.1\r\n\r\n");
    assert!(founder.request(probe.as_bytes()).await.starts_with("HTTP/1.1 200"));

    let mut stream = TcpStream::connect(founder.hub.addr).await.unwrap();
    let upgrade = format!(
        "GET {path}relay HTTP/1.1\r\nHost: hub\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
         Sec-WebSocket-Protocol: iroh-relay-v3, iroh-relay-v2\r\n\r\n"
    );
    stream.write_all(upgrade.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(PATIENCE, stream.read_u8()).await.unwrap().unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 101") && head.contains(": iroh-relay-v2\r\n"), "{head}");
    let mut header = [0; 2];
    stream.read_exact(&mut header).await.unwrap();
    stream.read_exact(&mut vec![0; header[1].into()]).await.expect("the challenge");
    for _ in 0..2 {
        stream.write_all(&PING).await.unwrap();
        timeout(PATIENCE, stream.read_exact(&mut header)).await.unwrap().unwrap();
        assert_eq!(header, PONG);
    }
}

/// A hostile hub can pass a member the challenge of another hub, and log in there with the response.
#[tokio::test]
async fn logins_without_a_binding_displace_no_member() {
    let (founder, key) = (Founder::start().await, SecretKey::generate());
    let hubs = Hubs::default();
    hubs.set(&founder.network, [founder.hub]);
    let member = Endpoint::builder(&hubs).secret_key(key.clone()).clear_ip_transports();
    let member = member.bind().await.unwrap();
    let mut uplinks = Uplinks::of(&member).unwrap();
    uplinks.connect().await;
    timeout(PATIENCE, uplinks.changed()).await.unwrap();
    let mut impostors = Vec::new();
    for _ in 0..5 {
        impostors.push(founder.guest(&key).await);
    }
    // Three have room beside the member.
    for displaced in &mut impostors[..2] {
        assert_eq!(next(displaced).await, None);
    }
    assert_eq!(uplinks.logins(), [(founder.hub, Login::Active)]);
}

#[tokio::test]
async fn denied_client_is_disconnected() {
    let (founder, key) = (Founder::start().await, SecretKey::generate());
    let mut client = founder.guest(&key).await;
    let deny = format!("deny={}", key.public());
    node(founder.home.path()).args(["config", "set", &deny]).run().await.assert_code(0);
    assert_eq!(next(&mut client).await, None);
    assert!(founder.connect(&key, &hub::token(&founder.network, &key.public())).await.is_none());
}

#[tokio::test]
async fn silent_and_invalid_requests_keep_no_member_out() {
    let founder = Founder::start().await;
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(founder.hub.addr).await.unwrap());
    }
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\n\r\n").into_bytes();
    assert!(founder.request(&get(&Hub::path(&founder.hub.id))).await.starts_with("HTTP/1.1 200"));
    assert!(founder.request(&get("/hub/other")).await.starts_with("HTTP/1.1 404"));
    assert!(founder.request(&get("/relay")).await.starts_with("HTTP/1.1 400"));
    assert_eq!(founder.request(&[b'x'; 100_000]).await, "");
    founder.guest(&SecretKey::generate()).await;
    assert_eq!(silent[0].read(&mut [0]).await.unwrap_or(0), 0);
}

#[tokio::test]
async fn taken_port_is_a_warning() {
    let Founder { home, node: first, hub, .. } = Founder::start().await;
    first.terminate().await.assert_code(0);
    let _taken = TcpListener::bind(hub.addr).unwrap();
    let node = node(home.path()).start().await;
    node.logged("relay_not_served").await;
    assert_eq!(Hub::all_in(&node.addr()).count(), 0);
}

#[tokio::test]
async fn ticket_after_a_restart_names_the_node_only_if_it_is_still_a_hub() {
    for (flag, n_hubs) in [("--serve-relay=true", 1), ("--serve-relay=false", 0)] {
        let Founder { home, node: first, .. } = Founder::start().await;
        eventually("the hub is saved", async || home.path().join("hubs").exists()).await;
        first.terminate().await.assert_code(0);
        let node = node(home.path()).arg(flag).start().await;
        assert_eq!(Hub::all_in(&node.addr()).count(), n_hubs, "{flag}");
    }
}

#[tokio::test]
async fn only_a_new_network_turns_the_relay_on() {
    let (home, init) = (tempdir().unwrap(), ["init", "office", "--no-start"]);
    let is_on = async |dir| node(dir).shown().await["settings"]["serve-relay"]["value"] == true;
    node(home.path()).args(init).run().await.assert_code(0);
    assert!(is_on(home.path()).await);
    // A member's directory need not have saved settings.
    fs::remove_file(home.path().join("saved.toml")).unwrap();
    node(home.path()).args(init).run().await.assert_code(0);
    assert!(!is_on(home.path()).await);

    let others =
        ["--no-relay", "--relay=default", "--serve-relay=false"].map(|it| (it, tempdir().unwrap()));
    for (flag, home) in &others {
        node(home.path()).args(init).arg(flag).run().await.assert_code(0);
        assert!(!is_on(home.path()).await, "{flag}");
    }
    let public = id_node().args(["--ephemeral", "--serve-relay", "config", "show"]).run().await;
    public.assert_code(2).assert_one_line(&["requires a private network"]);
}

#[tokio::test]
async fn stranger_can_measure_its_line() {
    let founder = Founder::start().await;
    let options = id_discovery::daemon::endpoint::EndpointOptions {
        bind: Some("127.0.0.1:0".parse().unwrap()),
        relay: id_discovery::Relay::Disabled,
        ..Default::default()
    };
    let endpoint = id_discovery::daemon::endpoint::bind(options).await.unwrap();
    let lines = line::measure(&endpoint, Port::Temporary, Target::all(&[founder.hub], &[])).await;
    let report = Report::of(&lines).unwrap();
    assert_eq!((report.cause, report.max_packet), (Cause::None, Some(1500)), "{lines:?}");

    let get = |path: &str| format!("GET {}{path} HTTP/1.1\r\n\r\n", Hub::path(&founder.hub.id));
    let padded = founder.request(get("padding").as_bytes()).await;
    assert!(padded.contains(&"0".repeat(get("padding").len())), "{padded}");
    let arrival = get("arrival/4142434445464748");
    assert!(founder.request(arrival.as_bytes()).await.starts_with("HTTP/1.1 204"));
    let knock = async {
        let peer = id_node::iroh::EndpointAddr::new(founder.hub.id).with_ip_addr(founder.hub.addr);
        loop {
            endpoint.connect(peer.clone(), b"id/addr/1ABCDEFGH").await.expect_err("it is refused");
        }
    };
    tokio::select! {
        response = founder.request(arrival.as_bytes()) => assert!(response.starts_with("HTTP/1.1 200")),
        () = knock => {}
    }
}
