//! What earlier releases left and understood. `tests/released/README.md` says how its files were made.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::Path,
};

use futures::TryStreamExt;
use id_node::{data_dir::DataDir, id_client::id_proto::Network};
use iroh_blobs::{Hash, store::mem::MemStore};
use serde_json::Value;
use tempfile::TempDir;

use crate::lab::{asking_in, at, ephemeral, id_node};

/// A release, and what its node left.
struct Release {
    /// Its directory. It is relative, as some settings name files in it: tests run in the package's directory.
    dir: &'static str,
    network: fn() -> Network,
    /// The node whose data directory it is.
    cellar: &'static str,
    /// The last sequence number that it may have used.
    seq: u64,
    /// Whom it remembers.
    peers: [&'static str; 2],
}

const RELEASES: [Release; 2] = [
    Release {
        dir: "tests/released/9d15a8b",
        network: Network::public,
        cellar: "c3c9e4b07a52c795fe48b432270a49f90b124ffae2de1d33aa0953ae22c66b6a",
        seq: 1797565852521,
        peers: [
            "b91321ef4f7826d1916b680460e0c8a8d5699d4155d9fde89d6ed54d9a51e3f1",
            "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        ],
    },
    Release {
        dir: "tests/released/a7b9fe7",
        network: || Network::derive("office", "released").unwrap(),
        cellar: "576993fa9b2e1302da3686b6ea9db42971d93bff42fb5e45880ad25971860042",
        seq: 1797920992299,
        peers: [
            "1d8d3132ff457560e7ae6ae87dd62211e84b2b31d178189ec9d9936a81c7a381",
            "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c",
        ],
    },
];

impl Release {
    fn read(&self, file: &str) -> String {
        fs::read_to_string(Path::new(self.dir).join(file)).unwrap().replace("NODE", self.cellar)
    }

    /// The data directory as the node left it: git keeps no modes.
    fn data_dir(&self) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_private(&Path::new(self.dir).join("cellar"), copy.path());
        copy
    }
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

/// The first release's node was stopped, the other one killed. Both find their network without a flag.
#[tokio::test]
async fn a_data_directory_of_each_release_opens_whole() {
    for release in &RELEASES {
        opens_whole(release).await;
    }
}

async fn opens_whole(release: &Release) {
    let home = release.data_dir();
    let before = DataDir::open(home.path()).unwrap();
    assert_eq!(before.seq_floor(), release.seq);
    assert_eq!(remembered(&before), release.peers);
    drop(before);

    asking_in((release.network)(), async |asking| {
        let node = at(home.path()).start().await;
        assert_eq!(node.id().to_string(), release.cellar);
        let about = asking.whoami(node.addr()).await.unwrap().about.unwrap();
        assert!(about.announcement.seq > release.seq, "else others refuse what it says");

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

    // Nobody whom it remembers was there, and it remembers them all the same. Nothing was set aside.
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
    expected.sort_unstable();
    assert_eq!(files(home.path()), expected);
}

/// Each line is a command line that the release took. Behind what isn't understood, no help is shown.
#[tokio::test]
async fn every_argument_of_each_release_is_understood() {
    let all = RELEASES.map(|release| release.read("arguments.txt")).concat();
    for line in all.lines() {
        let node = line.split(' ').fold(id_node(), |node, word| node.arg(word));
        let ended = node.arg("--help").run().await;
        assert_eq!(ended.status.code(), Some(0), "{line}: {ended}");
    }
}

/// Each line is a key, how a flag or a variable says its value, how the file does, and what is in force then; and what if the file says it, if that is
/// shown in another way.
#[tokio::test]
async fn every_setting_of_each_release_means_the_same_as_flag_as_variable_and_in_the_file() {
    let home = tempfile::tempdir().unwrap();
    let config = home.path().join("id-node.toml");
    let all = RELEASES.map(|release| release.read("settings.tsv")).concat();
    for line in all.lines() {
        let columns: Vec<_> = line.split('\t').collect();
        let [key, text, toml, in_force, in_file @ ..] = &columns[..] else { panic!("{line}") };
        fs::write(&config, format!("{key} = {toml}\n")).unwrap();
        let variable = format!("ID_NODE_{}", key.to_uppercase().replace('-', "_"));
        let somewhere = || id_node().env("HOME", home.path().to_str().unwrap());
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
            // Some are shown as the file has them.
            let shown_as = in_file.first().filter(|_| origin == "file").unwrap_or(in_force);
            match *shown_as {
                "hidden" => assert_eq!(setting["hidden"], true, "{key}"),
                value => assert_eq!(setting["value"].to_string(), value, "{key}, {origin}"),
            }
        }
    }
}

fn get(host: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(host).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test]
async fn every_route_and_metric_of_each_release_is_served() {
    let node = ephemeral().start().await;
    let http = node.said("http").to_owned();
    let host = http.strip_prefix("http://").unwrap().strip_suffix("/peers").unwrap();
    for path in ["/peers", "/peers.json", "/peers.svg", "/livez", "/readyz?min_peers=0", "/metrics"]
    {
        let answer = get(host, path);
        assert!(answer.starts_with("HTTP/1.1 200 "), "{path}: {answer}");
    }
    let metrics = get(host, "/metrics");
    for sample in RELEASES.map(|release| release.read("metrics.txt")).concat().lines() {
        assert!(metrics.lines().any(|line| line.starts_with(sample)), "{sample}: {metrics}");
    }
    node.terminate().await.assert_code(0);
}
