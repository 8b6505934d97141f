//! Applications that share their endpoint between discovery and their own protocols.

use std::{collections::BTreeSet, sync::Arc};

use futures::{StreamExt, future, stream};
use id_discovery::{Discovery, GossipError, GossipReceiver, NodeError, RegisterError};
use id_node::{
    PeerEvent, PeerEvents,
    id_client::id_proto::{Network, Tags, iroh_base::PublicKey},
    iroh::{
        Endpoint, SecretKey,
        endpoint::Connection,
        protocol::{AcceptError, ProtocolHandler, Router},
    },
};
use iroh_gossip::{api::Event, net::GOSSIP_ALPN};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};

use crate::{
    bad_neighbours::{JOIN, mute_endpoint, send_frame},
    lab::{CORE, Lab, TIMEOUT, awaited, lab},
};

const ECHO: &[u8] = b"test/echo/1";

/// An echo protocol.
#[derive(Debug, Clone)]
struct Echo;

impl ProtocolHandler for Echo {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let (mut send, mut recv) = connection.accept_bi().await?;
        tokio::io::copy(&mut recv, &mut send).await?;
        send.finish()?;
        connection.closed().await;
        Ok(())
    }
}

/// An application: an endpoint, a router with its own protocol, and discovery.
struct Program {
    endpoint: Endpoint,
    _router: Router,
    id: Discovery,
}

impl Program {
    async fn start(lab: &Lab, role: &str, others: &[&Self]) -> Self {
        let endpoint = lab.endpoint().await;
        let id = Discovery::builder(endpoint.clone(), Network::public())
            .tags([("role", role)])
            .bootstrap(others.iter().map(|other| other.endpoint.addr()))
            .spawn()
            .await
            .unwrap();
        let router = id.register(Router::builder(endpoint.clone())).unwrap();
        Self { endpoint, _router: router.accept(ECHO, Echo).spawn(), id }
    }

    async fn echo(&self, peer: PublicKey) -> String {
        let connection = self.endpoint.connect(peer, ECHO).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(b"hello").await.unwrap();
        send.finish().unwrap();
        String::from_utf8(recv.read_to_end(100).await.unwrap()).unwrap()
    }
}

/// Waits for an event that satisfies `wanted`. On timeout, panics with the events seen.
async fn wait_for_event(events: &mut PeerEvents, wanted: impl Fn(&PeerEvent) -> bool) {
    let mut others = Vec::new();
    loop {
        let event = timeout(TIMEOUT, events.next()).await;
        let event = event.unwrap_or_else(|_| panic!("nothing more after {others:#?}"));
        let event = event.expect("discovery runs");
        if wanted(&event) {
            return;
        }
        others.push(event);
    }
}

#[tokio::test]
async fn application_finds_by_tag_and_dials_by_id() {
    lab(async |lab| {
        let db = Program::start(lab, "db", &[]).await;
        let web = Program::start(lab, "web", &[&db]).await;
        let other = Program::start(lab, "other", &[&db]).await;
        let (db_id, web_id, other_id) = (db.endpoint.id(), web.endpoint.id(), other.endpoint.id());
        let mut events = web.id.events();
        for peer in [db_id, other_id] {
            wait_for_event(
                &mut events,
                |event| matches!(event, PeerEvent::Up(up) if up.id == peer),
            )
            .await;
            events = web.id.events();
        }
        let found = web.id.peers().find(|peer| peer.tag("role") == Some("db")).unwrap();
        assert_eq!(found.id, db_id);
        assert_eq!(awaited("an answer", web.echo(found.id)).await, "hello");
        db.id.set_tags(Tags::new([("role", "cache")]).unwrap()).await;
        wait_for_event(
            &mut events,
            |event| matches!(event, PeerEvent::Changed(peer) if peer.tag("role") == Some("cache")),
        )
        .await;
        // One peer leaves gracefully, the other just disappears.
        awaited("a goodbye", db.id.leave()).await;
        wait_for_event(
            &mut events,
            |event| matches!(event, PeerEvent::Left(peer) if peer.id == db_id),
        )
        .await;
        other.endpoint.close().await;
        wait_for_event(
            &mut events,
            |event| matches!(event, PeerEvent::Lost(peer) if peer.id == other_id),
        )
        .await;
        // A peer that left is unlisted, but its endpoint keeps working.
        let dial = web.endpoint.connect(db.endpoint.addr(), ECHO);
        assert_eq!(awaited("it is there", dial).await.unwrap().remote_id(), db_id);
        assert!(!web.id.peers().any(|peer| peer.id == db_id || peer.id == web_id));
        let again = Discovery::builder(db.endpoint.clone(), Network::public()).spawn().await;
        assert!(again.is_ok(), "discovery can begin again: {:?}", again.err());
    })
    .await;
}

/// Joins, changes tags and leaves, each step once `by` has seen the previous one.
async fn visit(lab: &Lab, by: &Program) {
    let visitor = Program::start(lab, "guest", &[by]).await;
    let id = visitor.endpoint.id();
    let listed = async |role| {
        let mut views = by.id.watch();
        while !by.id.peers().any(|peer| peer.id == id && peer.tag("role") == Some(role)) {
            views.changed().await.unwrap();
        }
    };
    awaited("it is listed", listed("guest")).await;
    visitor.id.set_tags(Tags::new([("role", "friend")]).unwrap()).await;
    awaited("its change is listed", listed("friend")).await;
    visitor.id.leave().await;
    visitor.endpoint.close().await;
}

/// Checks under churn that the peer list agrees with each event when it is delivered.
async fn check_events_match_list(n_visitors: usize) {
    const AT_ONCE: usize = 8;
    lab(async |lab| {
        let program = Program::start(lab, "host", &[]).await;
        let mut events = program.id.events();
        let visits = stream::iter(0..n_visitors).map(|_| visit(lab, &program));
        let visits = visits.buffer_unordered(AT_ONCE).collect::<Vec<()>>();
        let told = async {
            let (mut n_told, mut gone) = (0, BTreeSet::new());
            while gone.len() < n_visitors {
                let event = events.next().await.unwrap();
                let (peer, is_there) = match &event {
                    PeerEvent::Up(peer)
                    | PeerEvent::Changed(peer)
                    | PeerEvent::Suspect(peer)
                    | PeerEvent::Back(peer) => (peer, true),
                    // A goodbye is lost if it reaches only peers that are leaving too.
                    PeerEvent::Left(peer) | PeerEvent::Lost(peer) => (peer, false),
                    other => panic!("{other:?}"),
                };
                let is_listed = program.id.peers().any(|listed| listed.id == peer.id);
                assert_eq!(is_listed, is_there, "{event:?}");
                n_told += 1;
                gone.extend((!is_there).then_some(peer.id));
            }
            n_told
        };
        let (n_told, _) = future::join(told, visits).await;
        assert!(n_told >= 3 * n_visitors, "{n_told} events");
    })
    .await;
}

#[tokio::test]
async fn events_match_the_peer_list() {
    check_events_match_list(4).await;
}

#[tokio::test]
#[ignore = "long"]
async fn events_match_the_peer_list_under_long_churn() {
    check_events_match_list(334).await;
}

#[tokio::test]
async fn api_misuse_returns_errors() {
    lab(async |lab| {
        let (endpoint, other) = (lab.endpoint().await, lab.endpoint().await);
        let builder = || Discovery::builder(endpoint.clone(), Network::public());
        assert!(matches!(builder().tags([("a b", "")]).spawn().await, Err(NodeError::Tags(_))));
        let id = builder().spawn().await.unwrap();
        assert!(matches!(builder().spawn().await, Err(NodeError::Taken)));
        let wrong = id.register(Router::builder(other)).unwrap_err();
        assert_eq!(wrong, RegisterError::OtherEndpoint);
        let mut events = id.events();
        let registered = id.register(Router::builder(endpoint.clone())).unwrap();
        assert_eq!(
            id.register(Router::builder(endpoint.clone())).unwrap_err(),
            RegisterError::Twice
        );
        // The router is never spawned.
        drop(registered);
        let event = awaited("a warning", events.next()).await;
        assert!(matches!(event, Some(PeerEvent::Unreachable(RegisterError::Gone(_)))), "{event:?}");
        let topic = [7; 32];
        let joined = id.join_topic(topic, |_| true).unwrap();
        assert_eq!(id.join_topic(topic, |_| true).unwrap_err(), GossipError::Joined);
        let own = id.network().gossip_topic();
        assert_eq!(id.join_topic(own, |_| true).unwrap_err(), GossipError::Joined);
        assert_eq!(joined.broadcast(vec![0; 5000]).await, Err(GossipError::TooLong(5000)));
    })
    .await;
}

#[tokio::test]
async fn topic_can_be_rejoined_at_once() {
    lab(async |lab| {
        let ash = Program::start(lab, "member", &[]).await;
        let birch = Program::start(lab, "member", &[&ash]).await;
        let join = |program: &Program| program.id.join_topic([7; 32], |_| true).unwrap();
        let mut stays = join(&ash);
        for number in 0..4 {
            let mut comes_and_goes = join(&birch);
            assert!(awaited("a neighbour", comes_and_goes.joined()).await);
            let heard = async {
                loop {
                    let event = stays.next().await.expect("the topic was left");
                    if matches!(&event, Event::Received(it) if *it.content == [number]) {
                        return;
                    }
                }
            };
            comes_and_goes.broadcast([number]).await.unwrap();
            awaited("it is heard", heard).await;
        }
    })
    .await;
}

/// Messages sent before waiting for all receivers. Missed messages can be recovered for ten
/// seconds, which a busy machine needs for a thousand.
const WINDOW: u32 = 100;

/// Adds a permit for each distinct message, and returns after `n`.
async fn receive(n: u32, mut topic: GossipReceiver, heard: Arc<Semaphore>) {
    let mut numbers = BTreeSet::new();
    while numbers.len() < n as usize {
        let event = topic.next().await.expect("the topic was left");
        if let Event::Received(message) = event
            && numbers.insert(u32::from_le_bytes(message.content[..4].try_into().unwrap()))
        {
            heard.add_permits(1);
        }
    }
}

/// Joins both topics as a neighbour that never reads.
async fn mute(lab: &Lab, at: &Program, topics: [[u8; 32]; 2]) -> JoinSet<()> {
    let endpoint = mute_endpoint(SecretKey::generate()).await;
    lab.owns(&endpoint);
    let connection = endpoint.connect(at.endpoint.addr(), GOSSIP_ALPN).await.unwrap();
    let mut tasks = JoinSet::new();
    for topic in topics {
        let mut stream = connection.open_uni().await.unwrap();
        send_frame(&mut stream, &topic).await.unwrap();
        send_frame(&mut stream, JOIN).await.unwrap();
        let connection = connection.clone();
        tasks.spawn(async move {
            connection.closed().await;
            drop(stream);
        });
    }
    tasks
}

#[tokio::test]
async fn topic_delivers_despite_a_stalled_neighbour() {
    talk_in_topic(4, WINDOW).await;
}

#[tokio::test]
#[ignore = "long"]
async fn topic_delivers_ten_thousand_messages() {
    talk_in_topic(10, 10_000).await;
}

async fn talk_in_topic(n_members: usize, n_messages: u32) {
    let _alone = CORE.lock().await;
    lab(async |lab| {
        let first = Program::start(lab, "member", &[]).await;
        let mut programs = vec![first];
        for _ in 1..n_members {
            programs.push(Program::start(lab, "member", &[&programs[0]]).await);
        }
        let topic = [7; 32];
        let is_member = |peer: &id_discovery::Peer| peer.tag("role") == Some("member");
        let topics = programs.iter().map(|it| it.id.join_topic(topic, is_member).unwrap());
        let (senders, mut receivers): (Vec<_>, Vec<_>) = topics.map(|it| it.split()).unzip();
        for receiver in &mut receivers {
            assert!(awaited("a neighbour", receiver.joined()).await);
        }
        let own = programs[0].id.network().gossip_topic();
        let _mute = mute(lab, &programs[0], [own, topic]).await;
        let heard = Arc::new(Semaphore::new(0));
        let listening: JoinSet<_> =
            receivers.drain(1..).map(|it| receive(n_messages, it, heard.clone())).collect();
        let by_all = WINDOW * listening.len() as u32;
        for number in 0..n_messages {
            let message = [&number.to_le_bytes()[..], &[0; 96]].concat();
            awaited("it is sent", senders[0].broadcast(message)).await.unwrap();
            if (number + 1) % WINDOW == 0 {
                awaited("all receive it", heard.acquire_many(by_all)).await.unwrap().forget();
            }
        }
        awaited("each has heard each", listening.join_all()).await;
    })
    .await;
}
