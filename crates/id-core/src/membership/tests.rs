//! Tests of the membership state machine, in virtual time and without I/O.

mod access;
mod admission;
mod audits;
mod budget;
mod challenges;
mod checkpoints;
mod components;
mod decisions;
mod detection;
mod duplicate;
mod events;
mod expiry;
mod explanation;
pub(super) mod fixture;
mod forgeries;
mod import;
mod leave;
mod missed_leaves;
mod names;
mod partition_healer;
mod random;
mod recalls;
mod restored;
mod schedule;
mod secrets;
mod seq;
mod succession;
mod sybil;
mod sync;
mod table;
mod tags;
mod verification;

use std::sync::Arc;

use id_proto::{NetworkTag, SignedAnnouncement};

use super::{Entry, Membership, sync::digests::TableDigest};

impl Membership {
    /// Returns all counters by name, including those of suspicions.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let counts = self.out.suspicions;
        let extra = [("suspicions", counts.raised), ("refutations", counts.refuted)];
        self.out
            .stats
            .counters()
            .into_iter()
            .chain(extra.map(|(it, n)| (it.to_owned(), n)))
            .collect()
    }

    fn own_announcement(&self) -> &SignedAnnouncement {
        self.announcer.own()
    }

    pub(crate) fn own_under(&self, tag: NetworkTag) -> &SignedAnnouncement {
        self.announcer
            .own_under_others()
            .iter()
            .find(|it| it.network_tag == tag)
            .unwrap_or(self.announcer.own())
    }

    pub(crate) fn has_entry(&self, peer: &[u8; 32]) -> bool {
        self.table.get_by_bytes(peer).is_some()
    }

    /// Asserts the invariants that hold after every event.
    fn check_invariants(&self, now: super::Now) {
        self.table.check_invariants();
        self.tombstones.check_invariants();
        self.budgets.check_invariants(now.mono);
        let probes = self.dials.in_flight.values().filter(|dial| dial.is_probe());
        assert!(probes.count() <= self.config.max_probes);
        self.peers.check_invariants(&self.table);
        self.liveness.check_invariants(&self.peers);
        assert!(self.neighbours.silent().all(|peer| self.neighbours.contains(peer)));
        let alive = self.table.iter().filter(|it| !self.peers.is_suspect(&it.node_id()));
        let add = |digest: TableDigest, it: &Arc<Entry>| {
            digest.replace(&it.node_id(), None, Some(it.announcement.seq))
        };
        assert_eq!(alive.fold(Default::default(), add), self.digest);
        assert!(self.table.iter().all(|it| self.rules.check_held(&it.node_id(), it.tag()).is_ok()));
        self.check_access();
        self.check_tags();
        self.out.refusals.check_invariants();
        assert!(self.next_deadline() > now.mono, "a due timer did not run");
        assert!(!self.table.contains(&self.me), "the table lists the node itself");
    }
}
