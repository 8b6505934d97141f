use std::collections::BTreeSet;

use id_client::frame::read_frame;
use id_core::membership::SyncEnd;
use id_proto::{
    ErrorCode, MetaRequest, MetaResponse, PeerEntry, PeersPage, SignedAnnouncement, Source,
    limits::MAX_REQUEST_LEN, version::META_ALPN,
};
use iroh::{
    Endpoint, SecretKey,
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler, Router},
};

use super::*;
use crate::{
    net::{Access, AddressBook},
    rpc::{Service, synthetic::responder},
    testing::{announcement, endpoint},
};

/// Returns an endpoint that knows the address of the other one.
async fn pair() -> (Endpoint, Endpoint) {
    let (here, there) = (endpoint().await, endpoint().await);
    let book = AddressBook::default();
    here.address_lookup().unwrap().add(book.clone());
    book.set(there.addr());
    (here, there)
}

/// Syncs a table of `local` from `peer`. Returns the outcome and the authors of the entries.
async fn sync_from(
    here: &Endpoint,
    peer: PublicKey,
    local: &[SignedAnnouncement],
) -> (Outcome, BTreeSet<PublicKey>) {
    let (page_sender, mut pages) = mpsc::channel::<SyncPage>(4);
    let reading = async {
        let mut authors = BTreeSet::new();
        while let Some(page) = pages.recv().await {
            let entries = page.entries.iter().map(|item| PeerEntry::decode(item).unwrap());
            authors.extend(entries.map(|entry| entry.announcement.claimed().node_id));
            page.wants_more.send(Some(Duration::ZERO)).unwrap();
        }
        authors
    };
    let reconciler = Reconciler::new(local.iter().map(|it| (it.node_id, it.seq)), [0; 16]);
    let synced = sync(
        Client::new(here.clone()),
        (vec![id_proto::Network::public().tag()], Access::default()),
        peer,
        reconciler,
        page_sender,
    );
    tokio::join!(synced, reading)
}

fn peers(n: u8) -> Vec<SignedAnnouncement> {
    let mut keys: Vec<_> = (0..n).map(|seed| SecretKey::from_bytes(&[seed; 32])).collect();
    keys.sort_by_key(SecretKey::public);
    keys.iter().map(announcement).collect()
}

#[tokio::test]
async fn sync_reports_the_route_only_on_success() {
    let (here, there) = pair().await;
    let service = Service::of(responder(announcement(there.secret_key()), Vec::new()));
    let router = Router::builder(there.clone()).accept(META_ALPN, service).spawn();
    let (answered, _) = sync_from(&here, there.id(), &[]).await;
    assert!(
        matches!(&answered, Outcome::Synced { route: Some(_), end: SyncEnd::Complete, .. }),
        "{answered:?}"
    );
    let (failed, _) = sync_from(&here, SecretKey::generate().public(), &[]).await;
    assert!(
        matches!(&failed, Outcome::Synced { route: None, end: SyncEnd::Failed, .. }),
        "{failed:?}"
    );
    router.shutdown().await.unwrap();
    here.close().await;
}

#[tokio::test]
async fn sync_transfers_little_more_than_the_difference() {
    let ((here, there), peers) = (pair().await, peers(200));
    let service = Service::of(responder(announcement(there.secret_key()), peers.clone()));
    let router = Router::builder(there.clone()).accept(META_ALPN, service).spawn();
    let (outcome, authors) = sync_from(&here, there.id(), &peers[2..]).await;
    assert!(matches!(outcome, Outcome::Synced { end: SyncEnd::Complete, .. }), "{outcome:?}");
    let missing = BTreeSet::from([there.id(), peers[0].node_id, peers[1].node_id]);
    assert!(authors.is_superset(&missing) && authors.len() <= 9, "{}", authors.len());
    router.shutdown().await.unwrap();
    here.close().await;
}

/// A server that has one entry for `ListPeers`, and refuses all other requests as unsupported.
#[derive(Debug)]
struct MinimalServer(SignedAnnouncement);

impl ProtocolHandler for MinimalServer {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        while let Ok((send, mut recv)) = connection.accept_bi().await {
            let request = read_frame(&mut recv, MAX_REQUEST_LEN).await.unwrap().unwrap();
            let (announcement, mut page) = (&self.0, PeersPage::default());
            let (age, source) = (Duration::ZERO, Source::Own);
            assert!(
                page.push(&PeerEntry { announcement, age, source, verified_age: None }.encode())
            );
            let response = match MetaRequest::decode(&request) {
                Ok(MetaRequest::ListPeers(_)) => MetaResponse::Peers(page),
                _ => MetaResponse::error(ErrorCode::Unsupported, "unknown request"),
            };
            irpc::channel::oneshot::Sender::from(send).send(response).await.unwrap();
        }
        Ok(())
    }
}

#[tokio::test]
async fn minimal_server_is_a_source_only_for_small_tables() {
    let (here, there) = pair().await;
    let server = MinimalServer(announcement(there.secret_key()));
    let router = Router::builder(there.clone()).accept(META_ALPN, server).spawn();
    let (outcome, authors) = sync_from(&here, there.id(), &peers(2)).await;
    assert!(matches!(outcome, Outcome::Synced { end: SyncEnd::Complete, .. }), "{outcome:?}");
    assert_eq!(authors, [there.id()].into());
    let (outcome, _) = sync_from(&here, there.id(), &peers(20)).await;
    assert!(matches!(outcome, Outcome::Synced { end: SyncEnd::NoSource, .. }), "{outcome:?}");
    router.shutdown().await.unwrap();
    here.close().await;
}
