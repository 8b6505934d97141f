//! Decides which nodes are operators, and which of their records are valid.
//!
//! Timestamps cannot distinguish an operator's earlier records from records that an attacker signs
//! later with the stolen key. Removing an operator therefore voids all of its records, except the
//! ones that the removing operator had seen, which the removal lists.
//!
//! Removals of operators can void each other. They are applied in order of their authors'
//! seniority, which no operator can raise for itself.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, RecordHash, SignedRecord},
};

use super::Records;

/// Maximum number of applied removals whose target has appointed other operators. Each takes a pass
/// over all appointments. The removals by senior operators are applied first. Origin: it is four
/// times the limit of operators.
const MAX_CASCADES: usize = 1024;

/// The operators of a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Authority {
    /// The current operators, the most senior first.
    pub(super) operators: Vec<PublicKey>,
    /// The seniority of each node that any record appoints; 0 is the founder's.
    pub(super) ranks: BTreeMap<PublicKey, usize>,
    /// The nodes with a chain of valid appointments from the founder, including removed ones.
    pub(super) appointed: BTreeSet<PublicKey>,
    /// The removed operators, and their records that stay valid.
    removed: BTreeMap<PublicKey, BTreeSet<RecordHash>>,
    /// The removals of operators that took effect.
    applied: BTreeSet<RecordHash>,
}

/// Records by author, oldest first.
type ByAuthor<'a> = BTreeMap<PublicKey, Vec<(PublicKey, &'a SignedRecord)>>;

impl Authority {
    pub(super) fn of(founder: PublicKey, records: &Records) -> Self {
        let appointments = by_author(records, appointee);
        let ranked = reachable(founder, &appointments, |_| true);
        let mut authority = Self {
            operators: Vec::new(),
            ranks: ranked.iter().copied().zip(0..).collect(),
            appointed: ranked.iter().copied().collect(),
            removed: BTreeMap::new(),
            applied: BTreeSet::new(),
        };
        let removals = by_author(records, |it| authority.removed_operator(it));
        let mut n_cascades = 0;
        for removals in ranked.iter().filter_map(|it| removals.get(it)) {
            // A long list of kept records is split over several removals, which apply together.
            let mut groups: BTreeMap<PublicKey, Vec<&SignedRecord>> = BTreeMap::new();
            removals.iter().for_each(|(target, it)| groups.entry(*target).or_default().push(it));
            for (target, mut group) in groups {
                group.retain(|it| it.author != target && authority.is_authorized(it));
                let cascades = appointments.contains_key(&target);
                if group.is_empty() || (cascades && n_cascades == MAX_CASCADES) {
                    continue;
                }
                authority.applied.extend(group.iter().map(|it| it.hash()));
                authority
                    .removed
                    .entry(target)
                    .or_default()
                    .extend(group.into_iter().flat_map(kept));
                if cascades {
                    n_cascades += 1;
                    let appointed = reachable(founder, &appointments, |it| authority.is_kept(it));
                    authority.appointed = appointed.into_iter().collect();
                }
            }
        }
        let is_operator =
            |it: &PublicKey| authority.appointed.contains(it) && !authority.is_removed(it);
        authority.operators = ranked.into_iter().filter(is_operator).collect();
        authority
    }

    /// Returns whether an operator's record is valid, and so takes effect.
    pub(super) fn counts(&self, record: &SignedRecord) -> bool {
        match self.removed_operator(record) {
            Some(_) => self.applied.contains(&record.hash()),
            None => self.is_authorized(record),
        }
    }

    pub(super) fn is_ranked(&self, node: &PublicKey) -> bool {
        self.ranks.contains_key(node)
    }

    pub(super) fn is_removed(&self, node: &PublicKey) -> bool {
        self.removed.contains_key(node)
    }

    fn is_authorized(&self, record: &SignedRecord) -> bool {
        self.appointed.contains(&record.author) && self.is_kept(record)
    }

    fn is_kept(&self, record: &SignedRecord) -> bool {
        self.removed.get(&record.author).is_none_or(|kept| kept.contains(&record.hash()))
    }

    /// Returns the operator that `record` removes or revokes.
    fn removed_operator(&self, record: &SignedRecord) -> Option<PublicKey> {
        match record.action {
            RecordAction::RemoveOperator { node: key, .. } | RecordAction::Revoke { key, .. } => {
                Some(key).filter(|key| self.is_ranked(key))
            }
            _ => None,
        }
    }
}

fn appointee(appointment: &SignedRecord) -> Option<PublicKey> {
    match appointment.action {
        RecordAction::AddOperator { node } => Some(node),
        _ => None,
    }
}

fn kept(removal: &SignedRecord) -> &[RecordHash] {
    match &removal.action {
        RecordAction::RemoveOperator { kept, .. } | RecordAction::Revoke { kept, .. } => kept,
        _ => &[],
    }
}

/// Groups the records for which `target` returns a node.
fn by_author(
    records: &Records,
    target: impl Fn(&SignedRecord) -> Option<PublicKey>,
) -> ByAuthor<'_> {
    let mut all = ByAuthor::new();
    for (node, record) in records.values().filter_map(|it| Some((target(it)?, it))) {
        all.entry(record.author).or_default().push((node, record));
    }
    // The sort is stable, so hashes break ties.
    all.values_mut().for_each(|records| records.sort_by_key(|(_, it)| it.time));
    all
}

/// Returns the nodes that valid appointments connect to the founder, in breadth-first order.
fn reachable(
    founder: PublicKey,
    appointments: &ByAuthor<'_>,
    is_valid: impl Fn(&SignedRecord) -> bool,
) -> Vec<PublicKey> {
    let (mut order, mut seen) = (vec![founder], BTreeSet::from([founder]));
    let mut next = 0;
    while let Some(author) = order.get(next) {
        for (node, record) in appointments.get(author).into_iter().flatten() {
            if is_valid(record) && seen.insert(*node) {
                order.push(*node);
            }
        }
        next += 1;
    }
    order
}
