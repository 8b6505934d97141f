//! Tests of the membership state machine, in virtual time and without I/O.

mod access;
mod admission;
mod audits;
mod budget;
mod challenges;
mod components;
mod detection;
mod duplicate;
mod events;
mod expiry;
mod explanation;
mod fixture;
mod forgeries;
mod handover;
mod import;
mod leave;
mod missed_leaves;
mod partition_healer;
mod random;
mod recalls;
mod schedule;
mod seq;
mod succession;
mod sybil;
mod sync;
mod table;
mod tags;
mod verification;

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};

use super::{Membership, liveness::healer::MAX_LOST};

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

    pub(crate) fn own_announcement(&self) -> &SignedAnnouncement {
        self.announcer.own()
    }

    pub(crate) fn has_entry(&self, peer: &[u8; 32]) -> bool {
        self.table.get_by_bytes(peer).is_some()
    }

    pub(crate) fn admits(&self, peer: &PublicKey) -> bool {
        self.access.admits(peer)
    }

    /// Asserts the invariants that hold after every event.
    fn check_invariants(&self, now: super::Now) {
        self.table.check_invariants();
        self.tombstones.check_invariants();
        self.budgets.check_invariants(now.mono);
        let probes = self.dials.in_flight.values().filter(|dial| dial.is_probe());
        assert!(probes.count() <= self.config.max_probes && self.lost().count() <= MAX_LOST);
        self.suspicions.check_invariants();
        assert!(self.neighbours.silent().all(|peer| self.neighbours.contains(peer)));
        let ids = self.table.iter().map(|entry| entry.node_id());
        let add = |digest: super::TableDigest, id| digest.replace(&id, None, self.alive_seq(&id));
        assert_eq!(ids.fold(Default::default(), add), self.digest);
        self.check_access();
        self.check_tags();
        self.out.refusals.check_invariants();
        assert!(self.next_deadline() > now.mono, "a due timer did not run");
        assert!(!self.table.contains(&self.me), "the table lists the node itself");
    }
}
