//! Moves between private networks: files, saved settings, and the prompt.

use std::{fs, path::Path};

use id_discovery::{DataDir, daemon::data_dir::last_network};
use id_node::id_client::id_proto::{Network, Ticket};
use serde_json::{Value, json};
use tempfile::tempdir;

use crate::{
    lab::{PUBLIC, at, node_json},
    saved::{config, founded, plain, value, with},
};

fn ticket(topic: &str, secret: &str) -> String {
    let network = Network::derive(topic, secret).unwrap();
    let invitation = Some(network.invitation());
    Ticket { network_tag: network.tag(), peers: Vec::new(), invitation }.to_string()
}

fn has_blobs(dir: &Path) -> bool {
    dir.join("blobs").exists()
}

#[tokio::test]
async fn network_of_the_same_name_gets_neither_files_nor_settings() {
    let home = tempdir().unwrap();
    let (dir, ours) = (home.path(), ticket("office", "ours"));
    let node = at(dir).args(["join", &ours, "--tag", "role=db"]).start().await;
    node.terminate().await.assert_code(0);
    fs::create_dir(dir.join("blobs")).unwrap();

    let node = at(dir).args(["join", &ticket("office", "theirs")]).start().await;
    assert_eq!((has_blobs(dir), value(dir, "tag").await), (false, Value::Null));
    node.terminate().await.assert_says(&["removed role=db"]);

    let node = at(dir).args(["--topic", "office", "--topic-secret", "ours"]).start().await;
    assert_eq!((has_blobs(dir), value(dir, "tag").await), (true, json!(["role=db"])));
    node.terminate().await.assert_says(&["restored the saved settings"]);
}

#[tokio::test]
async fn return_from_the_public_network_restores_files_and_settings() {
    let home = founded("--tag role=db").await;
    let dir = home.path();
    fs::create_dir(dir.join("blobs")).unwrap();
    let office = DataDir::open(dir).unwrap().network().unwrap().unwrap();
    for _ in 0..2 {
        let visit = at(dir).args(PUBLIC).start().await;
        assert_eq!(node_json(dir).unwrap().network_tag, Network::public().tag().to_string());
        assert!(!has_blobs(dir));
        visit.terminate().await.assert_code(0);
        config(dir, "set tag.role=guest").await.assert_code(0);
        with(plain(dir), "init office --no-start").run().await.assert_says(&["back in office"]);
        assert_eq!(last_network(dir).unwrap(), Some(office.invitation()));
        assert_eq!((has_blobs(dir), value(dir, "tag").await), (true, json!(["role=db"])));
    }
}

#[tokio::test]
async fn member_refuses_an_unknown_ticket_for_its_topic() {
    let home = founded("--tag role=db").await;
    let join = at(home.path()).args(["join", &ticket("office", "theirs"), "--tag", "a=b"]);
    join.run().await.assert_code(1).assert_one_line(&["`id-node leave`"]);
    assert_eq!(value(home.path(), "tag").await, json!(["role=db"]));
}

/// A stored directory may have the roster and the settings of another network than its last.
#[tokio::test]
async fn settings_that_an_earlier_release_left_in_place_return() {
    let home = founded("--tag role=db").await;
    let lab = Network::derive("lab", "s").unwrap();
    DataDir::open(home.path()).unwrap().save_network(&lab).unwrap();
    with(plain(home.path()), "init office --no-start").run().await.assert_says(&["back in office"]);
    assert_eq!(value(home.path(), "tag").await, json!(["role=db"]));
}

/// Runs `line` in a shell on a terminal, at which `answer` is typed. Returns the screen. The port is
/// taken, so a node that is not stopped by the prompt fails after it has recorded its network.
#[cfg(target_os = "linux")]
fn at_terminal(dir: &Path, line: &str, answer: &str) -> String {
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let node = format!(
        "{} --data-dir {} --bind {} --no-relay --no-dht",
        env!("CARGO_BIN_EXE_id-node"),
        dir.display(),
        taken.local_addr().unwrap()
    );
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", r#"echo "$0" | timeout 60 script -qec "$1" /dev/null"#, answer]);
    let output = shell.arg(line.replace("id-node", &node)).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs script"]
fn join_prompts_only_at_a_terminal_before_it_leaves() {
    let theirs = ticket("acme", "theirs");
    for (line, answer, is_asked, topic) in [
        (format!("id-node join {theirs}"), "n", true, "office"),
        (format!("id-node join {theirs}"), "y", true, "acme"),
        (format!("echo {theirs} | id-node join --file -"), "", true, "office"),
        (format!("echo {theirs} | id-node join --file -"), "y", true, "acme"),
        (format!("id-node join {theirs} --yes"), "n", false, "acme"),
        (format!("id-node join {theirs} </dev/null"), "n", false, "acme"),
        (format!("echo {theirs} | id-node join --file - 2>&1 | cat"), "n", false, "acme"),
        (format!("id-node join {}", ticket("office", "ours")), "n", false, "office"),
    ] {
        let home = tempdir().unwrap();
        let office = Network::derive("office", "ours").unwrap();
        DataDir::open(home.path()).unwrap().save_network(&office).unwrap();
        let screen = at_terminal(home.path(), &line, answer);
        assert_eq!(screen.contains("Leave that network?"), is_asked, "{line}: {screen}");
        assert_eq!(last_network(home.path()).unwrap().unwrap().topic, topic, "{line}: {screen}");
    }
}
