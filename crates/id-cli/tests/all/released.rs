//! The documents and tickets of all releases, and the arguments, variables and output of the last one.
//!
//! `released/README.md` describes how the fixtures were made.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    mem::discriminant,
    path::Path,
};

use id_discovery::daemon::endpoint::{self, EndpointOptions};
use id_node::{Node, NodeConfig};
use id_proto::{Network, PeerRef, Ticket, iroh_base::SecretKey, roster::RosterInvitation};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    nodes::Nodes,
    support::{self, Ended, id_cli},
};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released");

/// The fixtures of a release, and the node that was queried for them. It no longer runs.
struct Release {
    dir: &'static str,
    cellar: &'static str,
    /// The node's address at the time.
    addr: &'static str,
}

const RELEASES: [Release; 9] = [
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/9d15a8b"),
        cellar: "c3c9e4b07a52c795fe48b432270a49f90b124ffae2de1d33aa0953ae22c66b6a",
        addr: "127.0.0.1:47257",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/a7b9fe7"),
        cellar: "2310027fd1fb5b8e872ff8a1163c40ff05bd3422c448f49d7e3247f6324e125a",
        addr: "127.0.0.1:39585",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/ec6c41b"),
        cellar: "48c2aff105485baecce9d8f71689e65bd896e77d2faff3ad87b7b1eeabc83b1f",
        addr: "127.0.0.1:37472",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/a39e9ff"),
        cellar: "cb1c20bc9e7beb575660ac56c677a490b1c1c948e880ab83526384afc2a87b45",
        addr: "127.0.0.1:38770",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/a0b5ffe"),
        cellar: "6d3c4a9c5d4c40228973d684e1a686c221ba035f9f385add8ee37bac825d5468",
        addr: "127.0.0.1:43734",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/ccebd70"),
        cellar: "135d10812519d44fb26e8c01e54c9cf6e808ad233378d44b5f399dc0627b2160",
        addr: "127.0.0.1:36430",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/3004dad"),
        cellar: "ab3df7666dd8e50b3f4b9436ea64f3bce20991b29d3a2abc53ca51c4dd21f4b8",
        addr: "127.0.0.1:50456",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/ea10047"),
        cellar: "4f02b3e70d7532e614772f335660c7d4ed6037c825bf725c8790cffc87b01d78",
        addr: "127.0.0.1:55443",
    },
    Release {
        dir: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/5e91652"),
        cellar: "1a9defa5a1ef5e0518415bea6229ef0f061d5b2963a8d77977d2af9f545bba2e",
        addr: "127.0.0.1:34685",
    },
];

/// The key of the node `shed`, so that a test can start it again.
const SHED: [u8; 32] = [7; 32];

fn read(dir: &str, file: &str) -> String {
    let path = Path::new(dir).join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Reads a file with the last release's output.
pub(crate) fn output(file: &str) -> String {
    read(RELEASED, &format!("output/{file}"))
}

impl Release {
    fn read(&self, file: &str) -> String {
        read(self.dir, file)
    }

    /// Resumes a released crawl from a copy of its file, because resuming appends to it.
    fn resume(&self, file: &str, format: &str, more: &[&str]) -> (TempDir, Ended) {
        let home = tempfile::tempdir().unwrap();
        let copy = home.path().join("crawl.jsonl");
        fs::write(&copy, self.read(file)).unwrap();
        let cellar = format!("{}@127.0.0.1:9", self.cellar);
        let args = ["peers", &cellar, "--depth", "-1", "--no-relay", "--format", format];
        let args = [&args[..], &["--resume", copy.to_str().unwrap()], more].concat();
        let ended = support::run(id_cli(home.path(), args));
        (home, ended)
    }
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Returns the peers that responded, and whether each was dialled in this run.
fn answered(document: &Value) -> BTreeMap<&str, bool> {
    let peers = document["peers"].as_array().unwrap().iter();
    let answered = peers.filter(|peer| peer["status"] == "answered");
    let was_dialled = |peer: &Value| !peer["dialled"].as_array().unwrap().is_empty();
    answered.map(|peer| (peer["name"].as_str().unwrap(), was_dialled(peer))).collect()
}

/// A finished crawl is reproduced from its journal alone, so no node needs to run.
#[test]
fn resuming_finished_crawl_reproduces_it() {
    for release in &RELEASES {
        let (_, resumed) = release.resume("finished.jsonl", "tsv", &[]);
        assert_eq!((resumed.code, resumed.out), (Some(0), release.read("peers.tsv")));

        let (home, resumed) = release.resume("finished.jsonl", "json", &["--edges"]);
        assert_eq!(resumed.code, Some(0), "{}", resumed.err);
        let all = [("attic", false), ("cellar", false), ("shed", false)];
        assert_eq!(answered(&json(&resumed.out)), all.into());

        let todays = home.path().join("today.json");
        fs::write(&todays, &resumed.out).unwrap();
        let released = Path::new(release.dir).join("peers.json");
        let [released, todays] = [released, todays].map(|path| path.to_str().unwrap().to_owned());
        let compared = support::run(id_cli(home.path(), ["diff", &released, &todays]));
        assert_eq!((compared.code, &*compared.out, &*compared.err), (Some(0), "", ""));
    }
}

/// Only commits between two releases wrote format 1.1.
#[test]
fn documents_of_every_format_are_read() {
    let home = tempfile::tempdir().unwrap();
    let released = RELEASES.iter().map(|release| format!("{}/peers.json", release.dir));
    let mut formats = BTreeSet::new();
    for file in released.chain([format!("{RELEASED}/peers-1.1.json")]) {
        let text = fs::read_to_string(&file).unwrap();
        formats.insert(json(&text)["format_version"].as_str().unwrap().to_owned());
        let renamed = home.path().join("renamed.json");
        fs::write(&renamed, text.replace("\"attic\"", "\"loft\"").replace("\"ash\"", "\"loft\""))
            .unwrap();
        let ended = support::run(id_cli(home.path(), ["diff", &file, renamed.to_str().unwrap()]));
        assert!(ended.out.contains("loft"), "{file}: {}", ended.err);
    }
    assert!((0..=8).all(|minor| formats.contains(&format!("1.{minor}"))), "{formats:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_killed_crawl_dials_only_remaining_peers() {
    let bind = Some("127.0.0.1:0".parse().unwrap());
    let secret_key = Some(SecretKey::from_bytes(&SHED));
    let options = EndpointOptions { bind, secret_key, ..EndpointOptions::default() };
    let config = NodeConfig { name: Some("shed".to_owned()), ..NodeConfig::new(Network::public()) };
    let shed = Node::spawn(endpoint::bind(options).await.unwrap(), config).await.unwrap();
    let addr = shed.endpoint().bound_sockets()[0];

    let shed_is_there = format!("{}@{addr}", shed.id());
    for release in &RELEASES {
        let more = ["--bootstrap", &shed_is_there];
        let (_, resumed) = release.resume("unfinished.jsonl", "json", &more);
        assert_eq!(resumed.code, Some(0), "{}", resumed.err);
        let document = json(&resumed.out);
        let only_shed_is_asked = [("attic", false), ("cellar", false), ("shed", true)];
        assert_eq!(answered(&document), only_shed_is_asked.into());
        assert_eq!(document["crawl"]["complete"], true);
    }
    shed.shutdown().await;
}

#[test]
fn released_tickets_keep_peers_and_network() {
    for release in &RELEASES {
        let ticket = |file| match release.read(file).trim().parse().unwrap() {
            PeerRef::Ticket(ticket) => ticket,
            other => panic!("{other:?}"),
        };
        let Ticket { network_tag, peers, invitation } = ticket("ticket");
        assert_eq!((network_tag, invitation), (Network::public().tag(), None));
        assert_eq!(release.cellar, peers[0].id.to_string());
        let addrs: Vec<_> = peers[0].ip_addrs().map(ToString::to_string).collect();
        assert_eq!(addrs, [release.addr]);

        let invites = ticket("invitation");
        let office = Network::derive("office", "released").unwrap();
        assert_eq!(invites.network_tag, office.tag());
        let invited = invites.invitation.unwrap().network().unwrap();
        assert_eq!((invited.topic(), invited.gossip_topic()), ("office", office.gossip_topic()));
    }
}

#[test]
fn released_roster_invitation_keeps_roster_and_inviter() {
    let invitation: RosterInvitation = RELEASES[3].read("roster-invitation").parse().unwrap();
    assert!(invitation.roster.to_string().starts_with("2781ecacc6"));
    assert!(invitation.peers[0].id.to_string().starts_with("44495d7ad3"));
    let with_hosts: RosterInvitation = RELEASES[4].read("roster-invitation").parse().unwrap();
    assert!(with_hosts.peers[0].id.to_string().starts_with("da383dd53f"));
    let of_hub: RosterInvitation = RELEASES[5].read("roster-invitation").parse().unwrap();
    assert_eq!(of_hub.peers.len(), 3);
    for (release, inviter) in RELEASES[6..].iter().zip(["d5db22e05e", "fec3e38b35", "2500dafbf0"]) {
        let invitation: RosterInvitation = release.read("roster-invitation").parse().unwrap();
        assert!(invitation.peers[0].id.to_string().starts_with(inviter));
    }
}

#[test]
fn released_roster_invitation_keeps_its_hosts() {
    for release in &RELEASES[4..] {
        let text = release.read("roster-invitation");
        let (_, hosts) = RosterInvitation::parse_with_hosts(&text).unwrap();
        assert_eq!(hosts, ["hub.example:4433".parse().unwrap()], "{}", release.dir);
    }
}

#[test]
fn released_ticket_keeps_its_hub() {
    for release in &RELEASES[5..] {
        let ticket: PeerRef = release.read("hub-ticket").trim().parse().unwrap();
        let hubs: Vec<_> = ticket.addrs().iter().flat_map(id_proto::hub::Hub::all_in).collect();
        assert_eq!((hubs[0].id, hubs[0].addr.port()), (ticket.addrs()[0].id, 4433));
    }
}

/// Each line of the fixture is a command line that the release accepted. With `--help` appended,
/// the command only parses its arguments, and fails if one is invalid.
#[test]
fn released_arguments_parse() {
    let home = tempfile::tempdir().unwrap();
    let node = SecretKey::from_bytes(&SHED).public().to_string();
    for line in read(RELEASED, "arguments.txt").lines() {
        let line = line.replace("NODE", &node);
        let ended = support::run(id_cli(home.path(), line.split(' ').chain(["--help"])));
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.err);
    }
}

/// Each value is invalid, so the error proves that the variable is read.
#[test]
fn released_variables_are_read() {
    let home = tempfile::tempdir().unwrap();
    let ticket = RELEASES[0].read("ticket");
    let peers = ["peers", ticket.trim(), "--timeout", "1"];
    let variables: [(&str, &str, &[&str], &str); 8] = [
        ("ID_CLI_BOOTSTRAP", "nobody", &peers, "invalid peer \"nobody\""),
        ("ID_CLI_BOOTSTRAP_DNS", "a b", &peers, "'a b'"),
        ("ID_CLI_NO_MDNS", "perhaps", &peers, "'perhaps'"),
        ("ID_CLI_RELAY", "nowhere", &peers, "invalid relay \"nowhere\""),
        ("ID_CLI_TOPIC", "office", &peers, "topic `office`"),
        ("ID_CLI_TOPIC_SECRET", "hunter2", &peers, "the ticket is in network"),
        ("ID_CLI_TOPIC_SECRET_FILE", "nowhere", &peers, "from nowhere"),
        ("ID_CLI_DATA_DIR", "nowhere", &["status"], "looked into nowhere"),
    ];
    for (variable, value, args, says) in variables {
        let mut command = id_cli(home.path(), args);
        command.env("ID_CLI_RELAY", "disabled").env(variable, value);
        let ended = support::run(command);
        assert_ne!(ended.code, Some(0), "{variable}");
        assert!(ended.err.contains(says), "{variable}: {}", ended.err);
    }
}

/// Returns the fields of `then` that are missing in `now` or changed type. Null matches any type.
pub(crate) fn lost(then: &Value, now: &Value, at: &str) -> Vec<String> {
    match (then, now) {
        (Value::Null, _) | (_, Value::Null) => Vec::new(),
        // Tag keys are data, not schema.
        _ if at.ends_with(".tags") => Vec::new(),
        (Value::Object(then), Value::Object(now)) => {
            let lost = |(key, then)| match now.get(key) {
                Some(now) => lost(then, now, &format!("{at}.{key}")),
                None => vec![format!("{at}.{key}")],
            };
            then.iter().flat_map(lost).collect()
        }
        (Value::Array(then), Value::Array(now)) => {
            then.iter().zip(now).flat_map(|(then, now)| lost(then, now, at)).collect()
        }
        _ if discriminant(then) == discriminant(now) => Vec::new(),
        _ => vec![format!("{at} is {now}, and was {then}")],
    }
}

/// The counters whose removal the changelog announces.
const REMOVED_COUNTERS: [&str; 3] =
    [".secrets_settled", ".under_other_secrets", ".under_removed_secrets"];

#[tokio::test(flavor = "multi_thread")]
async fn released_json_fields_are_kept() {
    let nodes = Nodes::keepers_in(3, &id_proto::Network::public()).await;
    let peer = nodes.nodes[1].id().to_string();
    let released = Path::new(RELEASES[0].dir).join("peers.json").to_str().unwrap().to_owned();
    let renamed = nodes.home.path().join("renamed.json");
    let of_loft = RELEASES[0].read("peers.json").replace("\"attic\"", "\"loft\"");
    fs::write(&renamed, of_loft).unwrap();
    let commands: [(&str, &[&str]); 6] = [
        ("peers.json", &["peers", "--json", "--edges"]),
        ("peers.jsonl", &["peers", "--format", "jsonl", "--edges"]),
        ("status.json", &["status", "--json"]),
        ("explain.json", &["explain", &peer, "--json"]),
        ("diff.json", &["diff", &released, renamed.to_str().unwrap(), "--json"]),
        ("watch.jsonl", &["watch", "--times", "1", "--json"]),
    ];
    for (file, args) in commands {
        let ended = nodes.id_cli(args);
        // A document, or one on each line.
        let documents = |text: &str| -> Vec<Value> {
            let documents = serde_json::Deserializer::from_str(text).into_iter();
            documents.map(Result::unwrap).collect()
        };
        let last = &RELEASES[RELEASES.len() - 1];
        let then = documents(&if file == "peers.json" { last.read(file) } else { output(file) });
        let now = documents(&ended.out);
        let of_type = |then: &Value| now.iter().find(|now| now["type"] == then["type"]);
        for then in &then {
            let now = of_type(then).unwrap_or_else(|| panic!("{file}: {}", ended.err));
            let mut lost = lost(then, now, file);
            lost.retain(|it| !REMOVED_COUNTERS.iter().any(|name| it.ends_with(name)));
            assert_eq!(lost, [""; 0]);
        }
    }
    nodes.stop().await;
}

/// Returns the constraints of schema `then` that `now` lacks. Descriptions may change.
fn dropped(then: &Value, now: &Value, at: &str) -> Vec<String> {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            let for_programs = then.iter().filter(|(key, _)| *key != "description");
            let dropped = |(key, then)| match now.get(key) {
                Some(now) => dropped(then, now, &format!("{at}/{key}")),
                None => vec![format!("{at}/{key}")],
            };
            for_programs.flat_map(dropped).collect()
        }
        (Value::Array(then), Value::Array(now)) => {
            let dropped = then.iter().filter(|then| !now.contains(then));
            dropped.map(|then| format!("{at}: {then}")).collect()
        }
        _ if then == now => Vec::new(),
        _ => vec![format!("{at}: {then}")],
    }
}

/// Other tests validate the documents against the schemas.
#[test]
fn schemas_keep_released_constraints() {
    for file in ["peers.schema.json", "blobs.schema.json", "doctor.schema.json"] {
        let now = json(&read(DOCS, file));
        assert_eq!(dropped(&json(&output(file)), &now, file), [""; 0]);
    }
}
