use std::time::{SystemTime, UNIX_EPOCH};

use id_proto::{Network, PeerAnnouncement, SignedAnnouncement, version::META_ALPN};
use iroh::{Endpoint, protocol::Router};

use super::*;
use crate::{
    core::membership::SyncEnd,
    net::{Access, AddressBook},
    rpc::{Service, synthetic::responder},
    testing::endpoint,
};

fn announcement(of: &Endpoint) -> SignedAnnouncement {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let announcement = PeerAnnouncement {
        node_id: of.id(),
        name: None,
        blob_count: 0,
        timestamp_secs: now.as_secs(),
        seq: now.as_millis() as u64,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    SignedAnnouncement::sign(announcement, of.secret_key()).unwrap()
}

#[tokio::test]
async fn sync_reports_the_route_only_on_success() {
    let (here, there) = (endpoint().await, endpoint().await);
    let book = AddressBook::default();
    here.address_lookup().unwrap().add(book.clone());
    book.set(there.addr());
    let service = Service::of(responder(announcement(&there), Vec::new()));
    let router = Router::builder(there.clone()).accept(META_ALPN, service).spawn();

    let (page_sender, mut pages) = mpsc::channel(4);
    let reading = tokio::spawn(async move {
        let page: SyncPage = pages.recv().await.unwrap();
        page.wants_more.send(true).unwrap();
    });
    let access = Access::default();
    let sync_from =
        |peer| sync(Client::new(here.clone()), peer, page_sender.clone(), access.clone());
    let answered = sync_from(there.id()).await;
    assert!(
        matches!(&answered, Outcome::Synced { route: Some(_), end: SyncEnd::Complete, .. }),
        "{answered:?}"
    );
    reading.await.unwrap();

    let nobody = iroh::SecretKey::generate().public();
    let failed = sync_from(nobody).await;
    assert!(
        matches!(&failed, Outcome::Synced { route: None, end: SyncEnd::Failed, .. }),
        "{failed:?}"
    );
    router.shutdown().await.unwrap();
    here.close().await;
}
