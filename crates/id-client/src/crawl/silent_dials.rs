//! Decides when a crawl that only waits for unanswered dials gives up on them.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::{clock::Instant, quic::INITIAL_RTT};

/// When a dial sends its handshake for the third time. Origin: QUIC waits for three initial round
/// trips, and then twice as long.
const THIRD_FLIGHT: Duration = INITIAL_RTT.saturating_mul(9);
/// The shortest wait for the response to that. Origin: a round trip around the world. A peer that is
/// twice as far has responded to the first two.
const MIN_RESPONSE_TIME: Duration = Duration::from_millis(300);
/// The wait for that response, as a multiple of the crawl's slowest handshake. Origin: a busy node
/// makes callers prove their address, which doubles the time.
const MARGIN: u32 = 2;
/// The lateness of the timer that shows that this process has not run, and so may have sent or read
/// nothing. Origin: many turns of the scheduler.
const STALL: Duration = Duration::from_millis(100);

/// The pending dials that the crawl may give up.
#[derive(Debug, Default)]
pub(super) struct SilentDials {
    since: BTreeMap<PublicKey, Instant>,
    slowest_handshake: Option<Duration>,
}

impl SilentDials {
    /// Starts the clock of a dial.
    pub(super) fn insert(&mut self, peer: PublicKey, now: Instant) {
        self.since.insert(peer, now);
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.since.remove(peer);
    }

    /// Records the duration of a successful handshake.
    pub(super) fn record(&mut self, time: Duration) {
        self.slowest_handshake = self.slowest_handshake.max(Some(time));
    }

    /// Returns when to give up, if these dials are all of the crawl's `n_in_flight` requests, and any
    /// peer has responded.
    pub(super) fn deadline(&self, n_in_flight: usize) -> Option<Instant> {
        let slowest = self.slowest_handshake.filter(|_| self.since.len() == n_in_flight)?;
        Some(*self.since.values().max()? + THIRD_FLIGHT + MIN_RESPONSE_TIME.max(slowest * MARGIN))
    }

    /// Takes all dials once `deadline` has passed. After a stall, restarts their clocks instead.
    pub(super) fn expire(&mut self, deadline: Instant, now: Instant) -> Option<Vec<PublicKey>> {
        if now >= deadline + STALL {
            self.since.values_mut().for_each(|since| *since = now);
            return None;
        }
        Some(std::mem::take(&mut self.since).into_keys().collect())
    }
}
