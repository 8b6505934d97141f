//! Both ends of a table sync whose cost follows the difference between the tables.
//!
//! Sans-IO. The caller's [`Reconciler`] yields requests and interprets the items of the responses;
//! the server answers each request from its current [`View`], and keeps no state.

#[cfg(test)]
mod tests;

use std::{collections::VecDeque, time::Duration};

use id_proto::{IdRange, RangeQuery, RangeSummary, iroh_base::PublicKey, limits::MAX_RANGES};

use super::View;

/// A node with at most this many entries requests the whole table. Origin: an equally small one
/// costs less than the handshake, and a larger one is mostly new.
const SMALL_TABLE: usize = 16;
/// A differing range with at most this many entries is listed. Origin: an entry takes twice the
/// bytes of a summary, and each summary a round trip.
const SMALL_RANGE: u32 = 3;
/// Maximum number of queries, after which the whole table is requested. Origin: enough for 3,000
/// differences among 65,536 entries.
pub const MAX_QUERIES: u32 = 32;

/// A request of a sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// `Reconcile`.
    Ranges(RangeQuery),
    /// `ListPeers`.
    Table,
}

/// The meaning of an item of a response.
#[derive(Debug, PartialEq, Eq)]
pub enum Item {
    /// An entry of the server's table.
    Entry,
    /// A summary. Both tables have the same entries in these ranges.
    Summary(Vec<IdRange>),
}

/// The caller's state in one sync.
#[derive(Debug)]
pub struct Reconciler {
    /// The id and sequence number of each local entry when the sync began, sorted.
    versions: Vec<(PublicKey, u64)>,
    salt: [u8; 16],
    to_compare: VecDeque<IdRange>,
    to_list: VecDeque<IdRange>,
    /// The ranges whose summaries the current response still owes.
    awaited: VecDeque<IdRange>,
    n_queries: u32,
    needs_table: bool,
}

impl Reconciler {
    /// Starts a sync of a table with these entries, the node's own included. `salt` must be
    /// unpredictable.
    pub fn new(versions: impl Iterator<Item = (PublicKey, u64)>, salt: [u8; 16]) -> Self {
        let mut versions: Vec<_> = versions.collect();
        versions.sort();
        Self {
            needs_table: versions.len() <= SMALL_TABLE,
            versions,
            salt,
            to_compare: [IdRange::ALL].into(),
            to_list: VecDeque::new(),
            awaited: VecDeque::new(),
            n_queries: 0,
        }
    }

    /// Returns the next request, once the previous response has ended. `None` completes the sync.
    pub fn next_request(&mut self) -> Option<Request> {
        let has_ranges = !self.to_compare.is_empty() || !self.to_list.is_empty();
        // A server that owes summaries cannot reconcile.
        if self.needs_table
            || !self.awaited.is_empty()
            || has_ranges && self.n_queries == MAX_QUERIES
        {
            (self.to_compare, self.to_list, self.awaited) = Default::default();
            self.needs_table = false;
            return Some(Request::Table);
        }
        let compare = take_sorted(&mut self.to_compare, MAX_RANGES);
        let list = take_sorted(&mut self.to_list, MAX_RANGES - compare.len());
        self.awaited.extend(&compare);
        self.n_queries += 1;
        has_ranges.then_some(Request::Ranges(RangeQuery { salt: self.salt, compare, list }))
    }

    /// Interprets the next item of the current response.
    pub fn on_item(&mut self, item: &[u8]) -> Item {
        let Some(range) = self.awaited.pop_front() else { return Item::Entry };
        let Ok(theirs) = RangeSummary::decode(item) else {
            self.needs_table = true;
            return Item::Summary(Vec::new());
        };
        let versions = range.select(&self.versions, |(id, _)| id);
        let ours =
            RangeSummary::new(range, &self.salt, versions.iter().map(|(id, seq)| (id, *seq)));
        let mut matching = Vec::new();
        for (part, (ours, theirs)) in range.parts().zip(ours.parts().iter().zip(theirs.parts())) {
            let is_mostly_new = ours.n_entries < theirs.n_entries / 8;
            match theirs.n_entries {
                0 => {}
                _ if ours == theirs => matching.push(part),
                n if n <= SMALL_RANGE || is_mostly_new || !part.is_divisible() => {
                    self.to_list.push_back(part);
                }
                _ => self.to_compare.push_back(part),
            }
        }
        Item::Summary(matching)
    }
}

fn take_sorted(ranges: &mut VecDeque<IdRange>, max: usize) -> Vec<IdRange> {
    let mut taken: Vec<_> = ranges.drain(..max.min(ranges.len())).collect();
    taken.sort_by_cached_key(|range| *range.bounds().start());
    taken
}

impl View {
    /// Returns the items of the response to `query`, with ages at `now`. They are encoded lazily.
    pub fn reconcile<'a>(
        &'a self,
        query: &'a RangeQuery,
        now: Duration,
    ) -> impl Iterator<Item = Vec<u8>> + 'a {
        let summaries = query.compare.iter().map(|range| {
            let own = range.select(std::slice::from_ref(&self.own), |own| &own.node_id);
            let peers = self.entries_in(*range).iter().map(|entry| &entry.announcement);
            let versions = own.iter().chain(peers).map(|it| (&it.node_id, it.seq));
            RangeSummary::new(*range, &query.salt, versions).encode()
        });
        summaries.chain(query.list.iter().flat_map(move |range| self.encoded_entries(*range, now)))
    }
}
