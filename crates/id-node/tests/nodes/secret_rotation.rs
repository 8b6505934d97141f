//! Secret rotation in a running network, including the revocation of a member.

use std::{path::Path, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, TryStreamExt};
use id_discovery::{AccessList, BlobStore, DataDir, Discovery, PeerEvent, SecretSettings};
use id_node::{
    DaemonOptions, Node, NodeConfig,
    id_client::{
        Client, FailKind,
        id_proto::{
            Exclusion, Inquiry, Network, ReceiptRequest, SecretChange, iroh_base::PublicKey,
            roster::RosterChange,
        },
        internals::ToldKeyring,
    },
    iroh::{
        Endpoint, EndpointAddr, SecretKey, address_lookup::memory::MemoryLookup,
        endpoint::Connection,
    },
};

use crate::lab::{Lab, all_know_all, awaited, knows, lab, private, through, until};
use crate::large_tags::{pod_tags, sees};
use crate::office::{App, Office};

/// Starts a member with the secret `old` that trusts `operator`.
async fn member(lab: &Lab, home: &Path, operator: PublicKey, bootstrap: &[&Node]) -> Node {
    let dir = Arc::new(DataDir::open(home).unwrap());
    let endpoint = lab.endpoint_of(dir.identity().unwrap()).await;
    let mut config = NodeConfig {
        data_dir: Some(dir),
        blobs: Some(BlobStore::Memory),
        ..NodeConfig::new(private("old"))
    };
    let own = [operator];
    config.membership.access =
        AccessList { own: own.into(), operators: own.into(), ..AccessList::default() };
    let secrets = SecretSettings { operators: own.into(), ..SecretSettings::of(private("old")) };
    let config = through(bootstrap, config);
    let options = DaemonOptions { secrets: Some(secrets), ..Default::default() };
    Node::spawn_daemon(endpoint, config, options).await.unwrap().0
}

/// Applies a change to the keyring. Returns the resulting primary network, with the accepted ones.
async fn change(by: &Endpoint, at: &Node, network: &Network, change: SecretChange) -> Network {
    let client = Client::new(by.clone()).with_network(network.clone());
    let changed =
        async { client.connect(at.endpoint().addr()).await?.change_secrets(change).await };
    let ToldKeyring { keyring, .. } = awaited("the change", changed).await.unwrap();
    Network::of_keyring(&keyring.unwrap()).unwrap()
}

async fn are_in(nodes: &[&Node], networks: &[&Network]) {
    let wanted: Vec<_> = networks.iter().map(|network| network.tag()).collect();
    for node in nodes {
        let mut changes = node.discovery().watch_networks();
        let arrived = async {
            while node.discovery().networks().iter().map(Network::tag).collect::<Vec<_>>() != wanted
            {
                changes.next().await.unwrap();
            }
        };
        awaited("the node is in the right networks", arrived).await;
    }
}

/// Returns a connection on which the file protocol of `node` has served `by`.
async fn file_connection(by: &Endpoint, node: EndpointAddr) -> Connection {
    let files = by.connect(node, iroh_blobs::ALPN).await.unwrap();
    let request = iroh_blobs::protocol::ObserveRequest::new(iroh_blobs::Hash::new("payroll"));
    let store = iroh_blobs::store::mem::MemStore::new();
    let mut updates = Box::pin(store.remote().observe(files.clone(), request));
    awaited("the file protocol serves", updates.next()).await.unwrap().unwrap();
    files
}

#[tokio::test]
async fn roll_call_confirms_a_change_to_the_owner_alone() {
    lab(async |lab| {
        let homes = [(); 4].map(|()| tempfile::tempdir().unwrap());
        let key = DataDir::open(homes[0].path()).unwrap().make_operator_key().unwrap();
        let (operator, stranger) = (lab.endpoint_of(key).await, lab.endpoint().await);
        let first = member(lab, homes[0].path(), operator.id(), &[]).await;
        let second = member(lab, homes[1].path(), operator.id(), &[&first]).await;
        let third = member(lab, homes[2].path(), operator.id(), &[&second]).await;
        // It does not follow the operator.
        let wary = member(lab, homes[3].path(), stranger.id(), &[&third]).await;
        let nodes = [first, second, third, wary];
        all_know_all(&nodes).await;
        let [first, second, third, wary] = nodes;
        let both = change(&operator, &first, &private("old"), SecretChange::Add(None)).await;
        let awaited = both.accepted()[0].tag();
        let connect = async |by: &Endpoint, network: Network| {
            let client = Client::new(by.clone()).with_network(network);
            client.connect(first.endpoint().addr()).await.unwrap()
        };

        let (max_age, wait) = (Duration::ZERO, Duration::from_secs(30));
        let inquiry = Inquiry { awaited, max_age, wait, awaits_save: true };
        let mut batches = connect(&operator, both.clone()).await.roll_call(inquiry).boxed();
        let mut expected: Vec<_> = [&first, &second, &third].map(|it| (it.id(), true)).into();
        expected.push((wary.id(), false));
        while !expected.is_empty() {
            for receipt in batches.try_next().await.unwrap().expect("a receipt is missing") {
                let response = (receipt.author(), receipt.confirms(awaited));
                assert_ne!(response, (wary.id(), true));
                expected.retain(|it| *it != response);
            }
        }

        let holder = connect(&stranger, both.clone()).await;
        let refused = holder.roll_call(inquiry).try_concat().await;
        assert_eq!(refused.unwrap_err().kind, FailKind::NotOperator);
        let request = |network: Network| ReceiptRequest {
            proof: Some(network.prove(&stranger.id(), &first.id())),
            more_proofs: Vec::new(),
            nonce: [7; 16],
        };
        let refused = holder.receipt(request(private("wrong"))).await;
        assert_eq!(refused.unwrap_err().kind, FailKind::NotMember);
        let receipt = holder.receipt(request(both)).await.unwrap();
        assert!(receipt.verify(&[7; 16]).is_ok() && receipt.confirms(awaited));
    })
    .await;
}

#[tokio::test]
async fn offline_nodes_catch_up_on_the_keyring() {
    lab(async |lab| {
        let homes: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let key: SecretKey = DataDir::open(homes[0].path()).unwrap().make_operator_key().unwrap();
        let start = async |n: usize, through: &[&Node]| {
            member(lab, homes[n].path(), key.public(), through).await
        };
        let first = start(0, &[]).await;
        let nodes = [start(1, &[&first]).await, start(2, &[&first]).await, first];
        all_know_all(&nodes).await;
        let [second, third, first] = nodes;
        second.shutdown().await;
        third.shutdown().await;
        let operator = lab.endpoint_of(key.clone()).await;
        let old = change(&operator, &first, &private("old"), SecretChange::Add(None)).await;
        let new = change(&operator, &first, &old, SecretChange::Use).await;
        let new = change(&operator, &first, &new, SecretChange::Remove).await;
        first.shutdown().await;

        // These two find each other, but neither has the new keyring.
        let second = start(1, &[]).await;
        let third = start(2, &[&second]).await;
        until(&third, "they meet", |view| knows(view, second.id())).await;
        are_in(&[&second, &third], &[&private("old")]).await;
        let first = start(0, &[]).await;
        // Simulates a restart at the old address.
        for node in [&second, &third] {
            let known = MemoryLookup::new();
            known.add_endpoint_info(first.endpoint().addr());
            node.endpoint().address_lookup().unwrap().add(known);
        }
        are_in(&[&first, &second, &third], &[&new]).await;
        all_know_all(&[first, second, third]).await;
    })
    .await;
}

#[tokio::test]
async fn large_tags_stay_whole_during_a_secret_change() {
    lab(async |lab| {
        let homes: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
        let key: SecretKey = DataDir::open(homes[0].path()).unwrap().make_operator_key().unwrap();
        let reader = member(lab, homes[0].path(), key.public(), &[]).await;
        let author = member(lab, homes[1].path(), key.public(), &[&reader]).await;
        let (before, after) = (pod_tags("eu-central-1"), pod_tags("us-east-2"));
        author.discovery().set_tags(before).await;
        sees(&reader, &author, &pod_tags("eu-central-1")).await;
        let rotation = async {
            let operator = lab.endpoint_of(key.clone()).await;
            let old = change(&operator, &reader, &private("old"), SecretChange::Add(None)).await;
            author.discovery().set_tags(after.clone()).await;
            sees(&reader, &author, &after).await;
            let new = change(&operator, &reader, &old, SecretChange::Use).await;
            let new = change(&operator, &reader, &new, SecretChange::Remove).await;
            are_in(&[&reader, &author], &[&new]).await;
            sees(&reader, &author, &after).await;
        };
        let mut views = reader.discovery().watch();
        let lacks_set = views
            .wait_for(|view| view.entries.iter().any(|it| it.announcement.tag("url").is_none()));
        tokio::select! {
            () = rotation => {}
            view = lacks_set => panic!("the tags vanished: {:?}", view.unwrap().entries),
        }
    })
    .await;
}

#[tokio::test]
async fn revoked_node_does_not_get_the_new_secret() {
    lab(async |lab| {
        let homes: Vec<_> = (0..4).map(|_| tempfile::tempdir().unwrap()).collect();
        let key: SecretKey = DataDir::open(homes[0].path()).unwrap().make_operator_key().unwrap();
        let mut nodes: Vec<Node> = Vec::new();
        for home in &homes {
            let bootstrap: Vec<_> = nodes.first().into_iter().collect();
            let node = member(lab, home.path(), key.public(), &bootstrap).await;
            nodes.push(node);
        }
        all_know_all(&nodes).await;
        let [off, thief] = [2, 3].map(|n| nodes[n].id());
        let stolen = nodes.pop().unwrap();
        nodes.pop().unwrap().shutdown().await;
        let [first, second] = &nodes[..] else { unreachable!("two are left") };

        let operator = lab.endpoint_of(key).await;
        let exclusion = Exclusion::new(&[thief].into(), &[second.id(), off].into());
        let old = change(&operator, first, &private("old"), SecretChange::Exclude(exclusion)).await;
        let new = old.accepted()[0].clone();
        are_in(&[first, second], &[&old, &new]).await;
        change(&operator, first, &old, SecretChange::Use).await;
        are_in(&[first, second], &[&new, &old]).await;
        change(&operator, first, &new, SecretChange::Remove).await;
        are_in(&[first, second], &[&new]).await;
        assert!(
            knows(&first.discovery().view(), second.id())
                && knows(&second.discovery().view(), first.id())
        );

        until(&stolen, "the stolen machine lists nobody", |view| view.entries.is_empty()).await;
        are_in(&[&stolen], &[&old]).await;
        // The stolen node tries its own key, and a fresh one.
        let made_up = lab.endpoint().await;
        for (by, refusal) in
            [(stolen.endpoint(), FailKind::Refused), (&made_up, FailKind::NotMember)]
        {
            let asker = Client::new(by.clone()).with_network(private("old"));
            for node in [first, second] {
                let told = async { asker.connect(node.endpoint().addr()).await?.keyring(0).await };
                assert_eq!(awaited("an answer", told).await.unwrap_err().kind, refusal);
            }
        }

        let back = member(lab, homes[2].path(), operator.id(), &[first]).await;
        are_in(&[&back], &[&new]).await;
        for node in [first, second] {
            until(node, "who was off is back", |view| knows(view, off)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn revocation_closes_open_connections_of_any_id() {
    lab(async |lab| {
        let homes: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let key: SecretKey = DataDir::open(homes[0].path()).unwrap().make_operator_key().unwrap();
        let first = member(lab, homes[0].path(), key.public(), &[]).await;
        let second = member(lab, homes[1].path(), key.public(), &[&first]).await;
        let stolen = member(lab, homes[2].path(), key.public(), &[&first]).await;
        let nodes = [first, second, stolen];
        all_know_all(&nodes).await;
        let [first, second, stolen] = &nodes;
        let operator = Client::new(lab.endpoint_of(key).await);
        let operator = operator.connect(first.endpoint().addr()).await.unwrap();
        let adopt = RosterChange::Adopt(nodes.iter().map(|it| (it.id(), None)).collect());
        awaited("the adoption", operator.change_roster(&adopt)).await.unwrap();

        let (made_up, mut connections, mut sessions) =
            (lab.endpoint().await, Vec::new(), Vec::new());
        for by in [stolen.endpoint(), &made_up] {
            let client = Client::new(by.clone()).with_network(private("old"));
            let session = client.connect(second.endpoint().addr()).await.unwrap();
            awaited("a status", session.status()).await.unwrap();
            connections.push(file_connection(by, second.endpoint().addr()).await);
            sessions.push(session);
        }
        let revoke = RosterChange::Revoke { keys: vec![stolen.id()], with_members: false };
        awaited("the revocation", operator.change_roster(&revoke)).await.unwrap();
        for (files, session) in connections.iter().zip(&sessions) {
            let reason = awaited("the file connection is closed", files.closed()).await;
            assert!(reason.to_string().contains("not a"), "{reason}");
            assert!(awaited("a refusal", session.status()).await.is_err());
        }
    })
    .await;
}

#[tokio::test]
async fn removal_of_a_secret_ends_its_transfers() {
    lab(async |lab| {
        let home = tempfile::tempdir().unwrap();
        let key: SecretKey = DataDir::open(home.path()).unwrap().make_operator_key().unwrap();
        let node = member(lab, home.path(), key.public(), &[]).await;
        let (operator, reader) = (lab.endpoint_of(key).await, lab.endpoint().await);
        let transfer = async |network: &Network| {
            let client = Client::new(reader.clone()).with_network(network.clone());
            awaited("a pass", client.status(node.endpoint().addr())).await.unwrap();
            file_connection(&reader, node.endpoint().addr()).await
        };
        let files = transfer(&private("old")).await;
        let old = change(&operator, &node, &private("old"), SecretChange::Add(None)).await;
        let new = change(&operator, &node, &old, SecretChange::Use).await;
        // The first pass is still valid.
        file_connection(&reader, node.endpoint().addr()).await;
        assert_eq!(files.close_reason(), None);

        let new = change(&operator, &node, &new, SecretChange::Remove).await;
        let reason = awaited("the file connection is closed", files.closed()).await;
        assert!(reason.to_string().contains("not a"), "{reason}");
        let again = reader.connect(node.endpoint().addr(), iroh_blobs::ALPN).await.unwrap();
        let reason = awaited("the pass is withdrawn", again.closed()).await;
        assert!(reason.to_string().contains("not a"), "{reason}");
        transfer(&new).await;
    })
    .await;
}

#[tokio::test]
async fn stranded_machine_loses_lists_and_files_while_members_keep_them() {
    lab(async |lab| {
        let office = Office::with_roster(lab, "office").await;
        office.set_rekey_notice(Duration::from_secs(2)).await;
        let invited = async |invitation| Discovery::invited(lab.endpoint().await, invitation);
        let server = invited(office.invite("server", None).await).await;
        let mut server =
            App::start(server.configure(|config| config.blobs = Some(BlobStore::Memory))).await;
        let worker = App::start(invited(office.invite("worker", Some(3600)).await).await).await;
        let ends = worker.calls(&mut server).await;
        let guest = invited(office.invite_for(10, "guest", Some(5)).await).await;
        let guest = App::start(guest).await;
        let (old, reader) = (guest.id.networks().remove(0), lab.endpoint().await);
        let addr = server.id.endpoint().addr();
        let list = async |network: &Network| {
            let client = Client::new(reader.clone()).with_network(network.clone());
            awaited("a response", client.list_peers(addr.clone()).try_collect::<Vec<_>>()).await
        };
        list(&old).await.unwrap();
        let files = file_connection(&reader, addr.clone()).await;
        let (mut events, guest_id) = (server.id.events(), guest.id.id());
        guest.stop().await;

        let mut changes = office.node.discovery().watch_networks();
        while office.network().tag() == old.tag() {
            awaited("the automatic change", changes.next()).await.unwrap();
        }
        awaited("the file connection is closed", files.closed()).await;
        assert!(list(&old).await.is_err());
        let again = reader.connect(addr.clone(), iroh_blobs::ALPN).await.unwrap();
        let reason = awaited("the file protocol refuses", again.closed()).await;
        assert!(reason.to_string().contains("not a"), "{reason}");

        let new = office.network();
        worker.follows(&new).await;
        server.follows(&new).await;
        list(&new).await.unwrap();
        file_connection(&reader, addr.clone()).await;
        assert_eq!(ends.map(|end| end.close_reason()), [None, None]);
        while let Some(Some(event)) = events.next().now_or_never() {
            if let PeerEvent::Suspect(peer) | PeerEvent::Left(peer) | PeerEvent::Lost(peer) = event
            {
                assert_eq!(peer.id, guest_id);
            }
        }
    })
    .await;
}
