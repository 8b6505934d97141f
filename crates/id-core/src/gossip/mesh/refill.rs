//! Bounds HyParView's attempts to refill the active view.
//!
//! A peer that refuses a request names other peers, and iroh-gossip tries the next one at once. If
//! all are full or unreachable that never ends, and each request takes a connection.

use std::time::Duration;

use super::MIN_NEIGHBOURS;
use crate::{scale::ENOUGH_NEIGHBOURS, timings::SURGE};

/// Refusals in a row after which a node with enough neighbours gives up. Origin: a guess; three in
/// four nodes of a large network have a free slot.
const MAX_REFUSED: u32 = 4;
/// How long the search for neighbours lasts after the set of neighbours has changed. Origin: trying
/// a passive view of 30 peers at two requests a second takes this long.
const SEARCH_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Refill {
    n_refused: u32,
    since: Duration,
    /// The time until which a forwarded join may still bring further neighbours.
    joining_until: Duration,
}

impl Refill {
    pub(super) fn count_refusal(&mut self) {
        self.n_refused = self.n_refused.saturating_add(1);
    }

    /// Returns whether another request may be sent.
    pub(super) fn may_continue(&self, n_neighbours: usize, now: Duration) -> bool {
        let is_recent = n_neighbours == 0 || now < self.since + SEARCH_TIME;
        is_recent && (n_neighbours < MIN_NEIGHBOURS || self.n_refused < MAX_REFUSED)
    }

    pub(super) fn on_forwarded(&mut self, now: Duration) {
        self.joining_until = now + SURGE.join;
    }

    /// Returns whether a node of a large network has so few neighbours that another request
    /// justifies the cost of a connection.
    pub(super) fn is_worthwhile(&self, n_neighbours: usize, now: Duration) -> bool {
        let n_wanted = match self.n_refused {
            _ if now < self.joining_until => 1,
            0 => ENOUGH_NEIGHBOURS,
            _ => MIN_NEIGHBOURS,
        };
        n_neighbours < n_wanted
    }

    /// Restarts the search because a neighbour came or went.
    pub(super) fn restart(&mut self, now: Duration) {
        *self = Self { n_refused: 0, since: now, ..*self };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_until_the_neighbours_change() {
        let mut refill = Refill::default();
        let tries = |it: &mut Refill, n, now| {
            (0..100)
                .filter(|_| {
                    it.count_refusal();
                    it.may_continue(n, now)
                })
                .count()
        };
        assert_eq!(tries(&mut refill, 4, Duration::ZERO), 3);
        assert_eq!(tries(&mut refill, 2, Duration::ZERO), 100);
        assert_eq!(tries(&mut refill, 2, SEARCH_TIME), 0);
        assert_eq!(tries(&mut refill, 0, SEARCH_TIME), 100);
        refill.restart(SEARCH_TIME);
        assert_eq!(tries(&mut refill, 3, SEARCH_TIME), 3);
    }
}
