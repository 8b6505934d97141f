use std::sync::Arc;

use futures::FutureExt;
use id_core::{Served, gossip::wire};
use id_proto::{Network, iroh_base::SecretKey, limits::MAX_GOSSIP_LEN};
use iroh::{Endpoint, endpoint::presets};
use iroh_gossip::{ALPN, TopicId};

use super::{
    effects::{DialKind, RECOVERY_DELAY},
    *,
};
use crate::gossip::{Event::Gossip, shared_connection::SharedConnection};

/// `Join` without addresses.
const JOIN: &[u8] = &[0, 0, 0];

fn peer() -> PublicKey {
    SecretKey::from_bytes(&[1; 32]).public()
}

/// Returns a swarm without a task, which the test steps itself.
async fn swarm() -> (Swarm, Endpoint) {
    let (swarm, _, endpoint) = swarm_with_links().await;
    (swarm, endpoint)
}

/// Like [`swarm`], but also returns the link events.
async fn swarm_with_links() -> (Swarm, mpsc::Receiver<(u64, LinkEvent)>, Endpoint) {
    let endpoint = endpoint().await;
    let (swarm, link_events) = swarm_in(crate::testing::context(endpoint.clone()));
    (swarm, link_events, endpoint)
}

fn swarm_in(context: Context) -> (Swarm, mpsc::Receiver<(u64, LinkEvent)>) {
    let rules =
        FrameRules { topic: context.network.gossip_topic().into(), max_len: MAX_GOSSIP_LEN };
    let (served, topics) =
        (Served::only(context.network.clone(), Arc::default()), Topics::default());
    let secrets = Secrets { served, contexts: vec![context.clone()] };
    let kind = TopicKind::Membership(Admission::new(secrets, mpsc::channel(1).0, &topics).into());
    Swarm::new(context, rules, kind, topics)
}

async fn endpoint() -> Endpoint {
    let builder = Endpoint::builder(presets::Minimal).clear_ip_transports();
    let builder = builder.alpns(vec![ALPN.to_vec()]);
    builder.bind_addr("127.0.0.1:0").unwrap().bind().await.unwrap()
}

impl Swarm {
    fn receive(&mut self, frame: &[u8]) {
        self.receive_from(peer(), frame);
    }

    fn receive_from(&mut self, peer: PublicKey, frame: &[u8]) {
        let bytes = [self.config.topic.as_bytes(), frame].concat();
        self.step(Input::Frame(peer, InboundFrame::Message(postcard::from_bytes(&bytes).unwrap())));
    }
}

/// Returns an unsigned announcement that claims `author` and ends in `tail`.
fn statement(topic: TopicId, author: [u8; 32], tail: &[u8]) -> InboundFrame {
    let signed = [&[0; 64][..], &[0], &author, tail].concat();
    let content = [&[0, signed.len() as u8][..], &signed].concat();
    let id = *blake3::hash(&content).as_bytes();
    let frame = [&[1, 0][..], &id, &[content.len() as u8], &content, &[0, 1]].concat();
    wire::decode(FrameRules { topic, max_len: MAX_GOSSIP_LEN }, &frame).unwrap().0
}

/// Returns a broadcast whose hop count overflows in iroh-gossip.
fn overflowing_hop_count() -> Vec<u8> {
    let id = *blake3::hash(b"x").as_bytes();
    [&[1, 0][..], &id, b"\x01x", &[0, 0xff, 0xff, 0x03]].concat()
}

#[tokio::test]
async fn idle_only_without_neighbours() {
    let (mut swarm, endpoint) = swarm().await;
    assert!(swarm.is_idle());
    swarm.receive(JOIN);
    assert!(!swarm.is_idle());
    swarm.step(Input::Disconnected(peer()));
    assert!(swarm.is_idle());
    endpoint.close().await;
}

#[tokio::test]
async fn panic_rebuilds_mesh_and_rejoins_neighbours() {
    let (mut swarm, endpoint) = swarm().await;
    swarm.receive(JOIN);
    assert_eq!(swarm.events, [Gossip(Event::NeighborUp(peer()))]);
    swarm.receive(&overflowing_hop_count());
    // Without overflow checks the count wraps.
    if cfg!(debug_assertions) {
        assert_eq!(swarm.context.gossip.get(GossipCount::Rebuilt), 1);
        assert_eq!(
            swarm.events,
            [Event::NeighborUp(peer()), Event::NeighborDown(peer())].map(Gossip)
        );
        assert!(swarm.mesh.neighbours().is_empty() && swarm.pending.is_empty());
        assert!(!swarm.is_idle());
        swarm.on_maintenance_tick();
        assert_eq!(swarm.pending[&peer()][0][..2], JOIN[..2]);
        assert!(swarm.to_rejoin.is_empty());
    }
    endpoint.close().await;
}

#[tokio::test]
async fn full_queue_drops_messages_but_not_neighbour_events() {
    let (mut swarm, endpoint) = swarm().await;
    for n in 0..2 * MAX_EVENTS {
        swarm.deliver_locally(peer(), n.to_le_bytes().to_vec());
    }
    swarm.receive(JOIN);
    assert_eq!(swarm.events.len(), MAX_EVENTS + 2);
    let last: Vec<_> = swarm.events.drain(MAX_EVENTS..).collect();
    assert_eq!(last, [Event::Lagged, Event::NeighborUp(peer())].map(Gossip));
    endpoint.close().await;
}

#[tokio::test]
async fn failed_dial_clears_queue_and_allows_redial() {
    let (mut swarm, endpoint) = swarm().await;
    for _ in 0..2 {
        swarm.join(vec![peer()]);
        assert_eq!(swarm.pending.len(), 1);
        assert_eq!(swarm.dials.len(), 1);
        let dialled = swarm.dials.join_next().await.unwrap();
        swarm.on_dialled(dialled);
        assert!(swarm.pending.is_empty());
    }
    endpoint.close().await;
}

#[tokio::test]
async fn late_neighbour_is_offered_announcements_only_in_a_restart() {
    let contents: [&[u8]; 3] = [b"\0an announcement", b"\x01a leave", b"\x02a suspicion"];
    for (is_resuming, n_offered) in [(false, 0), (true, 2)] {
        let (mut swarm, endpoint) = swarm().await;
        swarm.step(Input::Policy(MeshPolicy { is_resuming, ..MeshPolicy::default() }));
        swarm.on_command(TopicCommand::Broadcast(b"\0to no neighbour".to_vec()));
        swarm.receive_from(SecretKey::from_bytes(&[2; 32]).public(), JOIN);
        contents.iter().for_each(|it| swarm.on_command(TopicCommand::Broadcast(it.to_vec())));
        swarm.receive(JOIN);
        let offered = swarm.backlog.next_batches(|_| true).into_iter().flat_map(|it| it.1);
        assert!(offered.eq(contents[..n_offered].iter().map(|it| *blake3::hash(it).as_bytes())));
        endpoint.close().await;
    }
}

/// A Sybil flood stops at the attacker's neighbours.
#[tokio::test]
async fn only_unknown_authors_are_rate_limited() {
    let (mut swarm, endpoint) = swarm().await;
    let [flooder, friend, known] = [1, 2, 3].map(|n| SecretKey::from_bytes(&[n; 32]).public());
    swarm.receive_from(flooder, JOIN);
    swarm.receive_from(friend, JOIN);
    swarm.events.clear();
    // Sends 5,000 statements, and returns how many were dropped.
    let n_dropped = |swarm: &mut Swarm, by, author| {
        let before = swarm.context.gossip.get(GossipCount::Rationed);
        for n in 0..5_000_u32 {
            swarm.on_frame(by, 0, statement(swarm.config.topic, author, &n.to_le_bytes()));
            swarm.events.truncate(10);
        }
        swarm.context.gossip.get(GossipCount::Rationed) - before
    };
    let flood = n_dropped(&mut swarm, flooder, [7; 32]);
    assert!((1..=5_000 - 256).contains(&flood), "{flood}");
    assert_eq!(n_dropped(&mut swarm, flooder, *friend.as_bytes()), 0, "a neighbour");
    swarm.context.address_book.set(known.into());
    assert_eq!(n_dropped(&mut swarm, flooder, *known.as_bytes()), 0, "in the table");
    swarm.context.address_book.remove(&known);
    assert!(n_dropped(&mut swarm, flooder, *known.as_bytes()) > 0, "removed");
    assert!(n_dropped(&mut swarm, friend, [8; 32]) <= 5_000 - 256, "separate bucket");
    endpoint.close().await;
}

/// A message can name a third party's address.
#[tokio::test]
async fn requested_dials_bypass_rate_limit() {
    let (mut swarm, endpoint) = swarm().await;
    swarm.send(peer(), vec![0]);
    let dialled = swarm.dials.join_next().await.unwrap();
    assert_eq!(dialled.as_ref().unwrap().kind, DialKind::Referred);
    swarm.on_dialled(dialled);
    // Exhausts the tokens of the next hour.
    let later = swarm.started.elapsed() + Duration::from_secs(3600);
    while swarm.rate_limiter.try_dial(later) {}
    swarm.send(peer(), vec![0]);
    let dialled = swarm.dials.join_next().await.unwrap();
    assert_eq!(dialled.as_ref().unwrap().kind, DialKind::Denied);
    swarm.on_dialled(dialled);
    swarm.join(vec![peer()]);
    assert_eq!(swarm.dials.join_next().await.unwrap().unwrap().kind, DialKind::Requested);
    assert!(swarm.requested.is_empty());
    endpoint.close().await;
}

#[tokio::test]
async fn ban_reports_lagged_once_a_neighbour_exists() {
    let (mut swarm, endpoint) = swarm().await;
    swarm.ban(peer(), End::Stalled, GossipCount::CutOff);
    let recovered = Instant::now() + RECOVERY_DELAY;
    swarm.report_lag_after_ban(recovered);
    assert!(swarm.events.is_empty());
    swarm.receive(JOIN);
    swarm.events.clear();
    for _ in 0..2 {
        swarm.report_lag_after_ban(recovered);
        assert_eq!(swarm.events, [Gossip(Event::Lagged)]);
    }
    endpoint.close().await;
}

#[tokio::test]
async fn banned_peer_is_not_dialled() {
    let (mut swarm, endpoint) = swarm().await;
    swarm.ban(peer(), End::Stalled, GossipCount::CutOff);
    assert!(!swarm.admits(&peer()));
    swarm.join(vec![peer()]);
    let dialled = swarm.dials.join_next().await.unwrap().unwrap();
    assert_eq!((dialled.peer, dialled.kind), (peer(), DialKind::Denied));
    endpoint.close().await;
}

#[tokio::test]
async fn pending_frames_are_bounded_and_share_one_dial() {
    let (mut swarm, endpoint) = swarm().await;
    for _ in 0..100 {
        swarm.send(peer(), vec![0]);
    }
    assert_eq!((swarm.pending[&peer()].len(), swarm.dials.len()), (MAX_QUEUED, 1));
    endpoint.close().await;
}

/// The peer neither responds nor closes the connection.
#[tokio::test]
async fn leave_does_not_wait_for_flushed_link() {
    let (mut swarm, mut link_events, here) = swarm_with_links().await;
    let there = endpoint().await;
    let accepting = async { there.accept().await.unwrap().await.unwrap() };
    let (connection, _accepted) = futures::join!(here.connect(there.addr(), ALPN), accepting);
    swarm.open(
        there.id(),
        SharedConnection::new(connection.unwrap(), Topics::default()),
        swarm.config.topic,
    );
    swarm.links.finish(|peer, _| *peer == there.id());
    let (link, event) = link_events.recv().await.unwrap();
    assert!(matches!(event, LinkEvent::Flushed), "{event:?}");
    swarm.on_link(link, event);
    assert!(swarm.links.contains(&there.id()), "it lingers");
    swarm.leave(link_events).now_or_never().expect("nothing is left to wait for");
    futures::join!(here.close(), there.close());
}

#[tokio::test]
async fn crossed_dial_leaves_no_link_without_a_stream() {
    let (mut swarm, _heard, here) = swarm_with_links().await;
    let there = endpoint().await;
    let accept = async |at: &Endpoint| at.accept().await.unwrap().await.unwrap();
    let (ours, unused) = futures::join!(here.connect(there.addr(), ALPN), accept(&there));
    let (_theirs, accepted) = futures::join!(there.connect(here.addr(), ALPN), accept(&here));
    swarm.pending.insert(there.id(), vec![JOIN.to_vec()]);
    swarm.open(there.id(), SharedConnection::new(accepted, Topics::default()), swarm.config.topic);
    swarm.on_dialled(Ok(DialResult {
        peer: there.id(),
        kind: DialKind::Requested,
        connection: ours.ok().zip(Some(swarm.config.topic)),
    }));
    assert_eq!([1, 2].map(|link| swarm.links.peer_of(link)), [Some(there.id()), None]);
    unused.closed().await;
    futures::join!(here.close(), there.close());
}

/// A thief can plant its keys in shuffles, through a member that lags.
#[tokio::test]
async fn peer_that_a_message_names_gets_no_topic_id_without_a_proof() {
    let ([here, there], network) =
        ([endpoint().await, endpoint().await], Network::derive("office", "new").unwrap());
    let book = crate::net::AddressBook::default();
    here.address_lookup().unwrap().add(book.clone());
    book.set(there.addr());
    let context = Context { network, ..crate::testing::context(here.clone()) };
    let (mut swarm, _link_events) = swarm_in(context);
    swarm.receive(JOIN);
    swarm.pending.clear();
    swarm.dials.abort_all();
    swarm.dials.detach_all();
    // A `ForwardJoin` at the end of its walk, with an empty list of addresses.
    swarm.receive(&[&[0, 1][..], there.id().as_bytes(), &[1, 2, 0, 0, 0]].concat());
    let accepting = async {
        let mut accepted = Vec::new();
        while let Some(incoming) = there.accept().await {
            accepted.extend(incoming.await);
        }
    };
    let dialled = tokio::select! {
        dialled = swarm.dials.join_next() => dialled.unwrap().unwrap(),
        () = accepting => unreachable!("the endpoint is open"),
    };
    assert_eq!((dialled.peer, dialled.connection.is_none()), (there.id(), true));
    futures::join!(here.close(), there.close());
}
