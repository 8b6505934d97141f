//! The reasons for refusing statements, and the last refusal per author, for explanations.
//!
//! Keys are free, and most statements are refused before their signature is checked. So the record
//! is small, the oldest refusal is dropped first, and unknown authors displace only each other.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{DecodeError, iroh_base::PublicKey};

use crate::{counters::Named, make_room, named};

/// Maximum number of known authors with a recorded refusal, and of unknown ones. Origin: a guess;
/// 64 kB in all, and an operator asks about a handful.
pub(in crate::membership) const MAX_REFUSED: usize = 256;

/// A recorded refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) struct Refused {
    pub(in crate::membership) reason: Refusal,
    /// The peer that delivered the statement; `None` if it answered a dial.
    pub(in crate::membership) by: Option<PublicKey>,
    pub(in crate::membership) at: Duration,
}

#[derive(Debug, Clone, Default)]
pub(in crate::membership) struct Refusals {
    known: BTreeMap<PublicKey, Refused>,
    unknown: BTreeMap<PublicKey, Refused>,
}

impl Refusals {
    /// Records a refusal. An author `is_known` if it is in the table, has a tombstone, or is
    /// configured.
    pub(in crate::membership) fn note(
        &mut self,
        author: PublicKey,
        is_known: bool,
        refused: Refused,
    ) {
        let recent = if is_known { &mut self.known } else { &mut self.unknown };
        make_room(recent, MAX_REFUSED, &author, |refused| refused.at);
        recent.insert(author, refused);
    }

    /// Returns the author's last refusal.
    pub(in crate::membership) fn last(&self, author: &PublicKey) -> Option<Refused> {
        let both = [&self.known, &self.unknown].into_iter();
        both.filter_map(|recent| recent.get(author)).max_by_key(|it| it.at).copied()
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(in crate::membership) fn check_invariants(&self) {
        assert!(self.known.len().max(self.unknown.len()) <= MAX_REFUSED);
    }
}

named! {
    /// The reason for refusing a statement. Refusals are counted, and have no other consequence.
    pub enum Refusal {
        /// It exceeds the size limit.
        TooLong = "refused_too_long",
        /// It cannot be decoded, or a field is out of range.
        Malformed = "refused_malformed",
        /// It has a later wire version.
        UnknownVersion = "refused_unknown_version",
        /// It belongs to another network.
        OtherNetwork = "refused_other_network",
        /// Its timestamp is more than [`id_proto::limits::MAX_CLOCK_SKEW`] ahead of the local
        /// clock.
        FutureDated = "refused_future_dated",
        /// Its timestamp is too old for a live peer, or its reported age would make it stale at
        /// once.
        Expired = "refused_expired",
        /// It carries this node's own id.
        OwnId = "refused_own_id",
        /// The access lists deny its author or the peer that delivered it.
        Denied = "refused_denied",
        /// It is not newer than the stored one. This includes ordinary duplicates.
        NotNewer = "refused_not_newer",
        /// It is not newer than the author's leave, or than its last announcement before it was
        /// removed.
        Departed = "refused_departed",
        /// Its signature is invalid.
        BadSignature = "refused_bad_signature",
        /// The table is full, and no entry may be evicted for it.
        TableFull = "refused_table_full",
        /// Its author has exceeded the rate limit.
        AuthorBudget = "refused_author_budget",
        /// It announces a new peer, and its introducer has exceeded its budget.
        IntroducerBudget = "refused_introducer_budget",
        /// Its signature was not checked, because its sender has delivered too many bad ones.
        SignatureBudget = "refused_signature_budget",
    }
}

impl Refusal {
    /// All reasons.
    pub const ALL: &[Self] = <Self as Named>::ALL;

    /// Returns the counter's name in `status`.
    pub fn as_str(self) -> &'static str {
        self.name()
    }
}

impl From<&DecodeError> for Refusal {
    fn from(error: &DecodeError) -> Self {
        match error {
            DecodeError::TooLong { .. } => Self::TooLong,
            DecodeError::UnknownVersion { .. } => Self::UnknownVersion,
            _ => Self::Malformed,
        }
    }
}
