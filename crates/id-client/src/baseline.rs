//! The entries that a crawl holds, against which a node states its table.

use std::sync::Arc;

use id_proto::{
    HeldAge, HeldParts, HeldTable, SignedAnnouncement, TableHashes, iroh_base::PublicKey,
};

use crate::{AskError, FailKind, entry::Claims};

/// The number of held entries whose ages a node reports, of each kind, unless all are wanted.
/// Origin: a report keeps the lowest age that any node claims for a peer. Among nodes that behave
/// alike, that claim is almost always one of its node's lowest few.
const FRESHEST: u32 = 16;

/// Verified announcements, which a request need not transfer again.
#[derive(Debug)]
pub(crate) struct Baseline {
    /// Sorted by node id.
    announcements: Vec<SignedAnnouncement>,
    hashes: TableHashes,
    needs_all_ages: bool,
}

impl Baseline {
    pub(crate) fn new(mut announcements: Vec<SignedAnnouncement>, needs_all_ages: bool) -> Self {
        announcements.sort_unstable_by(|a, b| a.node_id.as_bytes().cmp(b.node_id.as_bytes()));
        Self { hashes: TableHashes::new(&announcements), announcements, needs_all_ages }
    }

    pub(crate) fn len(&self) -> usize {
        self.announcements.len()
    }

    pub(crate) fn describe(&self) -> HeldTable {
        self.hashes.describe(if self.needs_all_ages { u32::MAX } else { FRESHEST })
    }

    /// Checks the claim of `node` that its table has these `parts` of the baseline.
    pub(crate) fn confirm(
        self: Arc<Self>,
        node: &PublicKey,
        parts: HeldParts,
        ages: &[HeldAge],
    ) -> Result<HeldEntries, AskError> {
        let invalid = |why| AskError::new(FailKind::Protocol, why);
        if !self.hashes.confirm(&parts, node) {
            return Err(invalid("the peer claims entries that it cannot prove"));
        }
        let n_held = self.announcements.iter().filter(|it| parts.contains(&it.node_id)).count();
        let mut claims = vec![None; n_held];
        for &HeldAge { position, age, verified_age } in ages {
            let claim = claims.get_mut(position as usize);
            *claim.ok_or_else(|| invalid("an age belongs to no entry"))? =
                Some(Claims { age, verified_age });
        }
        if self.needs_all_ages && claims.iter().any(Option::is_none) {
            return Err(invalid("an entry lacks its age"));
        }
        Ok(HeldEntries { baseline: self, parts, claims })
    }
}

/// The entries of a node's table that it did not send, because the crawl holds them.
#[derive(Debug)]
pub struct HeldEntries {
    baseline: Arc<Baseline>,
    parts: HeldParts,
    claims: Vec<Option<Claims>>,
}

impl HeldEntries {
    /// Returns the entries, each with the node's metadata if it sent that.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&SignedAnnouncement, Option<Claims>)> {
        let all = self.baseline.announcements.iter();
        all.filter(|it| self.parts.contains(&it.node_id)).zip(self.claims.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::memory::MemoryNetwork;

    fn age(position: u32) -> HeldAge {
        HeldAge { position, age: Duration::ZERO, verified_age: None }
    }

    #[test]
    fn claims_are_refused_unless_proved_and_complete() {
        let network = MemoryNetwork::line(3);
        let mut announcements: Vec<_> = (0..3).map(|it| network.announcement(it).clone()).collect();
        announcements.sort_by_key(|it| it.node_id);
        let [node, other] = [0, 1].map(|it| announcements[it].node_id);
        let claim = |table: &[SignedAnnouncement], server| {
            let hashes = TableHashes::new(table);
            hashes.compare(&hashes.describe(0), server)
        };
        let (honest, unproved) = (claim(&announcements, &node), claim(&announcements[1..], &node));
        let accepts = |needs_all_ages, parts, ages: &[HeldAge]| {
            let baseline = Arc::new(Baseline::new(announcements.clone(), needs_all_ages));
            baseline.confirm(&node, parts, ages).map(|it| it.iter().count()).map_err(|it| it.kind)
        };
        assert_eq!(accepts(false, honest, &[]), Ok(3));
        assert_eq!(accepts(true, honest, &[0, 1, 2].map(age)), Ok(3));
        assert_eq!(accepts(false, unproved, &[]), Err(FailKind::Protocol));
        assert_eq!(accepts(false, claim(&announcements, &other), &[]), Err(FailKind::Protocol));
        assert_eq!(accepts(false, honest, &[age(3)]), Err(FailKind::Protocol));
        assert_eq!(accepts(true, honest, &[0, 1, 1].map(age)), Err(FailKind::Protocol));
    }
}
