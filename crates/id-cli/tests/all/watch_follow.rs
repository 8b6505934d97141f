//! `id-cli watch` outlives a closed output, its node and a change of the network's secret, and
//! reports services at once.

use std::{net::SocketAddr, path::Path, process::Stdio, sync::Arc, time::Duration};

use id_discovery::{
    AccessList, DataDir, SecretSettings,
    daemon::{
        data_dir::RuntimeFile,
        endpoint::{self, EndpointOptions},
    },
};
use id_node::{DaemonOptions, Node, NodeConfig};
use id_proto::{
    Network, Tags,
    iroh_base::{EndpointAddr, SecretKey},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader, Lines},
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{
    nodes::{LIMIT, spawn},
    support::{id_cli, run},
};

/// The local node of a private network, with the secret `old`. It serves no HTTP.
struct Local {
    node: Node,
    dir: Arc<DataDir>,
    home: TempDir,
}

impl Local {
    async fn start() -> Self {
        let home = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(home.path().join("share/id-node")).unwrap());
        Self::run(home, dir, (SecretKey::generate(), ([127, 0, 0, 1], 0).into()), Vec::new()).await
    }

    async fn run(
        home: TempDir,
        dir: Arc<DataDir>,
        (key, addr): (SecretKey, SocketAddr),
        bootstrap: Vec<EndpointAddr>,
    ) -> Self {
        let own = dir.make_operator_key().unwrap().public();
        let mut config =
            NodeConfig { data_dir: Some(dir.clone()), bootstrap, ..NodeConfig::new(office("old")) };
        config.membership.access =
            AccessList { own: [own].into(), operators: [own].into(), ..AccessList::default() };
        let secrets =
            SecretSettings { operators: [own].into(), ..SecretSettings::of(office("old")) };
        dir.save_network(&office("old")).unwrap();
        let (secret_key, bind) = (Some(key), Some(addr));
        let endpoint = endpoint::bind(EndpointOptions { secret_key, bind, ..Default::default() });
        let options = DaemonOptions { secrets: Some(secrets), ..Default::default() };
        let (node, _) = Node::spawn_daemon(endpoint.await.unwrap(), config, options).await.unwrap();
        let local = Self { node, dir, home };
        local.dir.write_runtime_file(&local.runtime_file()).unwrap();
        local
    }

    fn runtime_file(&self) -> RuntimeFile {
        RuntimeFile {
            node_id: self.node.id(),
            addrs: self.node.endpoint().bound_sockets(),
            pid: std::process::id(),
            topic: "office".to_owned(),
            network_tag: self.node.discovery().networks()[0].tag().to_string(),
            http: None,
            host: None,
        }
    }

    /// Replaces the secret by `new`, and waits until the node has left the old network.
    async fn change_secret(&self) {
        let file = self.home.path().join("new");
        std::fs::write(&file, "new").unwrap();
        let add = ["add", "--new-secret-file", file.to_str().unwrap()];
        for step in [&add[..], &["use"], &["remove", "--yes"]] {
            let mut command = id_cli(self.home.path(), [&["secret"], step].concat());
            command.env("ID_CLI_RELAY", "disabled");
            let ended = run(command);
            assert_eq!(ended.code, Some(0), "{step:?}: {}{}", ended.out, ended.err);
        }
        let mut changes = self.node.discovery().watch_networks();
        let left = async {
            while self.node.discovery().networks().iter().any(|it| it.tag() != office("new").tag())
            {
                changes.next().await.unwrap();
            }
        };
        timeout(LIMIT, left).await.expect("the node stays in the old network");
        self.dir.write_runtime_file(&self.runtime_file()).unwrap();
    }

    async fn add_peer(&self, name: &str, secret: &str) -> Node {
        let (name, bootstrap) = (Some(name.to_owned()), vec![self.node.endpoint().addr()]);
        spawn(NodeConfig { name, bootstrap, ..NodeConfig::new(office(secret)) }).await
    }
}

fn office(secret: &str) -> Network {
    Network::derive("office", secret).unwrap()
}

fn watch(home: &Path, args: &[&str]) -> Child {
    let mut command = Command::from(id_cli(home, [&["watch", "--no-relay"], args].concat()));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

fn lines<R: AsyncRead>(pipe: Option<R>) -> Lines<BufReader<R>> {
    BufReader::new(pipe.unwrap()).lines()
}

/// Reads up to the first line that contains `text`.
async fn read_until(lines: &mut Lines<BufReader<impl AsyncRead + Unpin>>, text: &str) {
    let found = async { while !lines.next_line().await.unwrap().unwrap().contains(text) {} };
    timeout(LIMIT, found).await.unwrap_or_else(|_| panic!("no line contains {text:?}"));
}

/// Waits until a command has written `event` to the file `events`.
async fn await_record(local: &Local, event: &str) {
    let file = local.home.path().join("events");
    let recorded = async {
        while !std::fs::read_to_string(&file).unwrap_or_default().contains(event) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LIMIT, recorded).await.unwrap_or_else(|_| panic!("no command ran for {event:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_runs_after_outputs_close() {
    let local = Local::start().await;

    // SIGPIPE would end this command before it records the event.
    let command = r#"echo out; echo err >&2; echo "$ID_EVENT $ID_PEER" >>"$HOME/events""#;
    let mut child = watch(local.home.path(), &["--exec", command]);
    read_until(&mut lines(child.stderr.take()), "ready").await;
    drop(child.stdout.take());

    let peer = local.add_peer("db", "old").await;
    await_record(&local, "up db").await;
    peer.shutdown().await;
    await_record(&local, "left db").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_begins_with_the_list_only_on_request() {
    let local = Local::start().await;
    let peer = local.add_peer("db", "old").await;
    peer.discovery()
        .set_tags(Tags::new([("svc.web", "up"), ("svc.web.port", "80")]).unwrap())
        .await;
    let mut view = local.node.discovery().watch();
    let known = view.wait_for(|view| {
        view.entries.iter().any(|it| it.announcement.tag("svc.web.port").is_some())
    });
    timeout(LIMIT, known).await.unwrap().unwrap();

    let handler = r#"echo "handler: $ID_EVENT $ID_PEER $ID_SERVICE $ID_HEALTH""#;
    let mut watches = [&["--exec", handler, "--initial"][..], &["--exec", handler]]
        .map(|it| watch(local.home.path(), it));
    for child in &mut watches {
        read_until(&mut lines(child.stderr.take()), "ready").await;
    }
    let _late = local.add_peer("late", "old").await;
    let expected = [&["up db", "service db web up", "up late"][..], &["up late"]];
    for (child, expected) in watches.iter_mut().zip(expected) {
        let (mut out, mut handled) = (lines(child.stdout.take()), Vec::new());
        while handled.last().is_none_or(|it| it != "up late") {
            let line = timeout(LIMIT, out.next_line()).await.unwrap().unwrap().unwrap();
            // A peer may announce a further address at any time.
            let event = line.strip_prefix("handler: ").filter(|it| !it.starts_with("changed"));
            handled.extend(event.map(|it| it.trim().to_owned()));
        }
        assert_eq!(handled, expected);
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn exec_runs_and_stops_beside_unread_outputs() {
    let local = Local::start().await;

    // The output of one command exceeds both pipes.
    let command = r#"seq 30000; seq 30000 >&2; echo "$ID_EVENT $ID_PEER" >>"$HOME/events""#;
    let mut child = watch(local.home.path(), &["--exec", command]);
    let mut log = lines(child.stderr.take());
    read_until(&mut log, "ready").await;
    let peer = local.add_peer("db", "old").await;
    await_record(&local, "up db").await;
    peer.shutdown().await;
    await_record(&local, "left db").await;
    id_harness::signal(id_harness::Signal::SIGTERM, &[child.id().unwrap()]).unwrap();
    // `wait` leaves the unread stdout open.
    assert_eq!(timeout(LIMIT, child.wait()).await.unwrap().unwrap().code(), Some(130));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_follows_secret_change() {
    let local = Local::start().await;
    let elsewhere = tempfile::tempdir().unwrap();
    let file = elsewhere.path().join("secret");
    std::fs::write(&file, "old").unwrap();
    let node = format!("{}@{}", local.node.id(), local.node.endpoint().bound_sockets()[0]);
    let every = ["--every", "0.2"];
    let remote = [&every[..], &[&node, "--topic", "office"]].concat();
    let by_file = [&remote[..], &["--topic-secret-file", file.to_str().unwrap()]].concat();
    let mut watches = [
        watch(local.home.path(), &every),
        watch(elsewhere.path(), &by_file),
        watch(elsewhere.path(), &[&remote[..], &["--topic-secret", "old"]].concat()),
    ];
    let mut logs = watches.each_mut().map(|child| lines(child.stderr.take()));
    for log in &mut logs {
        read_until(log, "watching for changes").await;
    }
    let record = r#"echo "$ID_EVENT $ID_PEER" >>"$HOME/events""#;
    let mut exec = watch(local.home.path(), &["--exec", record]);
    read_until(&mut lines(exec.stderr.take()), "ready").await;

    local.change_secret().await;
    read_until(&mut logs[2], "refuse the secret").await;
    std::fs::write(&file, "new").unwrap();
    let _peer = local.add_peer("newcomer", "new").await;
    for child in &mut watches[..2] {
        read_until(&mut lines(child.stdout.take()), "newcomer").await;
    }
    await_record(&local, "up newcomer").await;
    let handled = std::fs::read_to_string(local.home.path().join("events")).unwrap();
    assert!(!handled.contains("disconnected"), "the node was healthy: {handled}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_report_services_and_the_absence_of_their_node() {
    let local = Local::start().await;
    let peer = local.add_peer("db", "old").await;
    let handler = r#"echo "handler: $ID_EVENT $ID_SERVICE $ID_HEALTH""#;
    // No further round could report anything.
    let mut watches =
        [["--every", "1d"], ["--exec", handler]].map(|it| watch(local.home.path(), &it));
    let [mut plain, mut exec] = watches.each_mut().map(|child| lines(child.stdout.take()));
    let mut logs = watches.each_mut().map(|child| lines(child.stderr.take()));
    read_until(&mut logs[0], "watching for changes").await;
    read_until(&mut logs[1], "ready").await;

    let web = |health| Tags::new([("svc.web", health), ("svc.web.port", "80")]).unwrap();
    for (host, health) in [(&peer, "up"), (&peer, "failing"), (&local.node, "draining")] {
        host.discovery().set_tags(web(health)).await;
        read_until(&mut plain, &format!("service web: {health}")).await;
        read_until(&mut exec, &format!("handler: service web {health}")).await;
    }

    let Local { node, dir, home } = local;
    let identity = (node.endpoint().secret_key().clone(), node.endpoint().bound_sockets()[0]);
    node.shutdown().await;
    for log in &mut logs {
        read_until(log, "no events until this machine's node is back").await;
    }
    read_until(&mut exec, "handler: disconnected").await;
    peer.discovery().set_tags(web("up")).await;
    let local = Local::run(home, dir, identity, vec![peer.endpoint().addr()]).await;
    read_until(&mut logs[0], "node is back").await;
    read_until(&mut exec, "handler: missed").await;
    read_until(&mut plain, "service web: up").await;
    read_until(&mut exec, "handler: service web up").await;

    peer.shutdown().await;
    read_until(&mut plain, "service web: unreachable").await;
    read_until(&mut exec, "handler: left").await;
    local.node.shutdown().await;
}
