//! `id-cli doctor` with real nodes on loopback. The lab covers broken networks.

use std::{fs, net::UdpSocket, path::Path};

use id_proto::Network;
use serde_json::Value;

use crate::nodes::Nodes;
use crate::support::{Ended, id_cli, run};

/// Flags that keep all traffic on this machine.
const QUIET: [&str; 6] =
    ["doctor", "--json", "--no-dht", "--no-relay", "--no-mdns", "--bind=127.0.0.1:0"];

fn schema() -> Value {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/doctor.schema.json");
    serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

/// The document, checked against its schema.
fn document(ended: &Ended) -> Value {
    let document = serde_json::from_str(&ended.out);
    let document: Value = document.unwrap_or_else(|error| panic!("{error}: {}", ended.err));
    let validator = jsonschema::draft202012::new(&schema()).unwrap();
    let wrong: Vec<_> = validator.iter_errors(&document).map(|it| it.to_string()).collect();
    assert_eq!(wrong, [""; 0]);
    document
}

fn verdict<'a>(document: &'a Value, step: &str) -> &'a str {
    let steps = document["steps"].as_array().unwrap();
    let step = steps.iter().find(|it| it["step"] == step).unwrap();
    step["verdict"].as_str().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn healthy_node_has_no_fault() {
    let nodes = Nodes::start(3, &Network::public()).await;
    let ended = nodes.id_cli(&QUIET);
    let document = document(&ended);
    assert_eq!((ended.code, &document["fault"]), (Some(0), &Value::Null), "{}", ended.out);
    assert!(document["cause"].as_str().unwrap().contains("2 peers are known"));
    for step in
        ["data_dir", "instance", "rpc", "peers", "clock", "versions", "membership", "gossip"]
    {
        assert_eq!(verdict(&document, step), "ok", "{step}: {}", ended.out);
    }
    for step in ["ip", "dns", "dht", "mdns", "relay"] {
        assert_eq!(verdict(&document, step), "skipped", "{step}: {}", ended.out);
    }
    let text = nodes.id_cli(&[&QUIET[..1], &QUIET[2..]].concat());
    assert_eq!(text.code, Some(0));
    assert!(text.out.ends_with("No fault was found: 2 peers are known.\n"), "{}", text.out);
    assert_eq!(text.err, "", "progress is for terminals only");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_data_dir_variable_applies() {
    let network = Network::derive("office", "blue").unwrap();
    let nodes = Nodes::start(2, &network).await;
    nodes.data_dir.save_network(&network).unwrap();
    let settings = r#"{"settings": {"no-mdns": {"value": true}, "relay": {"value": "disabled"}}}"#;
    nodes.data_dir.write_settings(settings).unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let mut doctor = id_cli(elsewhere.path(), ["doctor", "--json"]);
    doctor.env("ID_CLI_DATA_DIR", nodes.home.path().join("share/id-node"));
    let document = document(&run(doctor));
    assert_eq!(verdict(&document, "instance"), "ok", "{document}");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn network_mismatch_with_running_node_is_a_fault() {
    let nodes = Nodes::start(1, &Network::public()).await;
    let ended = nodes.id_cli(&[&QUIET[..], &["--topic", "another"]].concat());
    assert_eq!((ended.code, &document(&ended)["fault"]), (Some(3), &"instance".into()));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_peer_differs_from_dead_peer() {
    let nodes = Nodes::start(1, &Network::derive("office", "blue").unwrap()).await;
    let addr = nodes.nodes[0].endpoint().bound_sockets()[0];
    let reference = format!("{}@{addr}", nodes.nodes[0].id());
    let home = tempfile::tempdir().unwrap();
    let ask =
        |args: &[&str]| run(id_cli(home.path(), [&QUIET[..], &["--ephemeral"], args].concat()));
    let red = ask(&["--topic", "office", "--topic-secret", "crimson", &reference]);
    assert_eq!((red.code, &document(&red)["fault"]), (Some(3), &"membership".into()));
    assert!(!red.out.contains("crimson") && !red.err.contains("crimson"), "{}{}", red.out, red.err);
    let blue = ask(&["--topic", "office", "--topic-secret", "blue", &reference]);
    assert_eq!((blue.code, &document(&blue)["fault"]), (Some(0), &Value::Null), "{}", blue.out);
    nodes.stop().await;
    let gone = ask(&["--topic", "office", "--topic-secret", "blue", &reference]);
    assert_eq!((gone.code, &document(&gone)["fault"]), (Some(3), &"peers".into()), "{}", gone.out);
}

#[cfg(unix)]
#[test]
fn loose_key_is_reported_but_not_printed() {
    use std::os::unix::fs::PermissionsExt;
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("identity");
    fs::write(&key, "5e".repeat(32)).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let dir = home.path().to_str().unwrap();
    let ended =
        run(id_cli(home.path(), [&QUIET[..], &["--data-dir", dir, "--no-gossip"]].concat()));
    assert_eq!((ended.code, &document(&ended)["fault"]), (Some(3), &"key".into()), "{}", ended.err);
    assert!(!ended.out.contains("5e5e5e"), "{}", ended.out);
}

#[test]
fn invalid_settings_are_usage_errors() {
    let home = tempfile::tempdir().unwrap();
    let config = home.path().join("node.toml");
    fs::write(&config, "nmae = \"n\"\n").unwrap();
    let config = config.to_str().unwrap();
    let ended = run(id_cli(home.path(), [&QUIET[..], &["--config", config]].concat()));
    assert_eq!(ended.code, Some(2));
    assert!(ended.err.contains("nmae"), "{}", ended.err);
    assert_eq!(ended.out, "");
}

#[test]
fn silent_host_is_diagnosed_with_all_steps() {
    let (home, silent) = (tempfile::tempdir().unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
    let host = silent.local_addr().unwrap().to_string();
    let ended = run(id_cli(home.path(), [&QUIET[..], &[&host]].concat()));
    let document = document(&ended);
    assert_eq!((ended.code, verdict(&document, "peers")), (Some(3), "fault"), "{document}");
    assert!(document["cause"].as_str().unwrap().contains(&host), "{document}");
}
