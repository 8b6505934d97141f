//! Services in a network with a roster, beside a node that has only the secret.

use futures::FutureExt;
use id_discovery::SecretSettings;
use id_node::id_client::Client;
use id_proto::{
    roster::RosterChange,
    services::wire::{Refusal, Response},
};

use super::office::{Host, backend, pair};
use crate::{
    lab::{addr, awaited, lab, until},
    office::Office,
};

async fn admit(office: &Office, host: &Host, name: &str) {
    let client = Client::new(office.operator.clone());
    let session = awaited("a session", client.connect(addr(&office.node))).await.unwrap();
    let admit = RosterChange::Admit(vec![(host.node.id(), Some(name.to_owned()))]);
    awaited("the admission", session.change_roster(&admit)).await.unwrap();
    until(&host.node, "it has its name", |view| view.own.name.as_deref() == Some(name)).await;
}

#[tokio::test]
async fn only_members_use_and_offer_services() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        let secrets = || SecretSettings {
            operators: [office.operator.id()].into(),
            ..SecretSettings::of(office.network())
        };
        let ((database, db), (impostor, claimed)) = (backend("db").await, backend("db").await);
        let (_wiki, wiki) = backend("wiki").await;
        let specs = [db, format!("{wiki},allow=*")];
        let attic = Host::start_in(lab, secrets(), &specs, &[&office.node]).await;
        let laptop = Host::start_in(lab, secrets(), &[], &[&office.node, &attic.node]).await;
        admit(&office, &attic, "attic").await;
        admit(&office, &laptop, "laptop").await;
        let peers = [&office.node, &attic.node, &laptop.node];
        let guest = Host::start_in(lab, secrets(), &[claimed], &peers).await;

        let port = laptop.forward("db").await;
        for _ in 0..20 {
            pair(port.addr, &database).await;
        }
        assert!(impostor.accept().now_or_never().is_none());
        assert_eq!(guest.connect(&attic, "db").await, Response::Refused(Refusal::NotAllowed));
        assert!(database.accept().now_or_never().is_none());
        assert_eq!(guest.connect(&attic, "wiki").await, Response::Done);

        admit(&office, &guest, "guest").await;
        assert_eq!(guest.connect(&attic, "db").await, Response::Done);
    })
    .await;
}
