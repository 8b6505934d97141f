//! The `peers` table: plain text that is never wrapped or coloured. Only large tags are abridged.

use std::io::{self, Write};

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};

use id_render::{Document, Extras, GonePeer, Peer, text};

/// Spaces between two columns.
const GAP: u16 = 2;
/// Width beyond which the default table omits commits from VERSION.
const WIDTH: usize = 80;

/// The selection of columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Name, address, status, age, version and tags.
    Usual,
    /// Also id, path, RTT, depth, source and blob count, all of large tags, and replaced peers.
    All,
}

/// A column, with its cell for a listed peer and for a gone one.
struct Column<'a> {
    title: &'static str,
    is_number: bool,
    peer: Box<dyn Fn(&Peer) -> String + 'a>,
    gone: fn(&GonePeer) -> String,
}

/// Writes the table, sorted by name, with gone peers last.
pub(crate) fn render(
    document: &Document,
    extras: &Extras,
    detail: Detail,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut peers = document.peers.clone();
    peers.sort_by_cached_key(|peer| sort_key(&peer.name, &peer.node_id));
    let mut table = lines(&peers, extras, detail, &columns(extras, detail, true));
    if detail == Detail::Usual && table.iter().any(|line| line.chars().count() > WIDTH) {
        table = lines(&peers, extras, detail, &columns(extras, detail, false));
    }
    table.iter().try_for_each(|line| writeln!(out, "{line}"))
}

fn lines(peers: &[Peer], extras: &Extras, detail: Detail, columns: &[Column<'_>]) -> Vec<String> {
    let mut gone: Vec<&GonePeer> = extras.absence.iter().flat_map(|it| &it.gone).collect();
    if detail == Detail::All {
        gone.extend(extras.absence.iter().flat_map(|it| &it.replaced));
    }
    gone.sort_by_cached_key(|peer| sort_key(&peer.name, &peer.node_id));
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(columns.iter().map(|column| column.title))
        .add_rows(
            peers.iter().map(|peer| columns.iter().map(|it| (it.peer)(peer)).collect::<Vec<_>>()),
        )
        .add_rows(
            gone.iter().map(|peer| columns.iter().map(|it| (it.gone)(peer)).collect::<Vec<_>>()),
        );
    for (column, cells) in columns.iter().zip(table.column_iter_mut()) {
        cells.set_padding((0, GAP));
        if column.is_number {
            cells.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}

fn address(peer: &Peer, extras: &Extras) -> String {
    extras
        .ip_of(peer)
        .map_or_else(|| text::string(peer.shown_address().as_deref()), |ip| ip.to_string())
}

fn columns(extras: &Extras, detail: Detail, shows_commits: bool) -> Vec<Column<'_>> {
    let column = |title, peer, gone| Column { title, is_number: false, peer, gone };
    let number =
        |title, peer| Column { title, is_number: true, peer, gone: |_| text::string(None) };
    let mut columns =
        vec![column("NAME", Box::new(|peer| name(&peer.name, &peer.node_id)), |peer| {
            name(&peer.name, &peer.node_id)
        })];
    if detail == Detail::All {
        columns.push(column(
            "NODE",
            Box::new(|peer| text::short_id(&peer.node_id).to_owned()),
            |peer| text::short_id(&peer.node_id).to_owned(),
        ));
    }
    columns.extend([
        column("ADDRESS", Box::new(|peer| address(peer, extras)), |peer| {
            text::string(peer.shown_address().as_deref())
        }),
        column("STATUS", Box::new(|peer| peer.presence(extras).into_owned()), |peer| {
            peer.presence()
        }),
        column("SEEN", Box::new(|peer| text::age(peer.age_secs)), |peer| {
            text::age(Some(peer.gone_secs))
        }),
        match shows_commits {
            true => {
                column("VERSION", Box::new(|peer| text::string(peer.shown_version())), |peer| {
                    text::string(peer.shown_version())
                })
            }
            false => column("VERSION", Box::new(|peer| release(peer.shown_version())), |peer| {
                release(peer.shown_version())
            }),
        },
    ]);
    if detail == Detail::All {
        columns.extend([
            column("PATH", Box::new(|peer| text::string(peer.path)), |_| text::string(None)),
            number("RTT", Box::new(|peer| text::millis(peer.rtt_ms))),
            number("DEPTH", Box::new(|peer| text::number(peer.depth))),
            column("VIA", Box::new(|peer| via(&peer.via)), |_| text::string(None)),
            number("BLOBS", Box::new(|peer| text::number(peer.blob_count))),
        ]);
    }
    let is_tagged = |gone: &GonePeer| gone.tags_text().is_some();
    if extras.has_tags() || extras.absence.iter().any(|it| it.gone.iter().any(is_tagged)) {
        columns.push(match detail {
            Detail::Usual => column(
                "TAGS",
                Box::new(|peer| text::string(extras.tags_summary(peer).as_deref())),
                |peer| text::string(peer.tags_summary().as_deref()),
            ),
            Detail::All => column(
                "TAGS",
                Box::new(|peer| text::string(extras.tags_text(peer).as_deref())),
                |peer| text::string(peer.tags_text().as_deref()),
            ),
        });
    }
    columns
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

fn sort_key(name: &Option<String>, id: &str) -> (bool, Option<String>, String) {
    (name.is_none(), name.as_deref().map(str::to_lowercase), id.to_owned())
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
        let extras = samples::extras();
        let mut out = Vec::new();
        render(document, &extras, detail, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn replaced_peer_is_shown_only_in_detail() {
        let mut extras = samples::extras();
        let absence = extras.absence.as_mut().unwrap();
        absence.replaced.push(GonePeer { state: "replaced", ..absence.gone[0].clone() });
        let is_shown = |detail| {
            let mut out = Vec::new();
            render(&samples::partial(), &extras, detail, &mut out).unwrap();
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
ash         192.0.2.1  up               4s     0.1.0    role=db,version=1.2
birch       192.0.2.2  up               4s     0.1.0    note=<b>"&�
ca93ac1705  -          failed: timeout  -      -        -
ed4928c628  192.0.2.3  up               4s     0.1.0    -
cellar�     192.0.2.9  lost             1h00m  0.1.0    -

"#]]
        );
        assert!(shown.lines().all(|line| line.len() <= 80));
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
    fn verbose_table_adds_columns() {
        snapbox::assert_data_eq!(
            shown(&samples::partial(), Detail::All),
            snapbox::str![[r#"
NAME        NODE        ADDRESS    STATUS           SEEN   VERSION  PATH        RTT  DEPTH  VIA            BLOBS  TAGS
ash         8a88e3dd74  192.0.2.1  up               4s     0.1.0    relay   48.3 ms      0  -                  7  role=db,version=1.2
birch       8139770ea8  192.0.2.2  up               4s     0.1.0    direct   1.9 ms      1  8a88e3dd74        14  note=<b>"&�
ca93ac1705  ca93ac1705  -          failed: timeout  -      -        -             -      0  -                  -  -
ed4928c628  ed4928c628  192.0.2.3  up               4s     0.1.0    -             -      2  8139770ea8 +2     21  -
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
        let mut extras = Extras::default();
        extras.choose_ips(&document, &Default::default());
        for (peer, plain) in document.peers.iter().zip(&samples::partial().peers) {
            assert_eq!(address(peer, &extras), address(plain, &Extras::default()));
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
