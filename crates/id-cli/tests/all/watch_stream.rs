//! `Target::watch` against real nodes, in generated histories.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::{Duration, SystemTime},
};

use futures::TryStreamExt;
use id_client::{Client, PeerList, Target, Watch, WatchEvent, iroh::Endpoint};
use id_discovery::{
    AccessList,
    daemon::endpoint::{self, EndpointOptions},
};
use id_node::{Node, NodeConfig};
use id_proto::{
    Network, PeerAnnouncement, SignedAnnouncement,
    iroh_base::{PublicKey, SecretKey},
};
use proptest::{
    strategy::{Just, Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use tokio::time::timeout;

use crate::nodes::{LIMIT, Nodes, spawn};

/// More peers than a subscription has room for events.
const N_FLOODED: u32 = 1100;

#[derive(Debug, Clone, Copy)]
enum Step {
    Join,
    Leave,
    Rename,
    /// The watched node restarts without its data, and a peer leaves meanwhile.
    Restart,
    Overflow,
}

/// The name of each present peer.
type Names = BTreeMap<PublicKey, Option<String>>;

/// The first node is watched, and the second one stays.
struct History {
    nodes: Nodes,
    target: Target,
    endpoint: Endpoint,
    watch: Watch,
    /// The list according to the events.
    seen: Names,
    /// The running nodes.
    expected: Names,
    n_overflows: usize,
    n_resumed: usize,
    denied: BTreeSet<PublicKey>,
}

impl History {
    async fn start() -> Self {
        let nodes = Nodes::start(3, &Network::public()).await;
        nodes.with_operator_key().await;
        let options = EndpointOptions {
            secret_key: Some(nodes.data_dir.make_operator_key().unwrap()),
            bind: Some((Ipv4Addr::LOCALHOST, 0).into()),
            ..EndpointOptions::default()
        };
        let endpoint = endpoint::bind(options).await.unwrap();
        let target = Target::in_data_dir(nodes.home.path().join("share/id-node"));
        let mut watch = target.watch(&endpoint);
        let seen = match watch.next().await {
            WatchEvent::List(list) => names(&list),
            other => panic!("{other:?}"),
        };
        let (expected, denied) = (seen.clone(), BTreeSet::new());
        Self {
            nodes,
            target,
            endpoint,
            watch,
            seen,
            expected,
            n_overflows: 0,
            n_resumed: 0,
            denied,
        }
    }

    fn config(&self, name: &str) -> NodeConfig {
        NodeConfig {
            name: Some(name.to_owned()),
            bootstrap: vec![self.nodes.nodes[1].endpoint().addr()],
            ..NodeConfig::new(Network::public())
        }
    }

    async fn perform(&mut self, step: Step, name: &str) {
        match step {
            Step::Join => {
                let node = spawn(self.config(name)).await;
                self.expected.insert(node.id(), Some(name.to_owned()));
                self.nodes.nodes.push(node);
            }
            Step::Leave => self.stop_peer(2).await,
            Step::Rename => {
                let node = self.nodes.nodes.last().unwrap();
                node.discovery().set_name(Some(name.to_owned())).await.unwrap();
                self.expected.insert(node.id(), Some(name.to_owned()));
            }
            Step::Restart => {
                let (config, node) = (self.config(name), self.nodes.nodes.remove(0));
                let options = EndpointOptions {
                    secret_key: Some(node.endpoint().secret_key().clone()),
                    bind: Some(node.endpoint().bound_sockets()[0]),
                    ..EndpointOptions::default()
                };
                node.shutdown().await;
                self.stop_peer(1).await;
                let node =
                    Node::spawn(endpoint::bind(options).await.unwrap(), config).await.unwrap();
                self.expected.insert(node.id(), Some(name.to_owned()));
                self.nodes.nodes.insert(0, node);
                self.set_access().await;
            }
            Step::Overflow => {
                let peers: Vec<_> = (0..N_FLOODED).map(invented).collect();
                let node = self.nodes.nodes[0].endpoint().addr();
                let session = Client::new(self.endpoint.clone()).connect(node).await.unwrap();
                let reports: Vec<_> = session.discover(peers.clone()).try_collect().await.unwrap();
                assert_eq!(reports.iter().map(|it| it.n_new).sum::<u64>(), u64::from(N_FLOODED));
                // The node removes all of them in one step.
                self.denied.extend(peers.iter().map(|it| it.node_id));
                self.set_access().await;
            }
        }
    }

    /// Stops the last node, unless it is among the first `n_kept`.
    async fn stop_peer(&mut self, n_kept: usize) {
        if self.nodes.nodes.len() > n_kept {
            let peer = self.nodes.nodes.pop().unwrap();
            self.expected.remove(&peer.id());
            peer.shutdown().await;
        }
    }

    async fn set_access(&self) {
        let (keys, deny) = (BTreeSet::from([self.endpoint.id()]), self.denied.clone());
        let access = AccessList { own: keys.clone(), operators: keys, deny, ..Default::default() };
        self.nodes.nodes[0].discovery().set_access(access).await;
    }

    /// Applies events until they, the node's list and the running nodes agree.
    async fn converge(&mut self) {
        loop {
            while let Ok(event) = timeout(Duration::from_millis(100), self.watch.next()).await {
                self.apply(event);
            }
            let list = self.target.list(&self.endpoint).await;
            if list.is_ok_and(|it| names(&it) == self.seen) && self.seen == self.expected {
                return;
            }
        }
    }

    fn apply(&mut self, event: WatchEvent) {
        match event {
            WatchEvent::Peer(event) => {
                let peer = event.peer().unwrap();
                let was_present = self.seen.remove(&peer.id).is_some();
                let is_valid = match event.name() {
                    "up" => !was_present,
                    "back" | "left" => true,
                    _ => was_present,
                };
                assert!(is_valid, "{event:?}");
                if peer.state().is_present() {
                    self.seen.insert(peer.id, peer.name().map(str::to_owned));
                }
            }
            WatchEvent::Resumed { n_missed } => {
                self.n_resumed += 1;
                self.n_overflows += usize::from(n_missed.is_some());
            }
            WatchEvent::Verdict(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

fn names(list: &PeerList) -> Names {
    list.peers.iter().map(|it| (it.node_id, it.name.clone())).collect()
}

/// Returns the announcement of a peer without addresses, which the node therefore never dials.
fn invented(nth: u32) -> SignedAnnouncement {
    let mut seed = [9; 32];
    seed[..4].copy_from_slice(&nth.to_le_bytes());
    let (key, now) = (SecretKey::from_bytes(&seed), SystemTime::UNIX_EPOCH.elapsed().unwrap());
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: now.as_secs(),
        seq: now.as_millis() as u64,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    SignedAnnouncement::sign(announcement, &key).unwrap()
}

async fn run(seed: u8) {
    use Step::{Join, Leave, Overflow, Rename, Restart};
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let mut runner = TestRunner::new_with_rng(Config::default(), random);
    let steps = Just(vec![Join, Join, Leave, Rename, Restart, Overflow]).prop_shuffle();
    let steps = steps.new_tree(&mut runner).unwrap().current();
    println!("seed {seed}: {steps:?}");
    let mut it = History::start().await;
    for (nth, step) in steps.into_iter().enumerate() {
        it.perform(step, &format!("step {nth}")).await;
        let is_late = timeout(LIMIT, it.converge()).await.is_err();
        assert!(!is_late, "after {step:?}: {:?} instead of {:?}", it.seen, it.expected);
    }
    assert!(it.n_overflows > 0 && it.n_resumed > it.n_overflows, "both interruptions were seen");
    it.endpoint.close().await;
    it.nodes.stop().await;
}

/// With one thread, no watcher can read while the node sends the events of one step.
#[tokio::test]
async fn stream_leads_to_the_list_across_restarts_and_overflows() {
    futures::future::join_all((0..3).map(run)).await;
}
