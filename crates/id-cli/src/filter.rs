//! The selection of peers by `--status` and `--tag`, for every source and format.

use clap::ValueEnum;
use id_client::{PeerStatus, id_proto::TagFilter};
use id_render::{Document, Row};

/// A status to filter by: the outcome of a query, or a word of the table's STATUS column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Only {
    /// Responded, or is heard by its neighbours
    Up,
    /// Suspected of having failed
    Suspected,
    /// Went silent without leaving
    Lost,
    /// Announced that it stops
    Left,
    /// Unknown, because the queried node is isolated
    #[value(aliases = ["out-of-reach", "out of reach"])]
    OutOfReach,
    /// Responded to this crawl
    Answered,
    /// Didn't respond to this crawl, even if it is up
    Failed,
    /// Wasn't queried by this crawl
    #[value(aliases = ["not-asked", "not asked"])]
    NotAsked,
}

impl Only {
    /// Returns the word in the STATUS column, unless this is the outcome of a query.
    fn presence(self) -> Option<&'static str> {
        match self {
            Self::Up => Some("up"),
            Self::Suspected => Some("suspected"),
            Self::Lost => Some("lost"),
            Self::Left => Some("left"),
            Self::OutOfReach => Some("out of reach"),
            Self::Answered | Self::Failed | Self::NotAsked => None,
        }
    }

    fn is_of(self, peer: &Row) -> bool {
        match self {
            Self::Answered => peer.status == PeerStatus::Answered,
            Self::Failed => peer.status == PeerStatus::Failed,
            Self::NotAsked => peer.status == PeerStatus::NotAsked && !peer.is_gone(),
            _ => self.presence() == Some(&*peer.presence()),
        }
    }
}

/// The conditions that a peer must meet to be printed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PeerFilter {
    /// A peer must have one of these states. An empty list accepts every peer.
    pub(crate) status: Vec<Only>,
    /// All of these.
    pub(crate) tags: Vec<TagFilter>,
}

impl PeerFilter {
    pub(crate) fn is_of(&self, peer: &Row) -> bool {
        let has_status = self.status.is_empty() || self.status.iter().any(|only| only.is_of(peer));
        has_status && peer.matches(&self.tags)
    }

    /// Returns a warning if the tags select no peer, and were probably meant to allow one of several
    /// values.
    pub(crate) fn mistake(&self, document: &Document) -> Option<String> {
        let all = || document.peers.iter().chain(document.gone());
        if all().any(|it| it.matches(&self.tags)) {
            return None;
        }
        let required: Vec<_> = self.tags.iter().flat_map(TagFilter::required).collect();
        let lists_values = |&(key, value): &(&str, Option<&str>)| {
            let Some(value) = value else { return false };
            let is_other_value = |other: &(&str, Option<&str>)| match *other {
                (other_key, Some(other)) => other_key == key && other != value,
                // In `role=web,batch`, the second value is read as a key.
                (word, None) => all().any(|it| it.tag(key) == Some(word)),
            };
            value.contains('|') || required.iter().any(is_other_value)
        };
        let (key, _) = required.iter().copied().find(lists_values)?;
        Some(format!(
            "--tag selects no peer: `{key}` has one value, and all conditions must hold; to allow \
             several values, use jq or one command for each"
        ))
    }

    /// Removes the peers that do not match.
    pub(crate) fn apply(&self, document: &mut Document) {
        document.retain(|peer| self.is_of(peer));
    }
}
