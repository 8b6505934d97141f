//! The `peers` table: plain text that is never coloured, and wrapped only for a terminal. Only
//! large tags are abridged.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use id_client::{
    PathKind,
    id_proto::services::{Health, Offer},
};
use id_render::{Document, Row, health_symbol, health_word, text};

use super::columns::Grid;

/// Width beyond which the default table omits commits from VERSION.
const WIDTH: usize = 80;
/// The columns that are omitted if all their cells are empty.
const OPTIONAL: [&str; 3] = ["NOTE", "SERVICES", "TAGS"];

/// The selection of columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Name, address, status, age, version, notes, services and tags.
    Usual,
    /// Also id, path, RTT, depth, source and blob count, all tags, and replaced and revoked peers.
    All,
}

/// A column, with its cell for a peer.
struct Column {
    title: &'static str,
    is_number: bool,
    cell: fn(&Row) -> String,
}

/// Writes the table, sorted by name, with gone peers last. `max_width` is that of the terminal.
pub(crate) fn render(
    document: &Document,
    (detail, max_width): (Detail, Option<usize>),
    out: &mut impl Write,
) -> io::Result<()> {
    let former = if detail == Detail::All { &document.former[..] } else { &[] };
    let mut rows: Vec<_> = document.peers.iter().chain(document.gone()).chain(former).collect();
    rows.sort_by_cached_key(|it| {
        let name = it.name.as_deref().map(str::to_lowercase);
        (it.is_gone(), name.is_none(), name, it.node_id.clone())
    });
    // Only their ids tell live peers of one name apart.
    let mut names = BTreeSet::new();
    let shows_ids = detail == Detail::All
        || !document
            .peers
            .iter()
            .filter_map(|it| it.name.as_ref())
            .all(|name| names.insert(id_client::id_proto::name_key(name)));
    let columns = |shows_commits| columns(detail, shows_ids, shows_commits);
    let mut table = grid(&rows, columns(true));
    let is_wider = |table: &Grid, max| detail == Detail::Usual && table.width() > max;
    if is_wider(&table, max_width.map_or(WIDTH, |it| it.min(WIDTH))) {
        table = grid(&rows, columns(false));
    }
    let mut versions = rows.iter().map(|it| release(it.shown_version()));
    let first = versions.next();
    if max_width.is_some_and(|max| is_wider(&table, max)) && versions.all(|it| Some(it) == first) {
        let mut columns = columns(false);
        columns.retain(|it| it.title != "VERSION");
        table = grid(&rows, columns);
    }
    let text = match (detail, max_width) {
        (Detail::All, Some(max_width)) => table.stacked(max_width),
        _ => table.text(max_width),
    };
    out.write_all(text.as_bytes())
}

fn grid(rows: &[&Row], mut columns: Vec<Column>) -> Grid {
    let empty = text::string(None);
    columns.retain(|it| {
        !OPTIONAL.contains(&it.title) || rows.iter().any(|row| (it.cell)(row) != empty)
    });
    let header: Vec<_> = columns.iter().map(|column| column.title).collect();
    let rows = rows.iter().map(|row| columns.iter().map(|it| (it.cell)(row)).collect());
    let mut grid = Grid::new(&header, rows);
    grid.numbers = (0..columns.len()).filter(|at| columns[*at].is_number).collect();
    grid
}

fn columns(detail: Detail, shows_ids: bool, shows_commits: bool) -> Vec<Column> {
    let column = |title, cell: fn(&Row) -> String| Column { title, is_number: false, cell };
    let number = |title, cell: fn(&Row) -> String| Column { title, is_number: true, cell };
    let mut columns = vec![column("NAME", |it| name(&it.name, &it.node_id))];
    if shows_ids {
        columns.push(column("NODE", |it| text::short_id(&it.node_id).to_owned()));
    }
    columns.extend([
        column("ADDRESS", |it| text::string(it.address().as_deref())),
        column("STATUS", |it| it.shown_status().into_owned()),
        column("SEEN", Row::seen),
        if shows_commits {
            column("VERSION", |it| text::string(it.shown_version()))
        } else {
            column("VERSION", |it| release(it.shown_version()))
        },
    ]);
    if detail == Detail::All {
        columns.extend([
            column("PATH", |it| text::string(it.path.map(PathKind::as_str))),
            number("RTT", |it| text::millis(it.rtt_ms)),
            number("DEPTH", |it| text::number(it.depth)),
            column("VIA", |it| via(&it.via)),
            number("BLOBS", |it| text::number(it.shown_blob_count())),
        ]);
    }
    columns.extend([
        column("NOTE", |it| note(it.is_own, it.is_hub())),
        column("SERVICES", services),
        match detail {
            Detail::Usual => column("TAGS", |it| text::string(it.tags_summary().as_deref())),
            Detail::All => column("TAGS", |it| text::string(it.tags_text().as_deref())),
        },
    ]);
    columns
}

fn note(is_own: bool, is_hub: bool) -> String {
    let note = match (is_own, is_hub) {
        (true, true) => Some("self,hub"),
        (true, false) => Some("self"),
        (false, true) => Some("hub"),
        (false, false) => None,
    };
    text::string(note)
}

/// Formats each service as a health symbol and its name. The table has no colours, so the health is
/// also spelt out, unless it is up or unreachable, which the STATUS column already shows.
fn services(peer: &Row) -> String {
    let mark =
        |Offer { name, health, .. }: &Offer| match health_word(*health, peer.is_unchecked(name)) {
            word if [Health::Up, Health::Unreachable].map(Health::as_str).contains(&word) => {
                format!("{}{name}", health_symbol(*health))
            }
            word => format!("{}{name}:{word}", health_symbol(*health)),
        };
    let marks: Vec<_> = peer.services().iter().map(mark).collect();
    if marks.is_empty() { text::string(None) } else { marks.join(" ") }
}

/// Returns the name, or the short id of an unnamed peer.
fn name(name: &Option<String>, node_id: &str) -> String {
    let named = name.as_deref().filter(|name| !name.trim().is_empty());
    named.map_or_else(|| text::short_id(node_id).to_owned(), |name| text::string(Some(name)))
}

/// Returns a version without its `+commit`.
fn release(version: Option<&str>) -> String {
    text::string(version.and_then(|version| version.split('+').next()))
}

fn via(via: &[String]) -> String {
    match via {
        [] => text::string(None),
        [one] => text::short_id(one).to_owned(),
        [first, rest @ ..] => format!("{} +{}", text::short_id(first), rest.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::samples;

    fn shown(document: &Document, detail: Detail) -> String {
        let mut out = Vec::new();
        render(&samples::detailed(document.clone()), (detail, None), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn equal_names_add_the_ids() {
        let mut document = samples::partial();
        assert!(!shown(&document, Detail::Usual).contains("NODE"));
        document.peers.iter_mut().for_each(|peer| peer.name = Some("attic".to_owned()));
        let shown = shown(&document, Detail::Usual);
        assert!(document.peers.iter().all(|it| shown.contains(text::short_id(&it.node_id))));
    }

    #[test]
    fn replaced_peer_is_shown_only_in_detail() {
        let mut document = samples::partial();
        let replaced = id_client::PeerState::Replaced;
        document.set_states(&[samples::stated(samples::announcement(9, None), replaced)]);
        let is_shown = |detail| {
            let mut out = Vec::new();
            render(&document, (detail, None), &mut out).unwrap();
            String::from_utf8(out).unwrap().contains("replaced")
        };
        assert_eq!([Detail::Usual, Detail::All].map(is_shown), [false, true]);
    }

    #[test]
    fn table_shows_each_peer_on_a_line_of_eighty_columns() {
        let shown = shown(&samples::partial(), Detail::Usual);
        snapbox::assert_data_eq!(
            &shown,
            snapbox::str![[r#"
NAME        ADDRESS    STATUS           SEEN   VERSION  TAGS
ash         192.0.2.1  up               now    0.1.0    role=db,version=1.2
birch       192.0.2.2  up               now    0.1.0    note=<b>"&�
ca93ac1705  -          failed: timeout  -      -        -
ed4928c628  192.0.2.3  up               now    0.1.0    -
cellar�     192.0.2.9  lost             1h00m  0.1.0    -

"#]]
        );
        assert!(shown.lines().all(|line| line.len() <= 80));
    }

    #[test]
    fn services_are_marks_and_their_tags_are_details() {
        let mut document = samples::detailed(samples::partial());
        let tags = [("svc.web", "up"), ("svc.web.port", "80"), ("id.hub", ""), ("role", "db")];
        document.gone.as_mut().unwrap()[0].tags = Some(Some(samples::tags(&tags)));
        let last_line = |detail| {
            let mut out = Vec::new();
            render(&document, (detail, None), &mut out).unwrap();
            String::from_utf8(out).unwrap().lines().last().unwrap().to_owned()
        };
        let usual = last_line(Detail::Usual);
        assert!(usual.ends_with("hub   ○web      role=db"), "{usual}");
        assert!(last_line(Detail::All).contains("svc.web.port=80"));
    }

    #[test]
    fn commit_is_omitted_only_to_fit_eighty_columns() {
        let mut document = samples::partial();
        document.peers[0].agent = Some("id-node/0.1.1+05d117e".to_owned());
        let narrow = shown(&document, Detail::Usual);
        assert!(narrow.contains(" 0.1.1 ") && narrow.contains(" 0.1.0 "), "{narrow}");
        assert!(narrow.lines().all(|line| line.chars().count() <= WIDTH), "{narrow}");
        assert!(shown(&document, Detail::All).contains(" 0.1.1+05d117e "));
        document.peers.truncate(1);
        assert!(shown(&document, Detail::Usual).contains(" 0.1.1+05d117e "));
    }

    #[test]
    fn terminal_gets_further_lines_instead_of_broken_words() {
        let mut document = samples::detailed(samples::partial());
        let mut tags = vec![("rack".to_owned(), "basement-left".to_owned())];
        for name in ["postgres", "redis", "ssh", "web"] {
            tags.extend([
                (format!("svc.{name}"), "up".into()),
                (format!("svc.{name}.port"), "1".into()),
            ]);
        }
        document.gone.as_mut().unwrap()[0].tags = Some(Some(tags.into_iter().collect()));
        let mut out = Vec::new();
        document.peers.truncate(2);
        render(&document, (Detail::Usual, Some(80)), &mut out).unwrap();
        snapbox::assert_data_eq!(
            String::from_utf8(out).unwrap(),
            snapbox::str![[r#"
NAME     ADDRESS    STATUS  SEEN   SERVICES
  TAGS
ash      192.0.2.1  up      now    -
  role=db,version=1.2
birch    192.0.2.2  up      now    -
  note=<b>"&�
cellar�  192.0.2.9  lost    1h00m  ○postgres ○redis ○ssh ○web
  rack=basement-left

"#]]
        );
    }

    #[test]
    fn verbose_table_adds_columns() {
        snapbox::assert_data_eq!(
            shown(&samples::partial(), Detail::All),
            snapbox::str![[r#"
NAME        NODE        ADDRESS    STATUS           SEEN   VERSION  PATH        RTT  DEPTH  VIA            BLOBS  TAGS
ash         8a88e3dd74  192.0.2.1  up               now    0.1.0    relay   48.3 ms      0  -                  7  role=db,version=1.2
birch       8139770ea8  192.0.2.2  up               now    0.1.0    direct   1.9 ms      1  8a88e3dd74        14  note=<b>"&�
ca93ac1705  ca93ac1705  -          failed: timeout  -      -        -             -      0  -                  -  -
ed4928c628  ed4928c628  192.0.2.3  up               now    0.1.0    -             -      2  8139770ea8 +2     21  -
cellar�     fd1724385a  192.0.2.9  lost             1h00m  0.1.0    -             -      -  -                  -  -

"#]]
        );
    }

    #[test]
    fn shared_address_is_not_shown() {
        let mut document = samples::partial();
        for addrs in document.peers.iter_mut().filter_map(|peer| peer.addrs.as_mut()) {
            addrs.insert(0, "172.17.0.1:4433".to_owned());
        }
        document.choose_ips(&Default::default());
        for (peer, plain) in document.peers.iter().zip(&samples::partial().peers) {
            assert_eq!(peer.address(), plain.address());
        }
    }

    #[test]
    fn hostile_name_stays_in_its_cell() {
        let shown = samples::rendered(crate::output::Format::Table, &samples::hostile());
        assert_eq!(shown.lines().count(), 2);
        assert!(!shown.contains(['\x1b', '\u{202e}', '\t']), "{shown:?}");
    }

    #[test]
    fn long_name_is_neither_cut_nor_wrapped() {
        let shown = samples::rendered(crate::output::Format::Table, &samples::long_name());
        assert_eq!(shown.lines().count(), 2);
        assert!(shown.contains(&samples::LONG_NAME.repeat(16)), "{shown}");
    }

    #[test]
    fn empty_table_has_a_header() {
        let shown = samples::rendered(crate::output::Format::Table, &samples::empty());
        assert_eq!(shown.lines().count(), 1);
    }
}
