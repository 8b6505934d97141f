//! A panic in a long-lived task restarts that task, or fails the node visibly.

use std::{collections::BTreeSet, time::Duration};

use futures::{StreamExt, stream::BoxStream};
use id_discovery::{BlobStore, DhtBootstrap, Discovery, Network};
use id_node::{
    DaemonOptions, Node, NodeConfig,
    iroh::{
        PublicKey, SecretKey,
        address_lookup::{AddressLookup, Error, Item},
    },
};
use tokio::time::timeout;

use crate::{
    http::client::{get, serve},
    lab::{Lab, all_know_all, awaited, lab},
};

const LIMIT: Duration = Duration::from_secs(10);
const CRITICAL: [&str; 10] = [
    "acceptor",
    "blob count",
    "blob store",
    "endpoint",
    "events",
    "gossip",
    "http",
    "membership",
    "registration",
    "secrets",
];
const RESTARTED: [&str; 7] =
    ["advertiser", "dht", "dht addresses", "dht client", "dns", "knocks", "relays"];

/// Starts a node with all tasks but that of mDNS, whose packets would leave the machine.
async fn node(lab: &Lab, dht: Option<DhtBootstrap>) -> Node {
    let config = NodeConfig {
        dht,
        blobs: Some(BlobStore::Memory),
        advertise: vec!["localhost".parse().unwrap()],
        announce_addrs: id_discovery::AnnounceAddrs::All,
        ..NodeConfig::new(Network::public())
    };
    Node::spawn_daemon(lab.endpoint().await, config, DaemonOptions::default()).await.unwrap().0
}

#[tokio::test]
async fn critical_task_fails_the_node() {
    lab(async |lab| {
        for task in CRITICAL {
            let node = node(lab, None).await;
            let server = serve(&node, "").await;
            assert_eq!(get(&server, "/livez").await.status, 200);
            awaited(task, node.discovery().supervisor().wait_until_started(task)).await;
            node.discovery().supervisor().inject_panic(task);
            assert_eq!(timeout(LIMIT, node.discovery().failed()).await.unwrap().task, task);
            awaited("the end of the events", node.events().count()).await;
            assert_eq!(get(&serve(&node, "").await, "/livez").await.status, 503, "{task}");
            awaited("the shutdown", node.shutdown()).await;
        }
    })
    .await;
}

#[tokio::test]
async fn restarted_tasks_still_find_peers() {
    let testnet = mainline::Testnet::builder(3).build().unwrap();
    let dht = || Some(DhtBootstrap::Private(testnet.bootstrap.clone()));
    lab(async |lab| {
        let first = node(lab, dht()).await;
        let (server, supervisor) = (serve(&first, "").await, first.discovery().supervisor());
        let all: BTreeSet<_> = CRITICAL.into_iter().chain(RESTARTED).collect();
        for task in &all {
            awaited(task, supervisor.wait_until_started(task)).await;
        }
        assert_eq!(supervisor.tasks(), all, "a task is missing from these tests");
        RESTARTED.into_iter().for_each(|task| supervisor.inject_panic(task));
        for task in RESTARTED {
            timeout(LIMIT, supervisor.wait_until_started(task)).await.expect(task);
        }
        assert_eq!(get(&server, "/livez").await.status, 200);
        all_know_all(&[first, node(lab, dht()).await]).await;
    })
    .await;
}

#[tokio::test]
async fn application_topic_fails_the_node() {
    lab(async |lab| {
        let id = Discovery::builder(lab.endpoint().await, Network::public()).spawn().await.unwrap();
        let mut topic = id.join_topic([7; 32], |_| true).unwrap();
        awaited("the task", id.supervisor().wait_until_started("topic")).await;
        id.supervisor().inject_panic("topic");
        assert_eq!(timeout(LIMIT, id.failed()).await.unwrap().task, "topic");
        assert_eq!(topic.next().await, None);
    })
    .await;
}

#[derive(Debug)]
struct PanickingLookup;

impl AddressLookup for PanickingLookup {
    fn resolve(&self, _: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        panic!("inside iroh's socket actor")
    }
}

#[tokio::test]
async fn death_of_irohs_actor_fails_the_node() {
    lab(async |lab| {
        let node = lab.slow(&[]).await;
        let server = serve(&node, "").await;
        for path in ["/livez", "/peers"] {
            assert_eq!(get(&server, path).await.status, 200, "{path}");
        }
        node.endpoint().address_lookup().unwrap().add(PanickingLookup);
        node.endpoint().connect(SecretKey::generate().public(), b"any").await.unwrap_err();
        assert_eq!(timeout(LIMIT, node.discovery().failed()).await.unwrap().task, "endpoint");
        for path in ["/livez", "/peers"] {
            assert_eq!(get(&server, path).await.status, 503, "{path}");
        }
    })
    .await;
}
