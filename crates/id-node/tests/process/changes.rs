//! Changes of the settings that must not be silent. `histories.rs` has the general rules.

use std::{fs, net::TcpListener};

use serde_json::{Value, json};

use crate::{
    lab::{at, id_node, read},
    saved::{FILE, config, founded, plain, value, with},
};

const FIRST: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
const SECOND: &str = "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c";

#[tokio::test]
async fn repeated_command_keeps_later_changes() {
    let flags = "--tag role=db --service ssh=22";
    let home = founded(flags).await;
    let dir = home.path();
    config(dir, "set tag.zone=eu service ssh=22,allow=laptop").await.assert_code(0);
    let before = read(dir, FILE);
    let node = with(at(dir), &format!("init office {flags}")).start().await;
    assert_eq!(value(dir, "service").await, "ssh=22,allow=laptop");
    node.terminate().await.assert_says(&["--service: the saved setting differs", "allow=laptop"]);
    assert_eq!(read(dir, FILE), before);

    let ended = with(at(dir), "init office --no-start --tag role=db").run().await;
    ended.assert_says(&["service: removed ssh=22,allow=laptop"]);
    assert_eq!(value(dir, "tag").await, json!(["role=db", "zone=eu"]));
}

#[tokio::test]
async fn member_joins_without_an_invitation() {
    let home = founded("--tag role=db").await;
    let dir = home.path();
    let emptied = with(at(dir), "join --tag role=web").env("ID_NODE_INVITATION", "");
    emptied.start().await.terminate().await.assert_says(&["replaced role=db by role=web"]);
    let ended = with(plain(dir), "join --no-start --file deleted").run().await;
    ended.assert_says(&["needs no invitation", "still saved: --tag"]);
    assert_eq!(value(dir, "tag").await, json!(["role=web"]));
}

#[tokio::test]
async fn lists_name_the_entries_that_they_lose() {
    let home = founded("--service postgres=5432").await;
    let dir = home.path();
    config(dir, &format!("set deny={FIRST}")).await.assert_code(0);
    config(dir, &format!("set deny={SECOND}")).await.assert_says(&[&format!("removed {FIRST}")]);
    config(dir, &format!("set deny={FIRST} deny={SECOND}")).await.assert_code(2);
    config(dir, &format!("set deny+={FIRST}")).await.assert_code(0);
    config(dir, &format!("unset deny {SECOND}")).await.assert_code(0);
    assert_eq!(value(dir, "deny").await, FIRST);

    let both_sides = format!("--deny {FIRST} config show --deny {SECOND}");
    with(plain(dir), &both_sides).run().await.assert_code(2);
    let _node = plain(dir).start().await;
    let ended = config(dir, "unset service postgresql").await;
    ended.assert_says(&["postgresql is not saved; saved: postgres=5432"]);
    assert!(!ended.stderr.contains("applied"), "{ended}");
}

#[tokio::test]
async fn start_names_hidden_values() {
    let home = founded("--tag role=db --service ssh=22").await;
    let (dir, file) = (home.path(), home.path().join("node.toml"));
    fs::write(&file, "service = 'web=80'").unwrap();
    let node = with(plain(dir), "--tag zone=us,zone=eu").args(["--config", file.to_str().unwrap()]);
    let node = node.start().await;
    let shown = plain(dir).shown().await["warnings"].to_string();
    for hidden in ["--tag hides role=db of tag (", "line 1) hides ssh=22", "hides zone=us"] {
        node.logged(hidden).await;
        assert!(shown.contains(hidden), "{hidden}: {shown}");
    }
}

#[tokio::test]
async fn unusable_address_is_traced_to_its_line() {
    let (home, taken) = (founded("--tag role=db").await, TcpListener::bind("127.0.0.1:0").unwrap());
    let (dir, taken) = (home.path(), taken.local_addr().unwrap().to_string());
    for (key, addr, cause) in
        [("http", &*taken, "in use"), ("bind", "192.0.2.1:1", "no such address")]
    {
        config(dir, &format!("set {key}={addr}")).await.assert_says(&["will fail to start", cause]);
        let ended = plain(dir).run().await;
        ended.assert_code(1).assert_one_line(&[cause, &format!("set {key} ("), "saved.toml, line"]);
        config(dir, &format!("set {key}=127.0.0.1:0")).await.assert_code(0);
    }
}

#[tokio::test]
async fn show_reports_a_broken_file_beside_a_running_node() {
    let home = founded("--tag role=db").await;
    let (dir, valid) = (home.path(), read(home.path(), FILE));
    let _node = plain(dir).start().await;
    assert_eq!(plain(dir).shown().await["warnings"], json!([]));
    for mistake in ["deny = [\n", "deny = 'abc'\n"] {
        fs::write(dir.join(FILE), format!("{valid}{mistake}")).unwrap();
        let ended = config(dir, "show").await;
        assert!(ended.assert_code(2).stderr.contains("saved.toml"), "{ended}");
        assert!(ended.stdout.contains("role=db"), "{ended}");
    }
    fs::write(dir.join(FILE), format!("{valid}remember-gone = '1d'\n")).unwrap();
    let warnings = plain(dir).shown().await["warnings"].to_string();
    assert!(warnings.contains("reload it"), "{warnings}");
}

#[tokio::test]
async fn show_has_the_members_name_and_hubs() {
    let home = tempfile::tempdir().unwrap();
    let init = "init office --no-start --name cellar --bind 127.0.0.1:0";
    with(plain(home.path()), init).run().await.assert_code(0);
    let shown = config(home.path(), "show").await.stdout;
    assert!(shown.contains("name = \"cellar\"") && shown.contains("uses the hubs"), "{shown}");
    assert!(!shown.contains("\"disabled\""), "{shown}");
}

#[tokio::test]
async fn previous_settings_serve_a_network_with_another_name() {
    let home = founded("--service ssh=22,allow=laptop").await;
    let (dir, previous) = (home.path(), home.path().join("saved.previous.toml"));
    let with_previous = || plain(dir).args(["--config", previous.to_str().unwrap()]);
    plain(dir).arg("leave").run().await.assert_says(&["removed ssh=22,allow=laptop"]);
    with(at(dir), "init home --no-start").run().await.assert_code(0);
    assert_eq!(value(dir, "service").await, Value::Null);
    let shown = with_previous().shown().await["settings"].clone();
    assert_eq!(
        [&shown["topic"]["value"], &shown["service"]["value"]],
        ["home", "ssh=22,allow=laptop"]
    );

    with(with_previous(), "join --no-start").run().await.assert_says(&["--service in"]);
    assert_eq!(value(dir, "service").await, "ssh=22,allow=laptop");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs root"]
async fn root_reads_no_file_for_the_directorys_owner() {
    use std::os::unix::fs::{PermissionsExt, chown};

    let home = tempfile::tempdir().unwrap();
    let (dir, secret) = (home.path().join("data"), home.path().join("secret"));
    fs::create_dir(&dir).unwrap();
    chown(&dir, Some(1500), Some(1501)).unwrap();
    fs::write(&secret, "hunter2").unwrap();
    for (path, mode) in [(home.path(), 0o755), (&dir, 0o700), (&secret, 0o640)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let node = at(&dir).start().await;
    fs::write(dir.join(FILE), format!("deny-file = {secret:?}")).unwrap();
    node.signal("HUP");
    node.logged("may not read it").await;
    let ended = node.terminate().await;
    assert!(!ended.stderr.contains("hunter2"), "{ended}");
    at(&dir).run().await.assert_code(2).assert_one_line(&["may not read it"]);

    // Root's own settings keep root's rights, and the owner's keep the owner's.
    fs::write(&secret, FIRST).unwrap();
    let of_root = id_node().args(["--data-dir", dir.to_str().unwrap(), "--deny-file"]);
    of_root.arg(secret.to_str().unwrap()).shown().await;
    chown(&secret, Some(1500), None).unwrap();
    at(&dir).shown().await;

    // As for a service of systemd, only root can enter the directory's parent.
    fs::write(dir.join("denied"), FIRST).unwrap();
    fs::set_permissions(dir.join("denied"), fs::Permissions::from_mode(0o644)).unwrap();
    fs::set_permissions(home.path(), fs::Permissions::from_mode(0o700)).unwrap();
    fs::write(dir.join(FILE), "deny-file = 'denied'").unwrap();
    at(&dir).shown().await;
    fs::write(dir.join(FILE), "deny-file = '../secret'").unwrap();
    at(&dir).run().await.assert_code(2).assert_one_line(&["may not read it"]);
}
