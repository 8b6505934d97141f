//! The page of one machine: all its tags and addresses, and its recent events.

use id_render::{
    Document, Row, health_word, sanitize,
    text::{millis, number, short_id},
};
use maud::{Html, html};

use super::{Context, PATH, frame, machine::Machine, rows, services::mark};
use crate::http::events::PastEvent;

/// Renders the page, or a hint if the machine is unknown.
pub(super) fn page(cx: &Context<'_>, node_id: &str, events: &[PastEvent]) -> Html {
    let Document { peers, former, .. } = cx.document;
    let row = peers.iter().chain(cx.document.gone()).chain(former).find(|it| it.node_id == node_id);
    let back = html! { p { a href=(PATH) { "all peers" } } };
    let Some(row) = row else {
        let unknown = html! { main #details { p { "This node knows no such machine." } (back) } };
        return frame(cx, None, &unknown);
    };
    let (machine, tags) = (Machine::of(row), row.tags());
    let content = html! {
        main #details {
            h2 { bdi { (machine.label()) } }
            dl {
                dt { "status" } dd.status.(machine.kind.as_str()) { (machine.status) }
                dt { "seen" } dd { (machine.seen) }
                @if let Some(since) = &row.since { dt { "since" } dd { (since) } }
                @if let Some(members) = cx.members { dt { "kind" } dd { (members.kind(node_id)) } }
                @if !machine.services.is_empty() { dt { "services" } }
                @for (offer, is_unchecked) in &machine.services {
                    dd { (mark(offer.health, *is_unchecked, &html! { (offer.name) })) ", port " (offer.port) ", " (health_word(offer.health, *is_unchecked))
                        @let service = cx.services.all().iter().find(|it| it.name == offer.name && node_id == cx.own);
                        @if let Some(error) = service.and_then(|it| it.error()) { ": " bdi { (error) } }
                    }
                }
                dt { "node" } dd { code { (node_id) } (rows::copy(node_id)) }
                dt { "version" } dd { bdi { (machine.version.as_deref().unwrap_or("-")) } }
                @if !row.is_gone() { (connection(row, cx.own)) }
                @if !machine.addrs.is_empty() { dt { "addresses" } }
                @for addr in machine.addrs.iter().map(|it| sanitize::text(it)) {
                    dd { code { (addr) } button.copy type="button" aria-label={ "copy " (addr) } {} }
                }
            }
            h3 { "tags" }
            @if !tags.is_empty() {
                dl { @for (key, value) in tags { dt { bdi { (sanitize::text(key)) } } dd { bdi { (sanitize::text(value)) } } } }
            } @else { p.hint { "none" } }
            @if row.tags_incomplete { p.hint { "Some tags have not been fetched." } }
            h3 { "recent events" }
            @if events.is_empty() { p.hint { "none" } } @else {
                dl { @for event in events { dt { time { (event.at) } } dd {
                    (event.event)
                    @if let (Some(service), Some(health)) = (&event.service, &event.health) { " " (service) ": " (health) }
                } } }
            }
            (back)
        }
    };
    frame(cx, None, &content)
}

fn connection(peer: &Row, own: &str) -> Html {
    let introducer = match peer.via.first() {
        _ if peer.node_id == own => "this node",
        None => "-",
        Some(by) if by == own => "itself",
        Some(by) => short_id(by),
    };
    html! {
        dt { "path" } dd { (peer.path.map_or("-", |it| it.as_str())) }
        dt { "rtt" } dd { (millis(peer.rtt_ms)) }
        dt { "reported by" } dd { (introducer) }
        dt { "blobs" } dd { (number(peer.blob_count)) }
    }
}
