//! One JSON document, described by `docs/peers.schema.json`.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use id_client::internals::{Agreement, Graph};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use crate::{
    Document, Handed, Header, MAX_EDGES, Row, Tool, check_version,
    gone::Departure,
    model::{Counts, Crawl, NetworkInfo},
    read, sanitize,
};

/// Writes `document` as pretty-printed JSON.
pub fn render(document: &Document, out: &mut impl Write) -> io::Result<()> {
    pretty(document, out)
}

/// Reads a document of any version 1.x. Unknown fields, and the edges of peers that the document
/// does not list, are ignored.
pub fn parse(json: &[u8]) -> Result<Document, String> {
    let invalid = |error| format!("invalid document: {error}");
    check_version(json).map_err(invalid)??;
    serde_json::from_slice(json).map_err(invalid)
}

/// The top level of the format, which is written and read through this definition.
///
/// It repeats the fields of the [`Header`], because reading a flattened struct would buffer all
/// unknown fields.
#[derive(Serialize, Deserialize)]
struct Fields<'a, E> {
    format_version: String,
    generated_at: String,
    #[serde(default)]
    tool: Tool,
    network: NetworkInfo,
    #[serde(rename = "self", default)]
    own: Option<String>,
    crawl: Crawl,
    #[serde(default)]
    summary: Counts,
    #[serde(deserialize_with = "rows")]
    peers: Cow<'a, [Row]>,
    #[serde(default, deserialize_with = "read::peers", skip_serializing_if = "Option::is_none")]
    gone: Option<Vec<Departure>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edges: Option<E>,
    #[serde(default, deserialize_with = "ages", skip_serializing_if = "Option::is_none")]
    edge_ages_secs: Option<Option<Cow<'a, [u32]>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    edges_left_out: Option<u64>,
    #[serde(default, deserialize_with = "read::nullable", skip_serializing_if = "Option::is_none")]
    agreement: Option<Option<Agreement>>,
    #[serde(default, deserialize_with = "read::nullable", skip_serializing_if = "Option::is_none")]
    discover: Option<Option<Handed>>,
}

/// The edges of a document, which are written as `[["from", "to"], …]` without a copy.
struct Edges<'a>(&'a Document);

/// An edge as it is read.
#[derive(Deserialize)]
struct Edge(
    #[serde(deserialize_with = "read::edge_end")] String,
    #[serde(deserialize_with = "read::edge_end")] String,
);

#[derive(Deserialize)]
struct EdgeList(#[serde(deserialize_with = "edges")] Vec<Edge>);

impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Header { format_version, generated_at, tool, network, own } = self.header.clone();
        let graph = self.graph.as_ref();
        let fields = Fields {
            format_version,
            generated_at,
            tool,
            network,
            own,
            crawl: self.crawl.clone(),
            summary: self.counts(),
            peers: Cow::Borrowed(&self.peers),
            gone: self.gone.as_ref().map(|gone| gone.iter().map(Departure::from).collect()),
            edges: graph.and(Some(Edges(self))),
            edge_ages_secs: graph.map(|it| it.ages_secs().map(Cow::Borrowed)),
            edges_left_out: graph.map(Graph::n_left_out),
            agreement: self.agreement.clone(),
            discover: self.discover.clone(),
        };
        fields.serialize(serializer)
    }
}

impl Serialize for Edges<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.edges())
    }
}

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Fields::<'_, EdgeList>::deserialize(deserializer)?;
        let Fields { format_version, generated_at, tool, network, own, .. } = fields;
        let mut document = Self {
            header: Header { format_version, generated_at, tool, network, own },
            crawl: fields.crawl,
            summary: fields.summary,
            peers: fields.peers.into_owned(),
            gone: fields.gone.map(|gone| gone.into_iter().map(Row::from).collect()),
            former: Vec::new(),
            graph: None,
            agreement: fields.agreement,
            discover: fields.discover,
        };
        if let Some(EdgeList(edges)) = fields.edges {
            let graph = graph(&document, &edges, fields.edge_ages_secs.flatten().as_deref());
            document.graph = Some(graph.with_left_out(fields.edges_left_out.unwrap_or(0)));
        }
        Ok(document)
    }
}

/// Returns the graph of the `edges` between the peers of `document`.
fn graph(document: &Document, edges: &[Edge], ages: Option<&[u32]>) -> Graph {
    let at = |id| document.position(id).map(|at| at as u32);
    let (n_peers, ends) = (document.peers.len(), edges.iter().map(|it| at(&it.0).zip(at(&it.1))));
    match ages {
        Some(ages) if ages.len() == edges.len() => {
            Graph::with_ages(n_peers, ends.zip(ages).filter_map(|(ends, age)| Some((ends?, *age))))
        }
        _ => Graph::new(n_peers, ends.flatten()),
    }
}

/// Reads the peers, and sorts them.
fn rows<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'a, [Row]>, D::Error> {
    let rows = read::peers::<_, Row>(deserializer)?;
    let mut rows = rows.ok_or_else(|| D::Error::missing_field("peers"))?;
    rows.sort_unstable_by(|a, b| a.node_id.cmp(&b.node_id));
    if let Some([twice, _]) = rows.array_windows().find(|[a, b]| a.node_id == b.node_id) {
        return Err(D::Error::custom(format_args!("duplicate peer {}", twice.node_id)));
    }
    Ok(rows.into())
}

fn edges<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Edge>, D::Error> {
    Ok(read::list(deserializer, MAX_EDGES, "edges")?.unwrap_or_default())
}

type Ages<'a> = Option<Cow<'a, [u32]>>;

fn ages<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Ages<'a>>, D::Error> {
    Ok(Some(read::list(deserializer, MAX_EDGES, "edges")?.map(Cow::Owned)))
}

/// Writes `value` as pretty-printed JSON that is safe to print to a terminal.
pub fn pretty(value: &impl Serialize, out: &mut impl Write) -> io::Result<()> {
    let mut buffered = io::BufWriter::new(Sanitizer(&mut *out));
    serde_json::to_writer_pretty(&mut buffered, value)?;
    buffered.into_inner().map_err(io::IntoInnerError::into_error)?;
    writeln!(out)
}

/// A writer that sanitizes JSON as it streams, so that a million edges need no buffer.
struct Sanitizer<W>(W);

impl<W: Write> Write for Sanitizer<W> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        // The encoder splits strings only at ASCII escapes, and a buffer joins only whole
        // pieces, so each is valid UTF-8.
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
    use id_client::id_proto::limits::MAX_LIST_LEN;
    use serde_json::{Value, json};

    use super::Document;
    use crate::{json, samples};

    const SCHEMA: &str = include_str!("../docs/peers.schema.json");

    fn with_tags(document: &Document, out: &mut Vec<u8>) -> std::io::Result<()> {
        json::render(&samples::detailed(document.clone()), out)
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
        let mut of_node = crawled(|peer| peer > 0);
        of_node.summary.isolated = Some(false);
        assert_eq!(reach(&of_node), (1, false));
    }

    #[test]
    fn every_field_survives_reading() {
        for (name, sample) in samples::all() {
            for document in [samples::detailed(sample.clone()), sample] {
                let written = samples::rendered(json::render, &document);
                let read =
                    json::parse(written.as_bytes()).unwrap_or_else(|e| panic!("{name}: {e}"));
                assert_eq!(samples::rendered(json::render, &read), written, "{name}");
            }
        }
    }

    fn read(document: &Value) -> Result<Document, String> {
        json::parse(document.to_string().as_bytes())
    }

    fn sample() -> Value {
        serde_json::to_value(samples::detailed(samples::partial_with_edges())).unwrap()
    }

    #[test]
    fn only_major_version_must_match() {
        let mut sample = sample();
        sample["format_version"] = "1.99".into();
        sample["peers"][0]["new_field"] = json!([{}]);
        sample["peers"][0]["state"] = "asleep".into();
        sample["peers"][0]["error"] = "unheard_of".into();
        sample["peers"][0]["dialled"][0]["outcome"] = "unheard_of".into();
        let peer = read(&sample).unwrap().peers.remove(0);
        assert_eq!((peer.state(), peer.error.as_deref()), (None, Some("unheard_of")));
        assert_eq!(peer.dialled.len(), 1);
        let later = json!({"format_version": "2.0"});
        assert_eq!(read(&later).unwrap_err(), "unsupported format_version 2.0: expected 1.x");
    }

    #[test]
    fn lists_are_checked_while_they_are_read() {
        let with = |pointer: &str, list: Value| {
            let mut sample = sample();
            *sample.pointer_mut(pointer).unwrap() = list;
            read(&sample)
        };
        // The second item would give another error.
        let error = with("/edges", json!([["", ""], 7])).unwrap_err();
        assert!(error.contains("invalid node id in an edge"), "{error}");
        let error = with("/peers", json!([{"node_id": "", "status": ""}, 7])).unwrap_err();
        assert!(error.contains("invalid node_id"), "{error}");
        for (pointer, item) in [
            ("/peers/0/addrs", json!("")),
            ("/gone/0/addrs", json!("")),
            ("/peers/0/via", json!("")),
            ("/peers/0/dialled", json!({"addr": "", "outcome": ""})),
        ] {
            assert!(with(pointer, json!(vec![&item; MAX_LIST_LEN])).is_ok(), "{pointer}");
            let error = with(pointer, json!(vec![&item; MAX_LIST_LEN + 1])).unwrap_err();
            assert!(error.contains("more than 1024 "), "{pointer}: {error}");
        }
    }

    #[test]
    fn invalid_documents_are_rejected() {
        let mut twice = sample();
        twice["peers"][2] = twice["peers"][0].clone();
        let mut no_id = sample();
        no_id["peers"][0]["node_id"] = "../../etc".into();
        for wrong in [twice, no_id, json!({}), json!([]), json!({"format_version": "1.0"})] {
            assert!(read(&wrong).unwrap_err().starts_with("invalid document"), "{wrong}");
        }
        let lines = samples::rendered(crate::jsonl::render, &samples::partial());
        assert!(json::parse(lines.as_bytes()).is_err());
        assert!(json::parse(&[b'['; 1_000_000]).is_err());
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
