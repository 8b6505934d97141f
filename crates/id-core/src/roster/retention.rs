//! Bounds a roster. Each rule depends only on the records and the time, so that nodes drop the same
//! records and need no tombstones.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use id_proto::{
    iroh_base::PublicKey,
    limits::{MAX_CLOCK_SKEW, MAX_ROSTER_LEN},
    roster::{RecordAction, RecordHash, SignedRecord},
};

use super::{Origin, Records, size_of_all, state::Evaluation};

/// Records expire at multiples of this many seconds, so that nodes whose clocks differ rarely hold
/// different records. Origin: it is twelve times the tolerated clock skew.
const EXPIRY_STEP: u64 = 3600;
/// The seconds for which an unused invitation is kept after it has expired. During that time it is
/// still listed, and a join is refused as expired instead of unknown. Origin: a guess.
const KEEP_EXPIRED_INVITATION_SECS: u64 = 7 * 24 * 3600;

/// Returns the Unix time at which `record` is dropped, if any.
pub(super) fn expiry(record: &SignedRecord, state: &Evaluation) -> Option<u64> {
    let end = match &record.action {
        RecordAction::Join { voucher, .. } => {
            let lease = state.invitations.get(&voucher.invitation())?.lease_secs?;
            record.time.saturating_add(lease.into())
        }
        RecordAction::Invite { key, expires, .. } => {
            let is_unused = state.invitations.get(key)?.users.is_empty();
            // A revoked invitation is kept, because without its record the revoked key would be
            // listed as a node.
            (is_unused && !state.revoked.contains(key))
                .then_some(expires.saturating_add(KEEP_EXPIRED_INVITATION_SECS))?
        }
        _ => return None,
    };
    end.checked_next_multiple_of(EXPIRY_STEP)
}

/// Returns the range of Unix times in which the roster keeps `record`, or `None` if the record does
/// not expire.
pub(super) fn validity(record: &SignedRecord, state: &Evaluation) -> Option<Range<u64>> {
    let start = match record.action {
        RecordAction::Join { .. } => record.time.saturating_sub(MAX_CLOCK_SKEW.as_secs()),
        _ => 0,
    };
    Some(start..expiry(record, state)?)
}

/// Drops the records that have no effect, have expired or don't fit. Returns whether any were
/// dropped. `on_untimely` is called for each record that is dropped because `now` is outside its
/// validity.
pub(super) fn prune(
    records: &mut Records,
    origin: &Origin,
    state: &Evaluation,
    now: u64,
    mut on_untimely: impl FnMut(&SignedRecord, Range<u64>, &Evaluation),
) -> bool {
    let n_before = records.len();
    let joins = current_joins(records, state, now);
    records.retain(|hash, record| {
        let has_effect = match record.action {
            RecordAction::Found { .. } => *hash == origin.id.0,
            RecordAction::Join { .. } => joins.contains(hash),
            _ => state.authority.is_ranked(&record.author),
        };
        match validity(record, state).filter(|it| !it.contains(&now)) {
            Some(valid) => {
                on_untimely(record, valid, state);
                false
            }
            None => has_effect,
        }
    });
    truncate(records, state, MAX_ROSTER_LEN);
    records.len() < n_before
}

/// Returns the newest join of each node with each known invitation. Two joins are enough to prove
/// that a single-use invitation was reused.
fn current_joins(records: &Records, state: &Evaluation, now: u64) -> BTreeSet<RecordHash> {
    let mut newest: BTreeMap<(PublicKey, PublicKey), (u64, RecordHash)> = BTreeMap::new();
    for record in records.values() {
        let RecordAction::Join { voucher, .. } = &record.action else { continue };
        let Some(invite) = state.invitations.get(&voucher.invitation()) else { continue };
        let is_kept = match invite.lease_secs {
            // A future date would extend the lease.
            Some(_) => record.time <= now.saturating_add(MAX_CLOCK_SKEW.as_secs()),
            None => invite.users.iter().take(2).any(|it| *it == record.author),
        };
        if is_kept {
            let entry = newest.entry((voucher.invitation(), record.author)).or_default();
            *entry = (*entry).max((record.time, record.hash()));
        }
    }
    newest.into_values().map(|(_, hash)| hash).collect()
}

/// Returns whether a record admits, appoints and revokes nothing.
pub(super) fn is_void(record: &SignedRecord, state: &Evaluation) -> bool {
    match record.action {
        RecordAction::Found { .. } => false,
        RecordAction::Join { .. } => !state.members.contains_key(&record.author),
        _ => !state.authority.counts(record),
    }
}

/// Keeps the most important records that fit into `max_len` bytes. An operator's flood of records
/// cannot displace those of a more senior operator, and joins by reusable invitations cannot
/// displace any operator's valid records.
pub(super) fn truncate(records: &mut Records, state: &Evaluation, max_len: usize) {
    if size_of_all(records) <= max_len {
        return;
    }
    let mut ranked: Vec<_> = records.values().cloned().collect();
    ranked.sort_by_cached_key(|record| {
        let (class, operator, is_admission) = match &record.action {
            RecordAction::Found { .. } => (0, None, false),
            _ if is_void(record, state) => (3, None, false),
            RecordAction::Join { voucher, .. } => {
                match state.invitations.get(&voucher.invitation()) {
                    Some(invite) if invite.lease_secs.is_none() => (1, Some(invite.by), true),
                    _ => (2, None, true),
                }
            }
            RecordAction::Admit { .. } | RecordAction::Invite { .. } => {
                (1, Some(record.author), true)
            }
            _ => (1, Some(record.author), false),
        };
        let rank = operator.and_then(|it| state.authority.ranks.get(&it).copied());
        (class, rank, is_admission, record.time)
    });
    let mut len = 0;
    for record in ranked {
        len += record.bytes().len();
        if len > max_len {
            records.remove(&record.hash());
        }
    }
}
