//! One JSON document, described by `docs/peers.schema.json`.

use std::io::{self, Write};

use serde::{Serialize, Serializer};

use crate::{
    agreement::Check,
    extras::Extras,
    gone::{GonePeer, Located},
    handed::HandedOver,
    model::{Counts, Crawl, Document, Edges, Header, Peer},
    sanitize,
};

/// Writes `document` as pretty-printed JSON.
pub fn render(document: &Document, out: &mut impl Write) -> io::Result<()> {
    render_with(document, &Extras::default(), out)
}

/// Writes `document` and `extras` as pretty-printed JSON.
pub fn render_with(document: &Document, extras: &Extras, out: &mut impl Write) -> io::Result<()> {
    let edges = document.edges_json();
    let is_wanted = edges.is_some();
    let Document { header, crawl, peers, .. } = document;
    let whole = FullDocument {
        header,
        crawl,
        summary: extras.counts(document),
        peers: Peers { peers, extras },
        gone: extras.absence.as_ref().map(|it| it.gone.iter().map(GonePeer::located).collect()),
        edges,
        edge_ages_secs: is_wanted.then(|| document.edge_ages_secs()),
        edges_left_out: is_wanted.then(|| document.n_edges_left_out()),
        agreement: agreement(document),
        discover: discover(document),
    };
    pretty(&whole, out)
}

/// Serializes the peers with their extras.
struct Peers<'a> {
    peers: &'a [Peer],
    extras: &'a Extras,
}

impl Serialize for Peers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.peers.iter().map(|peer| self.extras.with_state(peer)))
    }
}

/// The document with its optional sections.
#[derive(Serialize)]
struct FullDocument<'a> {
    #[serde(flatten)]
    header: &'a Header,
    crawl: &'a Crawl,
    summary: Counts<'a>,
    peers: Peers<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gone: Option<Vec<Located<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edges: Option<Edges<'a>>,
    /// `null` if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    edge_ages_secs: Option<Option<&'a [u32]>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edges_left_out: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agreement: Option<&'a Check>,
    #[serde(skip_serializing_if = "Option::is_none")]
    discover: Option<&'a HandedOver>,
}

/// Returns the view comparison, if requested. It serializes as `null` if unknown.
pub(crate) fn agreement(document: &Document) -> Option<&Check> {
    document.check.is_wanted().then_some(&document.check)
}

/// Returns the import result, if requested. It serializes as `null` if no peer was sent.
pub(crate) fn discover(document: &Document) -> Option<&HandedOver> {
    document.discover.is_wanted().then_some(&document.discover)
}

/// Writes `value` as pretty-printed JSON that is safe to print to a terminal.
pub fn pretty(value: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    serde_json::to_writer_pretty(Sanitizer(&mut *out), value)?;
    writeln!(out)
}

/// A writer that sanitizes JSON as it streams, so that a million edges need no buffer.
struct Sanitizer<W>(W);

impl<W: Write> Write for Sanitizer<W> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        // The encoder splits strings only at ASCII escapes, so each piece is valid UTF-8.
        let text = std::str::from_utf8(piece).map_err(io::Error::other)?;
        self.0.write_all(sanitize::json(text).as_bytes())?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Writes `value` as one line of JSON that is safe to print to a terminal.
pub fn line(value: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    let encoded = serde_json::to_string(value)?;
    writeln!(out, "{}", sanitize::json(&encoded))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::Document;
    use crate::model::Reach;
    use crate::{json, samples};

    const SCHEMA: &str = include_str!("../docs/peers.schema.json");

    fn with_tags(document: &Document, out: &mut Vec<u8>) -> std::io::Result<()> {
        json::render_with(document, &samples::extras(), out)
    }

    fn schema() -> Value {
        serde_json::from_str(SCHEMA).unwrap()
    }

    fn faults(schema: &Value, instance: &Value) -> Vec<String> {
        let validator = jsonschema::draft202012::new(schema).unwrap();
        let faults = validator.iter_errors(instance);
        faults.map(|fault| format!("{}: {fault}", fault.instance_path())).collect()
    }

    /// Forbids additional properties throughout the schema, so that undocumented fields fail.
    fn closed(mut schema: Value) -> Value {
        close(&mut schema);
        schema
    }

    fn close(schema: &mut Value) {
        match schema {
            Value::Object(fields) => {
                fields.values_mut().for_each(close);
                let is_object = fields.get("type").is_some_and(|kind| {
                    *kind == "object"
                        || kind.as_array().is_some_and(|k| k.contains(&"object".into()))
                });
                if is_object && fields.contains_key("properties") {
                    fields.insert("additionalProperties".to_owned(), false.into());
                }
            }
            Value::Array(items) => items.iter_mut().for_each(close),
            _ => {}
        }
    }

    fn documents() -> Vec<(&'static str, Value)> {
        let parse =
            |document| serde_json::from_str(&samples::rendered(with_tags, document)).unwrap();
        samples::all().iter().map(|(name, document)| (*name, parse(document))).collect()
    }

    #[test]
    fn documents_match_the_schema() {
        for (name, document) in documents() {
            assert_eq!(faults(&schema(), &document), [""; 0], "{name}");
        }
    }

    #[test]
    fn every_field_is_in_the_schema() {
        let closed = closed(schema());
        for (name, document) in documents() {
            assert_eq!(faults(&closed, &document), [""; 0], "{name}");
        }
    }

    #[test]
    fn reader_of_this_version_accepts_later_minor_versions() {
        let (_, mut document) = documents().remove(0);
        document["format_version"] = "1.7".into();
        document["peers"][0]["new_field"] = 1.into();
        assert_eq!(faults(&schema(), &document), [""; 0]);
    }

    #[test]
    fn schema_rejects_invalid_documents() {
        let (_, document) = documents().remove(0);
        let changes = [
            ("/format_version", "2.0".into()),
            ("/peers/0/blob_count", (-1).into()),
            ("/peers/0/node_id", "short".into()),
            ("/peers/0/status", "maybe".into()),
            ("/peers/0/error", "timeout".into()),
            ("/summary/known", Value::Null),
        ];
        for (pointer, value) in changes {
            let mut document = document.clone();
            *document.pointer_mut(pointer).unwrap() = value;
            assert_ne!(faults(&schema(), &document), [""; 0], "{pointer}");
        }
    }

    #[test]
    fn schema_lists_all_error_kinds() {
        let schema = schema();
        let documented = schema.pointer("/$defs/error/examples").unwrap().as_array().unwrap();
        let ours = id_client::FailKind::ALL.iter().map(|kind| Value::from(kind.as_str()));
        assert_eq!(*documented, ours.collect::<Vec<_>>());
    }

    #[test]
    fn every_error_and_exit_code_is_explained() {
        const MANUAL: &str = include_str!("../docs/reference/errors.md");
        for kind in id_client::FailKind::ALL {
            assert!(MANUAL.contains(&format!("\n| `{kind}` | ")), "{kind}");
        }
        let reasons = schema();
        let reasons = reasons.pointer("/$defs/rejected/propertyNames/examples").unwrap();
        for reason in reasons.as_array().unwrap() {
            assert!(MANUAL.contains(&format!("`{}`", reason.as_str().unwrap())), "{reason}");
        }
        for code in [0, 1, 2, 3, 4, 5, 130] {
            assert!(MANUAL.contains(&format!("\n| {code} | ")), "{code}");
        }
    }

    #[test]
    fn edge_ages_are_listed_or_null() {
        let with_edges: Value =
            serde_json::from_str(&samples::rendered(json::render, &samples::partial_with_edges()))
                .unwrap();
        assert_eq!(with_edges["edge_ages_secs"], serde_json::json!([3, 4_294_967_295_u32, 0, 61]));
        assert_eq!(with_edges["edges"].as_array().unwrap().len(), 4);
        let heard =
            samples::rendered(json::render, &samples::crawled(2, &[(0, 1)], &[0], |_| false));
        let heard: Value = serde_json::from_str(&heard).unwrap();
        assert_eq!(heard.get("edge_ages_secs"), Some(&Value::Null));
        assert_eq!(documents()[0].1.get("edge_ages_secs"), None, "only with edges");
    }

    #[test]
    fn counts_add_up() {
        for (name, document) in documents() {
            let summary = &document["summary"];
            let count = |field: &str| summary[field].as_u64().unwrap();
            assert_eq!(count("known"), count("asked") + count("not_asked"), "{name}");
            assert_eq!(count("asked"), count("answered") + count("failed"), "{name}");
            assert_eq!(count("known"), document["peers"].as_array().unwrap().len() as u64);
        }
    }

    #[test]
    fn failed_peers_are_not_reachable() {
        let reach = |document: &Document| {
            let shown: Value =
                serde_json::from_str(&samples::rendered(super::render, document)).unwrap();
            let summary = &shown["summary"];
            (summary["reachable"].as_u64().unwrap(), summary["isolated"].as_bool().unwrap())
        };
        let crawled =
            |fails: fn(usize) -> bool| samples::crawled(4, &[(0, 1), (0, 2), (0, 3)], &[0], fails);
        assert_eq!(reach(&crawled(|_| false)), (4, false));
        assert_eq!(reach(&crawled(|peer| peer > 1)), (2, false));
        assert_eq!(reach(&crawled(|peer| peer > 0)), (1, true));
        let document = crawled(|_| false);
        assert_eq!(document.reach_of_node(true), Reach { reachable: 1, isolated: true });
        assert_eq!(document.reach_of_node(false), document.reach());
    }

    #[test]
    fn unknown_is_null() {
        let document = &documents().into_iter().find(|(name, _)| *name == "failed seed").unwrap().1;
        let peer = &document["peers"][0];
        let unknown = [
            "name",
            "blob_count",
            "timestamp_secs",
            "age_secs",
            "addrs",
            "path",
            "rtt_ms",
            "agent",
            "answered_dial_age_secs",
        ];
        for field in unknown {
            assert_eq!(peer[field], Value::Null, "{field}");
        }
        assert_eq!(peer["verified"], false);
        assert_eq!(peer["error"], "timeout");
    }

    #[test]
    fn hostile_name_is_escaped_losslessly() {
        let shown = samples::rendered(json::render, &samples::hostile());
        assert!(!shown.contains(['\x1b', '\u{202e}', '\u{9b}']), "{shown}");
        let document: Value = serde_json::from_str(&shown).unwrap();
        assert_eq!(document["peers"][0]["name"], "\x1b]0;owned\x07\u{202e}gpj\n\tnew\u{9b}31m");
    }

    #[test]
    fn streaming_sanitizer_matches_buffered_one() {
        let name = "é\"日\u{202e}\\x\u{9b}\n🦀\u{7f}";
        let value = serde_json::json!({"name": name, "list": [name, 1, null, [name, name]]});
        let mut pieces = Vec::new();
        super::pretty(&value, &mut pieces).unwrap();
        let whole = serde_json::to_string_pretty(&value).unwrap();
        let expected = format!("{}\n", crate::sanitize::json(&whole));
        assert_eq!(String::from_utf8(pieces).unwrap(), expected);
    }

    #[test]
    fn partial_crawl_matches_golden_file() {
        let shown = samples::rendered(json::render, &samples::partial());
        snapbox::assert_data_eq!(shown, snapbox::file!["golden/partial.json": Text]);
    }
}
