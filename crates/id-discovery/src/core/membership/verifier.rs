//! Paces the dials that verify peers known only from other peers. Their cost does not grow with the
//! network.

use std::{sync::Arc, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{Dials, Entry, Table};

/// Delay before a new peer may be verified. Origin: a guess; peers arrive in batches, and some
/// leave at once.
pub(super) const VERIFY_AFTER: Duration = Duration::from_secs(1);
/// Delay before a failed verification is retried. Origin: a guess; a peer that cannot be dialled
/// stays listed while it announces itself.
const VERIFY_AGAIN: Duration = Duration::from_secs(600);
/// The factor on the gap while no decision depends on verification. Origin: a dial costs 20 kB for
/// both ends; one a minute is a tenth of an idle node's traffic among a hundred.
const IDLE_SLOWDOWN: u32 = 60;

#[derive(Debug)]
pub(super) struct Verifier {
    /// The minimum gap between dials; `None` disables verification.
    gap: Option<Duration>,
    next: Duration,
    /// Introducers are served round-robin.
    last_introducer: Option<PublicKey>,
}

impl Verifier {
    pub(super) fn new(gap: Option<Duration>, now: Duration) -> Self {
        Self { gap, next: now, last_introducer: None }
    }

    /// Returns the earliest time of the next dial, unless verification is disabled.
    pub(super) fn next(&self) -> Option<Duration> {
        self.gap.map(|_| self.next)
    }

    /// Returns the time of the next dial, if any peer is unverified.
    pub(super) fn due(&self, table: &Table) -> Option<Duration> {
        self.next().filter(|_| table.n_unverified() > 0)
    }

    /// Returns the peer to verify now, and postpones its next turn. `may_dial` filters introducers.
    pub(super) fn poll(
        &mut self,
        table: &mut Table,
        dials: &Dials,
        may_dial: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) -> Option<Arc<Entry>> {
        let gap = self.due(table).filter(|due| now >= *due).and(self.gap)?;
        self.next = now + if table.needs_verification() { gap } else { gap * IDLE_SLOWDOWN };
        let next = table.to_verify(self.last_introducer, now, may_dial);
        let entry = next.filter(|_| dials.has_slot())?.clone();
        self.last_introducer = Some(entry.introducer);
        table.verify_later(&entry.node_id(), now + VERIFY_AGAIN);
        Some(entry)
    }
}
