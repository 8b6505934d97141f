//! Detection of names that several peers announce.

use std::collections::HashMap;

use id_proto::name_key;
use id_render::Row;

use super::machine;

/// The number of live peers with each name.
#[derive(Debug)]
pub(super) struct NameCounts(HashMap<String, usize>);

impl NameCounts {
    pub(super) fn of(peers: &[Row]) -> Self {
        let mut counts = HashMap::with_capacity(peers.len());
        for name in peers.iter().filter_map(|peer| machine::name(peer.name.as_deref())) {
            *counts.entry(name_key(&name)).or_default() += 1;
        }
        Self(counts)
    }

    /// Returns the number of live peers with this sanitized name.
    pub(super) fn get(&self, name: Option<&str>) -> usize {
        name.and_then(|name| self.0.get(&name_key(name)).copied()).unwrap_or(0)
    }
}
