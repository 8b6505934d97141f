//! Reads and writes the files of a node's secrets and roster.

use std::time::Duration;

use id_core::trust::{Files, Write};

use crate::store::data_dir::{DataDir, DataDirError, admission, rekey::rekey_plan};

/// Returns the files of the previous run. `now` is the Unix time.
pub(super) fn load(dir: &DataDir, now: Duration) -> Files {
    let kept = dir.load_keyring();
    Files {
        used: dir.network().ok().flatten(),
        roster: dir.load_roster(now.as_secs()),
        admission: admission::read(dir.path()),
        is_behind: dir.is_marked_behind(kept.version()),
        is_stale: dir.is_network_stale(),
        rekey: rekey_plan(dir.path()),
        kept,
    }
}

/// Changes one file. A node without a data directory saves nothing.
pub(super) fn write(dir: Option<&DataDir>, write: &Write) -> Result<(), DataDirError> {
    let Some(dir) = dir else { return Ok(()) };
    match write {
        Write::Roster(roster) => dir.save_roster(roster)?,
        Write::Keyring(kept) => dir.save_keyring(kept)?,
        Write::Network(network) => _ = dir.save_network(network)?,
        Write::Admission(admission) => dir.save_admission(admission)?,
        Write::Rekey(plan) => dir.save_rekey_plan(plan)?,
        Write::MarkBehind(version) => dir.mark_behind(*version),
        Write::UnmarkBehind(version) => dir.unmark_behind(*version),
        Write::Stale(is_stale) => dir.set_network_stale(*is_stale),
    }
    Ok(())
}
