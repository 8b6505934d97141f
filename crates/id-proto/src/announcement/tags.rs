//! The tags of an announcement: inline, or in a [`TagSet`] whose digest it signs.

use super::SignedAnnouncement;
use crate::{
    tag_set::{TagDigest, TagSet},
    wire,
};

impl SignedAnnouncement {
    /// Returns the author's tags, sorted by key.
    ///
    /// While [`Self::missing_tags`] is `Some`, these are only the few inline tags, or else those of
    /// an [earlier announcement](Self::with_earlier_tags).
    pub fn tags(&self) -> Vec<(&str, &str)> {
        if let Some(set) = self.tag_set() {
            return set.iter().collect();
        }
        let mut tags: Vec<_> = self.items().into_iter().flat_map(wire::decode_tags).collect();
        // Other implementations may send duplicate keys. The first wins, as in `tag`.
        tags.sort_by_key(|(key, _)| *key);
        tags.dedup_by_key(|(key, _)| *key);
        tags
    }

    /// Returns the value of `key` in [`Self::tags`].
    pub fn tag(&self, key: &str) -> Option<&str> {
        if let Some(set) = self.tag_set() {
            return set.get(key);
        }
        let tags = self.items().into_iter().flat_map(wire::decode_tags);
        tags.into_iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Returns the digest of the author's tags, or `None` if they are all inline.
    pub fn tag_digest(&self) -> Option<TagDigest> {
        self.items().into_iter().find_map(wire::decode_tag_digest)
    }

    /// Returns the digest of the author's tags if their set has yet to be fetched and
    /// [attached](Self::with_tag_set).
    pub fn missing_tags(&self) -> Option<TagDigest> {
        self.tag_digest().filter(|digest| self.tag_set().map(TagSet::digest) != Some(*digest))
    }

    /// Returns the attached set. It is not part of [`Self::bytes`], and does not affect equality.
    pub fn tag_set(&self) -> Option<&TagSet> {
        self.tag_set.as_ref()
    }

    /// Returns the announcement with `set` attached, or `None` unless it signs the set's digest.
    pub fn with_tag_set(&self, set: &TagSet) -> Option<Self> {
        (self.tag_digest() == Some(set.digest())).then(|| self.attach(Some(set.clone())))
    }

    /// Returns the announcement with the tags of `earlier`, which stand in until the missing set is
    /// attached. Has no effect if no set is missing, or if `earlier` has another author or only a
    /// part of its own tags.
    pub fn with_earlier_tags(&self, earlier: &Self) -> Self {
        if self.missing_tags().is_none() || earlier.node_id != self.node_id {
            return self.clone();
        }
        match (earlier.tag_set(), earlier.tag_digest()) {
            (Some(set), _) => self.attach(Some(set.clone())),
            (None, None) => self.attach(Some(TagSet::of(earlier.tags()))),
            (None, Some(_)) => self.clone(),
        }
    }

    /// Returns the announcement as it was received, with only its inline tags.
    pub fn without_tag_set(&self) -> Self {
        self.attach(None)
    }

    fn attach(&self, set: Option<TagSet>) -> Self {
        let mut announcement = self.clone();
        announcement.tag_set = set;
        announcement
    }
}
