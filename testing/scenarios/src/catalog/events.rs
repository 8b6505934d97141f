//! A node's events in a real browser, behind a real proxy.

use anyhow::Result;
use id_harness::project::nginx;

use crate::{report::Finding, world::World};

/// Three times nginx's read timeout.
const QUIET_SECS: &str = "180";

/// Runs the browser story `events` with a quiet period of three minutes.
pub(super) fn behind_nginx(world: &mut World) -> Result<Finding> {
    let args = ["--only", "events", "--nginx", nginx()?, "--quiet-secs", QUIET_SECS];
    Ok(Finding::count(0).noting(world.run_browser(1, &args)?))
}
