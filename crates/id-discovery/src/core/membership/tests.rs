//! The membership core by sentences: no I/O, and time is an argument.

mod access;
mod budget;
mod detection;
mod duplicate;
mod events;
mod expiry;
mod explaining;
mod fixture;
mod forgeries;
mod gate;
mod handed;
mod leave;
mod partition_healer;
mod random;
mod schedule;
mod seq;
mod sybil;
mod sync;
mod table;
mod verifying;

use super::{Membership, accounts};

impl Membership {
    /// What must hold after every event that came at `now`.
    fn check_invariants(&self, now: super::Now) {
        self.table.check_invariants();
        self.tombstones.check_invariants();
        self.accounts.check_invariants(now.mono);
        let may_dial = |by: &_| self.accounts.has(by, accounts::Budget::Dial, now.mono);
        self.dials.check_invariants(may_dial);
        self.healer.check_invariants();
        self.suspicions.check_invariants();
        assert!(self.silent.is_subset(&self.neighbours));
        self.check_access();
        self.refusals.check_invariants();
        assert!(self.next_deadline() > now.mono, "what is due was not done");
        assert!(!self.table.contains(&self.me), "a node is no peer of its own");
    }
}
