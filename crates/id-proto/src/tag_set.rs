//! Tags that do not fit into an announcement. The announcement signs their digest instead.

use std::{fmt, sync::Arc};

use crate::{
    error::DecodeError,
    limits::{MAX_TAG_SET_LEN, MAX_TAGS, MAX_TAGS_LEN},
    tags::{Tags, is_tag},
};

/// The BLAKE3 context of a [`TagDigest`].
const CONTEXT: &str = "id 2026-12-26 tag set v1";

/// The first 128 bits of a [`TagSet`]'s hash.
///
/// Forging a set takes a second preimage. A collision would only let an author show different tags
/// to different peers, which it can do by signing two announcements.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagDigest(pub [u8; 16]);

impl fmt::Debug for TagDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TagDigest({:032x})", u128::from_be_bytes(self.0))
    }
}

/// A node's tags in their canonical encoding: one line `key=value\n` each, sorted by key. Cheap to
/// clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagSet(Arc<Encoded>);

#[derive(Debug, PartialEq, Eq)]
struct Encoded {
    digest: TagDigest,
    lines: Box<str>,
}

impl TagSet {
    /// Encodes valid tags that are sorted by key.
    pub(crate) fn of<'a>(tags: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let lines = tags.into_iter().flat_map(|(key, value)| [key, "=", value, "\n"]);
        Self::from_lines(lines.collect::<String>().into())
    }

    fn from_lines(lines: Box<str>) -> Self {
        let hash = blake3::derive_key(CONTEXT, lines.as_bytes());
        let digest = TagDigest(*hash.first_chunk().expect("a hash has 32 bytes"));
        Self(Arc::new(Encoded { digest, lines }))
    }

    /// Decodes at most [`MAX_TAG_SET_LEN`] bytes. Accepts only the canonical encoding of valid
    /// [`Tags`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_TAG_SET_LEN {
            return Err(DecodeError::TooLong { len: bytes.len(), max: MAX_TAG_SET_LEN });
        }
        match std::str::from_utf8(bytes) {
            Ok(lines) if is_canonical(lines) => Ok(Self::from_lines(lines.into())),
            _ => Err(DecodeError::OutOfBounds { field: "tags" }),
        }
    }

    /// Returns the encoding.
    pub fn bytes(&self) -> &[u8] {
        self.0.lines.as_bytes()
    }

    /// Returns the digest that an announcement of these tags signs.
    pub fn digest(&self) -> TagDigest {
        self.0.digest
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Returns the key-value pairs, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.lines.split_terminator('\n').filter_map(|line| line.split_once('='))
    }
}

impl From<&Tags> for TagSet {
    fn from(tags: &Tags) -> Self {
        Self::of(tags.iter())
    }
}

fn is_canonical(lines: &str) -> bool {
    let (mut last_key, mut n_tags, mut len) = ("", 0, 0);
    for line in lines.split_inclusive('\n') {
        match line.strip_suffix('\n').and_then(|line| line.split_once('=')) {
            Some((key, value)) if key > last_key && is_tag(key, value) => {
                (last_key, n_tags, len) = (key, n_tags + 1, len + key.len() + value.len());
            }
            _ => return false,
        }
    }
    n_tags <= MAX_TAGS && len <= MAX_TAGS_LEN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_set_round_trips() {
        let value = "v".repeat(MAX_TAGS_LEN / MAX_TAGS - 3);
        let tags = Tags::new((0..MAX_TAGS).map(|i| (format!("{i:03}"), &value))).unwrap();
        let set = TagSet::from(&tags);
        assert_eq!(set.bytes().len(), MAX_TAG_SET_LEN);
        assert_eq!(TagSet::decode(set.bytes()).as_ref(), Ok(&set));
        assert!(set.iter().eq(tags.iter()));
        assert_eq!((set.get("007"), set.get("7")), (Some(&*value), None));
    }

    #[test]
    fn only_the_canonical_encoding_decodes() {
        assert_eq!(TagSet::decode(b"a=b=c\nb=\n").unwrap().get("a"), Some("b=c"));
        let too_many: String = (0..=MAX_TAGS).map(|i| format!("{i:03}=\n")).collect();
        let too_long = format!("a={0}\nb={0}\n", "v".repeat(MAX_TAGS_LEN / 2));
        let wrong = ["a=1", "a\n", "\n", "=1\n", "b=1\na=1\n", "a=1\na=2\n", "a=1\r\n", "a b=1\n"];
        for lines in wrong.into_iter().chain([&*too_many, &*too_long]) {
            assert!(TagSet::decode(lines.as_bytes()).is_err(), "{lines:?}");
        }
        assert!(TagSet::decode(b"a=\xff\n").is_err());
    }
}
