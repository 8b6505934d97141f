//! Decides which faults of a node's secrets and roster are worth a line in its log.

use std::collections::BTreeSet;

use id_proto::{SignedKeyring, iroh_base::PublicKey, roster::RosterId};

use super::files::MAX_TRUSTED;
use crate::{keyring::Secrets, roster::Expiring};

/// An event of the roster or the secrets that an administrator should see in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// This peer has this other roster.
    OtherRoster(PublicKey, RosterId),
    /// A keyring was ignored, because this node does not trust its operator.
    Untrusted {
        /// The keyring's signer.
        operator: PublicKey,
        /// The keyring's version.
        version: u64,
    },
    /// This node is not on the network's roster.
    NotOnRoster,
    /// A reusable invitation on which members depend expires soon, or has expired.
    Expiring(Expiring),
    /// The roster is this full, in percent.
    Filling(usize),
    /// The previous keyring excluded this node, but it is a member of a roster which another
    /// operator has adopted meanwhile.
    ExclusionDropped(PublicKey),
    /// This node will replace the secret, which this many former members may hold.
    RekeyPlanned {
        /// The number of those former members.
        n_holders: usize,
        /// The time until the replacement, in seconds.
        secs_left: u64,
    },
    /// It has replaced that secret.
    Rekeyed {
        /// The number of former members that may hold it.
        n_holders: usize,
    },
    /// Saves have begun to fail with this error, or succeed again.
    Save(Option<String>),
}

impl Warning {
    /// Returns the warning about a merged response from `peer`, which has the roster `theirs`, and
    /// has `offered` a keyring by this operator and with this version.
    pub(super) fn of_response(
        secrets: &Secrets,
        peer: PublicKey,
        theirs: Option<RosterId>,
        offered: Option<(PublicKey, u64)>,
        now: u64,
    ) -> Option<Self> {
        let is_listed = secrets.roster().is_some_and(|it| it.member(&secrets.me(), now).is_some());
        let untrusted = offered.filter(|(operator, _)| !secrets.trusts(operator));
        match (secrets.summary().roster, theirs, untrusted) {
            (Some(own), Some(theirs), _) if own != theirs => Some(Self::OtherRoster(peer, theirs)),
            (None, _, Some((operator, version))) => Some(Self::Untrusted { operator, version }),
            (_, Some(_), None) if !is_listed && !secrets.has_lost_roster() => {
                Some(Self::NotOnRoster)
            }
            _ => None,
        }
    }
}

/// The warnings that were given.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    /// The keys and ids of their subjects.
    subjects: BTreeSet<[u8; 32]>,
    is_filling: bool,
}

impl Warnings {
    /// Returns whether `warning` is the first about its subject.
    pub(super) fn is_new(&mut self, warning: &Warning) -> bool {
        let subject = match warning {
            Warning::OtherRoster(_, roster) => roster.0,
            Warning::Untrusted { operator, .. } => *operator.as_bytes(),
            Warning::Expiring(expiring) => *expiring.key.as_bytes(),
            Warning::NotOnRoster => [0; 32],
            Warning::Filling(_)
            | Warning::ExclusionDropped(_)
            | Warning::RekeyPlanned { .. }
            | Warning::Rekeyed { .. }
            | Warning::Save(_) => return true,
        };
        self.subjects.len() < MAX_TRUSTED && self.subjects.insert(subject)
    }

    /// Returns the warnings about a changed roster. `earlier` is the node's keyring before the
    /// change, if it had no roster then.
    pub(super) fn after_change(
        &mut self,
        secrets: &Secrets,
        earlier: Option<&SignedKeyring>,
        now: u64,
    ) -> Vec<Warning> {
        let percent = secrets.roster().and_then(|it| it.nearly_full());
        let was_filling = std::mem::replace(&mut self.is_filling, percent.is_some());
        let is_member =
            |node: &&_| secrets.roster().is_some_and(|it| it.member(node, now).is_some());
        let dropped = earlier.iter().flat_map(|it| &it.excluded).filter(is_member);
        let filling = percent.filter(|_| !was_filling).map(Warning::Filling);
        dropped.copied().map(Warning::ExclusionDropped).chain(filling).collect()
    }
}
