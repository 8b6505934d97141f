//! A peer's tags, as filters match them and tables show them.

use std::collections::BTreeMap;

use id_client::id_proto::{
    PeerState, TagFilter, hub, limits::MAX_INLINE_TAGS_LEN, services::is_offer_tag, tag_list,
};

use crate::{Row, services};

impl Row {
    /// Returns the tags, which are empty if they are unknown.
    pub fn tags(&self) -> &BTreeMap<String, String> {
        self.tags.as_ref().and_then(Option::as_ref).unwrap_or(&NO_TAGS)
    }

    /// Returns the value of the tag `key`.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.tags().get(key).map(String::as_str)
    }

    /// Returns the tags for a table cell. This is like [`Self::tags_text`], but omits the tags that
    /// announce services or a hub. If the text is too long, only the shortest tags are shown,
    /// followed by the number of omitted ones. If the tags are incomplete, the text ends in `…`.
    pub fn tags_summary(&self) -> Option<String> {
        match (tags_summary(self.tags()), self.tags_incomplete) {
            (summary, false) => summary,
            (Some(summary), true) => Some(format!("{summary},…")),
            (None, true) => Some("…".to_owned()),
        }
    }

    /// Returns the tags as `key=value,…`, without [`PORT_TAG`] and [`IP_TAG`]. Returns `None` if no
    /// tag remains.
    pub fn tags_text(&self) -> Option<String> {
        tags_text(self.tags())
    }

    /// Returns whether the tags match all `filters`. A peer without a verified announcement matches
    /// no filter.
    pub fn matches(&self, filters: &[TagFilter]) -> bool {
        filters.is_empty()
            || self.verified && services::matches(self.tags(), self.host_state(), filters)
    }
}

/// The tag in which a node announces its HTTP port, for Prometheus service discovery. The node sets
/// it automatically.
pub const PORT_TAG: &str = "http-port";

/// The tag in which a node announces the IP address of its HTTP listener, unless that is `0.0.0.0`.
/// Tables omit it, like [`PORT_TAG`].
pub const IP_TAG: &str = "http-ip";

/// Formats the tags other than [`PORT_TAG`] and [`IP_TAG`] as `key=value,…`, if there are any.
fn tags_text(tags: &BTreeMap<String, String>) -> Option<String> {
    let tags: Vec<_> = displayed_tags(tags).collect();
    (!tags.is_empty()).then(|| tags.join(","))
}

/// Formats the tags like [`tags_text`], but without those of services and hubs, which tables show
/// as marks instead. If the text exceeds `MAX_INLINE_TAGS_LEN`, keeps only the shortest tags that
/// fit into [`SUMMARY_LEN`], and appends the number of omitted ones.
fn tags_summary(tags: &BTreeMap<String, String>) -> Option<String> {
    let (offers, mut tags) = (services::offers(tags, PeerState::Here), tags.clone());
    tags.retain(|key, _| key != hub::TAG && !is_offer_tag(key, &offers));
    let text = tags_text(&tags)?;
    if text.len() <= MAX_INLINE_TAGS_LEN {
        return Some(text);
    }
    let mut tags: Vec<_> = displayed_tags(&tags).enumerate().collect();
    let (n_tags, mut len) = (tags.len(), 0);
    tags.sort_by_key(|(_, tag)| tag.len());
    tags.retain(|(_, tag)| {
        len += tag.len() + 1;
        len <= SUMMARY_LEN
    });
    tags.sort_unstable();
    let kept: Vec<_> = tags.into_iter().map(|(_, tag)| tag).collect();
    Some(format!("{} (+{})", kept.join(","), n_tags - kept.len()).trim_start().to_owned())
}

/// Maximum length of the tags in a summary. Origin: this is half the width of a wide terminal.
const SUMMARY_LEN: usize = 60;

/// Returns `key=value` for the tags other than [`PORT_TAG`] and [`IP_TAG`].
fn displayed_tags(tags: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let tags = tags.iter().filter(|(key, _)| *key != PORT_TAG && *key != IP_TAG);
    tags.map(|(key, value)| tag_list::item(key, value))
}

static NO_TAGS: BTreeMap<String, String> = BTreeMap::new();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_keeps_the_shortest_of_large_tags() {
        let summary = |tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            tags_summary(&tags.collect()).unwrap()
        };
        let (long, longer) = ("v".repeat(100), "v".repeat(200));
        assert_eq!(summary(&[("role", "db"), ("url", &long)]), format!("role=db,url={long}"));
        let large = [("a", &*long), ("role", "db"), ("url", &long), ("z", "1"), (PORT_TAG, "80")];
        assert_eq!(summary(&large), "role=db,z=1 (+2)");
        assert_eq!(summary(&[("url", &longer)]), "(+1)");
    }
}
