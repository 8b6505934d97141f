//! What a script gets from `peers`: just after a start, with filters, and by the node's own paths.

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use id_discovery::AnnounceAddrs;
use id_node::NodeConfig;
use id_proto::{Network, iroh_base::SecretKey};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    nodes::{LIMIT, Nodes, spawn},
    support::{ended, id_cli},
};

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_is_awaited_and_never_complete() {
    let nodes = Nodes::start(1, &Network::public()).await;
    assert_eq!(nodes.json(&[])["crawl"]["complete"], true, "it has no peer to search for");
    nodes.nodes[0].discovery().set_bootstrap(vec![SecretKey::generate().public().into()]).await;
    let early = nodes.id_cli(&["peers", "--json", "--timeout", "4"]);
    assert!(early.code == Some(4) && early.out.contains(r#""complete": false"#), "{}", early.err);

    let mut command = id_cli(
        nodes.home.path(),
        ["peers", "--no-relay", "--json", "--min-peers", "2", "--progress=plain"],
    );
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(notes.any(|line| line.unwrap().contains("waiting for it to find its peers")));
    let other = spawn(NodeConfig::new(Network::public())).await;
    nodes.nodes[0].discovery().set_bootstrap(vec![other.endpoint().addr()]).await;
    assert_eq!(ended(child.wait_with_output().unwrap()).code, Some(0));
    other.shutdown().await;
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn formats_and_sources_agree_on_peers_and_exit_code() {
    let network = Network::derive("office", "hunter2-hunter2").unwrap();
    let mut nodes = Nodes::start(3, &network).await;
    nodes.data_dir.save_network(&network).unwrap();
    nodes.nodes[0].discovery().set_tags("role=db,zone=eu".parse().unwrap()).await;
    nodes.nodes.pop().unwrap().shutdown().await;
    for node in &nodes.nodes {
        timeout(LIMIT, node.discovery().watch().wait_for(|it| it.entries.len() == 1))
            .await
            .unwrap()
            .unwrap();
    }
    let crawls = ["table", "json", "jsonl", "dot", "graphml", "svg"].map(|it| ("--rpc", it));
    for (source, format) in crawls.into_iter().chain([("--gossip", "tsv")]) {
        for (filter, code, listed) in [
            (&["--tag", "role=db,zone=eu", "--min-peers", "2"][..], 3, [true, false, false]),
            (&["--status", "left"], 0, [false, false, true]),
        ] {
            let args = [&["peers", source, "--format", format, "--timeout", "6"], filter].concat();
            let ended = nodes.id_cli(&args);
            let shown = [0, 1, 2].map(|n| ended.out.contains(&format!("node {n}")));
            assert_eq!((ended.code, shown), (Some(code), listed), "{args:?}: {}", ended.err);
        }
    }
    assert_eq!(nodes.json(&["--gossip"])["peers"][0]["state"], "here");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_local_callers_get_paths_that_peers_do_not_announce() {
    let config =
        || NodeConfig { announce_addrs: AnnounceAddrs::None, ..NodeConfig::new(Network::public()) };
    let nodes = Nodes::start_as(2, config).await;
    let document: Value = nodes.json(&[]);
    for peer in document["peers"].as_array().unwrap() {
        assert_eq!(json!([peer["status"], peer["ip"]]), json!(["answered", "127.0.0.1"]));
    }
    assert_eq!(nodes.id_cli(&["ping", "node 1"]).code, Some(0));

    #[cfg(target_os = "linux")]
    {
        use id_discovery::daemon::endpoint::{EndpointOptions, bind};
        let options =
            EndpointOptions { bind: Some(([127, 0, 0, 2], 0).into()), ..Default::default() };
        let stranger = id_client::Client::new(bind(options).await.unwrap());
        let session = stranger.connect(nodes.nodes[0].endpoint().addr()).await.unwrap();
        assert_eq!(session.peer_paths().await.unwrap_err().kind, id_client::FailKind::NotOperator);
    }
    nodes.stop().await;
}
