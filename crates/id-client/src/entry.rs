//! Validation of the entries of a response, cheapest check first.

use std::{sync::Arc, time::Duration};

use id_proto::{
    DecodeError, NetworkTag, PeerAnnouncement, PeerEntry, SealedEntry, SignedAnnouncement,
    UnverifiedAnnouncement,
    limits::{MAX_CLOCK_SKEW, stale_after},
};

use crate::crawl::RejectReason;

/// An entry that passed every check but the signature's.
pub(crate) type UnverifiedEntry = PeerEntry<UnverifiedAnnouncement>;
/// An entry that passed every check.
pub(crate) type VerifiedEntry = PeerEntry<SignedAnnouncement>;

/// The context against which entries are validated.
#[derive(Debug, Clone)]
pub(crate) struct Validator {
    /// The tags of the network's current and other secrets, or `None` if a holder of the secret
    /// vouches for the entries.
    pub(crate) network_tags: Option<Arc<[NetworkTag]>>,
    /// The wall clock, in unix seconds.
    pub(crate) now_unix_secs: u64,
}

impl Validator {
    /// Decodes an item of a page, and checks everything but the signature.
    pub(crate) fn admit(
        &self,
        item: Result<&[u8], DecodeError>,
    ) -> Result<UnverifiedEntry, RejectReason> {
        decode(item).and_then(|entry| self.check(entry.announcement.claimed()).map(|()| entry))
    }

    /// Fully validates `items`, including their signatures, in order.
    pub(crate) fn check_all<'a>(
        &self,
        items: impl Iterator<Item = Result<&'a [u8], DecodeError>>,
    ) -> impl Iterator<Item = Result<VerifiedEntry, RejectReason>> {
        items.map(|item| self.admit(item).and_then(verify))
    }

    /// Like [`Validator::admit`], for a partly decoded item.
    pub(crate) fn open(&self, entry: SealedEntry<'_>) -> Result<UnverifiedEntry, RejectReason> {
        let entry = entry.open().map_err(unreadable)?;
        self.check(entry.announcement.claimed())?;
        Ok(entry)
    }

    /// Checks an announcement's network and timestamp.
    pub(crate) fn check(&self, announcement: &PeerAnnouncement) -> Result<(), RejectReason> {
        let skew = MAX_CLOCK_SKEW.as_secs();
        let made = announcement.timestamp_secs;
        let stale = stale_after(announcement.interval_secs).as_secs();
        if self.network_tags.as_ref().is_some_and(|it| !it.contains(&announcement.network_tag)) {
            return Err(RejectReason::OtherNetwork);
        }
        if made > self.now_unix_secs.saturating_add(skew) {
            return Err(RejectReason::FutureDated);
        }
        if made.saturating_add(stale).saturating_add(skew) < self.now_unix_secs {
            return Err(RejectReason::Expired);
        }
        Ok(())
    }
}

/// Decodes an item of a page, without any check.
pub(crate) fn decode(item: Result<&[u8], DecodeError>) -> Result<UnverifiedEntry, RejectReason> {
    item.and_then(SealedEntry::decode).and_then(|entry| entry.open()).map_err(unreadable)
}

pub(crate) fn unreadable(error: DecodeError) -> RejectReason {
    match error {
        DecodeError::UnknownVersion { .. } => RejectReason::UnknownVersion,
        _ => RejectReason::Malformed,
    }
}

/// Verifies the signature, which is the expensive check.
fn verify(entry: UnverifiedEntry) -> Result<VerifiedEntry, RejectReason> {
    entry.verify().map_err(|_| RejectReason::BadSignature)
}

/// An entry that passed the cheap checks, and whose signature may have been verified in advance.
#[derive(Debug)]
pub(crate) enum Candidate {
    Unchecked(UnverifiedEntry),
    Checked(VerifiedEntry),
}

impl Candidate {
    /// Returns the announcement, which may be unverified.
    pub(crate) fn claimed(&self) -> &PeerAnnouncement {
        match self {
            Self::Unchecked(entry) => entry.announcement.claimed(),
            Self::Checked(entry) => entry.announcement.statement(),
        }
    }

    /// Returns the responder's metadata.
    pub(crate) fn claims(&self) -> Claims {
        match self {
            Self::Unchecked(PeerEntry { age, verified_age, .. })
            | Self::Checked(PeerEntry { age, verified_age, .. }) => {
                Claims { age: *age, verified_age: *verified_age }
            }
        }
    }

    /// Returns the announcement's signature and body.
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Unchecked(entry) => entry.announcement.bytes(),
            Self::Checked(entry) => entry.announcement.bytes(),
        }
    }

    /// Verifies the signature unless it is already verified.
    pub(crate) fn verify(self) -> Result<VerifiedEntry, RejectReason> {
        match self {
            Self::Unchecked(entry) => verify(entry),
            Self::Checked(entry) => Ok(entry),
        }
    }
}

/// The responder's unverifiable metadata for an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claims {
    pub(crate) age: Duration,
    pub(crate) verified_age: Option<Duration>,
}

impl From<SealedEntry<'_>> for Claims {
    fn from(entry: SealedEntry<'_>) -> Self {
        Self { age: entry.age, verified_age: entry.verified_age }
    }
}
