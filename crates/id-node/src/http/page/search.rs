//! The search box and its matching.

use id_render::{health_word, sanitize};
use maud::{Html, html};

use super::{
    PART_PATH, PATH,
    machine::{Kind, Machine},
};

/// Maximum length of a search, in characters. Origin: a node id has 64, a tag with a digest 80.
const MAX_LEN: usize = 128;
/// Minimum length of an id or address prefix. Origin: the same as in `id-cli`; shorter ones match
/// by chance.
const MIN_DIGITS: usize = 4;

/// Search terms, all of which must match a peer, ignoring case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Search {
    text: String,
    words: Vec<String>,
}

impl Search {
    /// Parses the input, truncated to [`MAX_LEN`].
    pub(super) fn new(typed: &str) -> Self {
        let text: String = typed.trim().chars().take(MAX_LEN).collect();
        let text = sanitize::text(&text).into_owned();
        let words = text.split_whitespace().map(str::to_lowercase).collect();
        Self { text, words }
    }

    /// Returns whether there is any search term.
    pub(super) fn is_on(&self) -> bool {
        !self.words.is_empty()
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether a machine, which is this `kind` of member, matches.
    pub(super) fn finds(&self, machine: &Machine<'_>, kind: Option<&str>) -> bool {
        let text = joined(texts(machine).chain(kind));
        // The list of tags has escaped commas.
        let is_in_value =
            |word: &str| word.contains(',') && text.contains(&word.replace(',', r"\,"));
        self.words
            .iter()
            .all(|word| text.contains(word) || is_in_value(word) || matches_prefix(machine, word))
    }

    /// Returns whether each term is in one of the `texts`.
    pub(super) fn finds_in<'a>(&self, texts: impl IntoIterator<Item = &'a str>) -> bool {
        let text = joined(texts);
        self.words.iter().all(|word| text.contains(word))
    }
}

/// Returns a peer's searchable texts: its visible fields, all tags, and `gone` if it is gone.
fn texts<'a>(machine: &'a Machine<'_>) -> impl Iterator<Item = &'a str> {
    let seen = [
        machine.name.as_deref(),
        machine.address.as_deref(),
        Some(&*machine.status),
        matches!(machine.kind, Kind::Missing | Kind::Left).then_some("gone"),
        machine.is_hub.then_some("hub"),
        machine.version.as_deref(),
        machine.tags.as_deref(),
    ];
    seen.into_iter()
        .flatten()
        .chain(machine.services.iter().map(|it| health_word(it.0.health, it.1)))
}

fn joined<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().collect::<Vec<_>>().join("\n").to_lowercase()
}

/// Returns whether `word` is a prefix of the id or of an address. Substrings would match by chance.
fn matches_prefix(machine: &Machine<'_>, word: &str) -> bool {
    word.len() >= MIN_DIGITS
        && (machine.node_id.starts_with(word)
            || machine.addrs.iter().any(|addr| addr.starts_with(word)))
}

/// Renders the search box. It is outside the polled fragment, so that polls don't disturb typing.
pub(super) fn form(search: &Search) -> Html {
    html! {
        form #search role="search" action=(PATH) hx-get=(PART_PATH) hx-trigger="input delay:200ms, submit"
            hx-target="#peers" hx-swap="outerHTML" hx-sync="#peers:replace" {
            label for="q" { "search" }
            input #q name="q" type="search" value=(search.as_str()) maxlength=(MAX_LEN) autocomplete="off"
                autocapitalize="none" spellcheck="false" placeholder="name, address, service, tag, status, id";
            button type="submit" { "search" }
        }
    }
}

#[cfg(test)]
mod tests {
    use id_render::samples;

    use super::*;

    /// Returns the names of the matching sample peers, including the gone one.
    fn found(typed: &str) -> Vec<String> {
        let document = samples::detailed(samples::partial());
        let machines = document.peers.iter().chain(document.gone()).map(Machine::of);
        let found = machines.filter(|machine| Search::new(typed).finds(machine, None));
        found.map(|it| it.name.map_or_else(|| it.node_id[..4].to_owned(), Into::into)).collect()
    }

    #[test]
    fn search_matches_every_visible_field() {
        assert_eq!(found("BIR"), ["birch"]);
        assert_eq!(found("192.0.2.1"), ["ash"]);
        assert_eq!(found("role=db"), ["ash"]);
        assert_eq!(found("192.0.2.9:4433"), ["cellar\u{fffd}"]);
        assert_eq!(found("ed4928"), ["ed49"]);
        assert_eq!(found("timeout"), ["ca93"]);
        assert_eq!(found("lost"), found("gone"));
        assert_eq!(found("gone"), ["cellar\u{fffd}"]);
        assert_eq!(found("0.1.0").len(), 4);
    }

    #[test]
    fn all_terms_must_match() {
        assert_eq!(found("db  up"), ["ash"]);
        assert_eq!(found("db lost"), [""; 0]);
        assert_eq!(found(" ").len(), 5);
    }

    #[test]
    fn id_matches_by_prefix_only() {
        assert_eq!(found("4928"), [""; 0]);
        assert_eq!(found("ed4"), [""; 0]);
    }

    #[test]
    fn input_is_truncated_and_sanitized() {
        assert_eq!(Search::new(&"é".repeat(100_000)).as_str().chars().count(), MAX_LEN);
        assert_eq!(Search::new("\u{202e}a\u{1b}b").as_str(), "\u{fffd}a\u{fffd}b");
    }
}
