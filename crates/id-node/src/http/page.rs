//! The peers page: an HTML rendering of the [`Document`] in `/peers.json`, in three [`View`]s.
//!
//! It works without scripts. With them, it polls its own address, and patches what has changed.

pub(super) mod handlers;
mod query;

mod details;
mod doubts;
mod duplicates;
mod health;
mod machine;
mod matches;
mod members;
mod order;
mod rows;
mod search;
mod services;
mod subjects;

#[cfg(test)]
mod tests;

use id_discovery::Standing;
use id_proto::{DEFAULT_TOPIC, PeerState, services::Principal};
use id_render::{Document, Row, sanitize};
use maud::{DOCTYPE, Html, html};

use self::{
    handlers::{ICON, SCRIPT, STYLE},
    health::Trouble,
    matches::Matches,
    members::Members,
    query::{Query, View},
    services::Services,
};
use super::expectation::Expectation;

/// Path of the page.
pub(super) const PATH: &str = "/peers";
/// Path of the machines' pages, and their route pattern.
const DETAILS_PATH: &str = "/peers/node";
pub(super) const DETAILS_ROUTE: &str = "/peers/node/{id}";
/// Path of the static assets.
const ASSETS_PATH: &str = "/assets";
/// Route pattern of the static assets.
pub(super) const ASSETS_ROUTE: &str = "/assets/{name}";

/// Maximum number of peers per page. Origin: a browser was measured to render 5,000 rows in 0.3 s,
/// and a table may have 65,536 peers.
const MAX_ROWS: usize = 10_000;

/// Number of peers above which the page polls every two seconds instead of every second. Origin:
/// such a network changes all the time, and a browser takes 0.1 s to replace 1,000 rows.
const SLOW_POLL_THRESHOLD: usize = 1000;

/// The input for rendering the page.
#[derive(Debug, Clone, Copy)]
struct Context<'a> {
    /// The peers.
    document: &'a Document,
    services: &'a Services<'a>,
    /// The roster, if the network has one.
    members: Option<&'a Members>,
    expectation: Expectation<'a>,
    /// Whether this node uses the DHT, and gets no response from it.
    is_dht_silent: bool,
    /// This node's standing.
    standing: &'a Standing,
    /// Whether this node cannot tell if its peers are up.
    is_cut_off: bool,
    /// Advice on getting a working hub. Set if the network has hubs, but none relays for this node.
    hub_advice: Option<&'a str>,
    /// The id of this node.
    own: &'a str,
    /// The view, search, sort order and page number.
    query: &'a Query,
    /// A value that changes with the content.
    version: &'a str,
}

impl Context<'_> {
    /// Returns the views that this network has.
    fn views(&self) -> impl Iterator<Item = View> {
        View::ALL.into_iter().filter(|view| match view {
            View::Machines => true,
            View::Services => self.document.header.network.private,
            View::Members => self.members.is_some(),
        })
    }

    fn view(&self) -> View {
        self.views().find(|view| *view == self.query.view).unwrap_or_default()
    }

    /// Returns whether `peer` should be up, and is not.
    fn is_missing(&self, peer: &Row) -> bool {
        !peer.is_up() && self.expectation.is_fault(peer)
    }

    /// Renders the word that denotes a machine in a suggested command: its name, if the roster
    /// vouches for that and a shell takes it literally, or else its id.
    fn argument(&self, node_id: &str) -> Html {
        let is_plain = |name: &&str| {
            name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
                && matches!(name.parse(), Ok(Principal::Member(_)))
        };
        let name = self.expectation.vouched_name(node_id).filter(is_plain);
        html! { @if let Some(name) = name { (name) } @else { span.id { (node_id) } } }
    }
}

/// What a page has inside the frame that all pages share.
#[derive(Debug)]
struct Content {
    /// The view, unless it is a machine's page.
    view: Option<View>,
    /// The canonical address, which the page polls.
    url: String,
    /// The start of the title.
    title: String,
    /// The number of machines that a search has found.
    n_found: Option<usize>,
    body: Html,
}

/// Renders the view that the query names.
fn full(cx: &Context<'_>) -> Html {
    let (view, mut url, mut n_found) = (cx.view(), cx.query.url(), None);
    let body = match (view, cx.members) {
        (View::Services, _) => cx.services.render(cx),
        (View::Members, Some(members)) => members.render(cx),
        _ => {
            let found = Matches::of(cx);
            (url, n_found) = (found.query.url(), cx.query.search.is_on().then(|| found.n_found()));
            machines(cx, &found)
        }
    };
    let title = cx.document.presence_counts().to_string();
    frame(cx, &Content { view: Some(view), url, title, n_found, body })
}

/// Renders a document. The script leaves the elements with `data-local` out of its updates.
fn frame(cx: &Context<'_>, content: &Content) -> Html {
    let (trouble, as_of) = (Trouble::of(cx), &cx.document.header.generated_at);
    let poll_ms = if cx.document.peers.len() > SLOW_POLL_THRESHOLD { 2000 } else { 1000 };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { @if trouble.is_fault() { "✕ " } (content.title) " · " (own_name(cx)) }
                link rel="icon" type="image/svg+xml" href=(asset(&ICON));
                link rel="stylesheet" href=(asset(&STYLE));
                script src=(asset(&SCRIPT)) defer {}
            }
            body {
                (header(cx, content.view))
                main {
                    p #silence data-local {}
                    section #peers tabindex="-1" aria-labelledby="heading" data-url=(content.url)
                        data-version=(cx.version) data-poll-ms=(poll_ms) {
                        (trouble.render(cx))
                        div #counts {
                            (summary(cx, content.n_found))
                            p #when data-local {
                                span { "as of " span #age { (as_of) } span.reload { "; reload to update" } }
                                button #pause type="button" { "pause" }
                            }
                        }
                        (content.body)
                    }
                }
                (footer(cx))
            }
        }
    }
}

fn machines(cx: &Context<'_>, found: &Matches<'_>) -> Html {
    let columns = rows::Columns::of(cx);
    html! {
        div #machines data-columns=(columns.names()) {
            @if found.is_gone_first { (rows::gone(cx, found, columns)) }
            (rows::present(cx, found, columns))
            @if !found.is_gone_first { (rows::gone(cx, found, columns)) }
            (hint(cx, found))
            (rows::pages(found))
        }
    }
}

/// Renders the hint that a search has found no `things`.
fn no_match(cx: &Context<'_>, things: &str) -> Html {
    let unfiltered = Query { search: Default::default(), ..cx.query.clone() };
    html! {
        p.hint { "No " (things) " match “" bdi { (cx.query.search.as_str()) } "”. " a href=(unfiltered.url()) { "Show all" } }
    }
}

/// Renders a hint if there are no peers to show.
fn hint(cx: &Context<'_>, found: &Matches<'_>) -> Html {
    let (search, network) = (&found.query.search, &cx.document.header.network);
    html! {
        @if search.is_on() && found.n_found() == 0 {
            (no_match(cx, "peers"))
        } @else if !search.is_on() && cx.document.peers.len() <= 1 && found.n_gone() == 0 {
            p.hint {
                "No other peers yet. "
                @if cx.members.is_some() {
                    code { "id-cli invite" } " prints an invitation for " code { "id-node join" }
                } @else if network.private {
                    code { "id-cli ticket --with-secret" } " prints a ticket for " code { "id-node --bootstrap TICKET" }
                } @else {
                    code { "id-cli ticket" } " prints a ticket for " code { "id-node --bootstrap TICKET" }
                    @if network.topic != DEFAULT_TOPIC { " with the same " code { "--topic" } }
                }
                " on another machine; "
                code { "id-cli doctor" } " diagnoses connection problems."
            }
        }
    }
}

fn header(cx: &Context<'_>, current: Option<View>) -> Html {
    html! {
        header {
            @if current.is_some() { a.skip href="#peers" { "skip to the content" } }
            h1 #heading { span.prompt aria-hidden="true" { "❯ " } "peers of " bdi #own-name { (own_name(cx)) } }
            nav aria-label="Views" {
                @for view in cx.views() {
                    @let to = Query { view, search: cx.query.search.clone(), ..Query::default() };
                    a #{ "to-view-" (view.as_str()) } href=(to.url()) aria-current=[(current == Some(view)).then_some("page")] { (view.as_str()) }
                }
            }
            @if current.is_some() { (search::form(cx.query)) }
        }
    }
}

fn footer(cx: &Context<'_>) -> Html {
    let network = &cx.document.header.network;
    html! {
        footer {
            dl {
                div { dt { "node" } dd { code { (cx.own) } (rows::copy(cx.own)) } }
                div {
                    dt { "topic" }
                    dd {
                        bdi { (sanitize::text(&network.topic)) }
                        @if network.private { " (private)" } @else { " (public)" }
                    }
                }
            }
            nav aria-label="For programs" {
                @for name in ["peers.json", "metrics", "readyz", "livez"] { a href={ "/" (name) } { (name) } }
            }
            p #news role="status" data-local {}
        }
    }
}

/// Renders the counts. Screen readers announce each change, so it contains no fast-changing values.
fn summary(cx: &Context<'_>, n_found: Option<usize>) -> Html {
    let counts = cx.document.presence_counts();
    let n_all = cx.document.peers.len() + counts.gone;
    let n_revoked =
        cx.document.former.iter().filter(|it| it.state() == Some(PeerState::Revoked)).count();
    html! {
        p #summary {
            (counts)
            @if n_revoked > 0 && cx.members.is_some() {
                ", " a #revoked href=(View::Members.url()) { (n_revoked) " revoked" }
            }
            @if let Some(n_found) = n_found { "; found " (n_found) " of " (n_all) }
        }
    }
}

fn own_name(cx: &Context<'_>) -> String {
    let own = cx.document.peers.iter().find(|peer| peer.node_id == cx.own);
    machine::name(own.and_then(|own| own.name.as_deref()))
        .map_or_else(|| id_render::text::short_id(cx.own).to_owned(), Into::into)
}

fn asset(asset: &handlers::Asset) -> String {
    format!("{ASSETS_PATH}/{asset}")
}
