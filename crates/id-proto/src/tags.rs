//! Tags: key-value metadata that a node announces, such as `role=db`.

use std::{collections::BTreeMap, fmt, str::FromStr};

use crate::{
    limits::{
        MAX_INLINE_KEY_LEN, MAX_INLINE_SUBSET_LEN, MAX_INLINE_TAGS_LEN, MAX_INLINE_VALUE_LEN,
        MAX_TAG_KEY_LEN, MAX_TAG_VALUE_LEN, MAX_TAGS, MAX_TAGS_LEN,
    },
    tag_list,
};

/// Bytes for the length prefixes of a key and a value.
const LENGTHS: usize = 2;

/// The keys that are the first to stay inline, in this order. A reader without the tag set then
/// still finds a daemon's HTTP listener, and knows whether a missing peer is a fault.
const FIRST_INLINE: [&str; 3] = ["http-port", "http-ip", "intermittent"];

/// A node's tags, sorted by key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags(BTreeMap<String, String>);

/// An error indicating an invalid tag, or tags that exceed the size limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TagError {
    /// The item has no `=`.
    #[error("invalid tag {0:?}: expected KEY=VALUE")]
    NoValue(String),
    /// The key is empty, too long, or contains a disallowed character.
    #[error(
        "invalid tag key {0:?}: expected 1 to {MAX_TAG_KEY_LEN} ASCII letters, digits or . _ - / :"
    )]
    Key(String),
    /// The value is too long, or has control characters.
    #[error(
        "invalid value for tag {0:?}: expected at most {MAX_TAG_VALUE_LEN} bytes without control characters"
    )]
    Value(String),
    /// All keys and values together are too long.
    #[error("tags too long: {0} bytes of keys and values, the limit is {MAX_TAGS_LEN}")]
    TooMany(usize),
    /// There are too many tags.
    #[error("too many tags: {0}, the limit is {MAX_TAGS}")]
    Count(usize),
}

impl Tags {
    /// Creates tags from key-value pairs. The last value of a duplicate key wins.
    ///
    /// # Errors
    ///
    /// Fails if a key or value is invalid, or if the tags exceed [`MAX_TAGS_LEN`] or [`MAX_TAGS`].
    pub fn new<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, TagError> {
        let tags: BTreeMap<String, String> =
            pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        if let Some(key) = tags.keys().find(|key| !is_key(key)) {
            return Err(TagError::Key(key.clone()));
        }
        if let Some((key, _)) = tags.iter().find(|(_, value)| !is_value(value)) {
            return Err(TagError::Value(key.clone()));
        }
        if tags.len() > MAX_TAGS {
            return Err(TagError::Count(tags.len()));
        }
        match tags.iter().map(|(key, value)| key.len() + value.len()).sum() {
            0..=MAX_TAGS_LEN => Ok(Self(tags)),
            len => Err(TagError::TooMany(len)),
        }
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Returns the key-value pairs, sorted by key.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether all tags fit into an announcement. Otherwise peers fetch them as a
    /// [`TagSet`](crate::TagSet).
    pub fn is_inline(&self) -> bool {
        self.iter().all(is_inline_tag)
            && self.iter().map(inline_len).sum::<usize>() <= MAX_INLINE_TAGS_LEN
    }

    /// Returns the tags that an announcement carries, sorted by key: all if they fit, else the
    /// shortest ones up to [`MAX_INLINE_SUBSET_LEN`].
    pub(crate) fn inline(&self) -> Vec<(&str, &str)> {
        let mut tags: Vec<_> = self.iter().filter(|tag| is_inline_tag(*tag)).collect();
        if self.is_inline() {
            return tags;
        }
        tags.sort_by_key(|tag| (FIRST_INLINE.map(|key| key != tag.0), inline_len(*tag)));
        let mut room = MAX_INLINE_SUBSET_LEN;
        tags.retain(|tag| room.checked_sub(inline_len(*tag)).map(|left| room = left).is_some());
        tags.sort_unstable();
        tags
    }
}

fn inline_len((key, value): (&str, &str)) -> usize {
    key.len() + value.len() + LENGTHS
}

/// Returns whether a tag is valid inside an announcement.
pub(crate) fn is_inline_tag((key, value): (&str, &str)) -> bool {
    key.len() <= MAX_INLINE_KEY_LEN && value.len() <= MAX_INLINE_VALUE_LEN && is_tag(key, value)
}

/// Parses `role=db,version=1.2`. `\,` is a comma in a value, and an item without `=` continues
/// the preceding value. Backslashes before a comma or at the end of a value are doubled.
impl FromStr for Tags {
    type Err = TagError;

    fn from_str(s: &str) -> Result<Self, TagError> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for item in tag_list::split(s) {
            match (item.split_once('='), pairs.last_mut()) {
                (Some((key, value)), _) => pairs.push((key.trim().to_owned(), value.to_owned())),
                (None, _) if item.trim().is_empty() => {}
                (None, Some((_, value))) => {
                    value.push(',');
                    value.push_str(item);
                }
                (None, None) => return Err(TagError::NoValue(item.to_owned())),
            }
        }
        Self::new(pairs.iter().map(|(key, value)| (key.as_str(), tag_list::unescape(value.trim()))))
    }
}

impl fmt::Display for Tags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (key, value)) in self.iter().enumerate() {
            write!(f, "{}{}", if i == 0 { "" } else { "," }, tag_list::item(key, value))?;
        }
        Ok(())
    }
}

/// Returns whether a received key and value are valid.
pub(crate) fn is_tag(key: &str, value: &str) -> bool {
    is_key(key) && is_value(value)
}

pub(crate) fn is_key(key: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:".contains(&byte);
    (1..=MAX_TAG_KEY_LEN).contains(&key.len()) && key.bytes().all(is_allowed)
}

fn is_value(value: &str) -> bool {
    value.len() <= MAX_TAG_VALUE_LEN && !value.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(text: &str) -> Result<String, TagError> {
        text.parse::<Tags>().map(|tags| tags.to_string())
    }

    #[test]
    fn text_form_round_trips() {
        for (text, read) in [
            ("role=db", "role=db"),
            (" version = 1.2 , role=db,", "role=db,version=1.2"),
            ("alpn=chat/1,files/2,role=", r"alpn=chat/1\,files/2,role="),
            ("a=b=c", "a=b=c"),
            ("note=hello, world , and all , role=db", r"note=hello\, world \, and all,role=db"),
            ("role=db,role=web", "role=web"),
            ("", ""),
        ] {
            assert_eq!(tags(text).as_deref(), Ok(read));
            assert_eq!(tags(read).as_deref(), Ok(read));
        }
    }

    #[test]
    fn invalid_tags_are_rejected() {
        assert_eq!(tags("role"), Err(TagError::NoValue("role".to_owned())));
        for key in ["", "a b", "rôle", "a\n", &"k".repeat(MAX_TAG_KEY_LEN + 1)] {
            assert_eq!(Tags::new([(key, "")]), Err(TagError::Key(key.to_owned())));
        }
        for value in ["\n", "\u{1b}[1m", &"v".repeat(MAX_TAG_VALUE_LEN + 1)] {
            assert_eq!(Tags::new([("k", value)]), Err(TagError::Value("k".to_owned())));
        }
    }

    #[test]
    fn limits_are_4_kib_and_256_tags() {
        let value = "v".repeat(MAX_TAG_VALUE_LEN);
        assert!(Tags::new([("a", &*value)]).is_ok());
        assert!(Tags::new([("k".repeat(MAX_TAG_KEY_LEN), "")]).is_ok());
        assert_eq!(Tags::new([("a", &*value), ("b", "")]), Err(TagError::TooMany(4097)));
        let numbered = |n: usize| Tags::new((0..n).map(|i| (i.to_string(), "")));
        assert!(numbered(256).is_ok());
        assert_eq!(numbered(257), Err(TagError::Count(257)));
    }

    #[test]
    fn pod_url_image_digest_and_kubernetes_key_are_accepted() {
        for tag in [
            "url=http://scheduler-7d9f8b6c5d-x2k4q.scheduler.analytics.svc.cluster.local:8786/status",
            "image=sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
            "topology.kubernetes.io/region=eu-central-1",
        ] {
            let tags: Tags = format!("role=db,{tag}").parse().unwrap();
            let (key, value) = tag.split_once('=').unwrap();
            assert_eq!(tags.get(key), Some(value));
            assert_eq!((tags.is_inline(), tags.inline()), (false, vec![("role", "db")]));
        }
    }

    #[test]
    fn inline_subset_has_the_listener_and_the_shortest_tags() {
        let short = (0..100).map(|i| format!("key{i:02}=value,")).collect::<String>();
        let tags = format!("{short}role=db,http-ip=192.168.100.100,http-port=9100");
        let tags: Tags = tags.parse().unwrap();
        let keys: Vec<_> = tags.inline().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["http-ip", "http-port", "role"]);
    }
}
