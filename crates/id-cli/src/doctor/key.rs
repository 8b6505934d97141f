//! Step `key`: whether the identity key is valid, private and unique.

use super::{
    Finding, Step,
    facts::{Facts, Key},
};

const STEP: Step = Step::Key;

pub(super) fn judge(facts: &Facts) -> Finding {
    // The node reports this channel only if another node uses its identity.
    if let Some(other) = facts.own_status().and_then(|status| status.channels.get("identity")) {
        return Finding::fault(
            STEP,
            other.clone(),
            "one of the two data directories is a copy: stop the node that runs on the copy, \
             delete `identity` and `operator-key` there, and restart it to get a new identity",
        );
    }
    match &facts.key {
        Key::Unused => Finding::skipped(STEP, "a new one at each start (--ephemeral)"),
        Key::Missing => Finding::ok(STEP, "will be created at the first start"),
        Key::Good(id) => Finding::ok(STEP, format!("that of node {id}")),
        Key::Loose { path, mode } => Finding::fault(
            STEP,
            format!(
                "{} may be read by others (mode {mode:04o}), so the node doesn't start",
                path.display()
            ),
            format!(
                "run `chmod 600 {}`, and consider the key compromised; on a disk without modes, \
                 such as FAT or a Windows drive in WSL, use a --data-dir on another disk",
                path.display()
            ),
        ),
        Key::Unreadable(path) => Finding::fault(
            STEP,
            format!("this user may not read {}, so the node doesn't start", path.display()),
            "give the file to the data directory's owner with `chown`, and set its mode to 600",
        ),
        Key::Bad(error) => Finding::fault(
            STEP,
            error.clone(),
            "restore it from a backup, or move it away to get a new identity",
        ),
        Key::Foreign => {
            Finding::skipped(STEP, "it belongs to another user: run this as the node's user")
        }
    }
}
