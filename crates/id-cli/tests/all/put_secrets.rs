//! `put` keeps keys and secrets out of the file store of real nodes.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use id_discovery::DataDir;
use id_proto::{Network, Ticket};
use serde_json::json;

use crate::{
    blobs::{document, names, ok, one},
    file_modes::write,
    nodes::Nodes,
    support::{self, Ended, id_cli},
};

/// Creates the folder `work` with the file `notes` and the data directory of a stopped node.
fn work(nodes: &Nodes) -> PathBuf {
    let work = nodes.home.path().join("work");
    let birch = DataDir::open(work.join("birch")).unwrap();
    birch.identity().unwrap();
    birch.make_operator_key().unwrap();
    birch.save_network(&Network::derive("birch", "of-birch").unwrap()).unwrap();
    fs::create_dir_all(work.join("birch/blobs")).unwrap();
    fs::write(work.join("birch/blobs/data"), "data").unwrap();
    fs::write(work.join("notes"), "text").unwrap();
    work
}

/// Runs `put --json` in `work`.
fn put(nodes: &Nodes, args: &str, variables: &[(&str, &str)]) -> Ended {
    let mut command = id_cli(nodes.home.path(), format!("put --json {args}").split(' '));
    command.current_dir(nodes.home.path().join("work")).env("ID_CLI_RELAY", "disabled");
    command.envs(variables.iter().copied());
    support::run(command)
}

fn stored(nodes: &Nodes) -> String {
    names(&document(&ok(nodes.id_cli(&["ls", "--json"])))).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn data_dirs_below_a_folder_are_skipped() {
    let nodes = one().await;
    work(&nodes);
    let ended = put(&nodes, "-r ..", &[]);
    for dir in ["../share/id-node", "../work/birch"] {
        assert!(ended.err.contains(&format!("left out {dir}: a node's data")), "{}", ended.err);
    }
    ok(ended);
    assert_eq!(stored(&nodes), "work/notes");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn named_secrets_fail_unless_included() {
    let nodes = one().await;
    let work = work(&nodes);
    symlink("birch", work.join("dir-link")).unwrap();
    symlink("birch/identity", work.join("key-link")).unwrap();
    for args in
        ["birch", "-r birch", "-r birch/blobs", "-r dir-link", "birch/identity:a", "key-link"]
    {
        let ended = put(&nodes, &format!("{args} notes"), &[]);
        assert_eq!(ended.code, Some(1), "{args}: {}", ended.err);
        assert!(ended.err.contains("data directory") && ended.err.contains("--include-secrets"));
        assert_eq!(document(&ended.out)["complete"], false);
        assert_eq!(stored(&nodes), "notes", "{args}");
    }
    ok(put(&nodes, "-r --include-secrets birch", &[]));
    let identity = fs::read_to_string(work.join("birch/identity")).unwrap();
    assert_eq!(ok(nodes.id_cli(&["cat", "birch/identity"])), identity);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_files_are_skipped_however_they_are_configured() {
    let nodes = one().await;
    let work = work(&nodes);
    let other = Network::derive("other", "of-invitation").unwrap();
    let invitation = Some(other.invitation());
    let invitation = Ticket { network_tag: other.tag(), peers: vec![], invitation }.to_string();
    let files = [
        ("accepted", "of-accepted"),
        ("birch-secret", "of-birch\n"),
        ("by-config", "of-config"),
        ("by-running-node", "of-running-node"),
        ("by-variable", "of-variable"),
        ("credstore-secret", "of-credstore"),
        ("invitation", &format!("bootstrap = [\"{invitation}\"]")),
        ("node.env", "ID_NODE_TOPIC_SECRET=of-env-file"),
        ("node.toml", "topic-secret = \"of-toml\""),
        ("relay-token", "of-relay"),
    ];
    files.iter().for_each(|(name, text)| fs::write(work.join(name), text).unwrap());
    fs::hard_link(work.join("birch/identity"), work.join("hard-link")).unwrap();
    fs::copy(nodes.data_dir.path().join("operator-key"), work.join("copy")).unwrap();
    let config = "topic-secret-file = 'by-config'\naccept-secret-file = 'accepted'";
    fs::write(work.join("harmless.toml"), config).unwrap();
    let file = json!({"value": work.join("by-running-node")});
    nodes
        .data_dir
        .write_settings(&json!({"settings": {"topic-secret-file": file}}).to_string())
        .unwrap();

    let variables = [
        ("ID_NODE_CONFIG", "harmless.toml"),
        ("ID_NODE_TOPIC_SECRET_FILE", "../work/by-variable"),
        ("CREDENTIALS_DIRECTORY", "."),
    ];
    let ended = put(&nodes, "-r .", &variables);
    for name in files.map(|(name, _)| name).into_iter().chain(["hard-link", "copy"]) {
        assert!(ended.err.contains(&format!("left out ./{name}: it contains")), "{}", ended.err);
    }
    assert!(!ended.err.contains("of-"), "a secret is shown: {}", ended.err);
    ok(ended);
    assert_eq!(stored(&nodes), "harmless.toml notes");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_of_the_arguments_is_skipped() {
    let nodes = Nodes::keepers_in(1, &Network::derive("office", "of-office").unwrap()).await;
    nodes.with_operator_key().await;
    fs::write(work(&nodes).join("secret"), "of-office\n").unwrap();
    let ended = put(&nodes, "-r . --topic office --topic-secret-file secret", &[]);
    assert!(ended.err.contains("./secret: it contains a network's secret"), "{}", ended.err);
    assert_eq!(names(&document(&ok(ended))), ["notes"]);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_option_lifts_only_its_own_guard() {
    let nodes = one().await;
    let work = work(&nodes);
    // The modes mislead, as under an unusual umask.
    write(&nodes, "work/.ssh/id_ed25519", "a key", 0o644);
    write(&nodes, "work/notes", "text", 0o600);
    let mut archive = tar::Builder::new(fs::File::create(work.join("node.tar")).unwrap());
    archive.append_dir_all("id-node", work.join("birch")).unwrap();
    archive.finish().unwrap();

    let ended = put(&nodes, "-r .", &[]);
    for text in ["id_ed25519: a private key", "--include-private-keys", "node.tar: it contains"] {
        assert!(ended.err.contains(text), "{}", ended.err);
    }
    assert_eq!(names(&document(&ok(ended))), ["notes"]);
    let named = put(&nodes, ".ssh/id_ed25519", &[]);
    assert_eq!((named.code, &*stored(&nodes)), (Some(1), "notes"), "{}", named.err);

    let with_keys = document(&ok(put(&nodes, "-r --include-private-keys .", &[])));
    assert_eq!(names(&with_keys), [".ssh/id_ed25519", "notes"]);
    let with_secrets = document(&ok(put(&nodes, "-r --include-secrets .", &[])));
    let has = |name| names(&with_secrets).contains(&name);
    assert_eq!(["birch/identity", "node.tar", ".ssh/id_ed25519"].map(has), [true, true, false]);
    nodes.stop().await;
}
