//! Entries that a response does not repeat, because the crawl holds them.

use std::{sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::{
    baseline::{Baseline, HeldEntries},
    crawl::{event::CrawlEvent, state::CrawlState},
    entry::Claims,
};

/// Fewest entries for which a request describes what is held. Origin: the description is as long
/// as one entry, and the smallest tables rarely repeat much.
const MIN_HELD: usize = 4;
/// Most entries that are hashed for each one that was transferred. Origin: an outdated entry makes
/// a response transfer a sixteenth of the table, so one or two such responses renew the baseline.
const HASHED_PER_TRANSFER: usize = 32;

/// The claims for an entry whose ages the node has not reported. They lower no age of the report.
const UNREPORTED: Claims = Claims { age: Duration::MAX, verified_age: None };

/// The current baseline. It is rebuilt only as often as the transferred entries pay for, so that a
/// crawl of many small tables does not hash all known peers for each.
#[derive(Debug, Default)]
pub(super) struct BaselineCache {
    current: Option<Arc<Baseline>>,
    is_outdated: bool,
    n_transferred: usize,
}

impl BaselineCache {
    pub(super) fn note_change(&mut self) {
        self.is_outdated = true;
    }

    pub(super) fn note_transfer(&mut self) {
        self.n_transferred += 1;
    }
}

impl CrawlState {
    /// Returns the entries that the next request need not transfer.
    ///
    /// After an overflow there are none, because peers are then admitted by the metadata of their
    /// entries, and held ones may be evicted.
    pub(crate) fn baseline(&mut self) -> Option<Arc<Baseline>> {
        let (cache, n_peers) = (&mut self.baseline, self.peers.len());
        if self.has_overflowed || n_peers < MIN_HELD {
            return None;
        }
        if cache.is_outdated && cache.n_transferred * HASHED_PER_TRANSFER >= n_peers {
            let held = self.peers.iter().filter_map(|peer| peer.report.announcement.clone());
            let needs_all_ages = self.limits.max_edges > 0 || self.room_for_named > 0;
            let current = Some(Arc::new(Baseline::new(held.collect(), needs_all_ages)));
            *cache = BaselineCache { current, ..BaselineCache::default() };
        }
        cache.current.clone()
    }

    /// Processes the entries of `from` that the crawl holds, as if a page had repeated them.
    pub(crate) fn on_held(
        &mut self,
        from: PublicKey,
        entries: &HeldEntries,
        now_unix_secs: u64,
    ) -> Vec<CrawlEvent> {
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.is_asking()) else {
            return Vec::new();
        };
        peer.told();
        peer.keep_time(now_unix_secs);
        let validator = self.revalidator(now_unix_secs);
        for (announcement, claims) in entries.iter() {
            let id = announcement.node_id;
            let ended = match (validator.check(announcement), self.peers.get(&id)) {
                (Err(reason), _) => self.reject(from, reason),
                (Ok(()), None) => {
                    self.count_left_out(from);
                    continue;
                }
                (Ok(()), Some(known)) => {
                    let counted = self.count(from, id, known.number);
                    counted
                        .map(|()| self.name(id, from, claims.unwrap_or(UNREPORTED)))
                        .err()
                        .unwrap_or_default()
                }
            };
            if !ended.is_empty() {
                return ended;
            }
        }
        Vec::new()
    }
}
