//! Commands on a machine whose node is not running, or is in no network, and their advice.

use std::{fs, path::Path};

use id_discovery::daemon::data_dir::{SavedSettingsFile, begin_enrolment};
use id_proto::Network;
use serde_json::Value;

use crate::{
    nodes::Nodes,
    support::{Ended, id_cli, run},
};

fn on(dir: &Path, args: &[&str]) -> Ended {
    let mut command = id_cli(dir, args);
    command.env("ID_CLI_DATA_DIR", dir).env("ID_CLI_RELAY", "disabled");
    run(command)
}

#[test]
fn programs_advise_each_others_commands() {
    let home = tempfile::tempdir().unwrap();
    for name in ["init", "join", "leave", "config"] {
        let ended = on(home.path(), &[name]);
        assert_eq!(ended.code, Some(2));
        assert!(ended.err.contains(&format!("run `id-node {name}`")), "{}", ended.err);
    }
    for name in id_settings::CLI_COMMANDS {
        assert_eq!(on(home.path(), &[name, "--help"]).code, Some(0), "{name}");
    }
}

#[test]
fn invite_before_init_advises_init() {
    let home = tempfile::tempdir().unwrap();
    let ended = on(home.path(), &["invite"]);
    assert!(ended.err.contains("`id-node init NAME`"), "{}", ended.err);
    assert!(!ended.err.contains("start `id-node`"), "{}", ended.err);
}

#[test]
fn failed_join_keeps_commands_out_of_the_public_network() {
    let home = tempfile::tempdir().unwrap();
    begin_enrolment(home.path()).unwrap();
    // With --rpc, a regression cannot make the test listen there.
    let ended = on(home.path(), &["peers", "--rpc"]);
    assert!(ended.code != Some(0) && ended.err.contains("failed to join"), "{}", ended.err);
}

#[test]
fn doctor_runs_after_a_failed_join_with_the_saved_settings() {
    let home = tempfile::tempdir().unwrap();
    begin_enrolment(home.path()).unwrap();
    let saved = "bind = '127.0.0.1:0'\nrelay = 'http://127.0.0.1:9'";
    fs::write(SavedSettingsFile::path(home.path()), saved).unwrap();
    let ended = on(home.path(), &["doctor", "--json"]);
    assert_eq!(ended.code, Some(3), "{}", ended.err);
    let document: Value = serde_json::from_str(&ended.out).unwrap();
    assert_eq!(document["fault"], "instance");
    for expected in ["failed to join", "the relay http://127.0.0.1:9"] {
        assert!(ended.out.contains(expected), "{expected}: {}", ended.out);
    }
}

#[test]
fn data_dir_without_a_node_is_an_error() {
    let home = tempfile::tempdir().unwrap();
    for dir in [home.path().to_owned(), home.path().join("mistyped")] {
        // With --rpc, a regression cannot make the test listen in the public network.
        let ended = on(&dir, &["peers", "--rpc", "--json"]);
        assert_eq!((ended.code, &*ended.out), (Some(5), ""));
        assert!(ended.err.contains("has no node's data"), "{}", ended.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn local_pins_a_command_to_the_running_node() {
    let nodes = Nodes::start(1, &Network::public()).await;
    let node = format!("{}@{}", nodes.nodes[0].id(), nodes.nodes[0].endpoint().bound_sockets()[0]);
    assert_eq!(nodes.id_cli(&["--local", "peers"]).code, Some(0));
    assert_eq!(nodes.id_cli(&["peers", &node, "--local", "--topic", "other"]).code, Some(2));

    let other_user = tempfile::tempdir().unwrap();
    let code = |flags: &[&str], variable: &str| {
        let mut command =
            id_cli(other_user.path(), [&["peers", &node, "--no-relay"], flags].concat());
        command.env("ID_CLI_LOCAL", variable);
        run(command).code
    };
    assert_eq!(code(&[], "false"), Some(0));
    assert_eq!([code(&["--local"], ""), code(&[], "1"), code(&[], "true")], [Some(5); 3]);
    nodes.stop().await;
}
