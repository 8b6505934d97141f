//! The content of the files that hold a node's roster and secrets, and the order of their writes.

use std::collections::BTreeSet;

pub(super) use id_proto::MAX_TRUSTED;
use id_proto::{
    Network, NetworkTag, SecretState, SignedKeyring,
    iroh_base::PublicKey,
    roster::{Digest, RosterId, SyncResponse},
};

use super::{RekeyPlan, SecretSettings};
use crate::{
    keyring::{Admission, PersistedSecrets, SecretHistory, Secrets},
    roster::Roster,
};

/// The persistent state of secret rotation.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct KeptKeyring {
    /// The newest keyring that the node has adopted.
    pub keyring: Option<SignedKeyring>,
    /// The operators named by the member that invited the node.
    pub trusted: BTreeSet<PublicKey>,
    /// The network in which these operators are trusted. Absent in the oldest files.
    pub network: Option<NetworkTag>,
    /// The network's past and present secrets.
    pub history: SecretHistory,
}

impl KeptKeyring {
    pub(super) fn of(secrets: &Secrets, trusted: &BTreeSet<PublicKey>) -> Self {
        Self {
            keyring: secrets.keyring().cloned(),
            trusted: trusted.clone(),
            network: Some(secrets.wanted().used.tag()),
            history: secrets.history().clone(),
        }
    }

    /// Returns the replacement for a damaged file: a history in which the `saved` secret has
    /// replaced the `configured` one. An exclusion may have removed that secret, and only the file
    /// recorded it. Returns `None` if the saved secret cannot be its successor.
    pub fn replacing_damaged(configured: &Network, saved: &Network) -> Option<Self> {
        let is_successor = configured.is_private()
            && saved.is_private()
            && saved.topic() == configured.topic()
            && saved.tag() != configured.tag();
        let history = [(configured.tag(), SecretState::Removed), (saved.tag(), SecretState::Used)];
        let (network, history) = (Some(saved.tag()), SecretHistory(history.into()));
        is_successor.then(|| Self { network, history, ..Self::default() })
    }

    /// Returns the keyring's version, or 0 without a keyring.
    pub fn version(&self) -> u64 {
        self.keyring.as_ref().map_or(0, |it| it.version)
    }

    fn excluded(&self) -> BTreeSet<PublicKey> {
        self.keyring.as_ref().map(|it| it.excluded.clone()).unwrap_or_default()
    }
}

/// The files that a node has found at its start. A damaged file counts as missing.
#[derive(Debug, Default, Clone)]
pub struct Files {
    /// The keyring, and the trusted operators.
    pub kept: KeptKeyring,
    /// The network of the primary secret.
    pub used: Option<Network>,
    /// The network's roster.
    pub roster: Option<Roster>,
    /// The invitation by which the node has joined.
    pub admission: Option<Admission>,
    /// Whether the previous run knew a revocation that the saved keyring lacks.
    pub is_behind: bool,
    /// Whether `used` may be older than a revocation in the roster.
    pub is_stale: bool,
    /// The plan to replace a secret that a former member holds.
    pub rekey: RekeyPlan,
}

impl Files {
    /// Returns the first files of a node that has founded or joined a roster.
    pub fn of(secrets: &Secrets) -> Self {
        // Save the founder as a trusted operator, so that the node accepts the roster again from
        // its peers if the roster file is damaged.
        let founder = secrets.roster().map(|it| it.origin().signer).into_iter().collect();
        Self::with_trusted(secrets, &founder)
    }

    fn with_trusted(secrets: &Secrets, trusted: &BTreeSet<PublicKey>) -> Self {
        Self {
            kept: KeptKeyring::of(secrets, trusted),
            used: Some(secrets.wanted().used),
            roster: secrets.roster().cloned(),
            admission: secrets.admission().cloned(),
            ..Self::default()
        }
    }

    /// Validates a sponsor's response to a join of the roster `id`, and returns the files that
    /// replace these. `now` is the Unix time in seconds.
    pub fn after_joining(
        self,
        me: PublicKey,
        id: RosterId,
        mut response: SyncResponse,
        now: u64,
    ) -> Option<Self> {
        (response.summary.roster == Some(id)).then_some(())?;
        let roster = Roster::new(id, std::mem::take(&mut response.records), now)?;
        roster.member(&me, now)?;
        let network = Network::of_keyring(response.keyrings.first()?).ok()?;
        // Keep the history of this network's secrets, so that settings that name an earlier secret
        // stay valid.
        let history = self.used.filter(|it| it.topic() == network.topic());
        let history = history.map(|_| self.kept.history).unwrap_or_default();
        let kept = KeptKeyring { history, ..KeptKeyring::default() };
        let files = Self { kept, roster: Some(roster), ..Self::default() };
        let mut secrets = files.resume(me, &SecretSettings::of(network));
        secrets.merge_keyrings(response.keyrings);
        (secrets.roster().is_some() && secrets.keyring().is_some()).then(|| Self::of(&secrets))
    }

    /// Returns the secrets of a node that starts with these files. They trust no operator yet. The
    /// keyring's signer was validated when the keyring was adopted.
    pub fn resume(self, me: PublicKey, settings: &SecretSettings) -> Secrets {
        let Self { kept: KeptKeyring { keyring, history, .. }, used, roster, admission, .. } = self;
        // Without its keyring, the node falls back to `used`, which a revoked machine may know.
        let is_behind = self.is_behind || self.is_stale && keyring.is_none() && roster.is_some();
        let persisted = PersistedSecrets { keyring, history, used, roster, admission, is_behind };
        Secrets::new(me, settings.wanted(), BTreeSet::new(), persisted)
    }

    /// Returns the save that puts these files into a directory, whatever it holds. It sets no mark,
    /// because after a failure that would apply to the directory's previous network.
    pub fn into_save(self) -> Save {
        Save { behind: None, ..Written { is_stale: true, ..Written::default() }.save_of(self) }
    }
}

/// An atomic change of one file.
#[derive(Debug, Clone)]
pub enum Write {
    /// Save the roster.
    Roster(Roster),
    /// Save the keyring.
    Keyring(KeptKeyring),
    /// Save the network that is in use.
    Network(Box<Network>),
    /// Save the invitation by which the node joins or returns.
    Admission(Admission),
    /// Save the plan to replace the secret.
    Rekey(RekeyPlan),
    /// Records that the saved keyring, which has this version, lacks a revocation. Never fails.
    MarkBehind(u64),
    /// Removes that mark. Never fails.
    UnmarkBehind(u64),
    /// Records whether the saved network may be older than a saved revocation. Never fails.
    Stale(bool),
}

/// The writes that bring the files up to date.
#[derive(Debug, Clone)]
pub struct Save {
    writes: Vec<Write>,
    /// The version of the saved keyring, if it lacks a revocation that the new one has.
    behind: Option<u64>,
}

/// The end of a [`Save`].
#[derive(Debug)]
pub struct Saved {
    /// The writes that have succeeded.
    done: Vec<Write>,
    /// Why the next write has failed.
    pub(crate) error: Option<String>,
}

impl Save {
    /// Passes the writes to `write` in their order, and stops at the first failure.
    ///
    /// # Errors
    ///
    /// Returns that failure, and the writes before it.
    pub fn try_perform<E>(
        self,
        mut write: impl FnMut(&Write) -> Result<(), E>,
    ) -> (Vec<Write>, Result<(), E>) {
        let mut done = Vec::new();
        let result = self.writes.into_iter().try_for_each(|it| write(&it).map(|()| done.push(it)));
        if let Some(version) = self.behind
            && !done.iter().any(|it| matches!(it, Write::Keyring(_)))
        {
            let _ = write(&Write::MarkBehind(version));
        }
        (done, result)
    }

    /// Like [`Self::try_perform`], but returns the input for the machine.
    pub fn perform<E: ToString>(self, write: impl FnMut(&Write) -> Result<(), E>) -> Saved {
        let (done, result) = self.try_perform(write);
        Saved { done, error: result.err().map(|it| it.to_string()) }
    }
}

/// What the files hold, so that only changed files are written.
#[derive(Debug, Default)]
pub(super) struct Written {
    roster: Option<Digest>,
    /// The exclusions of that roster.
    exclusions: BTreeSet<PublicKey>,
    is_stale: bool,
    /// `None` until this run has saved it.
    admission: Option<Admission>,
    pub(super) kept: KeptKeyring,
    rekey: RekeyPlan,
}

impl Written {
    /// `roster` is the saved roster, unless the node has discarded it.
    pub(super) fn new(
        roster: Option<&Roster>,
        kept: KeptKeyring,
        is_stale: bool,
        rekey: RekeyPlan,
    ) -> Self {
        let exclusions = roster.map(|it| it.exclusions().clone()).unwrap_or_default();
        let roster = roster.map(Roster::digest);
        Self { roster, exclusions, is_stale, admission: None, kept, rekey }
    }

    /// Returns the save of `secrets`. `trusted` are the operators that inviters have named.
    pub(super) fn save(
        &self,
        secrets: &Secrets,
        trusted: &BTreeSet<PublicKey>,
        rekey: &RekeyPlan,
    ) -> Save {
        self.save_of(Files { rekey: rekey.clone(), ..Files::with_trusted(secrets, trusted) })
    }

    /// The roster comes first, because a node must never have saved a secret without the
    /// revocations that preceded it. The network is marked as stale until it has caught up with them.
    fn save_of(&self, Files { kept, used, roster, admission, rekey, .. }: Files) -> Save {
        let version = self.kept.version();
        let behind = (!kept.excluded().is_subset(&self.kept.excluded())).then_some(version);
        let unmark = (kept.keyring != self.kept.keyring).then_some(Write::UnmarkBehind(version));
        let exceeds = |known| roster.as_ref().is_some_and(|it| !it.exclusions().is_subset(known));
        let (is_stale, stays_stale) = match &kept.keyring {
            Some(keyring) if exceeds(&keyring.excluded) => (true, true),
            Some(_) => (self.is_stale || exceeds(&self.exclusions), false),
            None => (self.is_stale, self.is_stale && roster.is_some()),
        };
        let writes = [
            (is_stale != self.is_stale).then_some(Write::Stale(is_stale)),
            roster.filter(|it| Some(it.digest()) != self.roster).map(Write::Roster),
            Some(kept).filter(|it| *it != self.kept).map(Write::Keyring),
            unmark,
            used.map(|it| Write::Network(it.into())),
            (stays_stale != is_stale).then_some(Write::Stale(stays_stale)),
            admission.filter(|it| Some(it) != self.admission.as_ref()).map(Write::Admission),
            (rekey != self.rekey).then_some(Write::Rekey(rekey)),
        ];
        Save { writes: writes.into_iter().flatten().collect(), behind }
    }

    pub(super) fn record(&mut self, saved: &Saved) {
        for write in &saved.done {
            match write {
                Write::Roster(roster) => {
                    self.roster = Some(roster.digest());
                    self.exclusions.clone_from(roster.exclusions());
                }
                Write::Stale(is_stale) => self.is_stale = *is_stale,
                Write::Keyring(kept) => self.kept = kept.clone(),
                Write::Admission(admission) => self.admission = Some(admission.clone()),
                Write::Rekey(plan) => self.rekey = plan.clone(),
                Write::Network(_) | Write::MarkBehind(_) | Write::UnmarkBehind(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use id_proto::{iroh_base::SecretKey, roster::RosterChange};

    use super::*;
    use crate::{AccessList, keyring::SigningKeys, testing::id};

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    /// Returns a founder's secrets before and after a revocation.
    fn revocation() -> [Secrets; 2] {
        let [identity, operator] = [1, 2].map(|it| SecretKey::from_bytes(&[it; 32]));
        let keys = SigningKeys { identity, operator: Some(operator) };
        let network = Network::derive("office", "old").unwrap();
        let before = Secrets::found(network, &keys, None, NOW).unwrap();
        let revoke = RosterChange::Revoke { keys: vec![id(9)], with_members: false };
        let mut after = before.clone();
        after.change_roster(&revoke, &keys, "new".to_owned(), NOW).unwrap();
        [before, after]
    }

    #[test]
    fn damaged_keyring_locks_members_out_only_if_the_save_of_a_revocation_was_cut_short() {
        let [before, after] = revocation();
        let mut files = Files::of(&before);
        let written =
            Written::new(before.roster(), files.kept.clone(), false, RekeyPlan::default());
        let mut served = Vec::new();
        for write in written.save(&after, &BTreeSet::new(), &RekeyPlan::default()).writes {
            match write {
                Write::Roster(roster) => files.roster = Some(roster),
                Write::Network(network) => files.used = Some(*network),
                Write::Stale(is_stale) => files.is_stale = is_stale,
                _ => {}
            }
            let settings = SecretSettings::of(files.used.clone().unwrap());
            let damaged = Files { kept: KeptKeyring::default(), ..files.clone() };
            let restrictions =
                damaged.resume(before.me(), &settings).restrictions(&[], NOW.as_secs());
            let list = restrictions.narrow(&AccessList::default(), settings.network.tag());
            assert!(!list.admits(&id(8)), "strangers wait for a keyring");
            served.extend(list.admits(&before.me()).then(|| settings.network.invitation().secret));
        }
        served.dedup();
        assert_eq!(served, ["new"]);
    }

    #[test]
    fn failed_join_leaves_no_mark() {
        let (mut tried, [_, after]) = (Vec::new(), revocation());
        Files::of(&after).into_save().perform(|it| {
            tried.push(it.clone());
            Err("no space left")
        });
        assert!(matches!(tried[..], [Write::Roster(_)]), "{tried:?}");
    }
}
