//! The data directory and the request handlers of a simulated node's [`Trust`](crate::trust).

use std::collections::BTreeSet;

use id_proto::{
    AskError, ErrorCode, FailKind, Network, SyncRequest, iroh_base::PublicKey, roster::SyncResponse,
};

use crate::{
    keyring::{Admission, Caller, Refusal, Secrets},
    roster::Roster,
    trust::{Files, KeptKeyring, RekeyPlan, Save, Saved, Write},
};

/// A data directory.
#[derive(Debug, Clone, Default)]
pub(super) struct Disk {
    /// `None` if the file is missing or damaged, as is the admission.
    pub(super) roster: Option<Roster>,
    pub(super) kept: KeptKeyring,
    pub(super) is_keyring_damaged: bool,
    pub(super) network: Option<Network>,
    pub(super) admission: Option<Admission>,
    pub(super) rekey: RekeyPlan,
    behind: BTreeSet<u64>,
    is_stale: bool,
}

impl Disk {
    pub(super) fn write(&mut self, write: &Write) {
        match write.clone() {
            Write::Roster(roster) => self.roster = Some(roster),
            Write::Keyring(kept) => self.kept = kept,
            Write::Network(network) => self.network = Some(*network),
            Write::Admission(admission) => self.admission = Some(admission),
            Write::Rekey(plan) => self.rekey = plan,
            Write::MarkBehind(version) => _ = self.behind.insert(version),
            Write::UnmarkBehind(version) => _ = self.behind.remove(&version),
            Write::Stale(is_stale) => self.is_stale = is_stale,
        }
    }

    /// Writes the files of a node that has just founded or joined a roster.
    pub(super) fn install(&mut self, files: Files) {
        self.is_keyring_damaged = false;
        self.save(files.into_save());
    }

    pub(super) fn save(&mut self, save: Save) -> Saved {
        save.perform(|it| {
            self.write(it);
            Ok::<_, String>(())
        })
    }

    pub(super) fn damage_keyring(&mut self) {
        (self.kept, self.is_keyring_damaged) = (KeptKeyring::default(), true);
    }

    /// Reads the files at the Unix time `now`, for a node with this `configured` secret.
    pub(super) fn load(&mut self, configured: &Network, now: u64) -> Files {
        if std::mem::take(&mut self.is_keyring_damaged) {
            let saved = self.network.as_ref();
            let repaired = saved.and_then(|it| KeptKeyring::replacing_damaged(configured, it));
            self.kept = repaired.unwrap_or_default();
        }
        Files {
            kept: self.kept.clone(),
            used: self.network.clone(),
            roster: self.roster.as_ref().and_then(|it| Roster::decode(&it.encode(), now)),
            admission: self.admission.clone(),
            is_behind: self.behind.contains(&self.kept.version()),
            is_stale: self.is_stale,
            rekey: self.rekey.clone(),
        }
    }
}

/// Serves a `Sync` request. A revoked caller gets the notice of its revocation.
pub(super) fn serve(
    server: &Secrets,
    (id, is_known): (&PublicKey, bool),
    request: &SyncRequest,
    now: u64,
) -> Result<SyncResponse, AskError> {
    match server.is_revoked(id) {
        true => server.revocation_notice(id, request.summary).ok_or_else(denied),
        false => server.respond(Caller::Peer { id, is_known }, request, now).map_err(error_of),
    }
}

/// Returns the error of a caller whose connection is closed at once.
pub(super) fn denied() -> AskError {
    AskError::new(FailKind::Refused, "denied")
}

pub(super) fn timed_out() -> AskError {
    AskError::new(FailKind::Timeout, "no response")
}

pub(super) fn error_of(refusal: Refusal) -> AskError {
    let kind = match refusal.code() {
        ErrorCode::NotMember => FailKind::NotMember,
        ErrorCode::NotFound => FailKind::NotFound,
        _ => FailKind::Internal,
    };
    AskError::new(kind, refusal.to_string())
}
