//! `id-cli secret` with real nodes on loopback.

use std::{path::Path, sync::Arc};

use id_discovery::{
    AccessList, DataDir, SecretSettings,
    daemon::{
        data_dir::RuntimeFile,
        endpoint::{self, EndpointOptions},
    },
};
use id_node::{DaemonOptions, Node, NodeConfig};
use id_proto::{Network, iroh_base::PublicKey};
use tokio::time::timeout;

use crate::{
    nodes::LIMIT,
    support::{Ended, id_cli, run},
};

/// Starts a member that trusts `operator`, as an invited node does.
async fn member(dir: Arc<DataDir>, operator: PublicKey, through: Option<&Node>) -> Node {
    let network = Network::derive("office", "old").unwrap();
    let own = dir.make_operator_key().unwrap().public();
    let access = AccessList { own: [own].into(), operators: [own].into(), ..AccessList::default() };
    let secrets =
        SecretSettings { operators: [operator].into(), ..SecretSettings::of(network.clone()) };
    let endpoint = endpoint::bind(EndpointOptions {
        secret_key: Some(dir.identity().unwrap()),
        bind: Some(([127, 0, 0, 1], 0).into()),
        ..EndpointOptions::default()
    });
    let mut config = NodeConfig {
        bootstrap: through.map(|node| node.endpoint().addr()).into_iter().collect(),
        data_dir: Some(dir.clone()),
        ..NodeConfig::new(network.clone())
    };
    config.membership.access = access;
    dir.save_network(&network).unwrap();
    let options = DaemonOptions { secrets: Some(secrets), ..Default::default() };
    Node::spawn_daemon(endpoint.await.unwrap(), config, options).await.unwrap().0
}

/// Writes the runtime file, as `id-node` does.
pub(crate) fn note(node: &Node, dir: &DataDir) {
    let runtime = RuntimeFile {
        node_id: node.id(),
        addrs: node.endpoint().bound_sockets(),
        pid: std::process::id(),
        topic: node.discovery().network().topic().to_owned(),
        network_tag: node.discovery().networks()[0].tag().to_string(),
        http: None,
        host: None,
    };
    dir.write_runtime_file(&runtime).unwrap();
}

fn ask(home: &Path, args: &[&str]) -> Ended {
    let mut command = id_cli(home, args);
    command.env("ID_CLI_RELAY", "disabled");
    run(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn invited_node_is_healthy_after_rotation() {
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let dirs = [0, 1]
        .map(|at: usize| Arc::new(DataDir::open(homes[at].path().join("share/id-node")).unwrap()));
    let operator = dirs[0].make_operator_key().unwrap().public();
    let first = Arc::new(member(dirs[0].clone(), operator, None).await);
    note(&first, &dirs[0]);
    let (follower, dir) = (first.clone(), dirs[0].clone());
    let mut changes = first.discovery().watch_networks();
    let following = tokio::spawn(async move {
        while changes.next().await.is_some() {
            note(&follower, &dir);
        }
    });
    let invited = member(dirs[1].clone(), operator, Some(&first)).await;
    let joined = invited.discovery().joined(LIMIT);
    joined.await.expect("they never came to know each other");
    let old_ticket = first.ticket().to_string();

    let same = homes[0].path().join("same");
    std::fs::write(&same, "old").unwrap();
    let same = ["secret", "add", "--new-secret-file", same.to_str().unwrap()];
    assert_eq!(ask(homes[0].path(), &same).code, Some(2), "it is used already");
    for step in [&["add"][..], &["use"], &["use"], &["remove", "--yes"]] {
        let ended = ask(homes[0].path(), &[&["secret"], step].concat());
        assert_eq!(ended.code, Some(0), "{step:?}: {}{}", ended.out, ended.err);
    }
    let mut changes = invited.discovery().watch_networks();
    let alone = async {
        while invited
            .discovery()
            .networks()
            .iter()
            .any(|it| it.tag() != first.discovery().networks()[0].tag())
        {
            changes.next().await.unwrap();
        }
    };
    timeout(LIMIT, alone).await.expect("the invited node never left the old network");

    note(&invited, &dirs[1]);
    let settings = serde_json::json!({"settings": {
        "bootstrap": {"value": old_ticket}, "no-mdns": {"value": true}, "relay": {"value": "disabled"},
    }});
    dirs[1].write_settings(&settings.to_string()).unwrap();
    let doctor = ask(homes[1].path(), &["doctor"]);
    assert_eq!(doctor.code, Some(0), "{}{}", doctor.out, doctor.err);
    assert!(doctor.out.contains("1 peer is known"), "{}", doctor.out);
    invited.shutdown().await;
    following.abort();
    let _ = following.await;
    Arc::into_inner(first).expect("nobody else has it").shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_confirmed_only_once_every_member_has_saved_it() {
    let homes = [0; 4].map(|_| tempfile::tempdir().unwrap());
    let paths = homes.each_ref().map(|home| home.path().join("share/id-node"));
    let dirs = paths.each_ref().map(|path| Arc::new(DataDir::open(path).unwrap()));
    let operator = dirs[0].make_operator_key().unwrap().public();
    let mut nodes = vec![member(dirs[0].clone(), operator, None).await];
    for dir in &dirs[1..] {
        nodes.push(member(dir.clone(), operator, nodes.last()).await);
    }
    note(&nodes[0], &dirs[0]);
    let mut views = nodes[0].discovery().watch();
    let known = views.wait_for(|view| view.entries.len() == 3);
    drop(timeout(LIMIT, known).await.expect("they never came to know each other").unwrap());
    let expect = |line: &str, code, said: &str| {
        let ended = ask(homes[0].path(), &line.split(' ').collect::<Vec<_>>());
        let all = ended.out + &ended.err;
        assert!(ended.code == Some(code) && all.contains(said), "{line}: {:?} {all}", ended.code);
    };
    expect("secret status", 0, "used      4 of 4");
    expect("members adopt --yes", 0, "4 members");
    let revoke = |at: usize| format!("revoke {} --yes", nodes[at].id());
    expect(&revoke(3), 0, "all 3 live nodes have the new secret");
    for path in &paths[1..3] {
        let saved = |path| id_discovery::daemon::data_dir::keyring(path).unwrap();
        assert_eq!(saved(path), saved(&paths[0]));
    }
    expect("members", 0, "");

    // No file can replace a directory.
    let obstacle = paths[1].join("keyring");
    std::fs::remove_file(&obstacle).unwrap();
    std::fs::create_dir_all(obstacle.join("full")).unwrap();
    expect(&(revoke(2) + " --timeout 3"), 3, "it has not saved it");
    expect("secret status", 3, "used      1 of 2");
    expect("members", 3, "not known to have the new secret on disk");
    std::fs::remove_dir_all(&obstacle).unwrap();
    expect(&revoke(2), 0, "all 2 live nodes have the new secret");
    expect("secret status", 0, "used      2 of 2");
    for node in nodes {
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_operator_cannot_rotate_or_revoke() {
    let homes = [0; 3].map(|_| tempfile::tempdir().unwrap());
    let dirs = homes
        .each_ref()
        .map(|home| Arc::new(DataDir::open(home.path().join("share/id-node")).unwrap()));
    let operator = dirs[0].make_operator_key().unwrap().public();
    let first = member(dirs[0].clone(), operator, None).await;
    let second = member(dirs[1].clone(), operator, Some(&first)).await;
    let third = member(dirs[2].clone(), operator, Some(&first)).await;
    note(&second, &dirs[1]);
    for other in [&first, &third] {
        let mut views = second.discovery().watch();
        let known = views.wait_for(|view| view.entries.iter().any(|it| it.node_id() == other.id()));
        timeout(LIMIT, known).await.expect("they never came to know each other").unwrap();
    }
    let ended = ask(homes[1].path(), &["secret", "exclude", &third.id().to_string(), "--yes"]);
    assert_eq!(ended.code, Some(1), "{}{}", ended.out, ended.err);
    assert!(
        ended.err.contains("no other node trusts this machine's operator-key"),
        "{}",
        ended.err
    );
    assert!(ended.err.contains("--secret-operator"), "{}", ended.err);
    assert_eq!(second.discovery().networks().len(), 1);

    note(&first, &dirs[0]);
    assert_eq!(ask(homes[0].path(), &["secret", "add"]).code, Some(0));
    for step in [&["secret", "use"][..], &["secret", "remove", "--yes"]] {
        let ended = ask(homes[1].path(), step);
        assert!(ended.err.contains("no other node trusts"), "{step:?}: {}", ended.err);
    }
    let [stolen, kept, forgotten] = [&third, &first, &second].map(|node| node.id().to_string());
    let ended = ask(homes[0].path(), &["secret", "exclude", &stolen, "--keep", &kept]);
    let left = format!("left behind in the old network: {}", &forgotten[..10]);
    assert!(ended.err.contains(&left), "{}", ended.err);

    for node in [first, second, third] {
        node.shutdown().await;
    }
}
