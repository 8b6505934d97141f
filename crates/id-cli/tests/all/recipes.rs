//! The manual's shell recipes, run as written.

use std::{env, fs, os::unix::fs::symlink, process::Command};

use id_proto::Network;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    nodes::Nodes,
    support::{Ended, isolate, run},
};

const HOSTS: &str = include_str!("../../../../examples/script/hosts.sh");
const SSH_CONFIG: &str = include_str!("../../../../examples/script/ssh-config.sh");
const MONITORING: &str = include_str!("../../../../docs/guides/monitoring.md");
const SCRIPTS: &str = include_str!("../../../../docs/guides/scripts.md");

/// A directory with the scripts, and a mock `id-cli` on the `PATH`.
struct Shell(TempDir);

impl Shell {
    /// Creates a shell in which `id-cli peers` runs the script `peers`.
    fn new(peers: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // `id-cli` is a link to `sh`, so `id-cli peers` runs the script `peers`. A newly written
        // executable could fail with ETXTBSY, because a child process of another test may still
        // have it open.
        symlink("/bin/sh", dir.path().join("id-cli")).unwrap();
        for (name, text) in [("peers", peers), ("hosts.sh", HOSTS), ("ssh-config.sh", SSH_CONFIG)] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        Self(dir)
    }

    /// Creates a shell in which `id-cli peers` prints `document`.
    fn listing(document: &Value, exit_code: u8) -> Self {
        Self::new(&format!("cat <<'END'\n{document}\nEND\nexit {exit_code}"))
    }

    fn command(&self, script: &str) -> Command {
        let path = env::var_os("PATH").unwrap_or_default();
        let dirs = [self.0.path().to_owned()].into_iter().chain(env::split_paths(&path));
        let mut command = Command::new("/bin/sh");
        isolate(&mut command, self.0.path());
        command.args(["-c", script]).current_dir(self.0.path());
        command.env("PATH", env::join_paths(dirs).unwrap());
        command
    }

    fn run(&self, script: &str) -> Ended {
        run(self.command(script))
    }
}

/// Returns the part of a manual page from `first` up to and including `last`.
fn excerpt<'a>(page: &'a str, first: &str, last: &str) -> &'a str {
    let rest = &page[page.find(first).expect("the page has the recipe")..];
    &rest[..rest.find(last).expect("the recipe ends") + last.len()]
}

fn peer(name: &str, ip: &str) -> Value {
    json!({"node_id": "ab".repeat(32), "name": name, "verified": true, "ip": ip, "direct_ip": ip})
}

/// Returns peers with these names, and the addresses 192.0.2.1, 192.0.2.2 and so on.
fn named(names: &[&str]) -> Value {
    let peers = names.iter().zip(1..).map(|(name, n)| peer(name, &format!("192.0.2.{n}")));
    json!({"peers": peers.collect::<Vec<_>>()})
}

#[test]
#[ignore = "needs jq"]
fn hosts_keeps_valid_names_unchanged() {
    let names = ["db", "db-lan", "db.id", "Db.Lan", "db_lan"];
    let shell = Shell::listing(&named(&names), 0);
    let ended = shell.run("sh hosts.sh");
    let lines = names.iter().zip(1..).map(|(name, n)| format!("192.0.2.{n} {name}.id\n"));
    assert_eq!((ended.code, ended.out, &*ended.err), (Some(0), lines.collect(), ""));
}

#[test]
#[ignore = "needs jq"]
fn hosts_skips_invalid_names() {
    let long = "a".repeat(64);
    let invalid =
        ["db.", ".db", "d..b", "db ", "db\n", "db\n192.0.2.9 x", "d\u{1b}b", "dß", "*", "", &long];
    let shell = Shell::listing(&named(&[&["db"], &invalid[..]].concat()), 0);
    let ended = shell.run("sh hosts.sh");
    assert_eq!(ended.out, "192.0.2.1 db.id\n");
    let warnings: Vec<_> = ended.err.lines().collect();
    assert_eq!(warnings.len(), invalid.len(), "{}", ended.err);
    assert!(warnings.iter().all(|it| it.ends_with("not a valid host name")), "{}", ended.err);
    assert!(!ended.err.contains('\u{1b}'));
}

#[test]
#[ignore = "needs jq"]
fn hosts_skips_every_duplicate() {
    let mut document = named(&["db.lan", "DB.lan", "web", "web", "mail"]);
    // A peer with the same name is a duplicate even if it has no address.
    document["peers"][3]["direct_ip"] = Value::Null;
    let shell = Shell::listing(&document, 0);
    let ended = shell.run("sh hosts.sh");
    assert_eq!(ended.out, "192.0.2.5 mail.id\n");
    assert_eq!(ended.err.matches("duplicate name").count(), 4, "{}", ended.err);
}

#[test]
#[ignore = "needs jq"]
fn hosts_skips_a_peer_behind_nat() {
    let mut document = named(&["db", "laptop"]);
    document["peers"][1]["direct_ip"] = Value::Null;
    let ended = Shell::listing(&document, 0).run("sh hosts.sh");
    assert_eq!(ended.out, "192.0.2.1 db.id\n");
    assert!(ended.err.contains("laptop") && ended.err.contains("id-cli forward"), "{}", ended.err);
}

#[test]
#[ignore = "needs jq"]
fn hosts_updates_only_its_own_block() {
    let shell = Shell::listing(&named(&["db", "web"]), 0);
    let (file, theirs) = (shell.0.path().join("hosts"), "10.0.0.9 kasir.example.co.id\n");
    let update = |flags: &str, before: Option<&str>| {
        before.inspect(|text| fs::write(&file, text).unwrap());
        let code = shell.run(&format!("sh hosts.sh {flags} --update hosts")).code;
        (code, fs::read_to_string(&file).unwrap())
    };
    let block = "# BEGIN id peers\n192.0.2.1 db.id\n192.0.2.2 web.id\n# END id peers\n";
    let with_ids = update("--ids", Some(theirs));
    assert_eq!(update("--ids", None), with_ids);
    assert_eq!(update("", None), (Some(0), format!("{theirs}{block}")));
    let outdated = format!("# BEGIN id peers\n192.0.2.7 old.id\n# END id peers\n{theirs}");
    assert_eq!(update("", Some(&outdated)), (Some(0), format!("{block}{theirs}")));
    let converted = outdated.replacen('\n', "\r\n", 3);
    assert_eq!(update("", Some(&converted)), (Some(0), format!("{block}{theirs}")));
    // awk would take this name for an assignment.
    fs::write(file.with_file_name("a=b"), theirs).unwrap();
    assert_eq!(shell.run("sh hosts.sh --update a=b && cat ./a=b").out, format!("{theirs}{block}"));
    let unclosed = format!("# BEGIN id peers\n{theirs}");
    assert_eq!(update("", Some(&unclosed)), (Some(1), unclosed));
}

#[test]
#[ignore = "needs jq"]
fn hosts_updates_a_block_beyond_the_limit_of_a_variable() {
    let peers: Vec<_> = (0..5000).map(|n| peer(&format!("host-{n}"), "192.0.2.1")).collect();
    let shell = Shell::listing(&json!({"peers": peers}), 0);
    let update = "sh hosts.sh --ids --update hosts";
    let ended = shell.run(&format!("echo '::1 a' >hosts && {update} && {update} && wc -l <hosts"));
    assert_eq!((ended.code, ended.out.trim()), (Some(0), "5003"), "{}", ended.err);
}

#[test]
#[ignore = "needs jq"]
fn partial_listing_fails_both_scripts() {
    let shell = Shell::listing(&named(&["db"]), 4);
    for script in ["sh hosts.sh", "sh ssh-config.sh"] {
        let ended = shell.run(script);
        assert_eq!((ended.code, &*ended.out), (Some(4), ""), "{script}");
    }
}

#[test]
#[ignore = "needs jq"]
fn public_network_fails_both_scripts() {
    for (is_private, code) in [(false, 2), (true, 0)] {
        let mut document = named(&["db"]);
        document["network"] = json!({"private": is_private});
        for script in ["sh hosts.sh", "sh ssh-config.sh"] {
            let ended = Shell::listing(&document, 0).run(script);
            assert_eq!(
                (ended.code, ended.out.contains("db.id")),
                (Some(code), is_private),
                "{script}"
            );
        }
    }
}

#[test]
#[ignore = "needs jq"]
fn ssh_config_has_the_same_hosts() {
    let shell = Shell::listing(&named(&["db.lan", "web", "WEB", "*"]), 0);
    let alias = "ab".repeat(16);
    let expected = format!("Host db.lan.id\n  HostName 192.0.2.1\n  HostKeyAlias {alias}.id\n");
    assert_eq!(shell.run("sh ssh-config.sh").out, expected);
}

#[test]
fn event_handler_logs_crashes_and_services() {
    let (shell, handler) = (Shell::new(""), excerpt(MONITORING, "#!/bin/sh", "\nesac"));
    for (variables, logged) in [
        ("ID_EVENT=lost ID_STATE=lost", "db is lost\n"),
        ("ID_EVENT=lost ID_STATE=out_of_reach", "db is out of reach\n"),
        ("ID_EVENT=lost ID_STATE=revoked", ""),
        ("ID_EVENT=service ID_SERVICE=web ID_HEALTH=failing", "web on db is failing\n"),
        ("ID_EVENT=disconnected", "this machine's node has stopped\n"),
    ] {
        let script = format!("logger() {{ echo \"$2\"; }}; ID_PEER=db {variables}\n{handler}");
        assert_eq!(shell.run(&script).out, logged, "{variables}");
    }
}

#[test]
fn event_handler_logs_a_stopped_machine_only_if_it_stays_off() {
    let handler = excerpt(MONITORING, "#!/bin/sh", "\nesac");
    for (tags, exit_code, logged) in
        [("role=db", 3, "db is missing\n"), ("role=db", 0, ""), ("a=b,intermittent=true", 3, "")]
    {
        let mocks = r#"logger() { echo "$2"; }; sleep() { :; }; trap wait EXIT"#;
        let variables = format!("ID_PEER=db ID_EVENT=left ID_STATE=left ID_PEER_TAGS={tags}");
        let shell = Shell::new(&format!("exit {exit_code}"));
        assert_eq!(shell.run(&format!("{mocks}; {variables}\n{handler}")).out, logged, "{tags}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_loop_ends_beyond_max_peers() {
    let nodes = Nodes::start(4, &Network::public()).await;
    let recipe = excerpt(SCRIPTS, "for run in", "\ndone");
    for (max_peers, codes) in [(3, "4\n4\n4\n4\n4\n"), (5000, "0\n")] {
        // The mock succeeds on its tenth run, so that the test ends even if the recipe's loop is
        // unbounded.
        let shell = Shell::new(
            r#""$REAL" peers --no-relay "$@"; code=$?; echo $code >>codes
            [ $(wc -l <codes) -lt 10 ] || exit 0; exit $code"#,
        );
        let recipe = recipe.replace("--max-peers 5000", &format!("--max-peers {max_peers}"));
        let mut command = shell.command(&format!("{recipe}\ncat codes"));
        command.env("REAL", env!("CARGO_BIN_EXE_id-cli"));
        command.env("XDG_DATA_HOME", nodes.home.path().join("share"));
        let ended = run(command);
        assert_eq!(ended.out, codes, "{}", ended.err);
    }
    nodes.stop().await;
}
