//! The reader for untrusted `peers --json` documents.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::{self, Read},
    marker::PhantomData,
    path::Path,
};

use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};

use id_client::id_proto::limits::MAX_LIST_LEN;
use id_discovery::daemon::text;
use id_render::model;

use super::MAX_EDGES;
use crate::exit::CliError;

/// Largest file that is read. Origin: twice what a million edges take.
pub(crate) const MAX_FILE_LEN: u64 = 320 << 20;

/// The compared part of `docs/peers.schema.json`. Unknown fields are ignored.
#[derive(Debug, Deserialize)]
pub(crate) struct Document {
    format_version: String,
    pub(crate) generated_at: String,
    pub(crate) network: Network,
    pub(crate) crawl: Crawl,
    #[serde(deserialize_with = "by_id")]
    pub(crate) peers: BTreeMap<String, Peer>,
    #[serde(default, deserialize_with = "edges")]
    pub(crate) edges: Option<Vec<(String, String)>>,
    #[serde(default)]
    pub(crate) edges_left_out: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Network {
    #[serde(default)]
    pub(crate) topic: String,
    pub(crate) tag: String,
    #[serde(default)]
    pub(crate) private: bool,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Crawl {
    pub(crate) source: String,
    pub(crate) depth: Option<i64>,
    pub(crate) complete: bool,
}

/// A peer, without the fields that vary between crawls, such as times and `via`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct Peer {
    pub(crate) node_id: String,
    pub(crate) name: Option<String>,
    pub(crate) status: String,
    pub(crate) error: Option<String>,
    pub(crate) path: Option<String>,
    pub(crate) depth: Option<u32>,
    pub(crate) agent: Option<String>,
    pub(crate) blob_count: Option<u64>,
    #[serde(default, deserialize_with = "addrs")]
    pub(crate) addrs: Option<Vec<String>>,
    /// Documents before 1.2 have none.
    #[serde(default)]
    pub(crate) tags: Option<BTreeMap<String, String>>,
}

impl From<&model::Peer> for Peer {
    fn from(peer: &model::Peer) -> Self {
        Self {
            node_id: peer.node_id.clone(),
            name: peer.name.clone(),
            status: peer.status.as_str().to_owned(),
            error: peer.error.map(str::to_owned),
            path: peer.path.map(str::to_owned),
            depth: peer.depth,
            agent: peer.agent.clone(),
            blob_count: peer.blob_count,
            addrs: peer.addrs.clone(),
            tags: None,
        }
    }
}

/// Reads and validates a document.
pub(crate) fn read(path: &Path) -> Result<Document, CliError> {
    let said = |what: String| CliError::usage(format!("{}: {what}", path.display()));
    let text = read_capped(path, MAX_FILE_LEN).and_then(|bytes| text::decode(&bytes));
    parse(text.map_err(|error| said(error.to_string()))?.as_bytes())
        .map_err(|what| said(what).with_hint("expected the output of `id-cli peers --json`"))
}

/// Reads at most `max` bytes, regardless of the file's reported length.
fn read_capped(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let too_long = || io::Error::other(format!("it is longer than {} MiB", max >> 20));
    let file = File::open(path)?;
    if file.metadata()?.len() > max {
        return Err(too_long());
    }
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max { Err(too_long()) } else { Ok(bytes) }
}

fn parse(bytes: &[u8]) -> Result<Document, String> {
    let Version { format_version } =
        serde_json::from_slice(bytes).map_err(|error| format!("invalid document: {error}"))?;
    if format_version.split('.').next() != Some("1") {
        return Err(format!("unsupported format_version {format_version}: expected 1.x"));
    }
    let document: Document =
        serde_json::from_slice(bytes).map_err(|error| format!("invalid document: {error}"))?;
    debug_assert_eq!(document.format_version, format_version);
    Ok(document)
}

/// The version, parsed first because other major versions may have other fields.
#[derive(Deserialize)]
struct Version {
    format_version: String,
}

fn by_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Peer>, D::Error> {
    let add = |by_id: &mut BTreeMap<_, _>, peer: Peer| {
        if !is_node_id(&peer.node_id) {
            return Err("invalid node_id".to_owned());
        }
        let twice: Option<Peer> = by_id.insert(peer.node_id.clone(), peer);
        twice.map_or(Ok(()), |twice| Err(format!("duplicate peer {}", twice.node_id)))
    };
    let peers = deserializer.deserialize_option(CheckedList(add, PhantomData))?;
    peers.ok_or_else(|| D::Error::missing_field("peers"))
}

type Edge = (String, String);

fn edges<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Edge>>, D::Error> {
    let add = |edges: &mut Vec<Edge>, edge: Edge| {
        if !is_node_id(&edge.0) || !is_node_id(&edge.1) {
            return Err("invalid node id in an edge".to_owned());
        }
        push_within(edges, edge, MAX_EDGES, "edges")
    };
    deserializer.deserialize_option(CheckedList(add, PhantomData))
}

fn addrs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let add = |addrs: &mut Vec<String>, addr| push_within(addrs, addr, MAX_LIST_LEN, "addresses");
    deserializer.deserialize_option(CheckedList(add, PhantomData))
}

fn is_node_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit())
}

fn push_within<T>(list: &mut Vec<T>, item: T, max: usize, noun: &str) -> Result<(), String> {
    if list.len() == max {
        return Err(format!("more than {max} {noun}"));
    }
    list.push(item);
    Ok(())
}

/// A visitor of an optional list, whose function checks and collects each item as it is read. An
/// invalid item can take twenty times its length in memory.
struct CheckedList<F, C, T>(F, PhantomData<(C, T)>);

impl<'de, F, C, T> Visitor<'de> for CheckedList<F, C, T>
where
    F: Fn(&mut C, T) -> Result<(), String>,
    C: Default,
    T: Deserialize<'de>,
{
    type Value = Option<C>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut collected = C::default();
        while let Some(item) = items.next_element()? {
            self.0(&mut collected, item).map_err(A::Error::custom)?;
        }
        Ok(Some(collected))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::output::{Format, samples};

    pub(crate) fn document(value: &Value) -> Result<Document, String> {
        parse(value.to_string().as_bytes())
    }

    pub(crate) fn sample() -> Value {
        let written = samples::rendered(Format::Json, &samples::partial_with_edges());
        serde_json::from_str(&written).unwrap()
    }

    #[test]
    fn peers_output_round_trips() {
        for (name, sample) in samples::all() {
            let written = samples::rendered(Format::Json, &sample);
            let document = parse(written.as_bytes()).unwrap_or_else(|e| panic!("{name}: {e}"));
            assert_eq!(document.peers.len(), sample.peers.len(), "{name}");
            assert_eq!(document.edges.is_some(), sample.graph.is_some(), "{name}");
            let unwritten = sample.peers.iter().map(|peer| (peer.node_id.clone(), peer.into()));
            assert_eq!(document.peers, unwritten.collect(), "{name}");
        }
    }

    #[test]
    fn bom_and_utf16_are_read() {
        let home = tempfile::tempdir().unwrap();
        let (path, written) = (home.path().join("a.json"), sample().to_string());
        let utf16 = [0xfeff].into_iter().chain(written.encode_utf16()).flat_map(u16::to_le_bytes);
        for saved in [format!("\u{feff}{written}\r\n").into_bytes(), utf16.collect()] {
            std::fs::write(&path, saved).unwrap();
            assert!(read(&path).is_ok());
        }
    }

    #[test]
    fn only_major_version_must_match() {
        let mut sample = sample();
        sample["format_version"] = "1.7".into();
        sample["peers"][0]["new_field"] = json!([{}]);
        assert!(document(&sample).is_ok());
        let later = json!({"format_version": "2.0"});
        assert_eq!(document(&later).unwrap_err(), "unsupported format_version 2.0: expected 1.x");
    }

    #[cfg(unix)]
    #[test]
    fn endless_file_is_capped() {
        let error = read_capped(Path::new("/dev/zero"), 3 << 20).unwrap_err();
        assert_eq!(error.to_string(), "it is longer than 3 MiB");
    }

    #[test]
    fn lists_are_checked_while_they_are_read() {
        let error = |pointer: &str, list: Value| {
            let mut sample = sample();
            *sample.pointer_mut(pointer).unwrap() = list;
            document(&sample).unwrap_err()
        };
        // The second item would give another error.
        assert!(error("/edges", json!([["", ""], 7])).contains("invalid node id in an edge"));
        let peers = json!([{"node_id": "", "status": ""}, 7]);
        assert!(error("/peers", peers).contains("invalid node_id"));
        let addrs = json!(vec![""; MAX_LIST_LEN + 1]);
        assert!(error("/peers/0/addrs", addrs).contains("more than 1024 addresses"));
    }

    #[test]
    fn invalid_documents_are_rejected() {
        let mut twice = sample();
        twice["peers"][1] = twice["peers"][0].clone();
        let mut no_id = sample();
        no_id["peers"][0]["node_id"] = "../../etc".into();
        for wrong in [twice, no_id, json!({}), json!([]), json!({"format_version": "1.0"})] {
            assert!(document(&wrong).unwrap_err().starts_with("invalid document"), "{wrong}");
        }
        let lines = samples::rendered(Format::Jsonl, &samples::partial());
        assert!(parse(lines.as_bytes()).is_err());
        assert!(parse(&[b'['; 1_000_000]).is_err());
    }
}
