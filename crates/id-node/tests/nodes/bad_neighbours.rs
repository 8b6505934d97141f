//! Resilience to neighbours that stop reading, or that send messages which block stock iroh-gossip.

use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt, future::join_all};
use id_node::{
    Node, NodeConfig,
    id_client::{
        Client,
        id_proto::{Network, StatusReport, iroh_base::PublicKey},
    },
    iroh::{
        Endpoint, EndpointAddr, RelayMode, SecretKey,
        address_lookup::memory::MemoryLookup,
        endpoint::{
            Connection, ConnectionError, PortmapperConfig, QuicTransportConfig, SendStream, presets,
        },
        protocol::Router,
    },
};
use iroh_gossip::{
    api::Event,
    net::{GOSSIP_ALPN, Gossip},
};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    lab::{Lab, addr, all_know_all, awaited, entry, knows, lab, through, until},
    member::Member,
};

/// The bound on the time until honest nodes receive each other's announcements again.
const PROMISED: Duration = Duration::from_secs(10);
/// More messages than a neighbour's queue of 64 and the receive window of a [`Mute`] hold.
const MANY: u32 = 300;

/// A kind of misbehaviour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Acknowledges data but never reads it.
    ReadsNothing,
    /// Sends `STOP_SENDING` on every stream.
    RefusesToRead,
    /// Never reads, and floods, so that closing its connection does not unblock the actor.
    Floods,
    /// Sends messages of a length that iroh-gossip accepts but cannot forward.
    Poisons,
}

impl Kind {
    /// Returns the expected close reason.
    fn close_reason(self) -> &'static [u8] {
        match self {
            Self::Poisons => b"poisoned",
            Self::ReadsNothing | Self::RefusesToRead | Self::Floods => b"stalled",
        }
    }

    /// Returns the name of the counter that records it.
    fn counter(self) -> &'static str {
        match self {
            Self::Poisons => "gossip_poisoned",
            Self::ReadsNothing | Self::RefusesToRead | Self::Floods => "gossip_cut_off",
        }
    }
}

/// A misbehaving neighbour with a minimal implementation of iroh-gossip's protocol.
struct Mute {
    kind: Kind,
    endpoint: Endpoint,
    connections: Vec<Connection>,
    _tasks: JoinSet<()>,
}

impl Mute {
    /// Dials each of `nodes` and joins their topic.
    async fn join(lab: &Lab, kind: Kind, nodes: &[&Node]) -> Self {
        Self::join_as(lab, SecretKey::generate(), kind, nodes).await
    }

    async fn join_as(lab: &Lab, key: SecretKey, kind: Kind, nodes: &[&Node]) -> Self {
        let endpoint = mute_endpoint(key).await;
        lab.owns(&endpoint);
        let (mut connections, mut tasks) = (Vec::new(), JoinSet::new());
        for node in nodes {
            let dial = endpoint.connect(addr(node), GOSSIP_ALPN);
            let connection = awaited("the mute one connects", dial).await.unwrap();
            let topic = node.discovery().network().gossip_topic();
            tasks.spawn(misbehave(connection.clone(), kind, topic, JOIN));
            connections.push(connection);
        }
        Self { kind, endpoint, connections, _tasks: tasks }
    }

    /// Accepts incoming connections, and becomes a neighbour of each caller.
    async fn be_dialled(lab: &Lab, network: &Network) -> (Self, EndpointAddr) {
        let endpoint = mute_endpoint(SecretKey::generate()).await;
        lab.owns(&endpoint);
        let (mut tasks, at, topic) = (JoinSet::new(), endpoint.addr(), network.gossip_topic());
        let listening = endpoint.clone();
        tasks.spawn(async move {
            let mut neighbours = JoinSet::new();
            while let Some(incoming) = listening.accept().await {
                if let Ok(connection) = incoming.await {
                    neighbours.spawn(misbehave(connection, Kind::ReadsNothing, topic, NEIGHBOUR));
                }
            }
        });
        let kind = Kind::ReadsNothing;
        (Self { kind, endpoint, connections: Vec::new(), _tasks: tasks }, at)
    }

    fn id(&self) -> PublicKey {
        self.endpoint.id()
    }

    async fn is_cut_off(&self) {
        for connection in &self.connections {
            let closed = awaited("the bad one is cut off", connection.closed()).await;
            let ConnectionError::ApplicationClosed(close) = &closed else { panic!("{closed:?}") };
            assert_eq!(&close.reason[..], self.kind.close_reason(), "{closed:?}");
        }
    }
}

pub(crate) async fn mute_endpoint(key: SecretKey) -> Endpoint {
    let windows = QuicTransportConfig::builder().stream_receive_window(2048_u32.into());
    let builder = Endpoint::builder(presets::Minimal)
        .secret_key(key)
        .relay_mode(RelayMode::Disabled)
        .portmapper_config(PortmapperConfig::Disabled)
        .transport_config(windows.build())
        .alpns(vec![GOSSIP_ALPN.to_vec()])
        .clear_ip_transports();
    builder.bind_addr("127.0.0.1:0").unwrap().bind().await.unwrap()
}

/// `Join` without addresses.
pub(crate) const JOIN: &[u8] = &[0, 0, 0];
/// `Neighbor` of high priority, without addresses.
const NEIGHBOUR: &[u8] = &[0, 4, 0, 0];
/// An empty `ShuffleReply`.
const SHUFFLE_REPLY: &[u8] = &[0, 3, 0];

async fn misbehave(connection: Connection, kind: Kind, topic: [u8; 32], first: &'static [u8]) {
    let Ok(mut stream) = connection.open_uni().await else { return };
    for frame in [&topic, first] {
        if send_frame(&mut stream, frame).await.is_err() {
            return;
        }
    }
    match kind {
        Kind::ReadsNothing => {}
        Kind::RefusesToRead => {
            while let Ok(mut unwanted) = connection.accept_uni().await {
                let _ = unwanted.stop(0_u32.into());
            }
        }
        Kind::Floods => flood(&mut stream).await,
        Kind::Poisons => poison(&mut stream).await,
    }
    connection.closed().await;
}

/// Sends fast enough to fill a queue of 1,024 messages within half a second.
async fn flood(stream: &mut SendStream) {
    let mut pause = tokio::time::interval(Duration::from_millis(20));
    loop {
        pause.tick().await;
        for _ in 0..50 {
            if send_frame(stream, SHUFFLE_REPLY).await.is_err() {
                return;
            }
        }
    }
}

/// Sends distinct oversized messages until the stream is stopped.
async fn poison(stream: &mut SendStream) {
    let mut pause = tokio::time::interval(Duration::from_millis(50));
    for n in 0_u64.. {
        pause.tick().await;
        if send_frame(stream, &too_long(n)).await.is_err() {
            return;
        }
    }
}

/// Returns a message of 4,096 bytes.
fn too_long(n: u64) -> Vec<u8> {
    let mut content = vec![0; 4096 - 38];
    content[..8].copy_from_slice(&n.to_le_bytes());
    let id = *blake3::hash(&content).as_bytes();
    // `Gossip`, `Gossip`; the id; the length of the content and the content; `Swarm`, no hop yet.
    [&[1, 0][..], &id, &[0xda, 0x1f], &content, &[0, 0]].concat()
}

/// Writes a frame of iroh-gossip: a four-byte length and the payload.
pub(crate) async fn send_frame(stream: &mut SendStream, frame: &[u8]) -> Result<(), ()> {
    let len = u32::try_from(frame.len()).unwrap().to_be_bytes();
    stream.write_all(&[&len, frame].concat()).await.map_err(|_| ())
}

/// Broadcasts enough to block a node that has a stalled neighbour.
async fn chat(chatterer: &Member) {
    for n in 0..MANY {
        let noise = [&n.to_le_bytes()[..], &[0xff; 500]].concat();
        awaited("the chatterer speaks", chatterer.broadcast(noise)).await;
    }
}

async fn status(client: &Client, node: &Node) -> StatusReport {
    awaited("a status", client.status(addr(node))).await.unwrap()
}

async fn counter(client: &Client, node: &Node, name: &str) -> u64 {
    let counters = status(client, node).await.counters;
    counters.into_iter().find(|(other, _)| other == name).expect("a counter").1
}

/// Renames `speaker`, and asserts that all `nodes` see the name within [`PROMISED`].
async fn all_hear(nodes: &[Node], speaker: &Node, name: &str) {
    speaker.discovery().set_name(Some(name.to_owned())).await.unwrap();
    // Announcements are rate-limited.
    until(speaker, "it has said so", |view| view.own.name.as_deref() == Some(name)).await;
    let started = Instant::now();
    let hear = nodes.iter().filter(|node| node.id() != speaker.id()).map(|node| {
        until(node, "the new name", |view| {
            let entry = entry(view, speaker.id());
            entry.is_some_and(|entry| entry.announcement.name.as_deref() == Some(name))
        })
    });
    join_all(hear).await;
    println!("heard after {:?}", started.elapsed());
    assert!(started.elapsed() <= PROMISED, "heard after {:?}", started.elapsed());
}

/// This test and the next show why gossip has its own transport here. If they fail, it may no
/// longer be needed.
#[tokio::test]
#[ignore = "long"]
async fn stock_gossip_blocks_on_a_stalled_neighbour() {
    lab(async |lab| {
        let network = Network::public();
        let bare = lab.endpoint().await;
        let gossip = Gossip::builder().spawn(bare.clone());
        let (mute, at) = Mute::be_dialled(lab, &network).await;
        let book = MemoryLookup::new();
        bare.address_lookup().unwrap().add(book.clone());
        book.add_endpoint_info(at);
        let mut topic =
            gossip.subscribe(network.gossip_topic().into(), vec![mute.id()]).await.unwrap();
        awaited("a neighbour", topic.joined()).await.unwrap();
        let blocked = async {
            loop {
                let said = topic.broadcast(vec![0xff; 500].into());
                if timeout(Duration::from_secs(3), said).await.is_err() {
                    break;
                }
            }
        };
        awaited("it is blocked", blocked).await;
        timeout(Duration::from_secs(1), gossip.shutdown()).await.expect_err("it doesn't even stop");
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn stock_gossip_blocks_on_an_unforwardable_message() {
    lab(async |lab| {
        let network = Network::public();
        let (bare, hearer) = (lab.endpoint().await, lab.endpoint().await);
        let gossips = [&bare, &hearer].map(|endpoint| Gossip::builder().spawn(endpoint.clone()));
        let [speaking, hearing] = gossips;
        let routers = [(&bare, &speaking), (&hearer, &hearing)].map(|(endpoint, gossip)| {
            Router::builder(endpoint.clone()).accept(GOSSIP_ALPN, gossip.clone()).spawn()
        });
        let book = MemoryLookup::new();
        bare.address_lookup().unwrap().add(book.clone());
        book.add_endpoint_info(hearer.addr());
        let topic = network.gossip_topic();
        let mut heard = hearing.subscribe(topic.into(), Vec::new()).await.unwrap();
        let mut topic_of_bare = speaking.subscribe(topic.into(), vec![hearer.id()]).await.unwrap();
        awaited("a neighbour", topic_of_bare.joined()).await.unwrap();
        awaited("a neighbour", heard.joined()).await.unwrap();

        let poisoner = mute_endpoint(SecretKey::generate()).await;
        lab.owns(&poisoner);
        let dial = poisoner.connect(bare.addr(), GOSSIP_ALPN);
        let connection = awaited("the poisoner connects", dial).await.unwrap();
        let mut stream = connection.open_uni().await.unwrap();
        for frame in [&topic[..], JOIN, &too_long(0)] {
            send_frame(&mut stream, frame).await.unwrap();
        }
        let poisoned =
            async { while !matches!(topic_of_bare.next().await, Some(Ok(Event::Received(_)))) {} };
        awaited("it has read the poison", poisoned).await;
        let blocked = async {
            loop {
                let said = topic_of_bare.broadcast(b"can you hear me?".to_vec().into());
                if timeout(Duration::from_secs(3), said).await.is_err() {
                    break;
                }
            }
        };
        awaited("it is blocked", blocked).await;
        let mut all = std::iter::from_fn(|| heard.next().now_or_never().flatten());
        let of_speech = |event: &_| matches!(event, Ok(Event::Received(_)));
        assert!(!all.any(|event| of_speech(&event)), "and nobody has heard a word");
        drop(routers);
    })
    .await;
}

async fn settled_with_chatterer(lab: &Lab) -> (Vec<Node>, Member, Client) {
    let nodes = lab.settled(3).await;
    let chatterer = Member::join(lab, Network::public(), &nodes[0]).await;
    (nodes, chatterer, Client::new(lab.endpoint().await))
}

async fn check_survives(kind: Kind) {
    lab(async |lab| {
        let (nodes, chatterer, client) = settled_with_chatterer(lab).await;
        let mute = Mute::join(lab, kind, &nodes.iter().collect::<Vec<_>>()).await;
        // A poisoner may already have been disconnected.
        for node in nodes.iter().filter(|_| kind != Kind::Poisons) {
            until(node, "the mute one is a neighbour", |view| {
                view.neighbours.contains(&mute.id()) || view.neighbours.len() > 3
            })
            .await;
        }
        chat(&chatterer).await;
        all_hear(&nodes, &nodes[1], "still here").await;
        mute.is_cut_off().await;
        all_hear(&nodes, &nodes[2], "me too").await;
        for node in &nodes {
            assert!(!node.discovery().view().neighbours.contains(&mute.id()));
            let report = status(&client, node).await;
            println!("{:?} {:?}", report.channels, counter(&client, node, "gossip_rebuilt").await);
            assert!(report.channels[0].1.contains("cut off"), "{:?}", report.channels);
            assert!(counter(&client, node, kind.counter()).await >= 1);
        }
        // A new connection is refused at once.
        let again = mute.endpoint.connect(addr(&nodes[0]), GOSSIP_ALPN).await.unwrap();
        let closed = awaited("it is refused", again.closed()).await;
        assert!(matches!(closed, ConnectionError::ApplicationClosed(_)), "{closed:?}");
        assert!(counter(&client, &nodes[0], "gossip_refused").await >= 1);
        for node in nodes {
            let started = Instant::now();
            node.shutdown().await;
            assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        }
    })
    .await;
}

#[tokio::test]
async fn stalled_neighbour_is_disconnected() {
    check_survives(Kind::ReadsNothing).await;
}

#[tokio::test]
#[ignore = "long"]
async fn neighbour_that_stops_streams_is_disconnected() {
    check_survives(Kind::RefusesToRead).await;
}

#[tokio::test]
#[ignore = "long"]
async fn flooding_stalled_neighbour_is_disconnected() {
    check_survives(Kind::Floods).await;
}

#[tokio::test]
async fn sender_of_unforwardable_messages_is_disconnected() {
    check_survives(Kind::Poisons).await;
}

/// The `Join` fits the size limit, but the `ForwardJoin` made from it would not.
#[tokio::test]
async fn oversized_join_data_does_not_block_gossip() {
    lab(async |lab| {
        let nodes = lab.settled(3).await;
        let places = vec![b'x'; 4096 - 11];
        // `Swarm`, `Join`, `Some`, and the length.
        let join: &[u8] = &[&[0, 0, 1, 0xf5, 0x1f][..], &places].concat();
        let newcomer = mute_endpoint(SecretKey::generate()).await;
        lab.owns(&newcomer);
        let mut streams = Vec::new();
        for node in &nodes {
            let dial = newcomer.connect(addr(node), GOSSIP_ALPN);
            let connection = awaited("the newcomer connects", dial).await.unwrap();
            let mut stream = connection.open_uni().await.unwrap();
            for frame in [&node.discovery().network().gossip_topic()[..], join] {
                send_frame(&mut stream, frame).await.unwrap();
            }
            until(node, "a neighbour", |view| view.neighbours.contains(&newcomer.id())).await;
            streams.push((connection, stream));
        }
        for speaker in &nodes {
            all_hear(&nodes, speaker, "not silenced").await;
        }
    })
    .await;
}

/// The only traffic is the node's own announcements, far too little to block it.
#[tokio::test]
#[ignore = "long"]
async fn stall_is_detected_under_light_traffic() {
    lab(async |lab| {
        let nodes = [lab.fast(&[]).await];
        let mute = Mute::join(lab, Kind::ReadsNothing, &[&nodes[0]]).await;
        until(&nodes[0], "a neighbour", |view| view.neighbours == [mute.id()]).await;
        mute.is_cut_off().await;
        let client = Client::new(lab.endpoint().await);
        assert_eq!(counter(&client, &nodes[0], "gossip_cut_off").await, 1);
        assert_eq!(counter(&client, &nodes[0], "gossip_rebuilt").await, 0);
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn dialled_stalled_neighbour_is_disconnected() {
    lab(async |lab| {
        let (mute, at) = Mute::be_dialled(lab, &Network::public()).await;
        let config = NodeConfig { bootstrap: vec![at], ..crate::lab::fast(Network::public()) };
        let node = lab.node(config).await;
        until(&node, "a neighbour", |view| view.neighbours == [mute.id()]).await;
        until(&node, "it is cut off", |view| view.neighbours.is_empty()).await;
        let client = Client::new(lab.endpoint().await);
        assert_eq!(counter(&client, &node, "gossip_cut_off").await, 1);
    })
    .await;
}

/// Simulates a peer that is killed while leaving, so that its connections are not closed.
#[tokio::test]
async fn neighbour_killed_while_leaving_can_rejoin() {
    lab(async |lab| {
        let node = lab.fast(&[]).await;
        let (key, at, topic) =
            (SecretKey::generate(), addr(&node), node.discovery().network().gossip_topic());
        let dying = key.clone();
        let died = tokio::task::spawn_blocking(move || {
            let life = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let leaving = life.block_on(async {
                let endpoint = mute_endpoint(dying).await;
                let connection = endpoint.connect(at, GOSSIP_ALPN).await.unwrap();
                let mut stream = connection.open_uni().await.unwrap();
                for frame in [&topic[..], JOIN] {
                    send_frame(&mut stream, frame).await.unwrap();
                }
                let mut unwanted = connection.accept_uni().await.unwrap();
                unwanted.stop(0_u32.into()).unwrap();
                // The node's next announcement hits the stopped stream; after that the peer is
                // silent.
                while connection.stats().frame_tx.stop_sending == 0 {
                    tokio::task::yield_now().await;
                }
                (endpoint, connection)
            });
            // Stops the endpoint's tasks without running a destructor that would close the
            // connection.
            life.shutdown_background();
            std::mem::forget(leaving);
        });
        died.await.unwrap();
        until(&node, "it is missed", |view| view.neighbours.is_empty()).await;
        let again = Mute::join_as(lab, key, Kind::ReadsNothing, &[&node]).await;
        until(&node, "it is a neighbour again", |view| view.neighbours == [again.id()]).await;
        let client = Client::new(lab.endpoint().await);
        assert_eq!(counter(&client, &node, "gossip_cut_off").await, 0);
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn sybil_neighbours_do_not_block_gossip() {
    lab(async |lab| {
        let (nodes, chatterer, client) = settled_with_chatterer(lab).await;
        let all: Vec<_> = nodes.iter().collect();
        let mut mutes = Vec::new();
        for round in 0..4 {
            for kind in [Kind::ReadsNothing, Kind::Floods, Kind::Poisons] {
                mutes.push(Mute::join(lab, kind, &all).await);
            }
            chat(&chatterer).await;
            let speaker = &nodes[round % 3];
            all_hear(&nodes, speaker, &format!("round {round}")).await;
        }
        for node in &nodes {
            let found_out = async {
                for kind in [Kind::ReadsNothing, Kind::Poisons] {
                    while counter(&client, node, kind.counter()).await == 0 {
                        chat(&chatterer).await;
                    }
                }
            };
            awaited("some are cut off", found_out).await;
            println!("{:?}", status(&client, node).await.channels);
        }
        // Shutdown must complete even while a neighbour stalls every node.
        let _last = Mute::join(lab, Kind::ReadsNothing, &all).await;
        chat(&chatterer).await;
        for node in nodes {
            let started = Instant::now();
            node.shutdown().await;
            assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn honest_neighbours_survive_heavy_traffic() {
    lab(async |lab| {
        let (nodes, chatterer, client) = settled_with_chatterer(lab).await;
        for _ in 0..5 {
            chat(&chatterer).await;
        }
        let late = lab.node(through(&[&nodes[0]], NodeConfig::new(Network::public()))).await;
        until(&late, "everybody", |view| nodes.iter().all(|node| knows(view, node.id()))).await;
        all_know_all(&nodes).await;
        for node in &nodes {
            let all = status(&client, node).await.counters;
            let of_harm = ["gossip_cut_off", "gossip_poisoned", "gossip_refused", "gossip_rebuilt"];
            for (name, count) in all.iter().filter(|(name, _)| of_harm.contains(&&**name)) {
                assert_eq!(*count, 0, "{name}");
            }
        }
    })
    .await;
}
