//! The search box and its terms.

use id_proto::TagFilter;
use id_render::{Row, sanitize};
use maud::{Html, html};

use super::{PATH, query::Query};

/// Maximum length of a search, in characters. Origin: a node id has 64, a tag with a digest 80.
const MAX_LEN: usize = 128;
/// Minimum length of an id or address prefix. Origin: the same as in `id-cli`; shorter ones match
/// by chance.
const MIN_DIGITS: usize = 4;

/// The words for the states of machines, members and services. They never match as text, or `up`
/// would find `backup`.
const STATES: [&str; 17] = [
    "up",
    "suspected",
    "lost",
    "left",
    "out of reach",
    "not reached",
    "gone",
    "missing",
    "revoked",
    "expired",
    "unlisted",
    "failing",
    "draining",
    "unreachable",
    "unchecked",
    "down",
    "degraded",
];

/// Search terms, all of which must match a row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Search {
    text: String,
    terms: Vec<Term>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Term {
    /// One of [`STATES`].
    State(&'static str),
    /// Conditions such as `role=db` or `!role`, as `id-cli peers --tag` takes them.
    Tags(TagFilter),
    /// Any other word, in lower case, and the same word as the key of a tag.
    Text(String, Option<TagFilter>),
}

/// What a search can find in a row of any view.
#[derive(Debug, Default)]
pub(super) struct Subject<'a> {
    pub(super) node_id: &'a str,
    /// The machine with the row's tags and addresses, if this node lists it.
    pub(super) peer: Option<&'a Row>,
    /// The texts that the row shows. Any part of them matches.
    pub(super) texts: Vec<String>,
    /// The row's states, and other words that match only as a whole, such as ports.
    pub(super) words: Vec<String>,
}

impl Search {
    /// Parses the input, truncated to [`MAX_LEN`].
    pub(super) fn new(typed: &str) -> Self {
        let text: String = typed.trim().chars().take(MAX_LEN).collect();
        let text = sanitize::text(&text).into_owned();
        let (words, mut terms) = (split(&text), Vec::new());
        let mut rest = &words[..];
        while let Some(word) = rest.first() {
            let (term, n_words) = state(rest).unwrap_or_else(|| (Term::of(word), 1));
            terms.push(term);
            rest = &rest[n_words..];
        }
        Self { text, terms }
    }

    /// Returns whether there is any search term.
    pub(super) fn is_on(&self) -> bool {
        !self.terms.is_empty()
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether all terms match. Without terms, the subject is not built.
    pub(super) fn finds<'a>(&self, subject: impl FnOnce() -> Subject<'a>) -> bool {
        if !self.is_on() {
            return true;
        }
        let subject = subject();
        let text = subject.texts.join("\n").to_lowercase();
        self.terms.iter().all(|term| match term {
            Term::State(state) => subject.has_word(state),
            Term::Tags(filter) => subject.has_tags(filter),
            Term::Text(word, key) => {
                text.contains(word)
                    || subject.has_word(word)
                    || subject.has_prefix(word)
                    || key.as_ref().is_some_and(|it| subject.has_tags(it))
            }
        })
    }
}

impl Term {
    fn of(word: &str) -> Self {
        let word = word.replace('"', "");
        match word.parse() {
            Ok(filter) if word.contains(['=', '!']) => Self::Tags(filter),
            key => Self::Text(word.to_lowercase(), key.ok()),
        }
    }
}

impl Subject<'_> {
    fn has_word(&self, word: &str) -> bool {
        self.words.iter().any(|it| it == word)
    }

    fn has_tags(&self, filter: &TagFilter) -> bool {
        self.peer.is_some_and(|it| it.matches(std::slice::from_ref(filter)))
    }

    /// Returns whether `word` is a prefix of the id or of an address. Substrings would match by
    /// chance.
    fn has_prefix(&self, word: &str) -> bool {
        let mut addrs = self.peer.iter().flat_map(|it| it.addrs.iter().flatten());
        let starts = |addr: &str| addr.starts_with(word);
        word.len() >= MIN_DIGITS
            && (starts(self.node_id) || addrs.any(|it| starts(it) || starts(it.trim_matches('['))))
    }
}

/// Splits at the spaces that are not between double quotes. The words keep their quotes.
fn split(text: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let words = text.split(|c: char| {
        is_quoted ^= c == '"';
        c.is_whitespace() && !is_quoted
    });
    words.filter(|it| !it.is_empty()).collect()
}

/// Returns the state with which `words` start, and the number of its words. As in `id-cli peers
/// --status`, `_` or `-` may stand for a space.
fn state(words: &[&str]) -> Option<(Term, usize)> {
    (1..=words.len().min(3)).find_map(|n_words| {
        let typed = words[..n_words].join(" ").replace(['_', '-'], " ");
        let state = STATES.into_iter().find(|it| it.eq_ignore_ascii_case(&typed))?;
        Some((Term::State(state), n_words))
    })
}

/// Renders the search box. A search keeps the view and the sort order.
pub(super) fn form(query: &Query) -> Html {
    html! {
        form #search role="search" action=(PATH) {
            label for="q" { "search" }
            input #q name="q" type="search" value=(query.search.as_str()) maxlength=(MAX_LEN) autocomplete="off"
                autocapitalize="none" spellcheck="false" placeholder="name, address, service, tag, status, id" data-local;
            input type="hidden" name="view" value=(query.view.as_str());
            input type="hidden" name="sort" value=(query.sort);
            button type="submit" { "search" }
        }
    }
}

#[cfg(test)]
mod tests {
    use id_proto::PeerState;
    use id_render::samples;

    use super::*;

    #[test]
    fn each_state_of_a_listed_peer_is_a_term() {
        let mut peer = samples::detailed(samples::complete()).gone()[0].clone();
        for &state in PeerState::ALL.iter().filter(|it| **it != PeerState::Replaced) {
            peer.state = Some(Some(state));
            assert!(STATES.contains(&&*peer.presence()), "{state}");
        }
    }

    #[test]
    fn state_may_have_several_words() {
        for typed in ["out of reach", "Out_of_reach", "out-of-reach"] {
            assert_eq!(Search::new(typed).terms, [Term::State("out of reach")]);
        }
        assert_eq!(Search::new("out of  reach up").terms.len(), 2);
        assert_eq!(Search::new("out of").terms.len(), 2);
    }

    #[test]
    fn quotes_keep_spaces_and_make_a_state_text() {
        let tags = Term::Tags("note=two words".parse().unwrap());
        assert_eq!(Search::new(r#"note="two words" up"#).terms, [tags, Term::State("up")]);
        assert!(matches!(&Search::new(r#""up""#).terms[..], [Term::Text(up, _)] if up == "up"));
    }

    #[test]
    fn input_is_truncated_and_sanitized() {
        assert_eq!(Search::new(&"é".repeat(100_000)).as_str().chars().count(), MAX_LEN);
        assert_eq!(Search::new("\u{202e}a\u{1b}b").as_str(), "\u{fffd}a\u{fffd}b");
    }
}
