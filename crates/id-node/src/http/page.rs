//! The peers page: an HTML rendering of the [`Document`] in `/peers.json`, in three [`View`]s.
//!
//! It works without scripts. With them, the [`part`] below the header is refetched when it changes.

pub(super) mod handlers;
mod query;

mod details;
mod duplicates;
mod health;
mod machine;
mod matches;
mod members;
mod order;
mod rows;
mod search;
mod services;

#[cfg(test)]
mod tests;

use id_discovery::Standing;
use id_proto::{DEFAULT_TOPIC, PeerState, services::Principal};
use id_render::{Document, sanitize};
use maud::{DOCTYPE, Html, html};

use self::{
    handlers::{HTMX, ICON, SCRIPT, STYLE},
    health::Trouble,
    matches::Matches,
    members::Members,
    query::{Query, View},
    services::Services,
};
use super::expectation::Expectation;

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

/// Maximum number of peers per page. Origin: a browser was measured to render 5,000 rows in 0.3 s,
/// and a table may have 65,536 peers.
const MAX_ROWS: usize = 10_000;

/// Number of peers above which the page polls every two seconds instead of every second. Origin:
/// such a network changes all the time, and a browser takes 0.1 s to replace 1,000 rows.
const SLOW_POLL_THRESHOLD: usize = 1000;

/// The browser's back button reloads the page, and htmx adds no styles. The settle delay is 0, because
/// a click during it would load the whole page.
const HTMX_CONFIG: &str =
    r#"{"history":"reload","includeIndicatorCSS":false,"defaultSettleDelay":0}"#;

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

    /// Returns the word that denotes a machine in a suggested command: its name, if the roster
    /// vouches for that and a shell takes it literally, or else its id.
    fn argument<'b>(&'b self, node_id: &'b str) -> &'b str {
        let is_plain = |name: &&str| {
            name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
                && matches!(name.parse(), Ok(Principal::Member(_)))
        };
        self.expectation.vouched_name(node_id).filter(is_plain).unwrap_or(node_id)
    }
}

/// Renders the whole page.
fn full(cx: &Context<'_>) -> Html {
    frame(cx, Some(cx.view()), &html! { main { (peers(cx)) } })
}

/// Renders a document around `main`, which is the `current` view or a machine's page.
fn frame(cx: &Context<'_>, current: Option<View>, main: &Html) -> Html {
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
                (header(cx, current))
                (main)
                (footer(cx))
            }
        }
    }
}

/// Renders the polled fragment: the title, the health, the summary and the tables.
fn part(cx: &Context<'_>) -> Html {
    html! { (title(cx)) (peers(cx)) }
}

fn peers(cx: &Context<'_>) -> Html {
    let found = Matches::of(cx);
    let columns = rows::Columns::of(cx);
    let poll_secs = if cx.document.peers.len() > SLOW_POLL_THRESHOLD { 2 } else { 1 };
    html! {
        // Every request from this section includes the current text of the search box.
        section #peers tabindex="-1" aria-labelledby="heading" hx-get=(found.query.part_url())
            hx-trigger=(format_args!("every {poll_secs}s, refresh")) hx-sync="this:drop"
            hx-include:inherited="#q" hx-target:inherited="#peers" hx-swap:inherited="outerHTML"
            data-url=(found.query.url()) data-version=(cx.version) data-columns=(columns.names()) {
            (Trouble::of(cx).render(cx))
            (summary(cx, &found))
            p.when {
                span { "as of " (cx.document.header.generated_at) }
                button #pause type="button" aria-pressed="false" { "pause" }
            }
            @match (cx.view(), cx.members) {
                (View::Services, _) => (cx.services.render(cx)),
                (View::Members, Some(members)) => (members.render(cx)),
                _ => {
                    @if found.is_gone_first { (rows::gone(&found, columns)) }
                    (rows::present(cx, &found, columns))
                    @if !found.is_gone_first { (rows::gone(&found, columns)) }
                    (hint(cx, &found))
                    (rows::pages(&found))
                }
            }
            // A search keeps the view and the sort order.
            input type="hidden" form="search" name="view" value=(cx.view().as_str());
            input type="hidden" form="search" name="sort" value=(found.query.sort);
        }
    }
}

/// Renders a hint if there are no peers to show.
fn hint(cx: &Context<'_>, found: &Matches<'_>) -> Html {
    let (search, network) = (&found.query.search, &cx.document.header.network);
    let unfiltered = Query { search: Default::default(), ..found.query.clone() };
    html! {
        @if search.is_on() && found.n_found() == 0 {
            p.hint { "No peers match “" bdi { (search.as_str()) } "”. " a href=(unfiltered.url()) { "Show all" } }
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

fn title(cx: &Context<'_>) -> Html {
    let counts = cx.document.presence_counts();
    html! { title { @if Trouble::of(cx).is_fault() { "✕ " } (counts) " · " (own_name(cx)) } }
}

fn header(cx: &Context<'_>, current: Option<View>) -> Html {
    html! {
        header {
            @if current.is_some() { a.skip href="#peers" { "skip to the content" } }
            h1 #heading { span.prompt aria-hidden="true" { "❯ " } "peers of " bdi { (own_name(cx)) } }
            nav aria-label="Views" {
                @for view in cx.views() {
                    a href=(view.url()) aria-current=[(current == Some(view)).then_some("page")] { (view.as_str()) }
                }
            }
            @if current.is_some() { (search::form(&cx.query.search)) }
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
            p #news role="status" {}
        }
    }
}

/// Renders the counts. Screen readers announce each change, so it contains no fast-changing values.
fn summary(cx: &Context<'_>, found: &Matches<'_>) -> Html {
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
            @if found.query.search.is_on() && cx.view() == View::Machines {
                "; found " (found.n_found()) " of " (n_all)
            }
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
