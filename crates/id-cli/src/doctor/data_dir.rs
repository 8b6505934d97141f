//! Step `data_dir`: whether the data directory is writable.

use super::{
    Finding, Step,
    facts::{DataDir, Facts},
};

const STEP: Step = Step::DataDir;

pub(super) fn judge(facts: &Facts) -> Finding {
    match &facts.data_dir {
        DataDir::Unused => Finding::skipped(STEP, "nothing is kept on disk (--ephemeral)"),
        DataDir::Missing(path) => {
            Finding::ok(STEP, format!("{} will be created at the first start", path.display()))
        }
        DataDir::Usable(path) => Finding::ok(STEP, format!("{} is writable", path.display())),
        DataDir::Full(path, error) => Finding::fault(
            STEP,
            format!("no space left in {}: {error}", path.display()),
            "free space on that file system, or give another --data-dir",
        ),
        DataDir::Unusable(path, error) => Finding::fault(
            STEP,
            format!("{} is not writable: {error}", path.display()),
            "make the node's user the directory's owner with `chown -R`, or give another --data-dir",
        ),
        DataDir::Foreign(path) => Finding::skipped(
            STEP,
            format!(
                "{} belongs to another user: run this as the node's user, or give it to that user \
                 with `chown -R`",
                path.display()
            ),
        ),
    }
}
