//! The decoder of 32-bit machines, which must agree with postcard on a 64-bit one.

use std::{collections::BTreeMap, ops::Bound};

use crate::Outcome;

/// Has lists, maps, options, text, bytes, arrays, scalars, and variants with and without data.
type Value<'a> = Vec<(Option<&'a str>, Bound<Item<'a>>, BTreeMap<u8, String>)>;
type Item<'a> = Result<(bool, u16, u32, u64), ([u8; 2], &'a [u8])>;

pub(crate) fn value(bytes: &[u8]) -> Outcome {
    let ours = id_proto::take_portably::<Value<'_>>(bytes);
    #[cfg(target_pointer_width = "64")]
    assert_eq!(ours, postcard::take_from_bytes(bytes));
    Outcome::understood_if(ours.is_ok())
}
