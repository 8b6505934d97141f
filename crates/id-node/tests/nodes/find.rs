//! The choice among several matching peers.

use std::time::Duration;

use id_discovery::{Discovery, NoMatch, Peer, PeerEvent, PeerState};

use crate::{
    lab::{TIMEOUT, awaited, lab, private},
    office::{App, Office},
};

fn is_worker(peer: &Peer) -> bool {
    peer.tag("role") == Some("worker")
}

#[tokio::test]
async fn healthy_peer_wins_over_a_suspect_that_was_heard_later() {
    lab(async |lab| {
        let office = Office::with_secret(lab, private("ours")).await;
        let client = App::unlisted(lab, &office).await;
        let missing = client.id.find_within(Duration::from_millis(10), is_worker).await;
        assert!(matches!(missing, Err(NoMatch { .. })));
        let worker = async || {
            let builder = Discovery::builder(lab.endpoint().await, office.network());
            let builder = builder.bootstrap([client.id.endpoint().addr()]);
            let app = App::start(builder.tags([("role", "worker")])).await;
            awaited("it is listed", client.id.find(|peer| peer.id == app.id.id())).await;
            app
        };
        let (healthy, doomed) = (worker().await, worker().await);
        let (doomed_id, mut events) = (doomed.id.id(), client.id.events());
        awaited("the subscription", events.next()).await;
        let endpoint = doomed.id.endpoint().clone();
        drop(doomed);
        // Closing takes 3 s if a handshake is in flight, and the suspect is lost by then.
        let closing = tokio::spawn(async move { endpoint.close().await });
        let is_suspect = |event| matches!(event, PeerEvent::Suspect(peer) if peer.id == doomed_id);
        awaited("a suspicion", async { while !is_suspect(events.next().await.unwrap()) {} }).await;

        let last_resort = client.id.find_within(Duration::ZERO, |peer| peer.id == doomed_id);
        assert_eq!(last_resort.await.unwrap().state(), PeerState::Suspected);
        let found = client.id.find_within(TIMEOUT, is_worker).await.unwrap();
        assert_eq!((found.id, found.state()), (healthy.id.id(), PeerState::Here));
        assert_eq!(found.ip(), Some([127, 0, 0, 1].into()));
        closing.await.unwrap();
    })
    .await;
}
