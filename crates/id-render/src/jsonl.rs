//! JSON Lines: a `version` line, one `peer` line per peer as soon as its status is final, the
//! `gone` lines, the `edge` lines if requested, and a `summary`.
//!
//! Readers get peers while the crawl runs, and can detect truncation by a missing summary. The
//! content is that of [`super::json`].

use std::{
    collections::HashSet,
    io::{self, Write},
};

use id_client::internals::{Agreement, Graph};
use serde::Serialize;

use crate::{
    Document, Handed, Header, Row,
    gone::Departure,
    json,
    model::{Counts, Crawl},
};

/// One line.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line<'a> {
    Version(&'a Header),
    Peer(&'a Row),
    Gone(&'a Departure),
    Edge {
        from: &'a str,
        to: &'a str,
        age_secs: Option<u32>,
    },
    Summary {
        crawl: &'a Crawl,
        summary: &'a Counts,
        #[serde(skip_serializing_if = "Option::is_none")]
        edges_left_out: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        agreement: &'a Option<Option<Agreement>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        discover: &'a Option<Option<Handed>>,
    },
}

/// A writer for streaming lines during a crawl. It flushes after each peer.
#[derive(Debug)]
pub struct Lines<W> {
    out: W,
    written: HashSet<String>,
}

impl<W: Write> Lines<W> {
    /// Writes the `version` line.
    pub fn start(out: W, header: &Header) -> io::Result<Self> {
        let mut lines = Self { out, written: HashSet::new() };
        lines.write(&Line::Version(header))?;
        Ok(lines)
    }

    /// Writes a peer, unless it was written before.
    pub fn peer(&mut self, peer: &Row) -> io::Result<()> {
        if !self.written.insert(peer.node_id.clone()) {
            return Ok(());
        }
        // These are known only at the end of a crawl.
        self.write(&Line::Peer(&Row { direct_ip: None, state: None, ..peer.clone() }))
    }

    /// Writes the remaining peers in order of node id, the gone peers, the edges and the summary.
    pub fn finish(mut self, document: &Document) -> io::Result<()> {
        let own = document.peers.iter().filter(|it| it.is_own);
        own.chain(&document.peers).try_for_each(|peer| self.peer(peer))?;
        for peer in document.gone() {
            json::line(&Line::Gone(&peer.into()), &mut self.out)?;
        }
        for (from, to, age_secs) in document.aged_edges() {
            json::line(&Line::Edge { from, to, age_secs }, &mut self.out)?;
        }
        let Document { crawl, agreement, discover, .. } = document;
        let summary = &document.counts();
        let edges_left_out = document.graph.as_ref().map(Graph::n_left_out);
        self.write(&Line::Summary { crawl, summary, edges_left_out, agreement, discover })
    }

    fn write(&mut self, line: &Line<'_>) -> io::Result<()> {
        json::line(line, &mut self.out)?;
        self.out.flush()
    }
}

/// Writes all lines of a finished crawl.
pub fn render(document: &Document, out: &mut impl Write) -> io::Result<()> {
    Lines::start(out, &document.header)?.finish(document)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{json, jsonl, samples};

    fn lines(shown: &str) -> Vec<Value> {
        shown.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Reassembles the lines into one document.
    fn document(mut lines: Vec<Value>) -> Value {
        let summary = lines.pop().unwrap();
        let mut document = lines.remove(0);
        let gone: Vec<_> = lines.extract_if(.., |line| line["type"] == "gone").collect();
        lines.sort_by_key(|line| line.get("node_id").map(Value::to_string));
        document["crawl"] = summary["crawl"].clone();
        document["summary"] = summary["summary"].clone();
        if let Some(left_out) = summary.get("edges_left_out") {
            document["edges_left_out"] = left_out.clone();
            let edges = lines.extract_if(.., |line| line["type"] == "edge");
            let edges = edges.map(|edge| {
                let ends = Value::from(vec![edge["from"].clone(), edge["to"].clone()]);
                (ends, edge["age_secs"].clone())
            });
            let (edges, ages): (Vec<_>, Vec<_>) = edges.unzip();
            document["edges"] = edges.into();
            document["edge_ages_secs"] = ages.into();
        }
        for asked_for in ["agreement", "discover"] {
            if let Some(part) = summary.get(asked_for) {
                document[asked_for] = part.clone();
            }
        }
        document["peers"] = lines.into();
        document["gone"] = gone.into();
        remove_type(&mut document);
        document
    }

    fn remove_type(document: &mut Value) {
        document.as_object_mut().unwrap().remove("type");
        for list in ["peers", "gone"] {
            for peer in document[list].as_array_mut().unwrap() {
                peer.as_object_mut().unwrap().remove("type");
            }
        }
    }

    #[test]
    fn lines_match_the_json_document() {
        for (name, sample) in samples::all() {
            let sample = samples::detailed(sample);
            let lines = lines(&samples::rendered(jsonl::render, &sample));
            let json = samples::rendered(json::render, &sample);
            let mut json: Value = serde_json::from_str(&json).unwrap();
            // These are not yet known when a peer's line is written.
            for peer in json["peers"].as_array_mut().unwrap() {
                for key in ["state", "direct_ip"] {
                    assert!(peer.as_object_mut().unwrap().remove(key).is_some());
                }
            }
            assert_eq!(document(lines), json, "{name}");
        }
    }

    #[test]
    fn first_line_is_the_version_and_last_the_summary() {
        let lines = lines(&samples::rendered(jsonl::render, &samples::partial()));
        let types: Vec<_> = lines.iter().map(|line| line["type"].as_str().unwrap()).collect();
        assert_eq!(types, ["version", "peer", "peer", "peer", "peer", "summary"]);
        assert_eq!(lines[0]["format_version"], "1.9");
    }

    #[test]
    fn lines_match_the_schema() {
        let schema = include_str!("../docs/peers.schema.json");
        let mut schema: Value = serde_json::from_str(schema).unwrap();
        // The same definitions, with a line in place of a document.
        let root = schema.as_object_mut().unwrap();
        root.retain(|key, _| matches!(key.as_str(), "$schema" | "$defs"));
        root.insert("$ref".to_owned(), "#/$defs/jsonl_line".into());
        let validator = jsonschema::draft202012::new(&schema).unwrap();
        for (name, sample) in samples::all() {
            for line in lines(&samples::rendered(jsonl::render, &samples::detailed(sample))) {
                let faults: Vec<_> = validator.iter_errors(&line).map(|e| e.to_string()).collect();
                assert_eq!(faults, [""; 0], "{name}: {line}");
            }
        }
        assert!(!validator.is_valid(&serde_json::json!({"type": "unheard of"})));
    }

    #[test]
    fn streamed_peer_is_written_once() {
        let sample = samples::complete();
        let mut out = Vec::new();
        let mut early = Lines::start(&mut out, &sample.header).unwrap();
        early.peer(&sample.peers[1]).unwrap();
        early.peer(&sample.peers[1]).unwrap();
        early.finish(&sample).unwrap();
        let lines = lines(std::str::from_utf8(&out).unwrap());
        assert_eq!(lines.len(), 1 + sample.peers.len() + 1);
        assert_eq!(lines[1]["node_id"], sample.peers[1].node_id.as_str());
    }
}
