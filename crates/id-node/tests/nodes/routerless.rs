//! Applications without an iroh router.

use id_discovery::{ConnectMemberError, Connections, Discovery, RegisterError};
use id_node::{
    PeerEvent,
    id_client::{Client, FailKind, id_proto::Network, internals::connect},
    iroh::{EndpointAddr, protocol::Router},
};

use crate::lab::{Lab, addr, awaited, lab, private};

const GREET: &[u8] = b"test/greet/1";
const PART: &[u8] = b"test/part/1";

/// Starts an application with its own accept loop, which serves any caller.
async fn program(lab: &Lab, network: &Network, others: &[&Discovery]) -> (Discovery, Connections) {
    let id = Discovery::builder(lab.endpoint().await, network.clone())
        .members_only(false)
        .tags([("role", "greeter")])
        .bootstrap(others.iter().map(|other| other.endpoint().addr()));
    let id = id.spawn().await.unwrap();
    let connections = id.accept(&[GREET, PART]).unwrap();
    (id, connections)
}

#[tokio::test]
async fn accept_splits_connections_by_alpn() {
    lab(async |lab| {
        let network = private("greetings");
        let (ash, mut connections) = program(lab, &network, &[]).await;
        let (birch, _connections) = program(lab, &network, &[&ash]).await;
        assert!(matches!(ash.accept(&[GREET]), Err(RegisterError::Twice)));
        let router = ash.register(Router::builder(ash.endpoint().clone()));
        assert!(matches!(router, Err(RegisterError::Twice)));

        let greeter = awaited("ash is found", birch.find(|peer| peer.tag("role").is_some())).await;
        assert_eq!(greeter.id, ash.id());
        awaited("birch is found", ash.find(|peer| peer.id == birch.id())).await;
        for alpn in [PART, GREET] {
            let dialled = awaited("a connection", birch.endpoint().connect(greeter.id, alpn)).await;
            let accepted = awaited("the same", connections.next()).await.unwrap();
            assert_eq!((accepted.alpn(), accepted.remote_id()), (alpn, birch.id()));
            accepted.close(7u32.into(), b"hello");
            let end = awaited("its end", dialled.unwrap().closed()).await;
            assert!(end.to_string().contains("hello"), "{end}");
        }
        let client = Client::new(lab.endpoint().await).with_network(network.clone());
        let answer = awaited("an answer", client.whoami(ash.endpoint().addr())).await;
        assert_eq!(answer.unwrap().about.unwrap().announcement.node_id, ash.id());

        // The endpoint keeps serving the application after discovery has left.
        awaited("a goodbye", ash.leave()).await;
        let dialled = birch.endpoint().connect(greeter.id, GREET);
        let (dialled, accepted) =
            awaited("one more", async { tokio::join!(dialled, connections.next()) }).await;
        assert_eq!((dialled.unwrap().alpn(), accepted.unwrap().remote_id()), (GREET, birch.id()));
    })
    .await;
}

#[tokio::test]
async fn dropped_discovery_is_reported_as_lost() {
    lab(async |lab| {
        let network = private("greetings");
        let (ash, _connections) = program(lab, &network, &[]).await;
        let (birch, mut connections) = program(lab, &network, &[&ash]).await;
        let mut events = ash.events();
        let mut told = async |is_it: fn(&PeerEvent) -> bool| {
            let told = async { while !is_it(&events.next().await.unwrap()) {} };
            awaited("ash is told", told).await;
        };
        told(|event| matches!(event, PeerEvent::Up(_))).await;
        let endpoint = birch.endpoint().clone();
        drop(birch);
        told(|event| matches!(event, PeerEvent::Lost(_))).await;
        let dialled = ash.endpoint().connect(endpoint.addr(), GREET);
        let (dialled, accepted) =
            awaited("a connection", async { tokio::join!(dialled, connections.next()) }).await;
        assert!(dialled.is_ok() && accepted.is_some());
    })
    .await;
}

#[tokio::test]
async fn peer_is_lost_although_a_plain_endpoint_has_its_address() {
    lab(async |lab| {
        let network = private("greetings");
        let (ash, _connections) = program(lab, &network, &[]).await;
        let (birch, _others) = program(lab, &network, &[&ash]).await;
        let peer = awaited("birch is found", ash.find(|peer| peer.id == birch.id())).await;
        // Unlike a node, it also responds to a dial that names another target.
        let plain = lab.endpoint().await;
        plain.set_alpns(vec![GREET.to_vec()]);
        let taken = EndpointAddr::from_parts(peer.id, plain.addr().addrs);
        birch.endpoint().close().await;
        drop(birch);
        let responses = async {
            while let Some(incoming) = plain.accept().await {
                assert!(incoming.await.is_err());
            }
        };
        let dials = async {
            for state in ["listed", "gone"] {
                let dialled = ash.connect_member(taken.clone(), GREET).await;
                assert!(matches!(dialled, Err(ConnectMemberError::Lost)), "{state}: {dialled:?}");
            }
        };
        tokio::select! {
            () = awaited("the dials", dials) => {}
            () = responses => panic!("the endpoint is closed"),
        }
    })
    .await;
}

#[tokio::test]
async fn observer_needs_no_router_and_is_unlisted() {
    lab(async |lab| {
        let network = private("greetings");
        let (ash, _connections) = program(lab, &network, &[]).await;
        let observer = Discovery::builder(lab.endpoint().await, network.clone())
            .bootstrap([ash.endpoint().addr()])
            .observer();
        let observer = observer.spawn().await.unwrap();
        let found = awaited("ash is found", observer.find(|peer| peer.name().is_none())).await;
        assert_eq!(found.id, ash.id());
        // A member that joins later is listed, too.
        let (birch, _others) = program(lab, &network, &[&ash]).await;
        awaited("birch is found", observer.find(|peer| peer.id == birch.id())).await;
        awaited("and by ash", ash.find(|peer| peer.id == birch.id())).await;
        assert_eq!(ash.peers().count(), 1);

        // An endpoint can observe one network while it is a member of another.
        let member = Discovery::builder(lab.endpoint().await, Network::public());
        let member = member.spawn().await.unwrap();
        let _accepting = member.accept(&[]).unwrap();
        let beside = member.join(network.clone()).bootstrap([ash.endpoint().addr()]).observer();
        let beside = beside.spawn().await.unwrap();
        awaited("ash is found", beside.find(|peer| peer.id == ash.id())).await;
        awaited("and birch", beside.find(|peer| peer.id == birch.id())).await;
        let client = Client::new(lab.endpoint().await).with_network(network.clone());
        let answer = awaited("an answer", client.whoami(member.endpoint().addr())).await;
        let about = answer.unwrap().about.unwrap().announcement;
        assert_eq!(about.network_tag, Network::public().tag(), "it answers for who only watches");
        assert_eq!(ash.peers().count(), 1);
    })
    .await;
}

/// Forwards one client's packets to `to` with a delay of 20 ms.
async fn far_away(socket: tokio::net::UdpSocket, to: std::net::SocketAddr) {
    let (mut client, mut packet) = (to, [0; 2048]);
    while let Ok((len, from)) = socket.recv_from(&mut packet).await {
        if from != to {
            client = from;
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        let _ = socket.send_to(&packet[..len], if from == to { client } else { to }).await;
    }
}

#[tokio::test]
async fn wrong_node_that_responds_first_does_not_fail_a_dial() {
    lab(async |lab| {
        let network = private("greetings");
        let (right, _connections) = program(lab, &network, &[]).await;
        // It is in another network, and refuses `GREET` before it shows its key.
        let wrong = lab.slow(&[]).await;
        let wrong_only = EndpointAddr::from_parts(right.id(), addr(&wrong).addrs);
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let both = wrong_only.clone().with_ip_addr(socket.local_addr().unwrap());
        let dials = async {
            let endpoint = lab.endpoint().await;
            let client = Client::new(endpoint.clone()).with_network(network.clone());
            assert_eq!(client.ping(wrong_only).await.unwrap_err().kind, FailKind::Handshake);
            // From the second on, the request is sent as 0-RTT data.
            for _ in 0..3 {
                client.ping(both.clone()).await.unwrap();
            }
            let greeted = connect(&endpoint, both, GREET, Default::default()).await;
            assert_eq!(greeted.unwrap().remote_id(), right.id());
        };
        tokio::select! {
            () = awaited("the dials", dials) => {}
            () = far_away(socket, right.endpoint().bound_sockets()[0]) => panic!("the link failed"),
        }
    })
    .await;
}
