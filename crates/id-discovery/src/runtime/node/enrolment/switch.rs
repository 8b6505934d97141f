//! Performs a [`EnrolAction`]: sets a network's files aside, and restores them on a return.
//!
//! Blobs and saved settings leave the directory before another network is recorded, and come back
//! only after their own is. Every start repeats that last step, which completes an interrupted
//! switch.

use std::path::{Path, PathBuf};

use id_core::trust::SecretSettings;
use id_proto::Network;
use tracing::{info, warn};

use super::{
    EnrolError,
    action::{EnrolAction, Fingerprint, Request, Stored},
};
use crate::store::data_dir::{DataDir, DataDirError, previous};

/// Prepares `dir` for a start with `secrets`, and records the network. Returns that network, and
/// whether the configured secret was replaced.
///
/// # Errors
///
/// Fails if the data directory cannot be read or written.
pub fn start(dir: &DataDir, secrets: &SecretSettings) -> Result<(Network, bool), EnrolError> {
    let (mut network, mut is_replaced) = dir.network_in_use(secrets);
    let stored = Stored::read(dir.path())?;
    // A roster overrides any secret for its topic, except that of a network which the node has left.
    if network.tag() != secrets.network.tag() && stored.has_left(&secrets.network) {
        (network, is_replaced) = (secrets.network.clone(), false);
    }
    let request = Request::Start(&network, &secrets.accepted);
    let mut has_left = false;
    match stored.action_for(request) {
        EnrolAction::Stay => {}
        EnrolAction::Resume(from) => {
            resume(dir, &stored, &from, request)?;
            (network, is_replaced) = dir.network_in_use(secrets);
        }
        action => {
            let tags = secrets.accepted.iter().chain([&network]).map(Network::tag).collect();
            let next = Fingerprint { roster: None, secrets: tags };
            has_left = vacate(dir, &stored, &action, &next)?;
        }
    }
    dir.save_network(&network)?;
    if has_left {
        dir.end_enrolment()?;
    }
    reclaim(dir, &secrets.accepted)?;
    Ok((network, is_replaced))
}

/// Makes room for the network `next`, which the caller then records. Returns whether the directory
/// has left a network for that.
pub(super) fn vacate(
    dir: &DataDir,
    stored: &Stored,
    action: &EnrolAction,
    next: &Fingerprint,
) -> Result<bool, DataDirError> {
    let must_leave = *action == EnrolAction::Replace || is_in_the_way(dir, stored, next);
    must_leave.then(|| leave(dir, stored)).transpose().map(|kept| kept.is_some())
}

/// Returns whether the belongings of an open network, which otherwise follow the node, would keep
/// those of `next` from returning.
fn is_in_the_way(dir: &DataDir, stored: &Stored, next: &Fingerprint) -> bool {
    !stored.is_private()
        && previous::has_belongings(dir.path())
        && !stored.kept_for(next).is_empty()
}

fn leave(dir: &DataDir, stored: &Stored) -> Result<PathBuf, DataDirError> {
    let kept = dir.leave_network()?;
    warn!(
        event = "network_kept",
        topic = stored.topic(),
        dir = %kept.display(),
        "kept the keys, files and settings of the previous network; a return restores them"
    );
    Ok(kept)
}

/// Returns to the network of `request`, whose files are in `from`.
pub(super) fn resume(
    dir: &DataDir,
    stored: &Stored,
    from: &Path,
    request: Request<'_>,
) -> Result<(), DataDirError> {
    let (source, is_here) = (Stored::read(from)?, from == dir.path());
    let Some(network) = source.resumed_network(request) else { return Ok(()) };
    let is_elsewhere = if is_here { stored.network.is_some() } else { stored.is_private() };
    let must_leave = is_elsewhere || is_in_the_way(dir, stored, &source.fingerprint());
    let kept = must_leave.then(|| leave(dir, stored)).transpose()?;
    dir.restore_network(kept.as_deref().filter(|_| is_here).unwrap_or(from), network)?;
    reclaim(dir, &[])
}

/// Restores the belongings of the recorded network, which also accepts the secrets of `accepted`.
pub(super) fn reclaim(dir: &DataDir, accepted: &[Network]) -> Result<(), DataDirError> {
    if !previous::all(dir.path()).iter().any(|kept| previous::has_belongings(kept)) {
        return Ok(());
    }
    let stored = Stored::read(dir.path())?;
    let mut network = stored.fingerprint();
    network.secrets.extend(accepted.iter().map(Network::tag));
    for kept in stored.kept_for(&network) {
        if dir.reclaim(&kept)? {
            info!(
                event = "network_restored",
                dir = %kept.display(),
                "restored the files and settings of this network"
            );
        } else {
            warn!(
                event = "files_not_restored",
                dir = %kept.display(),
                "earlier files of this network are not served, because the node has stored others \
                 since: stop it, and delete the folder `blobs` that you do not need"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
