//! The tables of live and gone peers.

use id_render::{
    GonePeer, Peer,
    text::{age, millis, short_id},
};
use maud::{Markup, html};

use super::{
    Context, DETAILS_PATH, MAX_ROWS, machine::Machine, matches::Matches, order::Column,
    query::Query, roles::ABSENT,
};

/// Rows per `tbody`; a browser lays out a group only when it nears the viewport. Origin: measured;
/// half or twice as many make no difference.
const GROUP: usize = 100;

const UNKNOWN: &str = "-";

/// Renders the table of live peers, unless none matches.
pub(super) fn present(cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    html! {
        @if found.n_present() > 0 {
            // Explicit roles, because some browsers drop the implicit ones when CSS sets `display`.
            table #present role="table" {
                caption { "Peers that this node knows, itself included" }
                thead role="rowgroup" {
                    tr role="row" {
                        @for column in Column::ALL.into_iter().filter(Column::is_shown) { (heading(&found.query, column)) }
                        (role_heading(cx))
                    }
                }
                @for group in found.present().chunks(GROUP) {
                    tbody role="rowgroup" { @for peer in group { (row(peer, cx, found)) } }
                }
            }
        }
    }
}

/// Renders the table of gone peers, unless none matches.
pub(super) fn gone(cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    html! {
        @if found.n_gone() > 0 {
            table #gone role="table" {
                caption { "Peers that are gone" }
                thead role="rowgroup" {
                    tr role="row" {
                        @for heading in ["gone", "address", "status", "since", "version", "tags", "node"] {
                            th scope="col" role="columnheader" { (heading) }
                        }
                        (role_heading(cx))
                    }
                }
                tbody role="rowgroup" { @for peer in found.gone() { (gone_row(peer, cx, found)) } }
            }
            @if found.has_more_gone() { (more_gone(found)) }
        }
    }
}

fn more_gone(found: &Matches<'_>) -> Markup {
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
pub(super) fn pages(found: &Matches<'_>) -> Markup {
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
pub(super) fn copy(node_id: &str) -> Markup {
    html! { button.copy type="button" aria-label=(format_args!("copy node id {}", short_id(node_id))) {} }
}

/// Renders a link that htmx follows in place. It aborts earlier requests, whose responses could
/// undo it.
pub(super) fn link(to: &Query, id: &str, text: &str) -> Markup {
    let (url, part) = (to.url(), to.part_url());
    html! {
        a #{"to-" (id)} href=(url) hx-get=(part) hx-push-url=(url) hx-sync="#peers:replace" { (text) }
    }
}

fn heading(query: &Query, column: Column) -> Markup {
    let sort = query.sort;
    let sorted = (sort.column == column).then(|| sort.direction.as_str());
    let to = Query { sort: sort.click(column), page: 0, ..query.clone() };
    let name = column.as_str();
    html! {
        th.(name) scope="col" role="columnheader" aria-sort=[sorted] { (link(&to, name, name)) }
    }
}

fn role_heading(cx: &Context<'_>) -> Markup {
    html! { @if cx.roles.are_known() { th.role scope="col" role="columnheader" { "role" } } }
}

fn role(node_id: &str, cx: &Context<'_>) -> Markup {
    html! { @if let Some(role) = cx.roles.of(node_id) { td.role role="cell" { (role) } } }
}

fn row(peer: &Peer, cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    let machine = Machine::present(peer, cx.extras);
    let mark = (found.names.get(machine.name.as_deref()) > 1).then_some("duplicate");
    html! {
        tr class=[(peer.node_id == cx.own).then_some("own")] role="row" {
            (common_cells(&machine, mark, &html! { (age(peer.age_secs)) }))
            td role="cell" { (peer.path.unwrap_or(UNKNOWN)) }
            td role="cell" { (millis(peer.rtt_ms)) }
            (role(&peer.node_id, cx))
        }
    }
}

fn gone_row(peer: &GonePeer, cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    let machine = Machine::gone(peer);
    let mark = (found.names.get(machine.name.as_deref()) > 0).then_some("name reused");
    let since = html! {
        @if peer.state == ABSENT { (UNKNOWN) }
        @else { time datetime=(peer.since) { (age(Some(peer.gone_secs))) span { " ago" } } }
    };
    html! { tr role="row" { (common_cells(&machine, mark, &since)) (role(&peer.node_id, cx)) } }
}

/// Renders the cells that both tables share. `mark` follows an ambiguous name.
fn common_cells(machine: &Machine<'_>, mark: Option<&str>, seen: &Markup) -> Markup {
    let (id, rest) = machine.node_id.split_at(short_id(machine.node_id).len());
    html! {
        th scope="row" role="rowheader" {
            a href={ (DETAILS_PATH) "/" (machine.node_id) } { bdi { (machine.name.as_deref().unwrap_or(id)) } }
            @if let Some(mark) = mark { " " mark { (mark) } }
        }
        td role="cell" { (machine.address.as_deref().unwrap_or(UNKNOWN)) }
        td.(machine.kind.as_str()) role="cell" { (machine.status) }
        td role="cell" { (seen) }
        td role="cell" { bdi { (machine.version.as_deref().unwrap_or(UNKNOWN)) } }
        td role="cell" {
            bdi {
                @for tag in machine.tags_summary.as_deref().unwrap_or(UNKNOWN).split_inclusive(',') {
                    (tag) @if tag.ends_with(',') { wbr; }
                }
            }
        }
        td role="cell" { code { (id) span { (rest) } } (copy(machine.node_id)) }
    }
}
