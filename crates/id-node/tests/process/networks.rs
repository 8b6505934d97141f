//! Network selection, and its persistence across restarts.

use std::{fs, path::Path};

use id_node::id_client::id_proto::{Invitation, Network, PeerRef, Ticket};

use crate::lab::{IdNode, PUBLIC, at, ephemeral, id_node, node_json};

const TOPIC: &str = "b\u{fc}ro";
const SECRET: &str = "one\ntwo";

async fn tag(node: IdNode) -> String {
    let shown = node.shown().await;
    shown["network_tag"].as_str().unwrap().to_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Covers every source of the settings, with each variant of encoding and whitespace.
#[tokio::test]
async fn topic_and_secret_are_normalized_from_every_source() {
    let network = Network::derive(TOPIC, SECRET).unwrap().tag().to_string();
    let dir = tempfile::tempdir().unwrap();
    let (file, config) = (dir.path().join("topic-secret"), dir.path().join("node.toml"));
    let utf16: Vec<u8> =
        [0xfeff].into_iter().chain(SECRET.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let texts = [
        "one\ntwo",
        "one\ntwo\n",
        "one\r\ntwo\r\n",
        "one\ntwo \n",
        " one\ntwo",
        "\u{feff}one\ntwo",
    ];
    let saved = texts.iter().map(|text| text.as_bytes().to_vec()).chain([utf16]);
    for saved in saved {
        fs::write(&file, &saved).unwrap();
        let node = || id_node().args(["--ephemeral", "--topic", TOPIC]);
        assert_eq!(
            tag(node().args(["--topic-secret-file", text(&file)])).await,
            network,
            "{saved:?}"
        );
        assert_eq!(tag(node().env("ID_NODE_TOPIC_SECRET_FILE", text(&file))).await, network);
        assert_eq!(tag(node().env("CREDENTIALS_DIRECTORY", text(dir.path()))).await, network);
    }
    for secret in texts {
        let node = || id_node().args(["--ephemeral", "--topic", TOPIC]);
        assert_eq!(tag(node().args(["--topic-secret", secret])).await, network, "{secret:?}");
        assert_eq!(tag(node().env("ID_NODE_TOPIC_SECRET", secret)).await, network, "{secret:?}");
        fs::write(
            &config,
            format!("\u{feff}ephemeral = true\r\ntopic-secret = {}\r\n", serde_json::json!(secret)),
        )
        .unwrap();
        let by_file = id_node().args(["--config", text(&config), "--topic", TOPIC]);
        assert_eq!(tag(by_file).await, network, "{secret:?}");
    }
    for topic in ["bu\u{308}ro", "b\u{fc}ro ", "b\u{fc}ro\r", "\u{feff}b\u{fc}ro\n"] {
        let node = || id_node().args(["--ephemeral", "--topic-secret", SECRET]);
        assert_eq!(tag(node().args(["--topic", topic])).await, network, "{topic:?}");
        assert_eq!(tag(node().env("ID_NODE_TOPIC", topic)).await, network, "{topic:?}");
    }
    for topic in ["\"office\"", "'office'", "off\u{200b}ice"] {
        let ended = ephemeral().env("ID_NODE_TOPIC", topic).run().await;
        ended.assert_code(2).assert_one_line(&["ID_NODE_TOPIC"]);
    }
}

/// Starts and stops a node. Returns its network tag and its `network:` startup line.
async fn joined(dir: &Path, node: IdNode) -> (String, String) {
    let node = node.start().await;
    let joined = (node_json(dir).unwrap().network_tag, node.said("network").to_owned());
    node.terminate().await.assert_code(0);
    joined
}

#[tokio::test]
async fn restart_without_flags_keeps_the_network() {
    let names = Invitation { topic: "office".to_owned(), secret: "s".to_owned() };
    let network_tag = names.network().unwrap().tag();
    let ticket = Ticket { network_tag, peers: Vec::new(), invitation: Some(names) }.to_string();
    let config = tempfile::tempdir().unwrap();
    let config = config.path().join("node.toml");
    fs::write(&config, "topic = \"office\"\ntopic-secret = \"s\"\n").unwrap();
    let (private, public) = ("private", "public");
    for (flags, kind, tag) in [
        (["--bootstrap", &ticket], private, network_tag),
        (["--config", text(&config)], private, network_tag),
        (["--name", "n"], public, Network::public().tag()),
        (
            ["--topic", "open"],
            public,
            Network::derive("open", "id-public-discovery-v1").unwrap().tag(),
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let first = joined(dir.path(), at(dir.path()).args(flags)).await;
        assert_eq!(first.0, tag.to_string(), "{flags:?}");
        assert!(first.1.starts_with(kind), "{first:?}");
        assert_eq!(joined(dir.path(), at(dir.path())).await, first, "{flags:?}");
    }
}

#[tokio::test]
async fn leaving_a_private_network_must_be_explicit() {
    let dir = tempfile::tempdir().unwrap();
    let office = ["--topic", "office", "--topic-secret", "s"];
    let first = joined(dir.path(), at(dir.path()).args(office)).await;
    for (node, says) in [
        (at(dir.path()).args(["--topic", "ofice"]), "anybody could join"),
        (at(dir.path()).args(["--topic-secret", "other"]), "--topic"),
    ] {
        node.run().await.assert_code(2).assert_one_line(&["private network `office`", says]);
    }
    assert_eq!(joined(dir.path(), at(dir.path()).env("ID_NODE_TOPIC_SECRET", "")).await, first);
    let public = at(dir.path()).args(["--topic", "id-peer-discovery-v1"]).start().await;
    assert_eq!(public.said("network"), "public");
    assert!(
        public.log().contains("different network than in the previous run"),
        "{}",
        public.log()
    );
}

#[tokio::test]
async fn only_an_unknown_secret_is_called_another_network() {
    let home = tempfile::tempdir().unwrap();
    let (dir, old) = (home.path().join("data"), home.path().join("old"));
    fs::write(&old, "first").unwrap();
    let office = |secret| at(&dir).args(["--topic", "office", "--topic-secret", secret]);
    joined(&dir, office("first")).await;
    let changed = office("second").args(["--accept-secret-file", text(&old)]);
    for (node, is_other) in [(changed, false), (office("third"), true)] {
        let node = node.start().await;
        assert_eq!(node.log().contains("selects another network"), is_other, "{}", node.log());
        node.terminate().await.assert_code(0);
    }
}

#[tokio::test]
async fn topic_in_the_file_needs_a_secret_unless_it_is_recorded() {
    let home = tempfile::tempdir().unwrap();
    let [config, new, recorded] = ["config", "new", "recorded"].map(|it| home.path().join(it));
    let start = |dir| at(dir).args(["--config", text(&config)]);
    fs::write(&config, "topic = 'office'").unwrap();
    joined(&recorded, at(&recorded)).await;
    for dir in [&new, &recorded] {
        start(dir).run().await.assert_code(2).assert_one_line(&["anybody could join"]);
    }
    let open = joined(&recorded, at(&recorded).args(["--topic", "office"])).await;
    assert_eq!(joined(&recorded, start(&recorded)).await, open);
    fs::write(&config, "topic = 'office'\ntopic-secret = 'id-public-discovery-v1'").unwrap();
    assert_eq!(joined(&new, start(&new)).await, open);
}

#[tokio::test]
async fn configured_node_enters_the_public_network_only_by_name() {
    let home = tempfile::tempdir().unwrap();
    let [edited, untouched] =
        [("edited", "name = 'db'"), ("untouched", "#name = 'db'")].map(|(name, text)| {
            fs::write(home.path().join(name), text).unwrap();
            home.path().join(name)
        });
    let new_dir = || tempfile::tempdir_in(home.path()).unwrap().keep();
    let peer = ephemeral().start().await;
    for (key, value, says) in [
        ("--config", text(&edited), "names no network"),
        ("--bootstrap", "", "--bootstrap is empty"),
        ("--bootstrap", ",", "--bootstrap is empty"),
        ("ID_NODE_BOOTSTRAP", "", "ID_NODE_BOOTSTRAP is empty"),
    ] {
        let set = |node: IdNode| match key.starts_with("--") {
            true => node.args([key, value]),
            false => node.env(key, value),
        };
        let dir = new_dir();
        for node in [at(&dir), ephemeral()] {
            let ended = set(node).run().await;
            ended.assert_code(2).assert_one_line(&[says, "`id-node join`", &PUBLIC.join(" ")]);
        }
        assert!(set(at(&dir)).shown().await["warnings"].to_string().contains(says));
        assert_eq!(joined(&dir, set(at(&dir)).args(PUBLIC)).await.1, "public");
        assert_eq!(joined(&dir, set(at(&dir))).await.1, "public", "it is recorded");
    }
    for flags in [
        ["--config", text(&untouched), "--name", "attic"],
        ["--config", text(&edited), "--bootstrap", peer.ticket()],
    ] {
        let dir = new_dir();
        assert_eq!(joined(&dir, at(&dir).args(flags)).await.1, "public", "{flags:?}");
    }
}

#[tokio::test]
async fn bootstrap_peer_of_another_network_is_logged() {
    let first = ephemeral().args(["--topic", "office", "--topic-secret", "s"]).start().await;
    let addr = first.addr();
    let peer = format!("{}@{}", addr.id, addr.ip_addrs().next().unwrap());
    for network in
        [["--topic", "office", "--topic-secret", "t"], ["--topic", "ofice", "--name", "n"]]
    {
        let second = ephemeral().args(network).args(["--bootstrap", &peer]).start().await;
        second.logged("a bootstrap peer answers from another network").await;
        assert!(second.log().contains(&addr.id.to_string()), "{}", second.log());
    }
}

#[tokio::test]
async fn misnamed_credential_and_empty_secret_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("topic-secret.txt"), "s").unwrap();
    let office = || ephemeral().args(["--topic", "office"]);
    let ended = office().env("CREDENTIALS_DIRECTORY", text(dir.path())).run().await;
    ended.assert_code(2).assert_one_line(&["`topic-secret.txt`", "`topic-secret`"]);
    let ended = office().env("ID_NODE_TOPIC_SECRET", "").run().await;
    ended.assert_code(2).assert_one_line(&["ID_NODE_TOPIC_SECRET is empty", "anybody could join"]);
}

#[tokio::test]
async fn empty_variables_are_unset_and_layers_merge() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("node.toml");
    let denied = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
    let file = format!(
        "ephemeral = true\ndeny = [\"{denied}\"]\ndht-bootstrap = \"127.0.0.1:1\"\nrelay = \"disabled\"\n"
    );
    fs::write(&config, file).unwrap();
    let node = || id_node().args(["--config", text(&config)]);
    let expected = node().shown().await["settings"].clone();
    let names = [
        "DENY",
        "TOPIC",
        "BIND",
        "RELAY",
        "NO_DHT",
        "LOG_LEVEL",
        "DATA_DIR",
        "NAME",
        "HTTP",
        "ALLOW",
    ];
    let empty = names.iter().fold(node(), |node, name| node.env(&format!("ID_NODE_{name}"), ""));
    assert_eq!(empty.env("RUST_LOG", "").shown().await["settings"], expected);
    let off = node().env("ID_NODE_NO_DHT", "false").env("ID_NODE_NO_RELAY", "false").shown().await;
    for key in ["dht-bootstrap", "relay", "deny"] {
        assert_eq!(off["settings"][key], expected[key], "{key}");
    }
}

/// Environment files saved on Windows end their lines with CR.
#[cfg(unix)]
#[tokio::test]
async fn line_end_in_a_variable_is_stripped() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let node = |data_dir: &Path| {
        let data_dir = format!("{}\r", text(data_dir));
        let node = id_node().env("ID_NODE_DATA_DIR", &data_dir).env("ID_NODE_TOPIC", "office\r");
        node.env("ID_NODE_ANNOUNCE_INTERVAL", "60\r").env("ID_NODE_NO_DHT", "true\r")
    };
    let shown = node(&data_dir).shown().await["settings"].clone();
    assert_eq!(shown["data-dir"]["value"], text(&data_dir));
    assert_eq!(shown["data-dir"]["variable"], "ID_NODE_DATA_DIR");
    assert_eq!(shown["announce-interval"]["value"], 60);
    // An existing directory with the CR in its name stays in use.
    let old = dir.path().join("old\r");
    fs::create_dir(&old).unwrap();
    fs::write(old.join("identity"), "").unwrap();
    let shown = node(&dir.path().join("old")).shown().await["settings"].clone();
    assert_eq!(shown["data-dir"]["value"], text(&old));
}

#[tokio::test]
async fn errors_name_the_source_of_a_setting() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("node.toml");
    fs::write(&config, "\ndeny = [\"abc\"]\n").unwrap();
    let ended = ephemeral().args(["--config", text(&config)]).run().await;
    ended.assert_code(2).assert_one_line(&["node.toml, line 2", "\"abc\""]);
    let secret = dir.path().join("secret");
    fs::write(&secret, "\n").unwrap();
    for (wrong, says) in [
        (format!("topic-secret-file = {:?}", text(&secret)), "line 2"),
        ("name = \"n\"\n[tag]\nrole = \"db\"\ntopic-secret = \"hunter2\"".to_owned(), "line 5"),
        ("[tag]\nrole = \"db\"\nport = [5432]".to_owned(), "line 4: tag.port"),
    ] {
        fs::write(&config, format!("topic = \"office\"\n{wrong}\n")).unwrap();
        let ended = ephemeral().args(["--config", text(&config)]).run().await;
        assert!(!ended.assert_code(2).stderr.contains("hunter2"));
        ended.assert_one_line(&[says]);
    }
    fs::write(&config, "\ndeny = [\"abc\"]\n").unwrap();
    let ended = id_node().env("ID_NODE_DATA_DIR", "~/id").run().await;
    ended.assert_code(2).assert_one_line(&["ID_NODE_DATA_DIR", "`~/id`", "absolute path"]);
    let cyrillic = "# \u{436}\u{443}\u{436}\n";
    for (n_lines, says) in [(3000, "line 3001"), (15_000, "more than 131072 bytes")] {
        fs::write(&config, cyrillic.repeat(n_lines) + "deny = [\"abc\"]\n").unwrap();
        let ended = ephemeral().args(["--config", text(&config)]).run().await;
        ended.assert_code(2).assert_one_line(&[says]);
    }
}

#[tokio::test]
async fn config_show_reports_the_running_node() {
    let dir = tempfile::tempdir().unwrap();
    let node =
        at(dir.path()).args(["--name", "cellar", "--topic", "office", "--topic-secret", "s"]);
    let node = node.start().await;
    let shown = id_node().args(["--data-dir", text(dir.path())]).shown().await;
    assert_eq!(shown["settings"]["name"]["value"], "cellar");
    assert_eq!(shown["settings"]["relay"]["value"], "disabled");
    assert_eq!(shown["network_tag"], node_json(dir.path()).unwrap().network_tag);
    node.terminate().await.assert_code(0);
    let shown = id_node().args(["--data-dir", text(dir.path())]).shown().await;
    assert_ne!(shown["settings"]["name"]["value"], "cellar", "it is called as the machine");
    assert_eq!(shown["is_private"], true, "where it was last");
    let unnamed = id_node().args(["--data-dir", text(dir.path()), "--name", ""]).shown().await;
    assert_eq!(unnamed["settings"]["name"]["value"], serde_json::Value::Null);
    // An invitation is never printed.
    let PeerRef::Ticket(ticket) = Ticket {
        network_tag: Network::public().tag(),
        peers: Vec::new(),
        invitation: Some(Invitation { topic: "t".to_owned(), secret: "s".to_owned() }),
    }
    .to_string()
    .parse()
    .unwrap() else {
        panic!()
    };
    for node in [
        ephemeral().args(["--bootstrap", &format!("x{ticket}")]),
        ephemeral().arg(&format!("\"{ticket}\"")),
    ] {
        let ended = node.run().await;
        assert!(!ended.assert_code(2).stderr.contains(&ticket.to_string()[8..]), "{ended}");
    }
}

#[tokio::test]
async fn skipped_credential_is_refused_unless_open_on_purpose() {
    let [dir, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let service = || ephemeral().env("CREDENTIALS_DIRECTORY", text(dir.path()));
    let office = || service().args(["--topic", "office"]);
    office().run().await.assert_code(2).assert_one_line(&["no `topic-secret` credential"]);

    at(home.path()).args(["--topic", "office"]).start().await.terminate().await.assert_code(0);
    let open = tag(ephemeral().args(["--topic", "office"])).await;
    assert_eq!(tag(at(home.path()).env("CREDENTIALS_DIRECTORY", text(dir.path()))).await, open);
    assert_eq!(tag(office().args(["--topic-secret", "id-public-discovery-v1"])).await, open);
    assert_eq!(service().start().await.said("network"), "public");
    fs::write(dir.path().join("credstore-secret"), "-").unwrap();
    assert_eq!(tag(office()).await, open);
    fs::write(dir.path().join("credstore-secret"), "s\n").unwrap();
    assert_eq!(tag(office()).await, tag(office().args(["--topic-secret", "s"])).await);
}

#[tokio::test]
async fn failed_join_keeps_the_node_out_of_open_networks() {
    let home = tempfile::tempdir().unwrap();
    let node = || at(home.path());
    node().args(["join", "--file", "missing", "--no-start"]).run().await.assert_code(2);
    for flags in [&[][..], &["--topic", "office"]] {
        let ended = flags.iter().fold(node(), |node, flag| node.arg(flag)).run().await;
        ended.assert_code(2).assert_one_line(&["`id-node join`", "enrolling"]);
    }
    node().args(["init", "office", "--no-start"]).run().await.assert_code(0);
    assert!(node().start().await.said("network").starts_with("private"));
    assert!(!home.path().join("enrolling").exists());
}

#[tokio::test]
async fn refused_enrolment_does_not_block_a_public_node() {
    let [used, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let running = at(used.path()).start().await;
    at(used.path()).args(["init", "office"]).run().await.assert_code(1);
    let ticket = running.said("ticket").to_string();
    at(new.path())
        .args(["join", &ticket])
        .run()
        .await
        .assert_code(2)
        .assert_one_line(&["--bootstrap"]);
    assert_eq!(
        at(new.path()).args(["--bootstrap", &ticket]).start().await.said("network"),
        "public"
    );
    running.terminate().await.assert_code(0);
    at(used.path()).args(["join", "nonsense"]).run().await.assert_code(2);
    assert_eq!(at(used.path()).arg("serve").start().await.said("network"), "public");
}

#[tokio::test]
async fn variables_select_one_data_dir_for_both_programs() {
    const ALL: &str = "ID_DATA_DIR";
    const NODE: &str = "ID_NODE_DATA_DIR";
    const CLI: &str = "ID_CLI_DATA_DIR";
    for (set, chosen, warns) in [
        (&[ALL][..], ALL, false),
        (&[NODE], NODE, false),
        (&[CLI], CLI, false),
        (&[ALL, NODE, CLI], ALL, false),
        (&[NODE, CLI], NODE, true),
        (&["STATE_DIRECTORY", CLI], "STATE_DIRECTORY", true),
    ] {
        let home = tempfile::tempdir().unwrap();
        let node = set.iter().fold(id_node(), |node, it| node.env(it, text(&home.path().join(it))));
        let ended = node.args(["config", "set", "name=work"]).run().await;
        assert_eq!(ended.assert_code(0).stderr.contains("but id-cli uses"), warns, "{set:?}");
        for variable in set {
            let is_changed = home.path().join(variable).join("saved.toml").exists();
            assert_eq!(is_changed, *variable == chosen, "{variable} of {set:?}");
        }
    }
}
