//! The page of one machine: all its tags and addresses, and its recent events.

use id_proto::{
    PeerState,
    services::{Offer, is_offer_tag},
};
use id_render::{
    Document, Row, health_word, sanitize,
    text::{millis, number, short_id},
};
use maud::{Html, html};

use super::{Content, Context, PATH, frame, machine::Machine, rows, services::mark};
use crate::http::events::PastEvent;

/// Renders the page, or a hint if the machine is unknown.
pub(super) fn page(cx: &Context<'_>, node_id: &str, events: &[PastEvent]) -> Html {
    let Document { peers, former, .. } = cx.document;
    let row = peers.iter().chain(cx.document.gone()).chain(former).find(|it| it.node_id == node_id);
    let back = html! { p { a href=(PATH) { "all peers" } } };
    let framed = |title: String, body: Html| {
        let (url, body) = (rows::details_url(node_id), html! { div #details { (body) (back) } });
        frame(cx, &Content { view: None, url, title, n_found: None, body })
    };
    let Some(row) = row else {
        let unknown = html! { p { "This node knows no such machine." } };
        return framed(format!("{} unknown", short_id(node_id)), unknown);
    };
    let machine = Machine::of(row);
    // The services stand for their tags, which keep the last announced health of a gone host.
    let mut tags: Vec<_> = row.tags().iter().map(|(key, value)| (&**key, &**value)).collect();
    let mut offers = Offer::all(&tags);
    tags.retain(|(key, _)| !is_offer_tag(key, &offers));
    let state =
        row.state().unwrap_or(if row.is_gone() { PeerState::Lost } else { PeerState::Here });
    offers.iter_mut().for_each(|it| it.health = it.health.on_host(state));
    let body = html! {
        h2 { bdi { (machine.label()) } }
        dl {
            dt { "status" } dd.status.(machine.kind.as_str()) { (machine.status) }
            dt { "seen" } dd { (rows::seen(&machine)) }
            @if let Some(since) = &row.since { dt { "since" } dd { (since) } }
            @if let Some(members) = cx.members { dt { "kind" } dd { (members.kind(node_id)) } }
            @if !offers.is_empty() { dt { "services" } }
            @for offer in &offers {
                @let is_unchecked = row.is_unchecked(&offer.name);
                dd { (mark(offer.health, is_unchecked, &html! { (offer.name) })) ", port " (offer.port) ", " (health_word(offer.health, is_unchecked))
                    @let service = cx.services.get(&offer.name).filter(|_| node_id == cx.own);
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
    };
    framed(format!("{} {}", machine.label(), machine.status), body)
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
