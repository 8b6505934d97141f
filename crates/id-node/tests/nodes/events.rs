//! Membership events, and detection of a duplicate identity.

use std::time::Duration;

use id_node::{
    Node, NodeConfig, PeerEvent, PeerEvents,
    id_client::{
        Client,
        id_proto::{Network, iroh_base::PublicKey},
    },
    iroh::SecretKey,
};

use id_discovery::daemon::membership::View;
use tokio::time::timeout;

use crate::lab::{Lab, TIMEOUT, addr, all_know_all, awaited, entry, lab, through, until};

/// Returns the next event, skipping the updates that a peer sends while it joins.
async fn next(events: &mut PeerEvents) -> (&'static str, PublicKey, Option<String>) {
    loop {
        let event = awaited("something happens", events.next()).await.expect("the node runs");
        let (what, peer) = match event {
            PeerEvent::Up(peer) => ("up", peer),
            PeerEvent::Changed(peer) if peer.name().is_some() => ("changed", peer),
            PeerEvent::Changed(_) => continue,
            PeerEvent::Left(peer) => ("left", peer),
            other => panic!("{other:?}"),
        };
        return (what, peer.id, peer.name().map(str::to_owned));
    }
}

#[tokio::test]
async fn events_report_join_change_and_leave() {
    lab(async |lab| {
        let node = lab.slow(&[]).await;
        let mut events = node.events();
        let peer = lab.slow(&[&node]).await;
        let id = peer.id();
        assert_eq!(next(&mut events).await, ("up", id, None));
        peer.discovery().set_name(Some("cellar".to_owned())).await.unwrap();
        assert_eq!(next(&mut events).await, ("changed", id, Some("cellar".to_owned())));
        peer.shutdown().await;
        assert_eq!(next(&mut events).await, ("left", id, Some("cellar".to_owned())));
        node.shutdown().await;
        assert!(awaited("the end", events.next()).await.is_none());
    })
    .await;
}

/// Simulates a cloned disk.
#[tokio::test]
async fn duplicate_identity_is_reported_and_listed_once() {
    lab(async |lab| {
        let mut nodes = lab.settled(3).await;
        let key = SecretKey::generate();
        let start = async |bootstrap: &Node| {
            let endpoint = lab.endpoint_of(key.clone()).await;
            let mut config = through(&[bootstrap], NodeConfig::new(Network::public()));
            // On a busy machine the first responses are late, and later announcements decide.
            config.membership.announce_interval = Duration::from_secs(5);
            Node::spawn(endpoint, config).await.unwrap()
        };
        nodes.push(start(&nodes[0]).await);
        all_know_all(&nodes).await;
        let copy = start(&nodes[1]).await;
        let original = &nodes[3];
        let decided = async {
            tokio::select! {
                () = stands_aside(lab, original) => (original, &copy),
                () = stands_aside(lab, &copy) => (&copy, original),
            }
        };
        // With late responses, this takes several announcements from both.
        let (aside, listed) = timeout(4 * TIMEOUT, decided).await.expect("one stands aside");
        let place = addr(listed);
        let is_there = |view: &View| {
            let entry = entry(view, place.id).unwrap();
            entry.announcement.endpoint_addr().addrs == place.addrs
        };
        until(&nodes[0], "that one is listed", is_there).await;
        until(aside, "the other one has no links", |view| view.neighbours.is_empty()).await;
    })
    .await;
}

async fn stands_aside(lab: &Lab, node: &Node) {
    // One client endpoint per node, because a single one would treat both as the same peer.
    let client = Client::new(lab.endpoint().await);
    let mut views = node.discovery().watch();
    loop {
        let channels = client.status(addr(node)).await.unwrap().channels;
        let identity = channels.into_iter().find(|(name, _)| name == "identity");
        if identity.is_some_and(|(_, what)| what.ends_with("others list that one")) {
            return;
        }
        // The status can change after the last view.
        let _ = timeout(Duration::from_secs(1), views.changed()).await;
    }
}
