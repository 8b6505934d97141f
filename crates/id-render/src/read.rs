//! The checks and limits for reading an untrusted document.

use std::{fmt, marker::PhantomData};

use id_client::id_proto::limits::MAX_LIST_LEN;
use serde::{
    Deserialize, Deserializer,
    de::{Error, SeqAccess, Visitor},
};

/// Maximum number of edges kept, printed and read. Origin: a full mesh of 1,000 peers, the default
/// of `--max-peers`; 160 MB as JSON.
pub const MAX_EDGES: usize = 1_000_000;

/// Maximum number of peers read. Origin: as many rows take over 500 MB as JSON, which is more than
/// `diff` opens.
const MAX_PEERS: usize = 1_000_000;

/// Checks the major version of a document or of its first line. Call it before reading the rest,
/// because other major versions may have other fields.
///
/// The outer error is that of a text without a version.
pub fn check_version(json: &[u8]) -> serde_json::Result<Result<(), String>> {
    #[derive(Deserialize)]
    struct Version {
        format_version: String,
    }
    let Version { format_version } = serde_json::from_slice(json)?;
    if format_version.split('.').next() != Some("1") {
        return Ok(Err(format!("unsupported format_version {format_version}: expected 1.x")));
    }
    Ok(Ok(()))
}

/// Reads a field whose `null` differs from its absence.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

pub(crate) fn node_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    hex_id(deserializer, "invalid node_id")
}

pub(crate) fn edge_end<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    hex_id(deserializer, "invalid node id in an edge")
}

fn hex_id<'de, D: Deserializer<'de>>(deserializer: D, error: &str) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    let is_valid = text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
    if is_valid { Ok(text) } else { Err(D::Error::custom(error)) }
}

pub(crate) fn peers<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Vec<T>>, D::Error> {
    list(deserializer, MAX_PEERS, "peers")
}

pub(crate) fn addrs<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    list(deserializer, MAX_LIST_LEN, "addresses")
}

pub(crate) fn introducers<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    Ok(list(deserializer, MAX_LIST_LEN, "introducers")?.unwrap_or_default())
}

/// Reads `null`, or a list of at most `max` items. An item can take many times its length in memory.
pub(crate) fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    max: usize,
    noun: &'static str,
) -> Result<Option<Vec<T>>, D::Error> {
    deserializer.deserialize_option(BoundedList { max, noun, item: PhantomData })
}

struct BoundedList<T> {
    max: usize,
    noun: &'static str,
    item: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedList<T> {
    type Value = Option<Vec<T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    // The `null` of a flattened struct.
    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_seq(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            if list.len() == self.max {
                return Err(A::Error::custom(format_args!("more than {} {}", self.max, self.noun)));
            }
            list.push(item);
        }
        Ok(Some(list))
    }
}
