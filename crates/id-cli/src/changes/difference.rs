//! Added, removed and changed peers and edges.

use std::collections::{BTreeMap, BTreeSet};

use id_render::{Document, Row};
use serde::Serialize;
use serde_json::{Value, json};

/// The difference between an older document `a` and a newer one `b`.
#[derive(Debug, Default)]
pub(crate) struct Difference<'a> {
    pub(crate) came: Vec<&'a Row>,
    pub(crate) went: Vec<&'a Row>,
    /// Peers in both documents that differ, in their newer state.
    pub(crate) changed: Vec<(&'a Row, Vec<Change>)>,
    /// `None` unless both documents have edges.
    pub(crate) edges: Option<EdgeDifference<'a>>,
}

/// A changed field of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) field: &'static str,
    pub(crate) from: Value,
    pub(crate) to: Value,
}

/// Added and removed edges.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct EdgeDifference<'a> {
    pub(crate) came: Vec<(&'a str, &'a str)>,
    pub(crate) went: Vec<(&'a str, &'a str)>,
}

impl<'a> Difference<'a> {
    pub(crate) fn of(a: &'a Document, b: &'a Document) -> Self {
        Self { edges: EdgeDifference::of(a, b), ..Self::of_peers(&a.peers, &b.peers) }
    }

    /// Compares peers, without edges.
    pub(crate) fn of_peers<I: IntoIterator<Item = &'a Row>>(a: I, b: I) -> Self {
        let by_id = |peers: I| peers.into_iter().map(|it| (it.node_id.as_str(), it));
        let [a, b] = [a, b].map(|peers| BTreeMap::from_iter(by_id(peers)));
        let both = b.iter().filter_map(|(id, now)| Some((*a.get(id)?, *now)));
        let changed = both.map(|(before, now)| (now, changes(before, now)));
        Self {
            came: b.values().copied().filter(|it| !a.contains_key(&*it.node_id)).collect(),
            went: a.values().copied().filter(|it| !b.contains_key(&*it.node_id)).collect(),
            changed: changed.filter(|(_, changes)| !changes.is_empty()).collect(),
            edges: None,
        }
    }

    /// Removes the changes of `fields`.
    pub(crate) fn without(mut self, fields: &[String]) -> Self {
        self.changed.retain_mut(|(_, changes)| {
            changes.retain(|change| fields.iter().all(|it| it != change.field));
            !changes.is_empty()
        });
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        let no_edges = EdgeDifference::default();
        let edges = self.edges.as_ref().unwrap_or(&no_edges);
        self.came.is_empty()
            && self.went.is_empty()
            && self.changed.is_empty()
            && *edges == no_edges
    }
}

impl<'a> EdgeDifference<'a> {
    fn of(a: &'a Document, b: &'a Document) -> Option<Self> {
        a.graph.as_ref().and(b.graph.as_ref())?;
        let (a, b): (BTreeSet<_>, BTreeSet<_>) = (a.edges().collect(), b.edges().collect());
        Some(Self {
            came: b.difference(&a).copied().collect(),
            went: a.difference(&b).copied().collect(),
        })
    }
}

/// The compared fields, in output order.
pub(crate) const FIELDS: [&str; 9] =
    ["status", "error", "name", "blob_count", "agent", "path", "depth", "addrs", "tags"];

/// Returns the values of the [`FIELDS`].
fn values(peer: &Row) -> [Value; FIELDS.len()] {
    let mut addrs = peer.addrs.clone();
    // Their order is irrelevant.
    addrs.iter_mut().for_each(|addrs| addrs.sort());
    [
        json!(peer.status),
        json!(peer.error),
        json!(peer.name),
        json!(peer.blob_count),
        json!(peer.agent),
        json!(peer.path),
        json!(peer.depth),
        json!(addrs),
        json!((!peer.tags().is_empty()).then(|| peer.tags())),
    ]
}

fn changes(before: &Row, now: &Row) -> Vec<Change> {
    let pairs = FIELDS.into_iter().zip(values(before).into_iter().zip(values(now)));
    let changed = pairs.filter(|(_, (from, to))| from != to);
    changed.map(|(field, (from, to))| Change { field, from, to }).collect()
}

/// Returns warnings about documents that aren't fully comparable.
pub(crate) fn doubts(a: &Document, b: &Document) -> Vec<String> {
    let mut doubts = Vec::new();
    for (which, document) in [("first", a), ("second", b)] {
        if !document.crawl.complete {
            doubts.push(format!("the {which} crawl is incomplete: missing peers may still be up"));
        }
        if let n @ 1.. = document.n_edges_left_out() {
            doubts.push(format!("the {which} crawl left {n} edges out"));
        }
    }
    if a.crawl.source != b.crawl.source || a.crawl.depth != b.crawl.depth {
        doubts.push("the crawls differ in source or depth".to_owned());
    }
    if a.graph.is_some() != b.graph.is_some() {
        doubts.push("only one crawl was made with --edges; edges are not compared".to_owned());
    }
    doubts
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};

    use super::*;
    use crate::changes::document::tests::{document, sample};

    #[test]
    fn volatile_fields_are_ignored() {
        let mut later = sample();
        later["generated_at"] = "2026-01-01T00:00:00Z".into();
        later["peers"][0]["age_secs"] = 77.into();
        later["peers"][0]["timestamp_secs"] = 1_763_632_830.into();
        later["peers"][0]["rtt_ms"] = 9.into();
        later["peers"][3]["via"].as_array_mut().unwrap().reverse();
        later["peers"][1]["addrs"].as_array_mut().unwrap().reverse();
        later["peers"][0]["attempts"] = 2.into();
        later["peers"][0]["dialled"].as_array_mut().unwrap().clear();
        later["edge_ages_secs"].as_array_mut().unwrap().reverse();
        let (a, b) = (document(&sample()).unwrap(), document(&later).unwrap());
        let difference = Difference::of(&a, &b);
        assert!(difference.is_empty(), "{difference:?}");
    }

    #[test]
    fn all_kinds_of_difference_are_found() {
        let mut later = sample();
        let gone = later["peers"].as_array_mut().unwrap().remove(0);
        later["peers"][0]["name"] = "oak".into();
        later["peers"][0]["blob_count"] = Value::Null;
        let mut came = gone.clone();
        came["node_id"] = "f".repeat(64).into();
        later["peers"].as_array_mut().unwrap().push(came);
        let edge = later["edges"].as_array_mut().unwrap().remove(0);
        let (a, b) = (document(&sample()).unwrap(), document(&later).unwrap());
        let difference = Difference::of(&a, &b);
        assert_eq!(difference.came[0].node_id, "f".repeat(64));
        assert_eq!(difference.went[0].node_id, gone["node_id"]);
        let [(peer, changes)] = &difference.changed[..] else { panic!("{difference:?}") };
        assert_eq!(peer.name.as_deref(), Some("oak"));
        let name = Change { field: "name", from: json!("ash"), to: json!("oak") };
        let blobs = Change { field: "blob_count", from: json!(7), to: Value::Null };
        assert_eq!(*changes, [name, blobs]);
        let edges = difference.edges.as_ref().unwrap();
        assert_eq!((edges.came.len(), json!(edges.went[0])), (0, edge));
        assert!(!difference.is_empty());
    }

    #[test]
    fn edges_are_compared_only_if_both_have_them() {
        let mut fewer = sample();
        fewer["edges"].as_array_mut().unwrap().pop();
        let mut none = sample();
        none.as_object_mut().unwrap().remove("edges");
        let [a, fewer, none] = [sample(), fewer, none].map(|value| document(&value).unwrap());
        assert!(!Difference::of(&a, &fewer).is_empty());
        assert!(Difference::of(&a, &none).is_empty());
        let doubts = doubts(&a, &none);
        assert!(doubts.iter().any(|doubt| doubt.contains("only one crawl")), "{doubts:?}");
    }

    #[test]
    fn incomparable_crawls_cause_warnings() {
        let mut whole = sample();
        whole["crawl"]["complete"] = true.into();
        whole["crawl"]["depth"] = 1.into();
        whole["edges_left_out"] = 0.into();
        let (a, b) = (document(&whole).unwrap(), document(&sample()).unwrap());
        assert_eq!(doubts(&a, &a), [""; 0]);
        assert_eq!(doubts(&a, &b).len(), 3);
    }

    proptest! {
        #[test]
        fn difference_is_symmetric(
            a in btree_map(0u8..20, "[ab]", 0..12),
            b in btree_map(0u8..20, "[ab]", 0..12),
        ) {
            let built = |names: &std::collections::BTreeMap<u8, String>| {
                let mut built = document(&sample()).unwrap();
                let peers = names.iter().map(|(i, name)| {
                    Row { node_id: format!("{i:064x}"), name: Some(name.clone()), ..Row::default() }
                });
                built.graph = None;
                built.peers = peers.collect();
                built
            };
            let (older, newer) = (built(&a), built(&b));
            let (there, back) = (Difference::of(&older, &newer), Difference::of(&newer, &older));
            prop_assert_eq!(&there.came, &back.went);
            prop_assert_eq!(&there.went, &back.came);
            prop_assert_eq!(there.changed.len(), back.changed.len());
            prop_assert_eq!(there.is_empty(), a == b);
        }
    }
}
