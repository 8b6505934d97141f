//! The tables of live and gone peers, and the parts that all tables share.

use id_proto::tag_list;
use id_render::text::{number, short_id};
use maud::{Html, html};

use super::{
    Context, DETAILS_PATH, MAX_ROWS,
    machine::{self, Kind, Machine},
    matches::Matches,
    order::Column,
    query::Query,
    services::mark,
};

/// Number of rows per `tbody`. A browser lays out such a group only when it nears the viewport.
/// Origin: in measurements, half or twice as many rows made no difference.
const ROWS_PER_GROUP: usize = 100;

pub(super) const UNKNOWN: &str = "-";

/// The optional columns that have a value for some machine. A search does not change them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Columns {
    services: bool,
    tags: bool,
    blobs: bool,
}

impl Columns {
    pub(super) fn of(Context { document, services, .. }: &Context<'_>) -> Self {
        let all = || document.peers.iter().chain(document.gone());
        Self {
            services: !services.all().is_empty() || all().any(|it| !it.services().is_empty()),
            tags: all().any(|it| it.tags_summary().is_some()),
            blobs: document.peers.iter().any(|it| it.blob_count > Some(0)),
        }
    }

    /// Returns the columns that the tables show. Bookmarked URLs may still sort by the other
    /// columns.
    fn shown(self) -> impl Iterator<Item = Column> {
        Column::ALL.into_iter().filter(move |column| match column {
            Column::Services => self.services,
            Column::Tags => self.tags,
            Column::Blobs => self.blobs,
            Column::Path | Column::Rtt | Column::From => false,
            _ => true,
        })
    }

    /// Returns the names of the columns, for the style sheet.
    pub(super) fn names(self) -> String {
        self.shown().map(Column::as_str).collect::<Vec<_>>().join(" ")
    }
}

/// Renders a table. It has explicit roles, because some browsers drop the implicit ones when CSS
/// sets `display`.
pub(super) fn table(
    id: &str,
    caption: &str,
    headings: &Html,
    rows: impl IntoIterator<Item = Html>,
) -> Html {
    let rows: Vec<_> = rows.into_iter().collect();
    html! {
        table #(id) role="table" {
            caption { (caption) }
            thead role="rowgroup" { tr role="row" { (headings) } }
            @for group in rows.chunks(ROWS_PER_GROUP) { tbody role="rowgroup" { @for row in group { (row) } } }
        }
    }
}

pub(super) fn headings(names: &[&str]) -> Html {
    html! { @for name in names { th scope="col" role="columnheader" { (name) } } }
}

/// Renders the table of live peers, unless none matches.
pub(super) fn present(cx: &Context<'_>, found: &Matches<'_>, columns: Columns) -> Html {
    let rows = found.present().iter().map(|peer| {
        let machine = Machine::of(peer);
        let is_duplicate = found.names.get(machine.name.as_deref()) > 1;
        row(&machine, columns, peer.node_id == cx.own, is_duplicate.then_some("duplicate"))
    });
    let headings = html! { @for column in columns.shown() { (heading(&found.query, column)) } };
    html! {
        @if found.n_present() > 0 {
            (table("present", "Peers that this node knows, itself included", &headings, rows))
        }
    }
}

/// Renders the table of gone peers, unless none matches.
pub(super) fn gone(cx: &Context<'_>, found: &Matches<'_>, columns: Columns) -> Html {
    let rows = found.gone().iter().map(|peer| {
        let machine = Machine::with_services(cx, peer);
        let is_reused = found.names.get(machine.name.as_deref()) > 0;
        row(&machine, columns, false, is_reused.then_some("name reused"))
    });
    let headings = html! {
        (headings(&["gone"]))
        @for name in columns.shown().skip(1).map(Column::as_str) { th.(name) scope="col" role="columnheader" { (name) } }
    };
    html! {
        @if !found.gone().is_empty() { (table("gone", "Peers that are gone", &headings, rows)) }
        @if found.has_more_gone() { (more_gone(found)) }
    }
}

fn more_gone(found: &Matches<'_>) -> Html {
    let query = &found.query;
    let to = Query { all_gone: !query.all_gone, ..query.clone() };
    html! {
        p.more {
            @if query.all_gone { (link(&to, "fewer", "show fewer that are gone")) }
            @else { (link(&to, "gone", &format!("show all {} that are gone", found.n_gone()))) }
        }
    }
}

/// Renders the pagination links, if there are several pages.
pub(super) fn pages(found: &Matches<'_>) -> Html {
    let (page, n_peers) = (found.query.page, found.n_present());
    let to = |page| Query { page, ..found.query.clone() };
    html! {
        @if n_peers > MAX_ROWS {
            nav.pages aria-label="Pages" {
                @if page > 0 { (link(&to(page - 1), "previous", "previous")) }
                span { (found.first() + 1) "–" (found.end()) " of " (n_peers) }
                @if found.end() < n_peers { (link(&to(page + 1), "next", "next")) }
            }
        }
    }
}

/// Renders the button that copies `node_id`, which needs the script.
pub(super) fn copy(node_id: &str) -> Html {
    html! { button.copy type="button" aria-label=(format_args!("copy node id {}", short_id(node_id))) {} }
}

/// Renders a link that the script follows in place, because its id starts with `to-`.
fn link(to: &Query, id: &str, text: &str) -> Html {
    html! { a #{"to-" (id)} href=(to.url()) { (text) } }
}

fn heading(query: &Query, column: Column) -> Html {
    let sort = query.sort;
    let sorted = (sort.column == column).then(|| sort.direction.as_str());
    let to = Query { sort: sort.click(column), page: 0, ..query.clone() };
    let name = column.as_str();
    html! {
        th.(name) scope="col" role="columnheader" aria-sort=[sorted] { (link(&to, name, name)) }
    }
}

/// Renders a machine. `warning` follows an ambiguous name.
fn row(machine: &Machine<'_>, columns: Columns, is_own: bool, warning: Option<&str>) -> Html {
    let release = machine.version.as_deref().map(machine::release);
    html! {
        tr #(row_id(machine.node_id)) class=[is_own.then_some("own")] role="row" {
            th.name scope="row" role="rowheader" {
                (name_link(machine.node_id, machine.name.as_deref()))
                @if let Some(warning) = warning { " " mark { (warning) } }
                @if is_own { " " small { "self" } }
                @if machine.is_hub { " " small { "hub" } }
            }
            td.address role="cell" { (machine.address.as_deref().unwrap_or(UNKNOWN)) }
            td.status.(machine.kind.as_str()) role="cell" { (machine.status) }
            td role="cell" { (seen(machine)) }
            @if columns.services {
                td.marks.services role="cell" {
                    @for (offer, is_unchecked) in &machine.services { (mark(offer.health, *is_unchecked, &html! { (offer.name) })) " " }
                }
            }
            @if columns.tags {
                td.tags role="cell" {
                    @for tag in machine.tags_summary.iter().flat_map(|it| with_commas(it)) { bdi { (tag) } }
                }
            }
            @if columns.blobs { td.blobs role="cell" { (number(machine.blob_count)) } }
            td.version role="cell" { bdi { (release.unwrap_or(UNKNOWN)) } }
            (id_cell(machine.node_id))
        }
    }
}

/// Renders the time since the last sign of life. On a stale page, the style sheet corrects it.
pub(super) fn seen(machine: &Machine<'_>) -> Html {
    html! {
        @if machine.kind == Kind::Up { span.now { span { (machine.seen) } } }
        @else if machine.seen == UNKNOWN { (UNKNOWN) }
        @else { span.ago { (machine.seen) } }
    }
}

/// Returns the id by which the script recognises a machine's row in an update.
pub(super) fn row_id(node_id: &str) -> String {
    format!("n-{node_id}")
}

pub(super) fn details_url(node_id: &str) -> String {
    format!("{DETAILS_PATH}/{node_id}")
}

/// Renders a machine's name or short id, as a link to its page.
pub(super) fn name_link(node_id: &str, name: Option<&str>) -> Html {
    let name = machine::name(name);
    html! { a href=(details_url(node_id)) { bdi { (name.as_deref().unwrap_or(short_id(node_id))) } } }
}

pub(super) fn id_cell(node_id: &str) -> Html {
    let (id, rest) = node_id.split_at(short_id(node_id).len());
    html! { td.node role="cell" { code { (id) span { (rest) } } (copy(node_id)) } }
}

/// Splits a list of tags after each separator.
fn with_commas(list: &str) -> impl Iterator<Item = &str> {
    let mut rest = list;
    tag_list::split(list).map(move |tag| {
        let (first, after) = rest.split_at(rest.len().min(tag.len() + 1));
        rest = after;
        first
    })
}
