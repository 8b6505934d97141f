//! The peers page: an HTML rendering of the [`Document`] in `/peers.json`.
//!
//! It works without scripts. With them, the [`part`] below the heading is refetched every [`POLL`].

pub(super) mod handlers;
mod query;

mod details;
mod duplicates;
mod machine;
mod matches;
mod order;
mod roles;
mod rows;
mod search;

#[cfg(test)]
mod tests;

use id_render::{Document, Extras, model::Reach, sanitize};
use maud::{DOCTYPE, Markup, html};

use self::handlers::{HTMX, ICON, SCRIPT, STYLE};
use matches::Matches;
use query::Query;
use roles::Roles;

use crate::{Standing, StandingState};

/// Path of the page.
pub(super) const PATH: &str = "/peers";
/// Path of the polled fragment.
pub(super) const PART_PATH: &str = "/peers/part";
/// Path of the machines' pages, and their route pattern.
const DETAILS_PATH: &str = "/peers/node";
pub(super) const DETAILS_ROUTE: &str = "/peers/node/{id}";
/// Path of the static assets.
const ASSETS_PATH: &str = "/assets";
/// Route pattern of the static assets.
pub(super) const ASSETS_ROUTE: &str = "/assets/{name}";

/// Poll interval. Origin: announcements come every 30 s, and users wait about 10.
const POLL: &str = "10s";

/// Maximum peers per page. Origin: measured; a browser renders 5,000 in 0.3 s, and a table may have
/// 65,536.
const MAX_ROWS: usize = 10_000;

/// Disables the htmx features that the content security policy forbids (eval, inline styles,
/// fetched scripts), and its history cache, which would store megabytes. The settle delay is 0,
/// because a click during it would load the whole page.
const HTMX_CONFIG: &str = r#"{"allowEval":false,"allowScriptTags":false,"includeIndicatorStyles":false,"historyCacheSize":0,"refreshOnHistoryMiss":true,"selfRequestsOnly":true,"defaultSettleDelay":0}"#;

/// The input for rendering the page.
#[derive(Debug, Clone, Copy)]
struct Context<'a> {
    /// The peers.
    document: &'a Document,
    /// Their tags.
    extras: &'a Extras,
    /// The number of reachable peers.
    reach: Reach,
    roles: &'a Roles,
    /// This node's standing.
    standing: Option<&'a Standing>,
    /// The id of this node.
    own: &'a str,
    /// The search, sort order and page number.
    query: &'a Query,
}

/// Renders the whole page.
fn full(cx: &Context<'_>) -> Markup {
    let skips = html! {
        a.skip href="#peers" { "skip to the peers" }
        a.skip href="#topology" { "skip to the picture" }
    };
    frame(
        cx,
        &skips,
        &html! { main { (search::form(&cx.query.search)) (peers(cx)) (picture(cx)) } },
    )
}

/// Renders a document with the heading between `skips` and `main`.
fn frame(cx: &Context<'_>, skips: &Markup, main: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="htmx-config" content=(HTMX_CONFIG);
                (title(cx))
                link rel="icon" type="image/svg+xml" href=(asset(&ICON));
                link rel="stylesheet" href=(asset(&STYLE));
                script src=(asset(&HTMX)) defer {}
                script src=(asset(&SCRIPT)) defer {}
            }
            body {
                (skips)
                (header(cx))
                (main)
                p #news role="status" {}
            }
        }
    }
}

/// Renders the polled fragment: the title, the summary and the tables.
fn part(cx: &Context<'_>) -> Markup {
    html! { (title(cx)) (peers(cx)) }
}

fn peers(cx: &Context<'_>) -> Markup {
    let found = Matches::of(cx);
    html! {
        // Every request from this section includes the current text of the search box.
        section #peers .roles[cx.roles.are_known()] tabindex="-1" aria-labelledby="heading" hx-get=(found.query.part_url()) hx-include="#q"
            hx-trigger=(format_args!("every {POLL}, refresh")) hx-target="this" hx-swap="outerHTML" hx-sync="this:drop"
            data-url=(found.query.url()) data-picture=(picture_url(cx)) {
            (summary(cx, &found))
            p.when {
                "as of " (cx.document.header.generated_at)
                button #pause type="button" aria-pressed="false" { "pause" }
            }
            (standing(cx))
            (rows::gone(cx, &found))
            (rows::present(cx, &found))
            (hint(cx, &found))
            (rows::pages(&found))
            // Preserves the sort order in a search.
            input type="hidden" form="search" name="sort" value=(found.query.sort);
        }
    }
}

/// Renders the standing, unless the node is a member and has nothing to do.
fn standing(cx: &Context<'_>) -> Markup {
    let shown = cx.standing.filter(|it| it.state != StandingState::Member || it.advice.is_some());
    html! {
        @if let Some(standing) = shown {
            p #standing .(if standing.state.is_fault() { "gone" } else { "hint" }) {
                bdi { (sanitize::text(&standing.to_string())) }
            }
        }
    }
}

/// Renders a hint if there are no peers to show.
fn hint(cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    let search = &found.query.search;
    let unfiltered = Query { search: Default::default(), ..found.query.clone() };
    html! {
        @if search.is_on() && found.n_found() == 0 {
            p.hint { "No peers match “" bdi { (search.as_str()) } "”. " a href=(unfiltered.url()) { "Show all" } }
        } @else if !search.is_on() && cx.document.peers.len() <= 1 && found.n_gone() == 0 {
            p.hint {
                "No other peers yet. " code { @if cx.roles.are_known() { "id-cli invite" } @else { "id-cli ticket" } }
                " prints a ticket for another machine to join with; "
                code { "id-cli doctor" } " diagnoses connection problems."
            }
        }
    }
}

fn title(cx: &Context<'_>) -> Markup {
    let counts = cx.document.presence_counts(cx.extras);
    html! { title { (counts) " · " (own_name(cx)) } }
}

fn header(cx: &Context<'_>) -> Markup {
    let network = &cx.document.header.network;
    html! {
        header {
            h1 #heading { span.prompt aria-hidden="true" { "❯ " } "peers of " bdi { (own_name(cx)) } }
            nav aria-label="Pages of this node" {
                a href=(PATH) aria-current="page" { "peers" }
                @for (path, text) in [
                    ("/peers.json", "peers.json"),
                    ("/peers.svg", "peers.svg"),
                    ("/metrics", "metrics"),
                    ("/readyz", "readyz"),
                    ("/livez", "livez"),
                ] {
                    a href=(path) { (text) }
                }
            }
            dl {
                div {
                    dt { "node" }
                    dd.own { code { (cx.own) } (rows::copy(cx.own)) }
                }
                div {
                    dt { "topic" }
                    dd {
                        bdi { (sanitize::text(&network.topic)) }
                        @if network.private { " (private)" } @else { " (public)" }
                    }
                }
            }
        }
    }
}

/// Renders the counts. Screen readers announce each change, so it contains no fast-changing values.
fn summary(cx: &Context<'_>, found: &Matches<'_>) -> Markup {
    let counts = cx.document.presence_counts(cx.extras);
    let n_all = cx.document.peers.len() + counts.gone;
    html! {
        p #summary {
            @for (i, (n, word)) in counts.parts().enumerate() {
                @if i > 0 { ", " }
                strong.(word.replace(' ', "_")) { (n) " " (word) }
            }
            @if found.query.search.is_on() { "; found " (found.n_found()) " of " (n_all) }
            @if cx.reach.isolated {
                ". " strong.gone { "Isolated: this node has no live neighbour and cannot reach any peer." }
            }
        }
    }
}

fn picture(cx: &Context<'_>) -> Markup {
    html! {
        section #topology tabindex="-1" aria-labelledby="topology-heading" {
            h2 #topology-heading { span.prompt aria-hidden="true" { "❯ " } "topology" }
            a href="/peers.svg" {
                img src=(picture_url(cx)) loading="lazy" decoding="async"
                    alt="Graph of the peers, each linked to its introducer. The table has the same data.";
            }
        }
    }
}

/// Returns the SVG's URL with a hash of its content, so that it is refetched only when it changes.
fn picture_url(cx: &Context<'_>) -> String {
    let mut hasher = blake3::Hasher::new();
    for peer in &cx.document.peers {
        let status = if peer.is_up(cx.extras) { "up" } else { peer.status.as_str() };
        hasher.update(peer.node_id.as_bytes()).update(status.as_bytes());
        hasher.update(peer.name.as_deref().unwrap_or_default().as_bytes()).update(&[0]);
        peer.via.iter().for_each(|id| _ = hasher.update(id.as_bytes()));
    }
    let hash = hasher.finalize().to_hex();
    format!("/peers.svg?v={}", &hash[..16])
}

fn own_name(cx: &Context<'_>) -> String {
    let own = cx.document.peers.iter().find(|peer| peer.node_id == cx.own);
    machine::name(own.and_then(|own| own.name.as_deref()))
        .map_or_else(|| id_render::text::short_id(cx.own).to_owned(), Into::into)
}

fn asset(asset: &handlers::Asset) -> String {
    format!("{ASSETS_PATH}/{asset}")
}
