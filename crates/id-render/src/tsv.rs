//! Tab-separated values: `<node_id>\t<name>\t<blob_count>\t<last_seen>`, one line per peer, without
//! a header.
//!
//! `last_seen` is the time of the peer's last sign of life. For a live peer, this is the time at
//! which the document was generated. If no node has reported on the peer, it is the timestamp of
//! the peer's newest announcement.
//!
//! A name that a spreadsheet would take for a formula, or a CSV reader for a quoted field, gets an
//! apostrophe in front.

use std::{
    io::{self, Write},
    time::UNIX_EPOCH,
};

use id_client::PeerStatus;

use crate::{Document, Row, text};

/// Writes `document` as TSV.
pub fn render(document: &Document, out: &mut impl Write) -> io::Result<()> {
    let now = humantime::parse_rfc3339(&document.header.generated_at).ok();
    let now = now.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    document.peers.iter().try_for_each(|peer| {
        let name = text::string(peer.name.as_deref());
        let guard = if peer.name.is_some() && is_special(&name) { "'" } else { "" };
        let blob_count = text::number(peer.blob_count);
        let seen = now.zip(silent_secs(peer));
        let seen = seen.map(|(now, secs)| now.as_secs().saturating_sub(secs as u64));
        let last_seen = text::moment(seen.or(peer.timestamp_secs));
        writeln!(out, "{}\t{guard}{name}\t{blob_count}\t{last_seen}", peer.node_id)
    })
}

/// Returns whether `text` starts a formula or a quoted field, as listed by OWASP for CSV injection.
/// Readers may skip spaces. Apostrophes are skipped too, so that no two names give the same field.
fn is_special(text: &str) -> bool {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || c == '\'');
    text.starts_with(['=', '+', '-', '@', '"', '＝', '＋', '－', '＠'])
}

/// Returns the time since the peer's last sign of life, if it is known.
fn silent_secs(peer: &Row) -> Option<f64> {
    // A response without a dial was replayed from the journal of an earlier crawl, so it does not
    // show that the peer is alive now.
    if peer.status == PeerStatus::Answered && !peer.dialled.is_empty() {
        return Some(0.0);
    }
    peer.silent_secs.or((peer.state.is_some() && peer.is_up()).then_some(0.0))
}

#[cfg(test)]
mod tests {
    use crate::{samples, tsv};

    #[test]
    fn one_line_per_peer_with_dashes_for_unknown() {
        let shown = samples::rendered(tsv::render, &samples::partial());
        snapbox::assert_data_eq!(
            shown,
            snapbox::str![[r#"
8139770ea87d175f56a35466c34c7ecccb8d8a91b4ee37a25df60f5b8fc9b394	birch	14	2025-11-20T10:00:04Z
8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c	ash	7	2025-11-20T10:00:04Z
ca93ac1705187071d67b83c7ff0efe8108e8ec4530575d7726879333dbdabe7c	-	-	-
ed4928c628d1c2c6eae90338905995612959273a5c63f93636c14614ac8737d1	-	21	2025-11-20T10:00:00Z

"#]]
        );
    }

    #[test]
    fn live_peer_was_seen_at_the_time_of_the_document() {
        let mut document = samples::complete();
        document.header.generated_at = "2025-11-20T10:30:00Z".to_owned();
        document.peers.iter_mut().for_each(|it| it.status = id_client::PeerStatus::NotAsked);
        let count =
            |document: &_, time| samples::rendered(tsv::render, document).matches(time).count();
        assert_eq!(count(&document, "T10:00:00Z"), document.peers.len());
        document.set_states(&[]);
        assert_eq!(count(&document, "T10:30:00Z"), document.peers.len());
    }

    #[test]
    fn hostile_name_adds_no_line_or_column() {
        let shown = samples::rendered(tsv::render, &samples::hostile());
        assert_eq!(shown.lines().count(), 1);
        assert_eq!(shown.matches('\t').count(), 3);
        assert!(!shown.contains(['\x1b', '\u{202e}']), "{shown:?}");
    }

    #[test]
    fn only_formulas_and_opening_quotes_get_an_apostrophe() {
        let field = |name: &str| {
            let mut document = samples::hostile();
            document.peers[0].name = Some(name.to_owned());
            samples::rendered(tsv::render, &document).split('\t').nth(1).unwrap().to_owned()
        };
        for name in ["=1+1", "+1", "-1", "@a", " =1", "\"Main office", "'=1"] {
            assert_eq!(field(name), format!("'{name}"));
        }
        for name in ["db-1", "a=b", "5\" disk", "'t Hooft", "bücher"] {
            assert_eq!(field(name), name);
        }
    }

    #[test]
    fn empty_document_has_no_lines() {
        assert_eq!(samples::rendered(tsv::render, &samples::empty()), "");
    }
}
