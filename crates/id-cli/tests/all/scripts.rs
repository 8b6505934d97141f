//! What a script or a monitoring agent gets from `peers`, also as a user without the secret.

use std::{collections::BTreeSet, path::Path, process::Stdio};

use id_client::local::socket::Audience;
use id_discovery::{AnnounceAddrs, DataDir, daemon::data_dir::RuntimeFile};
use id_node::NodeConfig;
use id_proto::Network;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::{
    nodes::{LIMIT, Nodes, spawn},
    support::{self, Ended, id_cli},
};

fn office() -> Network {
    Network::derive("office", "hunter2-hunter2").unwrap()
}

/// Starts three nodes with tags, and a fourth that has left.
async fn fleet() -> Nodes {
    let mut nodes = Nodes::start(4, &office()).await;
    nodes.data_dir.save_network(&office()).unwrap();
    nodes.nodes[1].discovery().set_tags("role=web".parse().unwrap()).await;
    nodes.nodes[2]
        .discovery()
        .set_tags(format!("role=batch,long={}", "x".repeat(900)).parse().unwrap())
        .await;
    nodes.nodes.pop().unwrap().shutdown().await;
    let mut view = nodes.nodes[0].discovery().watch();
    let settled = view.wait_for(|view| {
        view.entries.len() == 2
            && view.entries.iter().all(|it| it.announcement.tag("role").is_some())
    });
    timeout(LIMIT, settled).await.unwrap().unwrap();
    nodes
}

/// The runtime directory of the first node, which is all that another user sees of it.
struct Published {
    dir: TempDir,
    _socket: Box<dyn Send + Sync>,
}

impl Published {
    /// Lets the node at `index` listen there.
    fn new(nodes: &Nodes, index: usize, has_http: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let runtime = RuntimeFile::read(&nodes.home.path().join("share/id-node")).unwrap().unwrap();
        // Nobody connects to it.
        let http = has_http.then(|| "127.0.0.1:1".parse().unwrap());
        RuntimeFile { http, ..runtime }.publish(dir.path()).unwrap();
        let _socket = nodes.nodes[index].serve_socket(dir.path(), Audience::Guests).unwrap();
        Self { dir, _socket }
    }

    fn id_cli(&self, args: &[&str]) -> Ended {
        let mut command = id_cli(self.dir.path(), args);
        command.env("ID_CLI_DATA_DIR", self.dir.path());
        support::run(command)
    }
}

/// Removes what depends on the time or on the way to the node.
fn lasting(mut document: Value) -> Value {
    for (list, keys) in [
        (
            "peers",
            &["age_secs", "answered_dial_age_secs", "timestamp_secs", "dialled", "path", "rtt_ms"]
                [..],
        ),
        ("gone", &["gone_secs", "since"]),
    ] {
        for peer in document[list].as_array_mut().unwrap() {
            keys.iter().for_each(|key| peer[key] = Value::Null);
        }
    }
    let crawl =
        ["source", "depth", "complete", "stopped_by"].map(|key| document["crawl"][key].take());
    json!([crawl, document["network"], document["summary"], document["peers"], document["gone"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn user_without_the_secret_gets_the_owners_list() {
    let nodes = fleet().await;
    let published = Published::new(&nodes, 0, true);
    let other = |args: &[&str]| published.id_cli(args);
    let shown = other(&["peers", "--json", "--local"]);
    assert_eq!((shown.code, &*shown.err), (Some(0), ""));
    assert_eq!(lasting(shown.out.parse().unwrap()), lasting(nodes.json(&["--depth", "0"])));
    for args in [
        &["peers", "--tag", "role=web", "--format", "dot"][..],
        &["peers", "--expect", "node 1,node 2"],
        &["peers", "--expect", "node 3"],
        &["peers", "--status", "left", "--format", "tsv"],
        &["peers", "--min-peers", "4"],
        &["peers", "--max-peers", "2", "--format", "tsv"],
    ] {
        let (shown, own) = (other(args), nodes.id_cli(&[args, &["--depth", "0"]].concat()));
        let rows = |it: &Ended| (it.code, it.out.lines().count());
        assert_eq!(rows(&shown), rows(&own), "{args:?}: {}{}", shown.out, shown.err);
    }
    let status: Value = other(&["status", "--json"]).out.parse().unwrap();
    let seen = ["/about/name", "/status/table_size", "/status/neighbours", "/status/channels"];
    assert_eq!(json!(seen.map(|it| status.pointer(it))), json!(["node 0", 2, null, {}]));
    assert_eq!(status["status"]["counters"], json!({"reachable": 2, "gone": 1}));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn user_without_the_secret_cannot_dial_or_be_deceived() {
    let nodes = fleet().await;
    let [published, without_http, impostor] =
        [(0, true), (0, false), (1, true)].map(|(index, http)| Published::new(&nodes, index, http));
    let assert_refused = |ended: Ended, code, says: &str| {
        assert_eq!((ended.code, &*ended.out), (Some(code), ""), "{}", ended.err);
        assert!(ended.err.contains(says), "{}", ended.err);
    };
    for option in ["--depth=1", "--check", "--probe", "--gossip", "--status=failed"] {
        let ended = published.id_cli(&["peers", "--json", option]);
        assert_refused(ended, 2, "needs the secret of `office`");
    }
    for command in ["peers", "status"] {
        assert_refused(without_http.id_cli(&[command]), 2, "serves no HTTP");
        let ended = impostor.id_cli(&[command]);
        assert_refused(ended, 5, "another node listens there");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn owner_gets_the_status_through_the_socket_or_else_by_dialling() {
    let nodes = fleet().await;
    let dials = || {
        let mut command = id_cli(nodes.home.path(), ["status", "--json", "--no-relay"]);
        command.env("RUST_LOG", "iroh::endpoint=debug");
        let ended = support::run(command);
        let status: Value = ended.out.parse().unwrap();
        assert!(status["status"]["neighbours"].is_array(), "{status}");
        ended.err.contains(&nodes.nodes[0].id().fmt_short().to_string())
    };
    let socket = nodes.nodes[0].serve_socket(nodes.data_dir.path(), Audience::Owner).unwrap();
    assert!(!dials());
    drop(socket);
    assert!(dials());
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn healthy_run_is_silent_unless_progress_is_requested() {
    let nodes = fleet().await;
    for args in [&["peers"][..], &["peers", "--json"], &["peers", "--expect", " node 1, node 2\r,"]]
    {
        let ended = nodes.id_cli(args);
        assert_eq!((ended.code, &*ended.err), (Some(0), ""), "{args:?}");
    }
    assert!(nodes.id_cli(&["peers", "--progress", "plain"]).err.starts_with("3 up, 1 gone"));
    assert_eq!(nodes.id_cli(&["peers", "--expect", ""]).code, Some(3));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expect_dials_nobody_and_blames_no_peer_beyond_the_limit() {
    let config = || NodeConfig { announce_addrs: AnnounceAddrs::None, ..NodeConfig::new(office()) };
    let nodes = Nodes::start_as(4, config).await;
    nodes.data_dir.save_network(&office()).unwrap();
    let all = "node 0,node 1,node 2,node 3";
    let dialled = |args: &[&str]| {
        let mut command =
            id_cli(nodes.home.path(), [&["peers", "--no-relay", "--expect", all], args].concat());
        command.env("RUST_LOG", "iroh::endpoint=debug");
        let ended = support::run(command);
        assert_eq!(ended.code, Some(0), "{}", ended.err);
        nodes.nodes.iter().filter(|it| ended.err.contains(&it.id().fmt_short().to_string())).count()
    };
    assert_eq!([dialled(&[]), dialled(&["--timeout", "9"]), dialled(&["--depth", "1"])], [1, 1, 4]);
    let limited = nodes.id_cli(&["peers", "--expect", all, "--max-peers", "2"]);
    assert_eq!(limited.code, Some(4), "{}", limited.err);
    assert!(
        limited.err.contains("is unchecked") && !limited.err.contains("missing"),
        "{}",
        limited.err
    );
    assert_eq!(nodes.id_cli(&["peers", "--expect", "node 9"]).code, Some(3));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expect_needs_whole_ids_in_a_public_network() {
    let nodes = Nodes::start(2, &Network::public()).await;
    let (id, absent) = (nodes.nodes[1].id().to_string(), "ab".repeat(32));
    nodes.nodes[0].discovery().set_name(Some(absent.clone())).await.unwrap();
    for (expected, code) in [("node 1", 2), (&id[..10], 2), (&id, 0), (&absent, 3)] {
        let ended = nodes.id_cli(&["peers", "--expect", expected]);
        assert_eq!(ended.code, Some(code), "{expected}: {}", ended.err);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_without_a_node_need_a_named_network() {
    let nodes = Nodes::start(1, &Network::public()).await;
    let (node, home) = (&nodes.nodes[0], tempfile::tempdir().unwrap());
    let (id, ticket) = (node.id().to_string(), node.ticket().to_string());
    let addr = format!("{id}@{}", node.endpoint().bound_sockets()[0]);
    // With --rpc, a regression cannot make the test listen in the public network.
    let peers = |args: &[&str]| {
        support::run(id_cli(home.path(), [&["peers", "--rpc", "--no-relay"], args].concat()))
    };
    for filter in [["--expect", &id], ["--tag", "role=db"]] {
        let refused = peers(&[&filter[..], &["--bootstrap", &addr]].concat());
        assert_eq!((refused.code, &*refused.out), (Some(5), ""), "{}", refused.err);
        assert!(refused.err.contains("needs a network"), "{}", refused.err);
        for named in [
            &["--bootstrap", &addr, "--topic", id_proto::DEFAULT_TOPIC][..],
            &["--bootstrap", &ticket],
            &[&addr],
        ] {
            let ended = peers(&[&filter[..], named].concat());
            assert_eq!(ended.code, Some(0), "{filter:?} {named:?}: {}", ended.err);
        }
    }
    assert_eq!(peers(&["--bootstrap", &addr]).code, Some(0));
    let mut by_variable = id_cli(home.path(), ["peers", "--rpc", "--no-relay"]);
    by_variable.env("ID_CLI_BOOTSTRAP", "");
    for empty in [peers(&["--bootstrap", ""]), support::run(by_variable)] {
        assert!(empty.code == Some(2) && empty.err.contains("names no peer"), "{}", empty.err);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_gives_a_frozen_peer_no_direct_ip() {
    let nodes = Nodes::start(2, &office()).await;
    nodes.data_dir.save_network(&office()).unwrap();
    // The third node has a thread of its own, so that it can stop without closing its connections.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let bootstrap = vec![nodes.nodes[0].endpoint().addr()];
    let config = NodeConfig { bootstrap, ..NodeConfig::new(office()) };
    let third = runtime.spawn(spawn(config)).await.unwrap();
    let mut view = nodes.nodes[0].discovery().watch();
    timeout(LIMIT, view.wait_for(|it| it.entries.len() == 2)).await.unwrap().unwrap();
    let reached = || -> BTreeSet<_> {
        let document = nodes.json(&["--depth", "0", "--probe"]);
        let peers = document["peers"].as_array().unwrap().iter();
        let peers = peers.filter(|it| it["direct_ip"] == "127.0.0.1");
        peers.map(|it| it["node_id"].as_str().unwrap().to_owned()).collect()
    };
    let before = reached();
    let (thaw, frozen) = std::sync::mpsc::channel::<()>();
    runtime.spawn(async move { frozen.recv() });
    let after = reached();
    drop(thaw);
    runtime.spawn(third.shutdown()).await.unwrap();
    runtime.shutdown_background();
    assert_eq!((before.len(), after), (3, nodes.ids()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn filter_that_lists_several_values_is_warned_of() {
    let nodes = fleet().await;
    let warns = |tags: &[&str]| {
        let args = tags.iter().flat_map(|tag| ["--tag", tag]);
        let ended = nodes.id_cli(&["peers"].into_iter().chain(args).collect::<Vec<_>>());
        assert_eq!(ended.code, Some(0));
        ended.err.contains("`role` has one value")
    };
    for tags in [&["role=web", "role=batch"][..], &["role=web,batch"], &["role=web|batch"]] {
        assert!(warns(tags), "{tags:?}");
    }
    for tags in [&["role=web"][..], &["role=db"], &["role=web,gpu"], &["role!=web", "role=db"]] {
        assert!(!warns(tags), "{tags:?}");
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gone_peer_has_its_address_and_state_in_documents() {
    let nodes = fleet().await;
    assert_eq!(nodes.json(&[])["gone"][0]["ip"], "127.0.0.1");
    let graph = nodes.id_cli(&["peers", "--format", "graphml", "--status", "up,left"]).out;
    for data in [r#""label">node 3<"#, r#""state">left<"#, r#""state">here<"#] {
        assert!(graph.contains(data), "{graph}");
    }
    nodes.stop().await;
}

/// Starts `peers --wait`, with a timeout that no test reaches.
fn start_waiting(home: &Path, args: &[&str]) -> Child {
    let args = [&["peers", "--wait", "--json", "--timeout", "1h"], args].concat();
    let mut command = Command::from(id_cli(home, args));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

/// Returns the document of a wait that succeeds.
async fn awaited(child: Child) -> Value {
    let output = timeout(LIMIT, child.wait_with_output()).await.expect("it still waits").unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn assert_expired(ended: &Ended, code: i32, says: &str) {
    assert_eq!(ended.code, Some(code), "{}", ended.err);
    assert!(ended.err.contains("stopped waiting after --timeout"), "{}", ended.err);
    assert!(ended.err.contains(says), "{}", ended.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_ends_when_its_conditions_are_met() {
    let mut nodes = fleet().await;
    let (published, elsewhere) = (Published::new(&nodes, 0, true), tempfile::tempdir().unwrap());
    let (home, first) = (nodes.home.path(), &nodes.nodes[0]);
    let named = format!("{}@{}", first.id(), first.endpoint().bound_sockets()[0]);
    let remote = [&named, "--topic", "office", "--topic-secret", "hunter2-hunter2", "--no-relay"];
    let as_guest = ["--data-dir", published.dir.path().to_str().unwrap(), "--expect", "late"];
    let mut waiting = [
        start_waiting(home, &["--min-peers", "4"]),
        start_waiting(home, &["--tag", "role=db", "--depth", "0"]),
        start_waiting(published.dir.path(), &as_guest),
        start_waiting(elsewhere.path(), &[&remote[..], &["--expect", "late"]].concat()),
    ];
    for (condition, says) in [
        ("--min-peers=4", "3 peers known, --min-peers 4"),
        ("--expect=late", "`late` is missing"),
        ("--tag=role=db", "no peer matches the filter"),
        ("--status=lost", "no peer matches the filter"),
    ] {
        let ended = nodes.id_cli(&["peers", "--wait", "--timeout=1", "--depth=0", condition]);
        assert_expired(&ended, 3, says);
    }
    assert!(waiting.iter_mut().all(|it| it.try_wait().unwrap().is_none()));

    let (name, bootstrap) = (Some("late".to_owned()), vec![first.endpoint().addr()]);
    let late = spawn(NodeConfig { name, bootstrap, ..NodeConfig::new(office()) }).await;
    late.discovery().set_tags("role=db".parse().unwrap()).await;
    let own = json!(first.id().to_string());
    for (child, own) in waiting.into_iter().zip([&own, &own, &own, &Value::Null]) {
        let document = awaited(child).await;
        assert_eq!(document["summary"]["asked"], 1, "a wait dials no peer");
        assert!(document["peers"].as_array().unwrap().iter().any(|it| it["name"] == "late"));
        assert_eq!((&document["self"], &document["crawl"]["complete"]), (own, &json!(true)));
    }
    nodes.nodes.push(late);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_outlasts_the_absence_of_the_node_and_its_directory() {
    let (nodes, home) = (fleet().await, tempfile::tempdir().unwrap());
    let mut waiting = start_waiting(home.path(), &["--min-peers", "3", "--depth", "0"]);
    let ended = support::run(id_cli(home.path(), ["peers", "--wait", "--timeout=1", "--no-relay"]));
    assert_expired(&ended, 5, "no node runs on this machine");
    assert!(ended.out.is_empty() && waiting.try_wait().unwrap().is_none());

    let runtime = RuntimeFile::read(&nodes.home.path().join("share/id-node")).unwrap().unwrap();
    let dir = DataDir::open(home.path().join("share/id-node")).unwrap();
    dir.save_network(&office()).unwrap();
    dir.write_runtime_file(&runtime).unwrap();
    assert_eq!(awaited(waiting).await["self"], nodes.nodes[0].id().to_string());
    nodes.stop().await;
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn wait_ends_on_a_signal_and_refuses_what_it_cannot_await() {
    let home = tempfile::tempdir().unwrap();
    let mut waiting = start_waiting(home.path(), &[]);
    let run = |option| support::run(id_cli(home.path(), ["peers", "--wait", "--no-relay", option]));
    assert_eq!(["--gossip", "--status=failed"].map(|it| run(it).code), [Some(2); 2]);
    assert_expired(&run("--timeout=1"), 5, "no node runs on this machine");
    id_harness::signal(id_harness::Signal::SIGINT, &[waiting.id().unwrap()]).unwrap();
    assert_eq!(timeout(LIMIT, waiting.wait()).await.unwrap().unwrap().code(), Some(130));
}
