//! Paces the dials that verify peers known only from other peers. Their cost does not grow with the
//! network.
//!
//! Introducers take turns, slowly unless the table is nearly full. The size of a large network is
//! estimated from a random [`Sample`].

mod sample;

use std::{sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use self::sample::Sample;
use crate::membership::{Entry, Moment, Table};

/// Delay before a new peer may be verified. Origin: a guess; peers arrive in batches, and some
/// leave at once.
pub(in crate::membership) const VERIFY_AFTER: Duration = Duration::from_secs(1);
/// Delay before a failed verification is retried. Origin: a guess; a peer that cannot be dialled
/// stays listed while it announces itself.
const VERIFY_RETRY_DELAY: Duration = Duration::from_secs(600);
/// The factor by which the gap between dials is multiplied while the table is not nearly full, so
/// that no eviction depends on verification. Origin: a dial costs 8 kB, so one a minute is a third
/// of an idle node's traffic.
const IDLE_SLOWDOWN: u32 = 60;
/// The factor that applies instead once [`ENOUGH_VERIFIED`] peers have responded. Origin:
/// verification then costs 13 B/s.
const SETTLED_SLOWDOWN: u32 = 600;
/// The number of verified peers from which verification slows down. Origin: an isolated node dials
/// this many verified peers at once.
pub(in crate::membership) const ENOUGH_VERIFIED: usize = 8;

#[derive(Debug)]
pub(in crate::membership) struct Verifier {
    /// The minimum gap between dials; `None` disables verification.
    gap: Option<Duration>,
    /// The time of the next dial if the table is nearly full, which makes verification urgent.
    earliest: Duration,
    /// The time of the next dial otherwise.
    next: Duration,
    /// Until when only urgent dials start.
    held_until: Duration,
    /// The introducer of the last dialled peer. Introducers are served round-robin.
    last_introducer: Option<PublicKey>,
    sample: Sample,
}

impl Verifier {
    /// Other nodes must not know `seed`.
    pub(in crate::membership) fn new(gap: Option<Duration>, seed: [u8; 32], now: Duration) -> Self {
        Self {
            gap,
            earliest: now,
            next: now,
            held_until: now,
            last_introducer: None,
            sample: Sample::new(seed),
        }
    }

    /// Postpones the dials that are not urgent until `from`, plus the fraction `jitter` (in 0..1)
    /// of their gap.
    pub(in crate::membership) fn postpone(&mut self, from: Duration, jitter: f64) {
        self.held_until = from + (self.gap.unwrap_or_default() * IDLE_SLOWDOWN).mul_f64(jitter);
    }

    /// Returns the time of the next dial, if verification is enabled and any peer is unverified.
    pub(in crate::membership) fn due(&self, table: &Table) -> Option<Duration> {
        let gap = self.gap?;
        let due = match table.is_nearly_full() {
            true => self.earliest,
            // The sample is completed at the idle rate and no faster, because all nodes of a
            // growing network need one at the same time.
            false if self.sample.is_incomplete(table.len()) => {
                self.next.min(self.earliest + gap * (IDLE_SLOWDOWN - 1)).max(self.held_until)
            }
            false => self.next.max(self.held_until),
        };
        (table.n_unverified() > 0).then_some(due)
    }

    /// Returns the peer to verify now, and postpones its next turn. `may_dial` filters introducers.
    pub(in crate::membership) fn poll(
        &mut self,
        table: &mut Table,
        may_dial: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) -> Option<Arc<Entry>> {
        let gap = self.due(table).filter(|due| now >= *due).and(self.gap)?;
        let is_settled = table.len() - table.n_unverified() >= ENOUGH_VERIFIED;
        let slowdown = if is_settled { SETTLED_SLOWDOWN } else { IDLE_SLOWDOWN };
        (self.earliest, self.next) = (now + gap, now + gap * slowdown);
        let next = match self.sample.draw(table, now) {
            Some(drawn) => {
                Some(drawn).filter(|it| it.verified.is_none() && may_dial(&it.introducer))
            }
            None => table.to_verify(self.last_introducer, now, may_dial).cloned(),
        };
        table.set_estimate(self.sample.estimate());
        let entry = next?;
        self.last_introducer = Some(entry.introducer);
        table.update(&entry.node_id(), |it| it.verify_at = Moment::at(now + VERIFY_RETRY_DELAY));
        Some(entry)
    }

    /// Records that the peer has answered a dial.
    pub(in crate::membership) fn on_answered(&mut self, peer: &PublicKey, table: &mut Table) {
        self.sample.on_answered(peer);
        table.set_estimate(self.sample.estimate());
    }
}
