//! The settings that `init`, `join` and `config set` save in the data directory.

use std::{fs, net::UdpSocket, path::Path};

use futures::future::join_all;
use id_discovery::{DataDir, daemon::data_dir::RuntimeFile};
use id_node::id_client::id_proto::{Invitation, Network, Ticket};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::lab::{Ended, IdNode, asking_in, at, ephemeral, eventually, id_node, node_json, read};

pub(crate) const FILE: &str = "saved.toml";
const OFFICE: [&str; 4] = ["--topic", "office", "--topic-secret", "hunter2-hunter2"];

/// Returns `id-node` with no flag but the directory. It stays on loopback only by its saved settings.
pub(crate) fn plain(dir: &Path) -> IdNode {
    id_node().args(["--data-dir", dir.to_str().unwrap()])
}

pub(crate) fn with(node: IdNode, words: &str) -> IdNode {
    words.split(' ').fold(node, IdNode::arg)
}

pub(crate) async fn config(dir: &Path, words: &str) -> Ended {
    with(plain(dir).arg("config"), words).run().await
}

pub(crate) async fn value(dir: &Path, key: &str) -> Value {
    plain(dir).shown().await["settings"][key]["value"].clone()
}

/// Returns the directory of a stopped founder.
pub(crate) async fn founded(flags: &str) -> TempDir {
    let home = tempdir().unwrap();
    with(at(home.path()), &format!("init office --no-start {flags}")).run().await.assert_code(0);
    home
}

#[tokio::test]
async fn init_saves_flags_and_a_repetition_updates_them() {
    let (home, cwd) = (tempdir().unwrap(), tempdir().unwrap());
    let dir = home.path();
    fs::write(cwd.path().join("denied"), "").unwrap();
    let init = "init office --no-start --name cellar --tag role=db --service ssh=22 -v";
    let init = with(at(dir), init).args(["--deny-file", "denied"]).env("ID_NODE_HTTP", "off");
    let prepared = format!("prepared the data directory {}", dir.display());
    let says = ["saved --tag, ", "--service in ", "not saved: ID_NODE_HTTP", &prepared];
    init.current_dir(cwd.path()).run().await.assert_says(&says);
    let init = "init office --no-start --tag role=web --service ssh=22 --deny-file denied";
    let ended = with(at(dir), init).current_dir(cwd.path()).run().await;
    ended.assert_says(&["saved --tag in ", "tag: replaced role=db by role=web"]);

    let shown = plain(dir).shown().await["settings"].clone();
    let denied = cwd.path().canonicalize().unwrap().join("denied");
    for (key, value) in [
        ("tag", json!(["role=web"])),
        ("service", json!("ssh=22")),
        ("bind", json!("127.0.0.1:0")),
        ("deny-file", json!(denied)),
    ] {
        assert_eq!((&shown[key]["value"], &shown[key]["origin"]), (&value, &json!("saved")));
    }
    assert!(shown["name"]["file"].as_str().unwrap().ends_with("roster"), "{shown}");
    for key in ["log-level", "http"] {
        assert_eq!(shown[key]["origin"], "default", "{key}");
    }

    let node = plain(dir).args(["--tag", "role=once"]).start().await;
    node.terminate().await.assert_code(0);
    assert_eq!(value(dir, "tag").await, json!(["role=web"]));
}

#[tokio::test]
async fn failed_commands_change_nothing() {
    let home = founded("--tag role=db").await;
    let (dir, before) = (home.path(), read(home.path(), FILE));
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = format!(
        "init office --no-dht --no-relay --tag a=b --bind {}",
        socket.local_addr().unwrap()
    );
    let secret = DataDir::open(dir).unwrap().network().unwrap().unwrap().invitation().secret;
    for (words, code, says) in [
        (taken.as_str(), 1, "not saved: --tag, --bind"),
        ("init home --no-start --tag a=b", 1, "id-node leave"),
        ("join --file / --tag a=b", 2, "--file /"),
        ("config set tag.a=b failure-timeout=1h", 2, "1s to 10m"),
        ("config set deny-file=/no/such/file", 2, "/no/such/file"),
        ("config set secret-operator=abc", 2, "secret-operator"),
        ("config set name=other", 2, "members admit"),
        (&format!("config set tag.password={secret}"), 2, "would announce the secret"),
        ("config set tag.a=b --tag c=d", 2, "config set tag=VALUE"),
        ("config set allow=abc --config /dev/null", 2, "allow"),
    ] {
        let ended = with(plain(dir), words).run().await;
        let stderr = &ended.assert_code(code).stderr;
        assert!(stderr.contains(says) && !stderr.contains(&secret), "{words}: {ended}");
        assert_eq!(read(dir, FILE), before, "{words}");
    }
    config(&dir.join("missing"), "set bind=nowhere").await.assert_code(2);
    assert!(!dir.join("missing").exists());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn change_reaches_peers_and_survives_a_restart() {
    let (home, peer) = (tempdir().unwrap(), ephemeral().args(OFFICE).start().await);
    let invitation = Invitation { topic: OFFICE[1].to_owned(), secret: OFFICE[3].to_owned() };
    let network = invitation.network().unwrap();
    let (network_tag, peers) = (network.tag(), vec![peer.addr()]);
    let ticket = Ticket { network_tag, peers, invitation: Some(invitation) }.to_string();
    let join = at(home.path()).args(["join", &ticket, "--bootstrap", &ticket, "--tag", "role=db"]);
    let node = join.start().await;
    let saved = read(home.path(), FILE);
    assert!(saved.contains("idticket") && !saved.contains(&ticket), "it has the secret: {saved}");

    // The tag was a flag of the running process.
    let ended = config(home.path(), "set tag.role=web service ssh=22,check=none").await;
    ended.assert_says(&["tag: applied", "service: applied"]);
    asking_in(network, async |asking| {
        let id = node.id();
        let has_both = async || {
            asking.entry(&peer, id).await.is_some_and(|it| {
                let tags = it.announcement.tags();
                tags.contains(&("role", "web")) && tags.contains(&("svc.ssh", "up"))
            })
        };
        eventually("the peer has the change", &has_both).await;
        node.terminate().await.assert_code(0);
        eventually("the node has left", async || !asking.knows(&peer, id).await).await;
        let _node = plain(home.path()).start().await;
        eventually("the node is back with the change", &has_both).await;
    })
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn running_node_reports_the_effect_of_each_key() {
    let home = founded("--tag role=db").await;
    let (dir, file) = (home.path(), home.path().join("node.toml"));
    fs::write(&file, "\nremember-gone = 1").unwrap();
    let node = plain(dir).args(["--config", file.to_str().unwrap(), "--tag", "a=b"]);
    let _node = node.env("ID_NODE_FAILURE_TIMEOUT", "9").start().await;
    let set = "set tag.c=d failure-timeout=8 remember-gone=2 http=off log-level=info";
    config(dir, set).await.assert_code(1).assert_mentions(&[
        "tag: overridden by the node's flag --tag",
        "failure-timeout: overridden by ID_NODE_FAILURE_TIMEOUT",
        "node.toml, line 2)",
        "http: restart",
        "log-level: applied",
        "the change of tag, failure-timeout, remember-gone has no effect",
    ]);
    let warnings = plain(dir).shown().await["warnings"].clone();
    assert_eq!(warnings[3], "`http` takes effect after a restart", "{warnings}");
    config(dir, "set failure-timeout=9s").await.assert_says(&["overridden by"]);
    config(dir, "unset http").await.assert_says(&["removed from", "http: applied"]);

    // Only the node reads its configuration file.
    let before = read(dir, FILE);
    fs::write(&file, "nmae = 1").unwrap();
    let ended = config(dir, "set log-level=warn").await;
    ended.assert_code(1).assert_one_line(&["refused", "nothing is changed", "nmae"]);
    assert_eq!(read(dir, FILE), before);
}

#[tokio::test]
async fn stopped_node_reports_a_higher_layer() {
    let home = founded("--tag role=db").await;
    let set = with(plain(home.path()), "config set relay=default tag.zone=eu");
    let ended = set.env("ID_NODE_NO_RELAY", "true").run().await;
    ended
        .assert_code(1)
        .assert_mentions(&["relay: overridden by ID_NODE_NO_RELAY", "at its next start"]);
    assert!(!ended.stderr.contains("tag: "), "{ended}");
}

#[tokio::test]
async fn concurrent_changes_are_all_kept() {
    let home = founded("--tag role=db").await;
    let _node = plain(home.path()).start().await;
    let commands: Vec<_> = (0..12).map(|n| format!("set tag.n{n}=x")).collect();
    for ended in join_all(commands.iter().map(|it| config(home.path(), it))).await {
        ended.assert_code(0);
    }
    assert_eq!(read(home.path(), FILE).matches("= \"x\"").count(), commands.len());
}

/// Each round kills the command a few more polls after it has begun to write.
#[tokio::test]
async fn killed_change_leaves_old_or_new_settings() {
    let home = founded("--tag a=0,b=0").await;
    let (dir, mut last) = (home.path(), 0);
    let n_files = || fs::read_dir(dir).unwrap().count();
    let tags = |n: usize| json!([format!("a={n}"), format!("b={n}")]);
    for round in 1..=12 {
        let before = n_files();
        let mut program = with(plain(dir), &format!("config set tag a={round},b={round}")).spawn();
        while n_files() == before && program.ended_now().unwrap().is_none() {}
        assert!((0..round * round).all(|_| n_files() >= before));
        program.kill();
        let now = value(dir, "tag").await;
        assert!(now == tags(last) || now == tags(round), "{now}");
        last = if now == tags(round) { round } else { last };
    }
    config(dir, "set tag.a=done").await.assert_code(0);
}

#[tokio::test]
async fn stale_process_id_is_not_signalled() {
    let home = founded("--tag role=db").await;
    let (dir, bystander) = (home.path(), ephemeral().start().await);
    let mut node = plain(dir).start().await;
    let stale = RuntimeFile { pid: bystander.pid(), ..node_json(dir).unwrap() };
    node.signal("KILL");
    node.ended().await;
    fs::write(dir.join("node.json"), stale.to_json()).unwrap();
    config(dir, "set tag.a=b").await.assert_says(&["not running"]);
    let _lock = DataDir::open(dir).unwrap();
    config(dir, "set tag.a=c").await.assert_says(&["has not been told"]);
    let ended = bystander.terminate().await;
    assert!(!ended.stderr.contains("SIGHUP"), "{ended}");
}

#[tokio::test]
async fn settings_do_not_follow_into_another_network() {
    let home = founded("--service ssh=22").await;
    let dir = home.path();
    let visit = at(dir).args(["--topic", "id-peer-discovery-v1"]).start().await;
    visit.logged("service) no longer apply").await;
    assert_eq!(value(dir, "service").await, Value::Null);
    config(dir, "unset service").await.assert_says(&["is unchanged"]);
    visit.terminate().await.assert_code(0);
    with(plain(dir), "init office --no-start").run().await.assert_code(0);
    assert_eq!(value(dir, "service").await, "ssh=22");

    let before = read(dir, FILE);
    plain(dir).arg("leave").run().await.assert_says(&["service) no longer apply"]);
    assert_eq!(read(dir, "saved.previous.toml"), before);
    // A change before the next `init` is meant for that network.
    config(dir, "set service web=80").await.assert_code(0);
    with(plain(dir), "init office --no-start").run().await.assert_code(0);
    assert_eq!(value(dir, "service").await, "web=80");

    let invitation = Invitation { topic: "home".to_owned(), secret: "s".to_owned() };
    let network_tag = Network::derive("home", "s").unwrap().tag();
    let ticket = Ticket { network_tag, peers: Vec::new(), invitation: Some(invitation) };
    let node = at(dir).args(["join", &ticket.to_string()]).start().await;
    node.terminate().await.assert_says(&["(serve-relay, service) no longer apply"]);
    assert_eq!(value(dir, "service").await, Value::Null);
}

#[tokio::test]
async fn invalid_saved_settings_stop_the_node_and_can_be_removed() {
    let home = founded("--tag role=db").await;
    let dir = home.path();
    let broken = read(dir, FILE) + "deny-file = 'gone'\nallow-file = 'gone'\n";
    fs::write(dir.join(FILE), broken).unwrap();
    plain(dir).run().await.assert_code(2).assert_one_line(&["deny-file (", "saved.toml, line"]);
    for key in ["deny-file", "allow-file"] {
        config(dir, &format!("unset {key}")).await.assert_code(0);
    }
    assert_eq!(value(dir, "tag").await, json!(["role=db"]));
}

#[tokio::test]
async fn symbolic_links_are_not_followed() {
    for name in [FILE, "saved.lock"] {
        let (home, elsewhere) = (tempdir().unwrap(), tempdir().unwrap());
        let target = elsewhere.path().join("target");
        fs::write(&target, "name = 'other'").unwrap();
        std::os::unix::fs::symlink(&target, home.path().join(name)).unwrap();
        let ended = config(home.path(), "set tag.a=b").await;
        assert!(!ended.status.success());
        ended.assert_one_line(&["not a regular file"]);
    }
}
