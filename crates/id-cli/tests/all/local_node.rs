//! Commands on a machine whose node is not running, or is in no network, and their advice.

use std::{fs, path::Path};

use id_node::data_dir::{SavedSettingsFile, begin_enrolment};
use serde_json::Value;

use crate::support::{Ended, id_cli, run};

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
    for name in id_node::settings::CLI_COMMANDS {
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
