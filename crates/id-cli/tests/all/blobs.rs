//! The real binary puts files into real nodes, which run in this process, and gets them back.

use std::{fs, path::Path, time::Duration};

use id_discovery::AccessList;
use id_proto::{Network, iroh_base::SecretKey};
use serde_json::Value;
use tokio::time::timeout;

use crate::nodes::{LIMIT, Nodes};
use crate::support::Ended;

/// Returns content that spans several chunk groups.
pub(crate) fn large() -> Vec<u8> {
    (0..40_000_u32).flat_map(u32::to_le_bytes).collect()
}

pub(crate) fn file(nodes: &Nodes, name: &str, content: &[u8]) -> String {
    let path = nodes.home.path().join(name);
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

pub(crate) fn ok(ended: Ended) -> String {
    assert_eq!(ended.code, Some(0), "{}", ended.err);
    ended.out
}

pub(crate) fn document(text: &str) -> Value {
    let document: Value = serde_json::from_str(text).unwrap();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/blobs.schema.json");
    let schema: Value = serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap();
    let validator = jsonschema::draft202012::new(&schema).unwrap();
    let faults: Vec<_> = validator.iter_errors(&document).map(|it| it.to_string()).collect();
    assert_eq!(faults, [""; 0]);
    document
}

pub(crate) fn names(document: &Value) -> Vec<&str> {
    let blobs = document["blobs"].as_array().unwrap();
    blobs.iter().map(|blob| blob["name"].as_str().unwrap()).collect()
}

pub(crate) async fn one() -> Nodes {
    let nodes = Nodes::keepers(1).await;
    nodes.with_operator_key().await;
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn put_ls_find_get_round_trip() {
    let nodes = one().await;
    let (big, small) = (file(&nodes, "big", &large()), file(&nodes, "small", b"hello\n"));
    let empty = file(&nodes, "empty", b"");
    let named = format!("{small}:notes/small talk");
    let put = document(&ok(nodes.id_cli(&["put", "--json", &big, &named, &empty])));
    assert_eq!(names(&put), ["big", "notes/small talk", "empty"]);
    assert_eq!(put["blobs"][0]["sent_bytes"], 160_000);
    let again = document(&ok(nodes.id_cli(&["put", "--json", &big])));
    assert_eq!(again["blobs"][0]["sent_bytes"], 0, "it already exists");

    let listed = ok(nodes.id_cli(&["ls"]));
    let lines: Vec<_> = listed.lines().collect();
    assert_eq!(lines.len(), 3);
    assert!(lines[0].ends_with("      160000 big"), "{}", lines[0]);
    let listed = document(&ok(nodes.id_cli(&["ls", "--json", "--after", "big", "--limit", "1"])));
    assert_eq!(names(&listed), ["empty"]);
    let found = document(&ok(nodes.id_cli(&["find", "--json", "small"])));
    assert_eq!(names(&found), ["notes/small talk"]);

    assert_eq!(ok(nodes.id_cli(&["cat", "notes/small talk"])), "hello\n");
    let target = nodes.home.path().join("back").display().to_string();
    let get = format!("big:{target}");
    let got = document(&ok(nodes.id_cli(&["get", "--json", &get])));
    assert_eq!(got["blobs"][0]["fetched_bytes"], 160_000);
    assert_eq!(fs::read(&target).unwrap(), large());
    let left: Vec<_> = fs::read_dir(nodes.home.path()).unwrap().flatten().collect();
    assert!(left.iter().all(|it| !it.file_name().to_string_lossy().contains("part-")), "{left:?}");

    fs::write(&target, "mine").unwrap();
    let refused = nodes.id_cli(&["get", &get]);
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert_eq!(fs::read(&target).unwrap(), b"mine");
    ok(nodes.id_cli(&["get", "--force", &get]));
    assert_eq!(fs::read(&target).unwrap(), large());
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_names_round_trip() {
    let nodes = one().await;
    let (long, hex) = ("a".repeat(255), "ab".repeat(32));
    for name in [&long, &hex, "bu\u{308}ro", "b\u{fc}ro 2", "two  words"] {
        let path = file(&nodes, name, name.as_bytes());
        ok(nodes.id_cli(&["put", &path]));
        fs::remove_file(&path).unwrap();
        ok(nodes.id_cli(&["get", &format!("{name}:{path}")]));
        assert_eq!(fs::read(&path).unwrap(), name.as_bytes());
    }
    assert_eq!(ok(nodes.id_cli(&["cat", "b\u{fc}ro"])), "bu\u{308}ro", "as it is typed elsewhere");
    ok(nodes.id_cli(&["rm", "b\u{fc}ro"]));
    let dir = nodes.home.path().join("dir");
    fs::create_dir(&dir).unwrap();
    let ended = nodes.id_cli(&["put", dir.to_str().unwrap()]);
    assert!(ended.code == Some(2) && ended.err.contains("is a directory"), "{}", ended.err);
    assert!(ended.err.contains("put -r"), "{}", ended.err);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn get_resumes_and_verifies_partial_file() {
    let nodes = one().await;
    let put = document(&ok(nodes.id_cli(&["put", "--json", &file(&nodes, "big", &large())])));
    let hash = put["blobs"][0]["hash"].as_str().unwrap();
    let target = nodes.home.path().join("back");
    let get = format!("big:{}", target.display());
    let mut damaged = large();
    damaged[7] ^= 1;
    // Whole groups of 16 KiB are kept, but for the last.
    let left = [(&large()[..100_000], 61_696), (&large(), 12_544), (&damaged, 12_544 + 160_000)];
    for (left, n_fetched) in left {
        file(&nodes, &format!(".back.part-{}", &hash[..16]), left);
        let got = document(&ok(nodes.id_cli(&["get", "--force", "--json", &get])));
        assert_eq!(got["blobs"][0]["fetched_bytes"], n_fetched);
        assert!(fs::read(&target).unwrap() == large());
    }
    file(&nodes, &format!(".back.part-{}", &hash[..16]), &large().repeat(2));
    ok(nodes.id_cli(&["get", "--force", &get]));
    assert!(fs::read(&target).unwrap() == large(), "more was there than there is");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_names_need_force() {
    let nodes = one().await;
    let (a, b) = (file(&nodes, "a", b"a"), file(&nodes, "b", b"b"));
    ok(nodes.id_cli(&["put", &a, &b]));
    for taken in [&["mv", "a", "b"][..], &["cp", "a", "b"], &["put", &format!("{a}:b")]] {
        let refused = nodes.id_cli(taken);
        assert_eq!(refused.code, Some(1), "{}", refused.err);
        assert!(refused.err.contains("--force"), "{}", refused.err);
    }
    ok(nodes.id_cli(&["cp", "a", "c"]));
    ok(nodes.id_cli(&["mv", "--force", "a", "b"]));
    assert_eq!(ok(nodes.id_cli(&["cat", "b"])), "a");
    let removed = nodes.id_cli(&["rm", "--json", "b", "nothing", "c"]);
    assert_eq!(removed.code, Some(1));
    let removed = document(&removed.out);
    assert_eq!((names(&removed), &removed["complete"]), (vec!["b"], &Value::Bool(false)));
    assert_eq!(names(&document(&ok(nodes.id_cli(&["ls", "--json"])))), ["c"]);
    let missing = nodes.id_cli(&["cat", "b"]);
    assert_eq!((missing.code, missing.out.as_str()), (Some(1), ""));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_put_needs_write_access() {
    let nodes = one().await;
    let node = &nodes.nodes[0];
    let there = format!("{}@{}", node.id(), node.endpoint().bound_sockets()[0]);
    let path = file(&nodes, "a", b"a");
    let key = SecretKey::from_bytes(&[7; 32]);
    let key_file = file(&nodes, "key", data(&key).as_bytes());
    restrict(&key_file);
    let put = ["put", &path, "--to", &there, "--key", &key_file];
    let refused = nodes.id_cli(&put);
    assert_eq!(refused.code, Some(1), "{}", refused.err);
    assert!(refused.err.contains("--allow-write"), "{}", refused.err);
    assert!(refused.err.contains(&key.public().to_string()), "whom to allow: {}", refused.err);
    let writers = AccessList { writers: [key.public()].into(), ..AccessList::default() };
    node.discovery().set_access(writers).await;
    ok(nodes.id_cli(&put));
    assert_eq!(ok(nodes.id_cli(&["cat", "a", "--from", &there])), "a", "whoever asks");
    nodes.stop().await;
}

/// Stores `content` as `name` on the node at `index`, which may be public, and returns its hash.
async fn put_on(nodes: &Nodes, index: usize, name: &str, content: &[u8]) -> String {
    let (node, key) = (&nodes.nodes[index], SecretKey::from_bytes(&[7; 32]));
    node.discovery()
        .set_access(AccessList { writers: [key.public()].into(), ..AccessList::default() })
        .await;
    let key_file = file(nodes, "key", data(&key).as_bytes());
    restrict(&key_file);
    let there = format!("{}@{}", node.id(), node.endpoint().bound_sockets()[0]);
    let path = file(nodes, name, content);
    let put = ok(nodes.id_cli(&["put", &path, "--public", "--to", &there, "--key", &key_file]));
    let mut views = nodes.nodes[0].discovery().watch();
    let announced = views.wait_for(|view| {
        let mut all = view.entries.iter().map(|it| &it.announcement);
        all.any(|it| it.node_id == node.id() && it.blob_count > 0)
    });
    timeout(LIMIT, announced).await.expect("the node announces its blobs").unwrap();
    put[..64].to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn from_any_locates_provider() {
    let nodes = Nodes::keepers(3).await;
    put_on(&nodes, 2, "a", &large()).await;
    let target = format!("a:{}", nodes.home.path().join("back").display());
    let got = document(&ok(nodes.id_cli(&["get", "--json", "--from", "any", &target])));
    assert_eq!(got["blobs"][0]["node_id"], nodes.nodes[2].id().to_string());
    let nobody = nodes.id_cli(&["get", "--from", "any", "b"]);
    assert_eq!(nobody.code, Some(1), "{}", nobody.err);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn from_any_needs_holders_to_agree() {
    let nodes = Nodes::keepers(3).await;
    let old = put_on(&nodes, 1, "report", b"old").await;
    let new = put_on(&nodes, 2, "report", b"new").await;
    let refused = nodes.id_cli(&["cat", "report", "--from", "any"]);
    assert_eq!((refused.code, &*refused.out), (Some(1), ""), "{}", refused.err);
    for text in ["node 1", "node 2", &old, &new] {
        assert!(refused.err.contains(text), "{}", refused.err);
    }
    assert_eq!(ok(nodes.id_cli(&["cat", &new, "--from", "any"])), "new");
    assert_eq!(ok(nodes.id_cli(&["cat", "report", "--from", "node 1"])), "old");

    put_on(&nodes, 1, "logo", b"same").await;
    put_on(&nodes, 2, "logo", b"same").await;
    let agreed = nodes.id_cli(&["cat", "logo", "--from", "any"]);
    assert_eq!((agreed.code, &*agreed.out, &*agreed.err), (Some(0), "same", ""));
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn from_needs_a_hash_or_an_id_in_a_public_network() {
    let nodes = Nodes::keepers_in(2, &Network::public()).await;
    let hash = put_on(&nodes, 1, "setup.sh", b"true").await;
    let refused = nodes.id_cli(&["cat", "setup.sh", "--from", "any"]);
    assert_eq!((refused.code, &*refused.out), (Some(2), ""), "{}", refused.err);
    assert_eq!(ok(nodes.id_cli(&["cat", &hash, "--from", "any"])), "true");

    let id = nodes.nodes[1].id().to_string();
    for called in ["node 1", &id[..10]] {
        let refused = nodes.id_cli(&["cat", "setup.sh", "--from", called]);
        assert!(
            refused.code == Some(2) && refused.err.contains("whole node id"),
            "{}",
            refused.err
        );
    }
    assert_eq!(ok(nodes.id_cli(&["cat", "setup.sh", "--from", &id])), "true");

    let other_hash = "ab".repeat(32);
    put_on(&nodes, 1, &other_hash, b"named like a hash").await;
    let missing = nodes.id_cli(&["cat", &other_hash, "--from", "any"]);
    assert_eq!((missing.code, &*missing.out), (Some(1), ""), "{}", missing.err);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn put_to_a_network_without_a_secret_needs_public() {
    let private = one().await;
    let key = private.data_dir.make_operator_key().unwrap().public();
    for network in [Network::public(), Network::open("club").unwrap()] {
        let nodes = Nodes::keepers_in(1, &network).await;
        let (node, path) = (&nodes.nodes[0], file(&nodes, "taxes", b"income"));
        let own = nodes.data_dir.make_operator_key().unwrap().public();
        node.discovery()
            .set_access(AccessList { writers: [key, own].into(), ..AccessList::default() })
            .await;
        let there = format!("{}@{}", node.id(), node.endpoint().bound_sockets()[0]);
        for ended in
            [nodes.id_cli(&["put", &path]), private.id_cli(&["put", &path, "--to", &there])]
        {
            assert!(ended.code == Some(2) && ended.err.contains("--public"), "{}", ended.err);
        }
        assert_eq!(ok(nodes.id_cli(&["ls"])), "");
        ok(nodes.id_cli(&["put", "--public", &path]));
        assert_eq!(ok(nodes.id_cli(&["cat", "taxes"])), "income");
        nodes.stop().await;
    }
    private.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn find_has_no_default_limit() {
    let nodes = one().await;
    let folder = nodes.home.path().join("invoices");
    fs::create_dir(&folder).unwrap();
    (0..150).for_each(|n| fs::write(folder.join(n.to_string()), "").unwrap());
    ok(nodes.id_cli(&["put", "-r", folder.to_str().unwrap()]));
    assert_eq!(ok(nodes.id_cli(&["find", "voice"])).lines().count(), 150);
    assert_eq!(ok(nodes.id_cli(&["find", "voice", "--limit", "1"])).lines().count(), 1);
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_store_is_reported() {
    let nodes = Nodes::start(1, &Network::public()).await;
    let refused = nodes.id_cli(&["ls", "--timeout", "5"]);
    assert_eq!(refused.code, Some(1), "{}", refused.err);
    assert!(refused.err.contains("doesn't store files"), "{}", refused.err);
    tokio::time::timeout(Duration::from_secs(20), nodes.stop()).await.unwrap();
}

fn data(key: &SecretKey) -> String {
    key.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Only its owner can read it.
fn restrict(path: &str) {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}
