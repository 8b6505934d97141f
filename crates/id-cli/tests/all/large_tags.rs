//! Tags that do not fit into an announcement, as `id-cli` shows and filters them.

use std::fs;

use id_proto::{Network, Tags};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::nodes::{LIMIT, Nodes};

const REGION: &str = "topology.kubernetes.io/region";

/// Starts three nodes. The first and the last have large tags.
async fn nodes() -> Nodes {
    let nodes = Nodes::start(3, &Network::public()).await;
    for (index, region) in [(0, "us"), (2, "eu")] {
        let tags = Tags::new([("role", "db"), (REGION, region), ("notes", &notes())]).unwrap();
        nodes.nodes[index].discovery().set_tags(tags).await;
    }
    let mut views = nodes.nodes[0].discovery().watch();
    let arrived = views.wait_for(|view| {
        let has_notes = view.entries.iter().any(|it| it.announcement.tag("notes").is_some());
        has_notes && view.own.tag("notes").is_some()
    });
    timeout(LIMIT, arrived).await.unwrap().unwrap();
    nodes
}

fn notes() -> String {
    "n".repeat(4000)
}

fn tags(document: &Value) -> Vec<&Value> {
    document["peers"].as_array().unwrap().iter().map(|peer| &peer["tags"]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn json_and_filters_have_all_tags_and_the_table_a_summary() {
    let nodes = nodes().await;
    let filter = format!("{REGION}=eu");
    let expected = json!({"role": "db", REGION: "eu", "notes": notes()});
    assert_eq!(tags(&nodes.json(&["--depth", "0", "--tag", &filter])), [&expected]);
    let lines = nodes.id_cli(&["peers", "--format", "jsonl", "--tag", &filter]);
    assert!(
        lines.out.contains(&notes()) && !lines.out.contains("tags_incomplete"),
        "{}",
        lines.err
    );

    let table = nodes.id_cli(&["peers", "--tag", &filter]).out;
    assert!(table.ends_with(&format!("  role=db,{filter} (+1)\n")), "{table}");
    assert!(nodes.id_cli(&["-v", "peers"]).out.contains(&notes()));
    assert!(nodes.id_cli(&["status", "--json"]).out.contains(&notes()));

    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_keeps_the_sets_and_rejects_altered_ones() {
    let nodes = nodes().await;
    let file = nodes.home.path().join("journal");
    let args = ["--depth", "0", "--resume", file.to_str().unwrap()];
    let first = nodes.json(&args);
    assert_eq!(tags(&first).iter().filter(|tags| tags["notes"] == notes()).count(), 2);
    // The node is not queried again, so the tags come from the journal.
    nodes.nodes[0].endpoint().close().await;
    assert_eq!(tags(&nodes.json(&args)), tags(&first));

    fs::write(&file, fs::read_to_string(&file).unwrap().replace("region=eu", "region=ap")).unwrap();
    let ended = nodes.id_cli(&[&["peers", "--json"], &args[..]].concat());
    assert!(ended.code == Some(2) && ended.err.contains("invalid tag_set"), "{}", ended.err);
    nodes.stop().await;
}
