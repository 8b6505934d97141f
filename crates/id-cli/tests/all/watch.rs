//! `id-cli watch` against real nodes: the real binary, while nodes come and go.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Read},
    process::{Child, ChildStdout, Stdio},
    time::{Duration, Instant},
};

use id_node::NodeConfig;
use id_proto::{Network, iroh_base::SecretKey};
use serde_json::Value;

use crate::nodes::{Nodes, spawn};
use crate::support::{id_cli, run};

/// A running watch, read line by line. It ends with the test.
struct Watch {
    child: Child,
    out: Option<BufReader<ChildStdout>>,
}

impl Watch {
    fn start(nodes: &Nodes, args: &[&str]) -> Self {
        let mut command = id_cli(nodes.home.path(), [&["watch", "--no-relay"], args].concat());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let out = child.stdout.take().map(BufReader::new);
        Self { child, out }
    }

    /// The next line, that of a round only if it is asked for.
    fn next(&mut self, wants_rounds: bool) -> Value {
        loop {
            let mut line = String::new();
            assert_ne!(self.out.as_mut().unwrap().read_line(&mut line).unwrap(), 0, "it has ended");
            let line: Value = serde_json::from_str(&line).unwrap();
            if wants_rounds || line["type"] != "round" {
                return line;
            }
        }
    }

    /// Interrupts the watch, and returns its exit code and stderr.
    #[cfg(unix)]
    fn interrupt(self) -> (Option<i32>, String) {
        id_harness::signal("SIGINT".parse().unwrap(), &[self.child.id()]).unwrap();
        self.ended()
    }

    /// Reads on to its end.
    fn ended(mut self) -> (Option<i32>, String) {
        if let Some(mut out) = self.out.take() {
            std::io::copy(&mut out, &mut std::io::sink()).unwrap();
        }
        let mut said = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        (self.child.wait().unwrap().code(), said)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn joins_and_leaves_are_reported_until_interrupt() {
    let nodes = Nodes::start(2, &Network::public()).await;
    let mut watch = Watch::start(&nodes, &["--json", "--every", "0.2", "--depth", "-1"]);
    assert_eq!(watch.next(true)["type"], "version");
    let known: BTreeSet<String> = (0..2)
        .map(|_| watch.next(true))
        .inspect(|line| assert_eq!(line["type"], "peer"))
        .map(|line| line["node_id"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(known, nodes.ids());
    let round = watch.next(true);
    assert_eq!((&round["type"], &round["round"]), (&"round".into(), &1.into()));
    assert_eq!((&round["asked"], &round["summary"]["known"]), (&2.into(), &2.into()));

    let newcomer = spawn(NodeConfig {
        name: Some("newcomer".to_owned()),
        bootstrap: vec![nodes.nodes[0].endpoint().addr()],
        ..NodeConfig::new(Network::public())
    });
    let newcomer = newcomer.await;
    let came = watch.next(false);
    assert_eq!((&came["type"], &came["name"]), (&"came".into(), &"newcomer".into()));
    assert_eq!(came["node_id"], newcomer.id().to_string());
    assert!(came["at"].as_str().unwrap().ends_with('Z'));

    let id = newcomer.id().to_string();
    newcomer.shutdown().await;
    // Others may get to know it, or lose it, a moment earlier or later.
    let went = loop {
        let line = watch.next(false);
        assert_eq!(line["node_id"], id, "{line}");
        if line["type"] != "changed" {
            break line;
        }
    };
    assert_eq!((&went["type"], &went["name"]), (&"went".into(), &"newcomer".into()));

    let (code, err) = watch.interrupt();
    assert_eq!((code, &*err), (Some(130), ""));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn times_limits_rounds() {
    let nodes = Nodes::start(2, &Network::public()).await;
    let args = ["watch", "--json", "--times", "3", "--every", "0.1"];
    let ended = nodes.id_cli(&args);
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
    let lines: Vec<Value> =
        ended.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let types: Vec<_> = lines.iter().map(|line| line["type"].as_str().unwrap()).collect();
    assert_eq!(types, ["version", "peer", "peer", "round", "round", "round"]);

    let for_people = nodes.id_cli(&["watch", "--times", "2", "--every", "0.1"]);
    assert_eq!((for_people.code, &*for_people.out), (Some(0), ""), "nothing has changed");
    assert_eq!(for_people.err, "2 known, 2 answered; watching for changes\n");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_pipe_ends_watch() {
    let nodes = Nodes::start(2, &Network::public()).await;
    let mut watch = Watch::start(&nodes, &["--json", "--every", "0.1"]);
    assert_eq!(watch.next(true)["type"], "version");
    // Close the pipe as `head -1` does. The next write notices it.
    watch.out = None;
    assert_eq!(watch.ended(), (Some(0), String::new()));
    nodes.stop().await;
}

#[test]
fn missing_node_fails_at_once() {
    let home = tempfile::tempdir().unwrap();
    let nobody = run(id_cli(home.path(), ["watch", "--no-relay"]));
    assert_eq!((nobody.code, &*nobody.out), (Some(5), ""));
    assert!(nobody.err.contains("no node runs on this machine"), "{}", nobody.err);

    let dead = format!("{}@127.0.0.1:9", SecretKey::from_bytes(&[7; 32]).public());
    let args = ["watch", &dead, "--no-relay", "--timeout", "0.5"];
    let unreached = run(id_cli(home.path(), args));
    assert_eq!((unreached.code, &*unreached.out), (Some(5), ""), "{}", unreached.err);
    assert!(unreached.err.contains(": timeout ("), "{}", unreached.err);
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn long_pause_is_interruptible() {
    let nodes = Nodes::start(2, &Network::public()).await;
    let mut watch = Watch::start(&nodes, &["--json", "--every", "1e19"]);
    while watch.next(true)["type"] != "round" {}
    assert_eq!(watch.interrupt(), (Some(130), String::new()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn departure_is_reported_before_the_next_round() {
    let mut nodes = Nodes::start(2, &Network::public()).await;
    let peer = nodes.nodes.pop().unwrap();
    let mut watch = Watch::start(&nodes, &["--json", "--times", "2"]);
    while watch.next(true)["type"] != "round" {}
    peer.endpoint().close().await;
    let went = watch.next(true);
    assert!(went["type"] == "went" && went["node_id"] == peer.id().to_string(), "{went}");
    #[cfg(unix)]
    assert_eq!(watch.interrupt().0, Some(130), "the second round has not ended the watch");
    nodes.stop().await;
}

/// Run with `--nocapture` for the delays.
#[tokio::test(flavor = "multi_thread")]
async fn arrival_is_reported_within_a_second_of_the_node() {
    let mut nodes = Nodes::start(2, &Network::public()).await;
    let mut watch = Watch::start(&nodes, &["--json", "--every", "1d"]);
    while watch.next(true)["type"] != "round" {}
    for nth in 0..3 {
        let mut events = nodes.nodes[0].events();
        let bootstrap = vec![nodes.nodes[0].endpoint().addr()];
        let newcomer = spawn(NodeConfig { bootstrap, ..NodeConfig::new(Network::public()) }).await;
        while events.next().await.unwrap().peer().is_none_or(|it| it.id != newcomer.id()) {}
        let noticed = Instant::now();
        let came = std::iter::repeat_with(|| watch.next(true)).find(|it| it["type"] != "changed");
        let (came, delay) = (came.unwrap(), noticed.elapsed());
        println!("arrival {nth}: shown {delay:?} after the node's own event");
        assert!(came["type"] == "came" && came["node_id"] == newcomer.id().to_string(), "{came}");
        assert!(delay < Duration::from_secs(1), "{delay:?}");
        nodes.nodes.push(newcomer);
    }
    nodes.stop().await;
}
