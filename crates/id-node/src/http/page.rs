//! The peers page: one more rendering of the [`Document`] that `/peers.json` is, for people.
//!
//! It is whole without a script. With one, the part below the heading is fetched again every [`POLL`], as
//! [`part`] renders it, and takes the place of the old one.

pub(super) mod answers;
mod wanted;

mod found;
mod machine;
mod order;
mod rows;
mod search;

#[cfg(test)]
mod tests;

use id_render::{Document, Extras, model::Reach, sanitize};
use maud::{DOCTYPE, Markup, html};

use self::answers::{HTMX, ICON, SCRIPT, STYLE};
use found::Found;
use wanted::Wanted;

/// Where the page is.
pub(super) const PATH: &str = "/peers";
/// Where what is fetched again is.
pub(super) const PART_PATH: &str = "/peers/part";
/// Where the files are that it loads.
const ASSETS_PATH: &str = "/assets";
/// The same, as the router wants it.
pub(super) const ASSETS_ROUTE: &str = "/assets/{name}";

/// How often the page asks what is new. Origin: announcements come every 30 s, and people wait 10.
const POLL: &str = "10s";

/// Most peers on one page. Origin: measured; a browser shows 5,000 in 0.3 s, and a table may have 65,536.
const MAX_ROWS: usize = 10_000;

/// What htmx must not do, so that the content security policy has nothing to forbid: evaluate text, write
/// styles, run scripts that it fetched; nor keep pages of megabytes in the browser's storage. Nor may it wait
/// before it takes over the links of a new table: a click meanwhile would load the whole page.
const HTMX_CONFIG: &str = r#"{"allowEval":false,"allowScriptTags":false,"includeIndicatorStyles":false,"historyCacheSize":0,"refreshOnHistoryMiss":true,"selfRequestsOnly":true,"defaultSettleDelay":0}"#;

/// What is shown, and how.
#[derive(Debug, Clone, Copy)]
struct Shown<'a> {
    /// The peers.
    document: &'a Document,
    /// Their tags.
    extras: &'a Extras,
    /// How many of them the node could reach.
    reach: Reach,
    /// The id of the node that shows them.
    own: &'a str,
    /// Which of them, and in which order.
    wanted: &'a Wanted,
}

/// The whole page.
fn full(shown: &Shown<'_>) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta name="htmx-config" content=(HTMX_CONFIG);
                (title(shown))
                link rel="icon" type="image/svg+xml" href=(asset(&ICON));
                link rel="stylesheet" href=(asset(&STYLE));
                script src=(asset(&HTMX)) defer {}
                script src=(asset(&SCRIPT)) defer {}
            }
            body {
                a.skip href="#peers" { "skip to the peers" }
                a.skip href="#topology" { "skip to the picture" }
                (header(shown))
                main {
                    (search::form(&shown.wanted.search))
                    (peers(shown))
                    (picture(shown))
                }
                p #news role="status" {}
            }
        }
    }
}

/// What is fetched again and again: the title, the summary and the table.
fn part(shown: &Shown<'_>) -> Markup {
    html! { (title(shown)) (peers(shown)) }
}

fn peers(shown: &Shown<'_>) -> Markup {
    let found = Found::of(shown);
    html! {
        // Whatever is asked for from here, the search box says what is searched for now.
        section #peers tabindex="-1" aria-labelledby="heading" hx-get=(found.wanted.part_url()) hx-include="#q"
            hx-trigger=(format_args!("every {POLL}, refresh")) hx-target="this" hx-swap="outerHTML" hx-sync="this:drop"
            data-url=(found.wanted.url()) data-picture=(picture_url(shown)) {
            (summary(shown, &found))
            p.when {
                "as of " (shown.document.header.generated_at)
                button #pause type="button" aria-pressed="false" { "pause" }
            }
            (rows::gone(&found))
            (rows::present(shown, &found))
            (hint(shown, &found))
            (rows::pages(&found))
            // A search keeps the order.
            input type="hidden" form="search" name="sort" value=(found.wanted.sort);
        }
    }
}

/// What to do, if there is nobody to be seen.
fn hint(shown: &Shown<'_>, found: &Found<'_>) -> Markup {
    let search = &found.wanted.search;
    let everybody = Wanted { search: Default::default(), ..found.wanted.clone() };
    html! {
        @if search.is_on() && found.n_found() == 0 {
            p.hint { "Nobody is found by “" bdi { (search.as_str()) } "”. " a href=(everybody.url()) { "Show all" } }
        } @else if !search.is_on() && shown.document.peers.len() <= 1 && found.n_gone() == 0 {
            p.hint {
                "Nobody else yet. " code { "id-cli ticket" } " prints a ticket, with which another machine joins; "
                code { "id-cli doctor" } " says what may be in the way."
            }
        }
    }
}

fn title(shown: &Shown<'_>) -> Markup {
    let counts = shown.document.presence_counts(shown.extras);
    html! { title { (counts) " · " (own_name(shown)) } }
}

fn header(shown: &Shown<'_>) -> Markup {
    let network = &shown.document.header.network;
    html! {
        header {
            h1 #heading { span.prompt aria-hidden="true" { "❯ " } "peers of " bdi { (own_name(shown)) } }
            nav aria-label="What this node serves" {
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
                    dd.own { code { (shown.own) } (rows::copy(shown.own)) }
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

/// How many there are; said aloud when it changes, so nothing is in it that changes all the time.
fn summary(shown: &Shown<'_>, found: &Found<'_>) -> Markup {
    let counts = shown.document.presence_counts(shown.extras);
    let n_all = shown.document.peers.len() + counts.gone;
    html! {
        p #summary {
            @for (i, (n, word)) in counts.parts().enumerate() {
                @if i > 0 { ", " }
                strong.(word.replace(' ', "_")) { (n) " " (word) }
            }
            @if found.wanted.search.is_on() { "; found " (found.n_found()) " of " (n_all) }
            @if shown.reach.isolated {
                ". " strong.gone { "Isolated: this node hears none of its neighbours, and can reach nobody." }
            }
        }
    }
}

fn picture(shown: &Shown<'_>) -> Markup {
    html! {
        section #topology tabindex="-1" aria-labelledby="topology-heading" {
            h2 #topology-heading { span.prompt aria-hidden="true" { "❯ " } "topology" }
            a href="/peers.svg" {
                img src=(picture_url(shown)) loading="lazy" decoding="async"
                    alt="A picture of who told this node of whom. All of it is in the table too.";
            }
        }
    }
}

/// Where the picture is that shows this document: another place as soon as it would look different, so that
/// it is drawn anew only then.
fn picture_url(shown: &Shown<'_>) -> String {
    let mut hasher = blake3::Hasher::new();
    for peer in &shown.document.peers {
        let status = if peer.is_up(shown.extras) { "up" } else { peer.status.as_str() };
        hasher.update(peer.node_id.as_bytes()).update(status.as_bytes());
        hasher.update(peer.name.as_deref().unwrap_or_default().as_bytes()).update(&[0]);
        peer.via.iter().for_each(|id| _ = hasher.update(id.as_bytes()));
    }
    let hash = hasher.finalize().to_hex();
    format!("/peers.svg?v={}", &hash[..16])
}

fn own_name(shown: &Shown<'_>) -> String {
    let own = shown.document.peers.iter().find(|peer| peer.node_id == shown.own);
    machine::name(own.and_then(|own| own.name.as_deref()))
        .map_or_else(|| id_render::text::short_id(shown.own).to_owned(), Into::into)
}

fn asset(asset: &answers::Asset) -> String {
    format!("{ASSETS_PATH}/{asset}")
}
