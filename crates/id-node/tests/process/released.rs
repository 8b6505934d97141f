//! The data directories of all releases, and the arguments, settings and metrics of the last one.
//!
//! `tests/released/README.md` describes how the fixtures were made.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use futures::TryStreamExt;
use id_discovery::{DataDir, daemon::data_dir};
use id_node::id_client::id_proto::{Network, iroh_base::PublicKey};
use iroh_blobs::{Hash, store::mem::MemStore};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::lab::{Running, asking_in, at, ephemeral, eventually, id_node, node_json, read};

/// The fixtures of a release.
struct Release {
    /// Their directory, relative to the package, where tests run.
    dir: &'static str,
    network: fn() -> Network,
    /// The id of the node that wrote the data directory.
    cellar: &'static str,
    /// The last sequence number that it may have used.
    seq: u64,
    /// The ids in its `peers` file, sorted.
    peers: &'static [&'static str],
}

const RELEASES: [Release; 9] = [
    Release {
        dir: "tests/released/9d15a8b",
        network: Network::public,
        cellar: "c3c9e4b07a52c795fe48b432270a49f90b124ffae2de1d33aa0953ae22c66b6a",
        seq: 1797565852521,
        peers: &[
            "b91321ef4f7826d1916b680460e0c8a8d5699d4155d9fde89d6ed54d9a51e3f1",
            "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        ],
    },
    Release {
        dir: "tests/released/a7b9fe7",
        network: || Network::derive("office", "released").unwrap(),
        cellar: "576993fa9b2e1302da3686b6ea9db42971d93bff42fb5e45880ad25971860042",
        seq: 1797920992299,
        peers: &[
            "1d8d3132ff457560e7ae6ae87dd62211e84b2b31d178189ec9d9936a81c7a381",
            "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        ],
    },
    EC6C41B,
    A39E9FF,
    A0B5FFE,
    CCEBD70,
    R3004DAD,
    EA10047,
    R5E91652,
];

const R5E91652: Release = Release {
    dir: "tests/released/5e91652",
    network: || Network::derive("office", "5e91652").unwrap(),
    cellar: "2500dafbf0ac00e03f16b56e93b16117e55b789f2190776f721ff6cd1c346038",
    seq: 1799453826961,
    peers: &[
        "284d7a5976b5a7c7afa4a6fc7628607352b29443e7205aa153b34372ab16691b",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

const EA10047: Release = Release {
    dir: "tests/released/ea10047",
    network: || Network::derive("office", "leased").unwrap(),
    cellar: "fec3e38b35fcce0282fbcc93ec4b98ae3b732465fc925395d84a7feb01d4067a",
    seq: 1799091559343,
    peers: &[
        "7500ba1a770905e30b5ea4a91ed76e12d86de48be006e2d2400037a83bf8ce6f",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

const R3004DAD: Release = Release {
    dir: "tests/released/3004dad",
    network: || Network::derive("office", "flagged").unwrap(),
    cellar: "d5db22e05e859a4333cb191dfa623f460921793baf902d253630646d492392db",
    seq: 1798957980842,
    peers: &[
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        "f7befaf15717c9d49b07f70048829b378707ae268ac0f9de5eb58e6f71bbc2c9",
    ],
};

const CCEBD70: Release = Release {
    dir: "tests/released/ccebd70",
    network: || Network::derive("office", "hubbed").unwrap(),
    cellar: "ef71cbc2071ae1249b6bd221452619faa74290a8d50f92257a2b157ce74850c7",
    seq: 1798790537623,
    peers: &[
        "63d8c6fd46435574a423c5dc2efd7faf149c2c46acb47cf7d5c1f2c721335aa0",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

const A0B5FFE: Release = Release {
    dir: "tests/released/a0b5ffe",
    network: || Network::derive("office", "serviced").unwrap(),
    cellar: "da383dd53fa38d15ffc4fa9b0e6be128809f7a3c15a671b9677c750c0c704d6a",
    seq: 1798688095272,
    peers: &[
        "a244fbed43f0fcb1e5bfa9a1cf37bbf98479aac26fac6917f00bb11f205a13e2",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

const A39E9FF: Release = Release {
    dir: "tests/released/a39e9ff",
    network: || Network::derive("office", "rostered").unwrap(),
    cellar: "44495d7ad346b391b7c94da2272189b91cb87df363ea3690e31e7f8dc176e19a",
    seq: 1798407841959,
    peers: &[
        "ca1e10571d3235aa19e6f3ab2b3e5056582a277e6575ebabe9821e315741edc4",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

const EC6C41B: Release = Release {
    dir: "tests/released/ec6c41b",
    network: || Network::derive("office", "rotated").unwrap(),
    cellar: "bb496d22dd9dd8af607030a91d76d79f7019702846a1d2f3df59547679c443bd",
    seq: 1798224144953,
    peers: &[
        "281cc9aee9d422a150592ac402038ae550bcf5642d940dc2c2af177b5be915b3",
        "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
    ],
};

impl Release {
    /// Returns a copy of the data directory `cellar`.
    fn data_dir(&self) -> TempDir {
        self.copy("cellar")
    }

    /// Returns a copy of a data directory with private file modes, which git does not preserve.
    fn copy(&self, name: &str) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_private(&Path::new(self.dir).join(name), copy.path());
        copy
    }
}

/// Reads a list of the last release's arguments, settings or metrics.
fn list(file: &str) -> String {
    read(Path::new("tests/released"), file).replace("NODE", R5E91652.cellar)
}

fn copy_private(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            fs::create_dir(&to).unwrap();
            copy_private(&from, &to);
        } else {
            fs::copy(&from, &to).unwrap();
            fs::set_permissions(&to, fs::Permissions::from_mode(0o600)).unwrap();
        }
    }
}

fn remembered(dir: &DataDir) -> Vec<String> {
    let mut peers: Vec<_> = dir.load_peers().iter().map(|peer| peer.node_id.to_string()).collect();
    peers.sort();
    peers
}

fn files(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = entries.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

/// The node of a7b9fe7 was killed, the others were stopped. None needs a flag to find its network.
#[tokio::test]
async fn released_data_directories_open_without_loss() {
    for release in &RELEASES {
        check_data_dir(release).await;
    }
}

async fn check_data_dir(release: &Release) {
    let home = release.data_dir();
    let before = DataDir::open(home.path()).unwrap();
    assert_eq!(before.seq_floor(), release.seq);
    assert_eq!(remembered(&before), release.peers);
    drop(before);

    asking_in((release.network)(), async |asking| {
        let node = at(home.path()).start().await;
        assert_eq!(node.id().to_string(), release.cellar);
        let about = asking.whoami(node.addr()).await.unwrap().about.unwrap();
        assert!(about.announcement.seq > release.seq, "peers would reject its announcements");

        let numbers: String = (1..=8000).map(|n| format!("{n}\n")).collect();
        let held = [
            ("lists/numbers", numbers.as_str()),
            ("lists/the same", &numbers),
            ("small.txt", "a small file\n"),
        ];
        let asked = asking.session(&node).await;
        let listed: Vec<_> = asked.list_names(None, u32::MAX).try_collect().await.unwrap();
        let names: Vec<_> = listed.iter().map(|blob| blob.name.as_str()).collect();
        assert_eq!(names, held.map(|(name, _)| name));
        let store = MemStore::new();
        let provider = asking.endpoint().connect(node.addr(), iroh_blobs::ALPN).await.unwrap();
        for (blob, (name, content)) in listed.iter().zip(held) {
            let hash = Hash::from(blob.hash.0);
            store.remote().fetch(provider.clone(), hash).await.unwrap();
            assert_eq!(store.get_bytes(hash).await.unwrap(), content.as_bytes(), "{name}");
        }
        node.terminate().await.assert_code(0);
    })
    .await;

    // The stored peers were unreachable, but are kept. No file was set aside.
    assert_eq!(remembered(&DataDir::open(home.path()).unwrap()), release.peers);
    let mut expected = vec![
        "blobs",
        "http-port",
        "identity",
        "known",
        "lock",
        "network",
        "operator-key",
        "peers",
        "port",
        "seq",
    ];
    expected.extend((release.network)().is_private().then_some("keyring"));
    let was_written = |file: &&str| Path::new(release.dir).join("cellar").join(file).exists();
    let optional = "roster targets drained hosts previous-1 hubs saved.toml saved.previous.toml";
    expected.extend(optional.split(' ').filter(was_written));
    expected.extend(was_written(&"roster").then_some("admission"));
    expected.sort_unstable();
    assert_eq!(files(home.path()), expected);
}

#[tokio::test]
async fn released_roster_and_targets_survive_a_run() {
    const LAPTOP: &str = "4087871a418727f2744e8f7093386feff32b3934f69397f0b1a11b4fd0013ea1";
    let home = A39E9FF.data_dir();
    at(home.path()).start().await.terminate().await.assert_code(0);

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let roster = data_dir::roster(home.path(), now).unwrap();
    let members: Vec<_> = roster.members(now).map(|(id, _)| id.to_string()).collect();
    assert_eq!(members, [&[A39E9FF.cellar], A39E9FF.peers].concat());
    assert_eq!(roster.operators(), [A39E9FF.cellar.parse().unwrap()]);
    assert!(roster.revoked().contains(&LAPTOP.parse::<PublicKey>().unwrap()));
    let attic = (A39E9FF.peers[0].parse().unwrap(), "127.0.0.1:45965".parse().unwrap());
    assert!(DataDir::open(home.path()).unwrap().load_targets().contains(&attic));
}

#[tokio::test]
async fn released_services_roster_and_previous_network_survive_a_run() {
    const LAPTOP: &str = "ff5f728c8a3a1dde9335f3531941a332f609e598bd9114d712412c8a3232f2ce";
    let home = A0B5FFE.data_dir();
    let services = ["--service", "web=8080,check=none", "--service", "db=5432,check=none"];
    let node = at(home.path()).args(services).start().await;
    asking_in((A0B5FFE.network)(), async |asking| {
        eventually("web is still drained", async || {
            let own = asking.whoami(node.addr()).await.unwrap().about.unwrap().announcement;
            [own.tag("svc.web"), own.tag("svc.db")] == [Some("draining"), Some("up")]
        })
        .await;
    })
    .await;
    node.terminate().await.assert_code(0);

    let roster = data_dir::roster(home.path(), 0).unwrap();
    let names: Vec<_> = roster.members(0).filter_map(|(_, it)| it.name.as_deref()).collect();
    assert_eq!(names, ["attic", "cellar", "shed"]);
    assert!(roster.revoked().contains(&LAPTOP.parse::<PublicKey>().unwrap()));
    assert_eq!(data_dir::hosts(home.path()), ["localhost:52754".parse().unwrap()]);

    let previous = at(&home.path().join("previous-1")).start().await;
    assert!(previous.id().to_string().starts_with("6dc7697455"));
    assert!(previous.said("peers").contains("lab"));
    previous.terminate().await.assert_code(0);
}

/// The fixture ccebd70 has no record of the flags of `init`, so the first repeated `init` cannot
/// tell which flags have changed.
#[tokio::test]
async fn released_saved_settings_survive_a_run_and_a_repeated_command() {
    const WEB: &str = "web=8080,check=/up\\;v=2,allow=attic";
    let home = CCEBD70.data_dir();
    let (dir, saved) = (home.path(), read(home.path(), "saved.toml"));
    at(dir).start().await.terminate().await.assert_code(0);
    assert_eq!(read(dir, "saved.toml"), saved);

    let before = at(dir).shown().await["settings"].clone();
    assert_eq!(before["service"]["value"], json!(["ssh=22,check=none,allow=attic", WEB]));
    assert_eq!(before["tag"]["value"], json!(["role=store", "zone=eu"]));
    assert_eq!(
        [&before["remember-gone"]["value"], &before["serve-relay"]["value"]],
        [&json!(48), &json!(true)]
    );
    let init = ["init", "office", "--no-start", "--tag", "role=store"];
    let init = at(dir).args(init).args(["--service", "ssh=22,check=none", "--service", WEB]);
    init.run().await.assert_says(&["stays: ssh=22,check=none,allow=attic"]);
    let after = at(dir).shown().await["settings"].clone();
    for key in ["service", "tag", "deny", "serve-relay"] {
        assert_eq!(after[key]["value"], before[key]["value"], "{key}");
    }
}

/// The tag `rack` came from a flag that the command now omits, and `zone` from `config set`.
#[tokio::test]
async fn released_record_of_flags_applies_to_a_repeated_command() {
    let home = R3004DAD.data_dir();
    let init = ["init", "office", "--no-start", "--tag", "role=store"];
    at(home.path()).args(init).run().await.assert_code(0);
    let settings = at(home.path()).shown().await["settings"].clone();
    assert_eq!(settings["tag"]["value"], json!(["role=store", "zone=eu"]));
}

#[tokio::test]
async fn released_admission_and_saved_settings_survive_a_run() {
    for release in [EA10047, R5E91652] {
        let home = release.data_dir();
        let admission = || fs::read(home.path().join("admission")).unwrap();
        let before = admission();
        at(home.path()).start().await.terminate().await.assert_code(0);
        assert_eq!(admission(), before);
        let settings = at(home.path()).shown().await["settings"].clone();
        assert_eq!(settings["service"]["value"], "db=5432,check=none,allow=@*; web=8080");
        let internet = &settings["internet"];
        assert_eq!([&internet["value"], &internet["origin"]], [&json!(false), &json!("saved")]);
    }
}

#[test]
fn released_hubs_and_hosts_are_read() {
    let hubs = |dir: &TempDir| -> Vec<_> {
        data_dir::hubs(dir.path(), "office").iter().map(|hub| hub.id.to_string()).collect()
    };
    for release in [CCEBD70, R3004DAD, EA10047, R5E91652] {
        assert_eq!(hubs(&release.data_dir()), [release.cellar]);
    }
    let member = R5E91652.copy("interrupted");
    assert_eq!(hubs(&member), [R5E91652.cellar]);
    assert_eq!(data_dir::hosts(member.path()), ["localhost:4433".parse().unwrap()]);
}

#[test]
fn released_targets_and_drained_services_are_read() {
    let home = R5E91652.data_dir();
    let dir = DataDir::open(home.path()).unwrap();
    assert!(dir.load_targets().iter().any(|(id, _)| R5E91652.peers.contains(&&*id.to_string())));
    assert_eq!(dir.load_drained().len(), 1);
}

/// `id-cli` reads these files beside a node that has not been restarted since an upgrade.
#[test]
fn released_files_of_a_running_node_are_read() {
    for (home, name) in
        [(RELEASES[1].data_dir(), "cellar"), (R5E91652.copy("interrupted"), "attic")]
    {
        assert_eq!(id_settings::running(home.path()).unwrap().name.as_deref(), Some(name));
        assert!(node_json(home.path()).is_some());
    }
}

#[tokio::test]
async fn released_enrolling_marker_keeps_the_node_out_of_open_networks() {
    let home = R5E91652.copy("left");
    at(home.path()).run().await.assert_code(2).assert_one_line(&["enrolling"]);
    let previous = at(&home.path().join("previous-1")).start().await;
    assert!(previous.said("peers").contains("lab"));
    previous.terminate().await.assert_code(0);
}

/// The file has a history of secrets, but no signed keyring.
#[tokio::test]
async fn released_keyring_without_a_rotation_survives_a_run() {
    let home = R5E91652.copy("unrotated");
    let keyring = || fs::read(home.path().join("keyring")).unwrap();
    let before = keyring();
    assert!(data_dir::keyring(home.path()).unwrap().is_none());
    assert!(serves(home.path(), Network::derive("office", "released").unwrap()).await);
    assert_eq!(keyring(), before);
}

/// The node saved a revocation in its roster, but not the new secret.
#[tokio::test]
async fn released_markers_keep_a_revoked_secret_out() {
    for is_keyring_damaged in [false, true] {
        let home = R5E91652.copy("interrupted");
        let revoked = DataDir::open(home.path()).unwrap().network().unwrap().unwrap();
        // `keyring.behind-*` applies to the intact keyring, and `network.stale` to a damaged one.
        if is_keyring_damaged {
            fs::write(home.path().join("keyring"), "damaged").unwrap();
        }
        assert!(!serves(home.path(), revoked).await, "damaged: {is_keyring_damaged}");
    }
}

/// Runs a node in `dir`, and returns whether it describes itself to a caller in `network`.
async fn serves(dir: &Path, network: Network) -> bool {
    let node = at(dir).start().await;
    let mut is_served = false;
    asking_in(network, async |asking| {
        is_served = asking.whoami(node.addr()).await.is_ok_and(|it| it.about.is_some());
    })
    .await;
    node.terminate().await.assert_code(0);
    is_served
}

/// No surface shows such a peer, but a node saves it again for as long as it waits for it.
#[tokio::test]
async fn released_unverified_peer_is_awaited() {
    /// Origin: half of that wait.
    const SOON: Duration = Duration::from_secs(5);
    let (home, started) = (R5E91652.copy("unverified"), Instant::now());
    at(home.path()).start().await.terminate().await.assert_code(0);
    let known = fs::read(home.path().join("known")).unwrap();
    let has = |text| String::from_utf8_lossy(&known).contains(text);
    assert!(has("attic"), "the verified peer is lost");
    assert!((has("unverified") && has("shed")) || started.elapsed() > SOON);
}

#[tokio::test]
async fn drained_services_stay_with_the_network_that_is_left() {
    let home = A0B5FFE.data_dir();
    let leave = id_node().args(["leave", "--yes", "--data-dir", home.path().to_str().unwrap()]);
    leave.run().await.assert_code(0);
    let drained = |dir: &Path| DataDir::open(dir).unwrap().load_drained().len();
    assert_eq!([drained(home.path()), drained(&home.path().join("previous-2"))], [0, 1]);
}

/// The settings still name the secret that the keyring has replaced.
#[tokio::test]
async fn released_keyring_overrides_replaced_secret() {
    const LAPTOP: &str = "1da32ec55b827236611a2f8c835f529efdaeeaf21313f3d11f00c2c8a23b7774";
    let home = EC6C41B.data_dir();
    let keyring = data_dir::keyring(home.path()).unwrap().unwrap();
    assert_eq!(keyring.used(), Some("rotated"));
    assert_eq!(keyring.excluded, [LAPTOP.parse::<PublicKey>().unwrap()].into());

    let node = at(home.path()).args(["--topic", "office", "--topic-secret", "released"]);
    let node = node.start().await;
    let secrets = [("rotated", true), ("released", false)];
    for (secret, is_member) in secrets {
        asking_in(Network::derive("office", secret).unwrap(), async |asking| {
            let about = asking.whoami(node.addr()).await.unwrap().about;
            assert_eq!(about.is_some(), is_member, "{secret}");
        })
        .await;
    }
    node.terminate().await.assert_code(0);
    assert_eq!(data_dir::keyring(home.path()).unwrap().unwrap().bytes(), keyring.bytes());
}

#[tokio::test]
async fn released_known_file_restores_gone_peers() {
    let home = EC6C41B.data_dir();
    let node = at(home.path()).args(["--remember-gone", "65535"]).start().await;
    let mut response = String::new();
    get(&node, "/peers.json").read_to_string(&mut response).unwrap();
    let document: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    let barn = document["gone"].as_array().unwrap().iter().find(|peer| peer["name"] == "barn");

    // The longest retention is seven years. After that, the peer must be forgotten.
    let left_at = SystemTime::UNIX_EPOCH + Duration::from_secs(1798224097);
    let is_retained = SystemTime::now() < left_at + Duration::from_secs(65535 * 3600);
    assert_eq!(
        barn.and_then(|it| it["state"].as_str()),
        is_retained.then_some("left"),
        "{document}"
    );
    node.terminate().await.assert_code(0);
}

/// Each line of the fixture is a command line that the release accepted. With `--help` appended,
/// the command only parses its arguments, and fails if one is invalid.
#[tokio::test]
async fn released_arguments_parse() {
    for line in list("arguments.txt").lines() {
        let node = line.split(' ').fold(id_node(), |node, word| node.arg(word));
        let ended = node.arg("--help").run().await;
        assert_eq!(ended.status.code(), Some(0), "{line}: {ended}");
    }
}

/// The columns are the key, its value as a flag or variable, its value in TOML, the value that is
/// shown, and optionally a different shown value for TOML.
#[tokio::test]
async fn released_settings_work_as_flag_variable_and_file() {
    let home = tempfile::tempdir().unwrap();
    let config = home.path().join("id-node.toml");
    for line in list("settings.tsv").lines() {
        let columns: Vec<_> = line.split('\t').collect();
        let [key, text, toml, in_force, in_file @ ..] = &columns[..] else { panic!("{line}") };
        fs::write(&config, format!("{key} = {toml}\n")).unwrap();
        let variable = format!("ID_NODE_{}", key.to_uppercase().replace('-', "_"));
        let somewhere = || {
            let node = id_node().env("HOME", home.path().to_str().unwrap());
            match *key {
                // Only a private network has a second secret, or services.
                "accept-secret-file" | "service" | "service-user" | "dns" | "serve-relay" => {
                    node.env("ID_NODE_TOPIC_SECRET", "hunter2")
                }
                _ => node,
            }
        };
        let ways = [
            ("flag", somewhere().arg(&format!("--{key}={text}"))),
            ("variable", somewhere().env(&variable, text)),
            ("file", somewhere().args(["--config", config.to_str().unwrap()])),
        ];
        for (origin, node) in ways {
            let ended = node.args(["config", "show", "--json"]).run().await;
            assert_eq!(ended.status.code(), Some(0), "{key}, {origin}: {ended}");
            let shown: Value = serde_json::from_str(&ended.stdout).unwrap();
            let setting = &shown["settings"][key];
            assert_eq!(setting["origin"], origin, "{key}: {shown}");
            // Some settings are shown in a different form if they come from the file.
            let shown_as = in_file.first().filter(|_| origin == "file").unwrap_or(in_force);
            match *shown_as {
                "hidden" => assert_eq!(setting["hidden"], true, "{key}"),
                value => assert_eq!(setting["value"].to_string(), value, "{key}, {origin}"),
            }
        }
    }
}

/// Sends a request in HTTP/1.0, so that the response is not chunked.
fn get(node: &Running, path: &str) -> BufReader<TcpStream> {
    let host = node.said("http").strip_prefix("http://").unwrap().strip_suffix("/peers").unwrap();
    let mut stream = TcpStream::connect(host).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").unwrap();
    BufReader::new(stream)
}

#[tokio::test]
async fn released_routes_and_metrics_are_served() {
    // Only a private network serves `/targets`.
    let node = ephemeral().args(["--topic", "office", "--topic-secret", "released"]).start().await;
    let routes =
        "/peers /peers.json /peers.svg /livez /readyz?min_peers=0 /metrics /events /targets";
    for path in routes.split(' ') {
        let status = get(&node, path).lines().next().unwrap().unwrap();
        assert!(status.ends_with(" 200 OK"), "{path}: {status}");
    }
    let mut metrics = String::new();
    get(&node, "/metrics").read_to_string(&mut metrics).unwrap();
    for sample in list("metrics.txt").lines() {
        assert!(metrics.lines().any(|line| line.starts_with(sample)), "{sample}: {metrics}");
    }
    node.terminate().await.assert_code(0);
}
