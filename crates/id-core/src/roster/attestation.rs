//! The leases that a permanent member holds, and that this node has dropped as untimely.
//!
//! A node whose clock is wrong cannot tell which leases run. Each node drops a lease within an hour
//! of its end, so the leases in another member's roster are those that run by that member's clock.
//! They are neither saved nor sent, and count only in [`Entitlements`](crate::Entitlements).

use std::sync::{Arc, OnceLock};

use id_proto::roster::{RecordAction, SignedRecord};

use super::Roster;

/// The seconds for which an attestation counts. Origin: a node that hears no peer polls them at
/// least once a minute, but not always a permanent one.
const MAX_AGE_SECS: u64 = 15 * 60;

/// The records that were dropped from the last pull from a permanent member.
#[derive(Debug, Clone)]
pub(super) struct Attestation {
    records: Arc<[SignedRecord]>,
    /// The Unix time of the newest join, at which the records are evaluated.
    time: u64,
    /// The Unix time of the pull, by this node's clock.
    received_at: u64,
    /// The roster with these records. Most attestations are never read, so it is built on demand.
    roster: Arc<OnceLock<Option<Roster>>>,
}

impl Attestation {
    /// Returns a copy for a roster whose other records have changed.
    pub(super) fn without_cache(&self) -> Self {
        Self { roster: Arc::default(), ..self.clone() }
    }
}

impl Roster {
    /// Replaces the attestation. `pulled` are the records in a permanent member's response, which
    /// was just merged.
    pub(super) fn attest(&mut self, mut pulled: Vec<SignedRecord>, now: u64) {
        pulled.retain(|it| !self.contains(&it.hash()));
        let is_missed = |it: &&SignedRecord| {
            matches!(it.action, RecordAction::Join { .. }) && self.member(&it.author, now).is_none()
        };
        let time = pulled.iter().filter(is_missed).map(|it| it.time).max();
        let attestation = time.map(|time| Attestation {
            records: pulled.into(),
            time,
            received_at: now,
            roster: Arc::default(),
        });
        if attestation.is_some() || self.0.attestation.is_some() {
            Arc::make_mut(&mut self.0).attestation = attestation;
        }
    }

    /// Returns the Unix time at which the attestation was received, if there is one.
    pub(crate) fn attested_at(&self) -> Option<u64> {
        Some(self.0.attestation.as_ref()?.received_at)
    }

    /// Returns this roster with the attested leases, and the Unix time at which to read it.
    pub(crate) fn attested(&self, now: u64) -> Option<(Self, u64)> {
        let attestation = self.0.attestation.as_ref()?;
        if now.checked_sub(attestation.received_at)? > MAX_AGE_SECS {
            return None;
        }
        let roster = attestation.roster.get_or_init(|| {
            let records = self.records().chain(attestation.records.iter()).cloned().collect();
            Self::new(self.id(), records, attestation.time)
        });
        Some((roster.clone()?, attestation.time))
    }
}
