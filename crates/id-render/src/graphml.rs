//! GraphML, for graph tools such as Gephi, yEd, networkx and igraph.
//!
//! Unknown attributes are omitted.

use std::io::{self, Write};

use crate::{Document, Row, text::short_id, xml::escape};

/// The name and type of each node attribute, in output order.
const KEYS: [(&str, &str); 12] = [
    ("name", "string"),
    ("status", "string"),
    ("error", "string"),
    ("depth", "int"),
    ("blob_count", "long"),
    ("timestamp_secs", "long"),
    ("age_secs", "double"),
    ("verified", "boolean"),
    ("agent", "string"),
    ("tags", "string"),
    ("label", "string"),
    ("state", "string"),
];

/// The key of the edge attribute; `age_secs` is taken by the node attribute.
const EDGE_AGE: &str = "edge_age_secs";

/// Writes `document` as GraphML.
pub fn render(document: &Document, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, r#"<?xml version="1.0" encoding="UTF-8"?>"#)?;
    writeln!(out, r#"<graphml xmlns="http://graphml.graphdrawing.org/xmlns">"#)?;
    for (name, kind) in KEYS {
        writeln!(out, r#"  <key id="{name}" for="node" attr.name="{name}" attr.type="{kind}"/>"#)?;
    }
    writeln!(out, r#"  <key id="{EDGE_AGE}" for="edge" attr.name="age_secs" attr.type="long"/>"#)?;
    writeln!(out, r#"  <graph id="peers" edgedefault="directed">"#)?;
    let n_left_out = document.n_edges_left_out();
    if n_left_out > 0 {
        writeln!(out, "    <desc>{} edges are left out</desc>", n_left_out)?;
    }
    document.peers.iter().try_for_each(|peer| node(peer, out))?;
    for (from, to, age) in document.aged_edges() {
        let (from, to) = (escape(from), escape(to));
        let edge = format!(r#"<edge source="{from}" target="{to}""#);
        match age {
            Some(secs) => {
                writeln!(out, r#"    {edge}><data key="{EDGE_AGE}">{secs}</data></edge>"#)?;
            }
            None => writeln!(out, "    {edge}/>")?,
        }
    }
    writeln!(out, "  </graph>\n</graphml>")
}

fn node(peer: &Row, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, r#"    <node id="{}">"#, escape(&peer.node_id))?;
    for ((key, _), value) in KEYS.iter().zip(values(peer)) {
        if let Some(value) = value {
            writeln!(out, r#"      <data key="{key}">{}</data>"#, escape(&value))?;
        }
    }
    writeln!(out, "    </node>")
}

fn values(peer: &Row) -> [Option<String>; 12] {
    [
        peer.name.clone(),
        Some(peer.status.as_str().to_owned()),
        peer.error.as_deref().map(str::to_owned),
        peer.depth.map(|depth| depth.to_string()),
        // GraphML's `long` is signed.
        peer.blob_count.filter(|n| i64::try_from(*n).is_ok()).map(|n| n.to_string()),
        peer.timestamp_secs.filter(|n| i64::try_from(*n).is_ok()).map(|n| n.to_string()),
        peer.age_secs.map(|secs| secs.to_string()),
        Some(peer.verified.to_string()),
        peer.agent.clone(),
        peer.tags_text(),
        // Gephi shows this attribute instead of the id.
        Some(peer.name.clone().unwrap_or_else(|| short_id(&peer.node_id).to_owned())),
        peer.state().map(|state| state.to_string()),
    ]
}

#[cfg(test)]
mod tests {
    use crate::{graphml, samples};

    #[test]
    fn graph_matches_golden_file() {
        let shown = samples::rendered(graphml::render, &samples::partial_with_edges());
        snapbox::assert_data_eq!(shown, snapbox::file!["golden/partial.graphml": Text].raw());
    }

    #[test]
    fn keys_are_declared_and_unknown_values_omitted() {
        let shown = samples::rendered(graphml::render, &samples::partial_with_edges());
        let parsed = roxmltree::Document::parse(&shown).unwrap();
        let with_name = |name| parsed.descendants().filter(move |node| node.has_tag_name(name));
        let keys: Vec<_> = with_name("key").filter_map(|key| key.attribute("id")).collect();
        assert!(with_name("data").all(|data| keys.contains(&data.attribute("key").unwrap())));
        let bare = with_name("node").map(|node| node.children().filter(|c| c.is_element()).count());
        assert_eq!(
            bare.min(),
            Some(5),
            "status, error, depth, verified and label are always known"
        );
    }
}
