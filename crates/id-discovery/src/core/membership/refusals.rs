//! Why the last statement under somebody's name wasn't believed, for whoever asks.
//!
//! Names are free, and most statements are refused before their signature is checked. So the memory
//! is small, whoever was refused the longest ago goes first, and names that nobody knows push out
//! only each other.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{DecodeError, iroh_base::PublicKey};

use crate::core::{
    counters::{Named, named},
    rate_limit::make_room,
};

/// Most refused names of peers that are known, and as many of others. Origin: a guess; 64 kB in all,
/// and an operator asks about a handful.
pub(super) const MAX_REFUSED: usize = 256;

/// A refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Refused {
    pub(super) reason: Refusal,
    /// Who brought the statement, if it wasn't its author, dialled.
    pub(super) by: Option<PublicKey>,
    pub(super) at: Duration,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Refusals {
    known: BTreeMap<PublicKey, Refused>,
    unknown: BTreeMap<PublicKey, Refused>,
}

impl Refusals {
    /// `is_known` if the author is in the table, was there, or was named by the operator.
    pub(super) fn note(&mut self, author: PublicKey, is_known: bool, refused: Refused) {
        let recent = if is_known { &mut self.known } else { &mut self.unknown };
        make_room(recent, MAX_REFUSED, &author, |refused| refused.at);
        recent.insert(author, refused);
    }

    /// The last one under this name.
    pub(super) fn last(&self, author: &PublicKey) -> Option<Refused> {
        let both = [&self.known, &self.unknown].into_iter();
        both.filter_map(|recent| recent.get(author)).max_by_key(|it| it.at).copied()
    }

    /// What must hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.known.len().max(self.unknown.len()) <= MAX_REFUSED);
    }
}

// Why statements are refused.

named! {
    /// Why a statement is not believed. Counted by reason; nothing else happens.
    pub enum Refusal {
        /// Longer than the limit.
        TooLong = "refused_too_long",
        /// No message, or a field out of its bounds.
        Malformed = "refused_malformed",
        /// Of a later version.
        UnknownVersion = "refused_unknown_version",
        /// For another network.
        OtherNetwork = "refused_other_network",
        /// Its timestamp is more than [`id_proto::limits::MAX_CLOCK_SKEW`] ahead of our clock.
        FutureDated = "refused_future_dated",
        /// Its timestamp is older than a live peer's can be, or whoever told it hasn't heard its author
        /// for so long that it would be stale at once.
        Expired = "refused_expired",
        /// It says of us what only we can say.
        OwnId = "refused_own_id",
        /// Our operator's lists don't admit its author, or whoever brought it.
        Denied = "refused_denied",
        /// Not newer than what we hold. Also the ordinary case of hearing the same twice.
        NotNewer = "refused_not_newer",
        /// Not newer than the author's leave, or than what it said before it vanished.
        Departed = "refused_departed",
        /// Not signed by its author.
        BadSignature = "refused_bad_signature",
        /// The table is full of peers that are more certain.
        TableFull = "refused_table_full",
        /// Its author has announced itself too often.
        AuthorBudget = "refused_author_budget",
        /// Of a peer that the table lacks, by an introducer that has brought too many.
        IntroducerBudget = "refused_introducer_budget",
        /// Its signature wasn't checked, because whoever delivered it has delivered too many bad ones.
        SignatureBudget = "refused_signature_budget",
    }
}

impl Refusal {
    /// Every reason.
    pub const ALL: &[Self] = <Self as Named>::ALL;

    /// The counter's name in `status`.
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
