//! The targets that Prometheus is given.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, sync::Arc};

use id_discovery::{AccessList, DataDir, SecretSettings};
use id_node::{
    DaemonOptions, Node, NodeConfig,
    http::{HostNames, HttpServer},
    id_client::{
        Client,
        id_proto::{Network, PeerState, SecretChange, Tags},
    },
};
use id_settings::with_listener;
use serde_json::Value;
use tokio::net::TcpListener;

use super::client::get;
use crate::lab::{Lab, awaited, knows, lab, private, through, until};

/// A member of a private network that serves HTTP.
struct Machine {
    node: Node,
    server: HttpServer,
}

impl Machine {
    /// Starts a node whose QUIC is on 127.0.0.1 and whose HTTP is on `ip`.
    async fn start(lab: &Lab, name: &str, ip: &str, bootstrap: &[&Node]) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let tags = with_listener(&Tags::default(), listener.local_addr().unwrap()).unwrap();
        let node = announcing(lab, name, tags, bootstrap).await;
        Self { server: node.serve_http(listener, HostNames::default()).unwrap(), node }
    }

    /// Starts a node with a data directory, which is no target itself.
    async fn in_dir(lab: &Lab, dir: &Arc<DataDir>) -> Self {
        let own = [dir.make_operator_key().unwrap().public()];
        let mut config = NodeConfig { data_dir: Some(dir.clone()), ..NodeConfig::new(office()) };
        config.membership.access =
            AccessList { own: own.into(), operators: own.into(), ..AccessList::default() };
        let endpoint = lab.endpoint_of(dir.identity().unwrap()).await;
        let options =
            DaemonOptions { secrets: Some(SecretSettings::of(office())), ..Default::default() };
        let (node, _) = Node::spawn_daemon(endpoint, config, options).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self { server: node.serve_http(listener, HostNames::default()).unwrap(), node }
    }

    async fn meet(&self, other: &Node) {
        until(&self.node, "they meet", |view| knows(view, other.id())).await;
    }

    async fn await_loss(&self, other: &Node) {
        let (id, mut views) = (other.id(), self.node.discovery().watch());
        let is_gone = || self.node.discovery().gone().any(|it| it.id == id);
        let gone = async {
            while !is_gone() {
                views.changed().await.unwrap();
            }
        };
        awaited("the peer is gone", gone).await;
    }

    /// Returns the address of each target by name. Panics if a name is listed twice.
    async fn targets(&self) -> BTreeMap<String, String> {
        let groups: Vec<Value> =
            serde_json::from_str(&get(&self.server, "/targets").await.body).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let target = |it: &Value| (text(&it["labels"]["__meta_id_name"]), text(&it["targets"][0]));
        let targets: BTreeMap<_, _> = groups.iter().map(target).collect();
        assert_eq!(targets.len(), groups.len(), "{groups:#?}");
        targets
    }

    fn addr(&self) -> String {
        self.server.addr().to_string()
    }

    /// Ends the node's traffic without a leave message.
    async fn crash(&self) {
        self.node.endpoint().close().await;
    }

    async fn stop(self) {
        self.server.shutdown().await;
        self.node.shutdown().await;
    }
}

fn office() -> Network {
    private("blue")
}

fn open(home: &Path) -> Arc<DataDir> {
    Arc::new(DataDir::open(home).unwrap())
}

async fn announcing(lab: &Lab, name: &str, tags: Tags, bootstrap: &[&Node]) -> Node {
    let config = NodeConfig { name: Some(name.to_owned()), ..NodeConfig::new(office()) };
    let mut options = DaemonOptions::default();
    options.services.tags = tags;
    Node::spawn_daemon(lab.endpoint().await, through(bootstrap, config), options).await.unwrap().0
}

fn pointing_at(addr: SocketAddr) -> Tags {
    with_listener(&Tags::default(), addr).unwrap()
}

#[tokio::test]
async fn target_is_the_http_address_not_that_of_quic() {
    lab(async |lab| {
        let ash = Machine::start(lab, "ash", "127.0.0.2", &[]).await;
        let birch = Machine::start(lab, "birch", "127.0.0.3", &[&ash.node]).await;
        ash.meet(&birch.node).await;
        let expected = [("ash".to_owned(), ash.addr()), ("birch".to_owned(), birch.addr())];
        assert_eq!(ash.targets().await, expected.into());

        let listener = TcpListener::bind("127.0.0.4:0").await.unwrap();
        let moved = birch.node.serve_http(listener, HostNames::default()).unwrap();
        birch.node.discovery().set_tags(pointing_at(moved.addr())).await;
        until(&ash.node, "the new address is announced", |view| {
            view.entries.iter().any(|it| it.announcement.tag("http-ip") == Some("127.0.0.4"))
        })
        .await;
        assert_eq!(ash.targets().await["birch"], moved.addr().to_string());
    })
    .await;
}

#[tokio::test]
async fn large_tags_are_in_labels_documents_and_the_search() {
    lab(async |lab| {
        let ash = Machine::start(lab, "ash", "127.0.0.1", &[]).await;
        let birch = Machine::start(lab, "birch", "127.0.0.1", &[&ash.node]).await;
        let notes = "n".repeat(4000);
        let tags = Tags::new([("topology.kubernetes.io/region", "eu"), ("notes", &notes)]).unwrap();
        birch.node.discovery().set_tags(with_listener(&tags, birch.server.addr()).unwrap()).await;
        until(&ash.node, "the tags arrive", |view| {
            view.entries.iter().any(|it| it.announcement.tag("notes").is_some())
        })
        .await;
        let body = async |path| get(&ash.server, path).await.body;
        let label = r#""__meta_id_tag_topology_kubernetes_io_region":"eu""#;
        assert!(body("/targets").await.contains(label));
        assert!(body("/peers.json?tag=topology.kubernetes.io/region=eu").await.contains(&notes));
        let page = body("/peers?q=notes").await;
        assert!(page.contains("region=eu (+1)") && !page.contains(&notes), "{page}");
        assert!(body("/metrics").await.contains(r#"id_tag_sets_total{outcome="fetched"} 1"#));
    })
    .await;
}

#[tokio::test]
async fn announced_address_of_a_third_party_is_not_listed() {
    lab(async |lab| {
        let ash = Machine::start(lab, "ash", "127.0.0.1", &[]).await;
        let other = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let mut peers = Vec::new();
        for (name, addr) in [("birch", other.local_addr().unwrap()), ("cedar", ash.server.addr())] {
            let peer = announcing(lab, name, pointing_at(addr), &[&ash.node]).await;
            ash.meet(&peer).await;
            peers.push(peer);
        }
        let (targets, _) = tokio::join!(ash.targets(), async { drop(other.accept().await) });
        assert_eq!(targets, [("ash".to_owned(), ash.addr())].into());

        // A lost peer is down, whether or not its address is known.
        peers[0].endpoint().close().await;
        ash.await_loss(&peers[0]).await;
        let (id, port) = (peers[0].id().to_string(), other.local_addr().unwrap().port());
        assert_eq!(ash.targets().await["birch"], format!("{}.invalid:{port}", &id[..10]));
    })
    .await;
}

#[tokio::test]
async fn crashed_target_survives_restarts_and_secret_changes() {
    lab(async |lab| {
        let home = tempfile::tempdir().unwrap();
        let dir = open(home.path());
        let mut ash = Machine::in_dir(lab, &dir).await;
        let birch = Machine::start(lab, "birch", "127.0.0.2", &[&ash.node]).await;
        ash.meet(&birch.node).await;
        let expected = BTreeMap::from([("birch".to_owned(), birch.addr())]);
        assert_eq!(ash.targets().await, expected);
        birch.crash().await;
        ash.await_loss(&birch.node).await;
        birch.server.shutdown().await;

        ash.stop().await;
        ash = Machine::in_dir(lab, &dir).await;
        assert_eq!(ash.targets().await, expected, "after a restart");

        ash.await_loss(&birch.node).await;
        let operator = lab.endpoint_of(dir.make_operator_key().unwrap()).await;
        let mut network = office();
        for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
            let client = Client::new(operator.clone()).with_network(network);
            let session = client.connect(ash.node.endpoint().addr()).await.unwrap();
            let keyring = session.change_secrets(change).await.unwrap().keyring.unwrap();
            network = Network::of_keyring(&keyring).unwrap();
            assert_eq!(ash.targets().await, expected, "during a secret change");
        }
        ash.stop().await;
        ash = Machine::in_dir(lab, &dir).await;
        assert_eq!(ash.targets().await, expected, "after a secret change and a restart");
    })
    .await;
}

#[tokio::test]
async fn pod_with_a_new_id_is_listed_once() {
    lab(async |lab| {
        let ash = Machine::start(lab, "ash", "127.0.0.1", &[]).await;
        let birch = Machine::start(lab, "birch", "127.0.0.1", &[&ash.node]).await;
        let first = Machine::start(lab, "pod", "127.0.0.2", &[&ash.node]).await;
        ash.meet(&birch.node).await;
        ash.meet(&first.node).await;
        first.crash().await;
        ash.await_loss(&first.node).await;
        let second = Machine::start(lab, "pod", "127.0.0.3", &[&ash.node]).await;
        ash.meet(&second.node).await;
        assert_eq!(ash.targets().await["pod"], second.addr());
        let document: Value =
            serde_json::from_str(&get(&ash.server, "/peers.json").await.body).unwrap();
        assert_eq!(document["gone"], Value::Array(Vec::new()));

        // Operators can still name the first identity.
        let client = Client::new(lab.endpoint().await).with_network(office());
        let session = client.connect(ash.node.endpoint().addr()).await.unwrap();
        let states = session.states().await.unwrap();
        let states: Vec<_> =
            states.iter().map(|it| (it.entry.announcement.node_id, it.state)).collect();
        assert_eq!(states, [(first.node.id(), PeerState::Replaced)]);
    })
    .await;
}
