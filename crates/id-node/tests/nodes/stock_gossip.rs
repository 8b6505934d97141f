//! Interoperability with a stock iroh-gossip peer that uses several topics.

use std::collections::BTreeSet;

use futures::StreamExt;
use id_discovery::Discovery;
use id_node::{
    id_client::id_proto::{GossipMessage, Network},
    iroh::{address_lookup::memory::MemoryLookup, protocol::Router},
};
use iroh_gossip::{
    api::{Event, GossipReceiver, GossipSender},
    net::{GOSSIP_ALPN, Gossip},
};

use crate::lab::{Lab, awaited, lab};

/// Messages per side. They are sent in windows, because a slow receiver loses messages.
const N_MESSAGES: u32 = 1000;
const WINDOW: u32 = 100;

/// Both topics share one connection, and stock iroh-gossip stops sending on it if a stream is
/// refused.
#[tokio::test]
async fn unknown_topic_does_not_stall_a_stock_peer() {
    lab(async |lab| {
        let (id, _router) = program(lab).await;
        let (gossip, _stock_router) = stock(lab, &id).await;
        let ours = vec![id.id()];
        let subscribe = async |topic: [u8; 32]| {
            gossip.subscribe(topic.into(), ours.clone()).await.unwrap().split()
        };
        let mut shared = id.join_topic([1; 32], |_| false).unwrap().split();
        let mut stock_shared = subscribe([1; 32]).await;
        awaited("they are neighbours", stock_shared.1.joined()).await.unwrap();

        let mut other = subscribe([2; 32]).await;
        talk(&mut shared, &mut stock_shared).await;

        // The other topic is delivered only while the application has joined it.
        let mut joined = id.join_topic([2; 32], |_| false).unwrap().split();
        other.0.join_peers(ours.clone()).await.unwrap();
        awaited("they are neighbours there, too", other.1.joined()).await.unwrap();
        talk(&mut joined, &mut other).await;
        drop(joined);
        other.0.broadcast("anybody there?".into()).await.unwrap();
        talk(&mut shared, &mut stock_shared).await;
        // Closing the other topic's stream does not affect the shared one.
        drop(other);
        talk(&mut shared, &mut stock_shared).await;
    })
    .await;
}

/// A peer lists a node as soon as it accepts its join, so the leave must reach that peer even if
/// the acceptance is still on its way.
#[tokio::test]
async fn leave_reaches_a_peer_that_is_accepting_the_join() {
    lab(async |lab| {
        let endpoint = lab.endpoint().await;
        endpoint.set_alpns(vec![GOSSIP_ALPN.to_vec()]);
        let gossip = Gossip::builder().spawn(endpoint.clone());
        let topic = Network::public().gossip_topic().into();
        let mut topic = gossip.subscribe(topic, Vec::new()).await.unwrap();
        let id = Discovery::builder(lab.endpoint().await, Network::public());
        let id = id.bootstrap([endpoint.addr()]).spawn().await.unwrap();
        let _router = id.register(Router::builder(id.endpoint().clone())).unwrap().spawn();
        let joining = async {
            loop {
                if let Ok(connection) = endpoint.accept().await.unwrap().await {
                    // The join has been sent once the peer's first stream arrives.
                    while connection.stats().frame_rx.stream == 0 {
                        tokio::task::yield_now().await;
                    }
                    break connection;
                }
            }
        };
        let connection = awaited("the node dials", joining).await;
        let hears_leave = async {
            gossip.handle_connection(connection).await.unwrap();
            loop {
                if let Event::Received(it) = topic.next().await.unwrap().unwrap()
                    && let Ok(GossipMessage::Leave(_)) = GossipMessage::decode(&it.content)
                {
                    break;
                }
            }
        };
        awaited("the leave arrives", async { futures::join!(id.leave(), hears_leave) }).await;
    })
    .await;
}

async fn program(lab: &Lab) -> (Discovery, Router) {
    let endpoint = lab.endpoint().await;
    let id = Discovery::builder(endpoint.clone(), Network::public()).spawn().await.unwrap();
    let router = id.register(Router::builder(endpoint)).unwrap().spawn();
    (id, router)
}

async fn stock(lab: &Lab, knows: &Discovery) -> (Gossip, Router) {
    let endpoint = lab.endpoint().await;
    let book = MemoryLookup::new();
    endpoint.address_lookup().unwrap().add(book.clone());
    book.add_endpoint_info(knows.endpoint().addr());
    let gossip = Gossip::builder().spawn(endpoint.clone());
    let router = Router::builder(endpoint).accept(GOSSIP_ALPN, gossip.clone()).spawn();
    (gossip, router)
}

/// Checks that each side receives all of the other's messages.
async fn talk(
    (our_sender, our_receiver): &mut (id_discovery::GossipSender, id_discovery::GossipReceiver),
    (sender, receiver): &mut (GossipSender, GossipReceiver),
) {
    for _ in 0..N_MESSAGES / WINDOW {
        // Makes the messages unique, because gossip drops duplicates.
        let round: u64 = rand::random();
        let message = |n: u32| [&round.to_le_bytes()[..], &n.to_le_bytes()].concat();
        let say = async {
            for n in 0..WINDOW {
                sender.broadcast(message(n).into()).await.unwrap();
                our_sender.broadcast(message(n + WINDOW)).await.unwrap();
            }
        };
        let by_us = async {
            let mut heard = BTreeSet::new();
            while heard.len() < WINDOW as usize {
                let event = our_receiver.next().await.expect("it goes on");
                note(&mut heard, &event, round);
            }
        };
        let by_it = async {
            let mut heard = BTreeSet::new();
            while heard.len() < WINDOW as usize {
                note(&mut heard, &receiver.next().await.unwrap().unwrap(), round);
            }
        };
        awaited("all is heard", async { futures::join!(say, by_us, by_it) }).await;
    }
}

fn note(heard: &mut BTreeSet<Vec<u8>>, event: &Event, round: u64) {
    if let Event::Received(message) = event
        && message.content.starts_with(&round.to_le_bytes())
    {
        heard.insert(message.content.to_vec());
    }
}
