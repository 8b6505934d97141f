//! Loads and saves a node's secrets and roster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{Network, iroh_base::PublicKey, roster::Digest};

use crate::{
    core::{
        keyring::{Admission, PersistedSecrets, Secrets},
        roster::Roster,
    },
    store::data_dir::{DataDir, DataDirError, KeptKeyring, admission},
};

/// Returns the state of the previous run, and its `keyring` file. `now` is the Unix time.
pub(super) fn load(dir: &DataDir, now: Duration) -> (PersistedSecrets, KeptKeyring) {
    let kept = dir.load_keyring();
    let persisted = PersistedSecrets {
        keyring: kept.keyring.clone(),
        history: kept.history.clone(),
        used: dir.network().ok().flatten(),
        roster: dir.load_roster(now.as_secs()),
        admission: admission::read(dir.path()),
        is_behind: dir.is_marked_behind(&kept),
    };
    (persisted, kept)
}

/// A copy of the state to save, so that no lock is held while writing.
#[derive(Debug)]
pub(super) struct Snapshot {
    roster: Option<Roster>,
    admission: Option<Admission>,
    pub(super) kept: KeptKeyring,
    used: Network,
}

impl Snapshot {
    /// Copies the state of `secrets`. `trusted` are the operators that inviters have named.
    pub(super) fn of(secrets: &Secrets, trusted: &BTreeSet<PublicKey>) -> Self {
        let used = secrets.wanted().used;
        let kept = KeptKeyring {
            keyring: secrets.keyring().cloned(),
            trusted: trusted.clone(),
            network: Some(used.tag()),
            history: secrets.history().clone(),
        };
        let (roster, admission) = (secrets.roster().cloned(), secrets.admission().cloned());
        Self { roster, admission, kept, used }
    }

    pub(super) fn network(&self) -> &Network {
        &self.used
    }

    /// Returns the state that [`load`] would return if this snapshot had been saved.
    pub(super) fn into_loaded(self) -> (PersistedSecrets, KeptKeyring) {
        let persisted = PersistedSecrets {
            keyring: self.kept.keyring.clone(),
            history: self.kept.history.clone(),
            used: Some(self.used),
            roster: self.roster,
            admission: self.admission,
            is_behind: false,
        };
        (persisted, self.kept)
    }
}

/// The writer of the roster, keyring and admission files. It remembers their contents, so that it
/// writes only changed files.
#[derive(Debug)]
pub(super) struct Storage {
    dir: Option<Arc<DataDir>>,
    roster: Option<Digest>,
    /// `None` until this run has saved it.
    admission: Option<Admission>,
    kept: KeptKeyring,
}

impl Storage {
    pub(super) fn new(
        dir: Option<Arc<DataDir>>,
        roster: Option<&Roster>,
        kept: KeptKeyring,
    ) -> Self {
        Self { dir, roster: roster.map(Roster::digest), admission: None, kept }
    }

    /// Writes the state. If the saved keyring still lacks a revocation afterwards, leaves a marker
    /// file in the directory.
    pub(super) fn save(&mut self, snapshot: &Snapshot) -> Result<(), DataDirError> {
        let result = self.write(snapshot);
        let excluded = |kept: &KeptKeyring| kept.keyring.as_ref().map(|it| it.excluded.clone());
        let [saved, known] =
            [&self.kept, &snapshot.kept].map(|it| excluded(it).unwrap_or_default());
        if let Some(dir) = self.dir.as_ref().filter(|_| !known.is_subset(&saved)) {
            dir.mark_behind(&self.kept);
        }
        result
    }

    /// Writes the changed files. The roster comes first, because a node must never have saved a
    /// secret without the revocations that preceded it.
    pub(super) fn write(&mut self, snapshot: &Snapshot) -> Result<(), DataDirError> {
        let Some(dir) = &self.dir else { return Ok(()) };
        if let Some(roster) = snapshot.roster.as_ref().filter(|it| Some(it.digest()) != self.roster)
        {
            dir.save_roster(roster)?;
            self.roster = Some(roster.digest());
        }
        if snapshot.kept != self.kept {
            dir.save_keyring(&snapshot.kept)?;
            let before = std::mem::replace(&mut self.kept, snapshot.kept.clone());
            if before.keyring != self.kept.keyring {
                dir.unmark_behind(&before);
            }
        }
        dir.save_network(&snapshot.used)?;
        if snapshot.admission != self.admission {
            snapshot.admission.iter().try_for_each(|it| dir.save_admission(it))?;
            self.admission.clone_from(&snapshot.admission);
        }
        Ok(())
    }
}
