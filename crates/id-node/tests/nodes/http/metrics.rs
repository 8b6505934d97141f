//! The metrics, and their agreement with the documentation.

use std::collections::BTreeSet;

use super::client::{get, serve};
use crate::{
    lab::{lab, until},
    services::office::Host,
};

const DOCUMENTS: [(&str, &str); 3] = [
    ("alerts.yml", include_str!("../../../../../docs/alerts.yml")),
    ("dashboard.json", include_str!("../../../../../docs/dashboard.json")),
    ("http.md", include_str!("../../../../../docs/reference/http.md")),
];

/// Returns the names of the node's metrics that `text` mentions.
fn named(text: &str) -> BTreeSet<&str> {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let words = text.split(|c: char| !is_of_name(c));
    words.filter(|word| word.starts_with("id_") || word.starts_with("process_")).collect()
}

/// Returns the sample names in a response.
fn samples(answer: &str) -> BTreeSet<&str> {
    let samples = answer.lines().filter(|line| !line.starts_with('#'));
    samples.filter_map(|line| line.split(['{', ' ']).next()).collect()
}

fn value(answer: &str, sample: &str) -> u64 {
    let line = answer.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("{sample}: {answer}")).parse().unwrap()
}

#[tokio::test]
async fn documented_metrics_are_served_and_all_have_help() {
    lab(async |lab| {
        let host = Host::start(lab, &["web=1,check=none".to_owned()], &[]).await;
        // A member is named only while it is missing.
        let lost = Host::start(lab, &[], &[&host.node]).await;
        lost.node.endpoint().close().await;
        until(&host.node, "the peer is gone", |view| view.n_gone() == 1).await;
        let server = serve(&host.node, "").await;
        let answer = get(&server, "/metrics").await.body;
        let samples = samples(&answer);
        for (document, text) in DOCUMENTS {
            let named = named(text);
            assert!(named.len() > 5, "{document}: {named:?}");
            let missing: Vec<_> = named.difference(&samples).collect();
            assert_eq!(missing, [&""; 0], "{document}");
        }
        // The manual refers readers to the `# HELP` lines. Those name a counter without `_total`.
        for name in samples.iter().filter(|name| name.starts_with("id_")) {
            let has_help = |name: &str| answer.contains(&format!("# HELP {name} "));
            assert!(has_help(name) || has_help(name.trim_end_matches("_total")), "{name}");
        }
    })
    .await;
}

#[tokio::test]
async fn metrics_count_peers_without_identifying_them() {
    lab(async |lab| {
        let node = lab.slow(&[]).await;
        let other = lab.slow(&[&node]).await;
        until(&node, "a peer is verified", |view| {
            view.entries.len() == 1 && view.n_unverified == 0
        })
        .await;
        let server = serve(&node, "").await;
        let answer = get(&server, "/metrics").await;
        let openmetrics = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        assert_eq!(answer.header("content-type"), openmetrics);
        let text = answer.body;
        assert!(text.ends_with("\n# EOF\n") && text.matches("# EOF").count() == 1, "{text}");
        assert_eq!(value(&text, "id_table_peers{state=\"verified\"}"), 1);
        assert_eq!(value(&text, "id_table_peers{state=\"unverified\"}"), 0);
        assert_eq!(value(&text, "id_neighbours"), 1);
        assert_eq!(value(&text, "id_isolated"), 0);
        assert_eq!(
            value(&text, &format!("id_build_info{{version={:?}}}", id_settings::VERSION)),
            1
        );
        assert!(value(&text, "id_announcements_believed_total") >= 1);
        assert_eq!(value(&text, "id_announcements_refused_total{reason=\"bad_signature\"}"), 0);
        assert!(samples(&text).iter().any(|name| name.starts_with("socket_")), "iroh's own");
        for id in
            [node.id().to_string(), other.id().to_string(), other.id().fmt_short().to_string()]
        {
            assert!(!text.contains(&id), "{id}");
        }
    })
    .await;
}
