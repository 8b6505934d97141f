//! Checks that a successful query has the states of all peers, on a lossy line and under a burst.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    OPERATOR,
    absences::{await_lost, start_office},
};
use crate::{report::Finding, world::World};

const READER: usize = 2;
const VICTIM: usize = 4;

/// Runs `$N` queries of the operator, `$AT_ONCE` at a time, and prints a line for each.
const QUERIES: &str = r#"seq "$N" | xargs -P "$AT_ONCE" -I{} sh -c '
    out=$(id-cli peers n01 --depth 0 --json) || { echo failed; exit 0; }
    echo "$out" | jq -c "[.crawl.complete, [.peers[].state], [.gone[]?.state]]"'"#;
const WHOLE: &str = r#"[true,["here","here","here"],["lost"]]"#;

/// Counts the queries that succeed without all states. Fails if more than one in twenty fail.
pub(crate) fn whole_answers(
    world: &mut World,
    n_queries: usize,
    n_at_once: usize,
    loss_percent: u8,
) -> Result<Finding> {
    start_office(world, VICTIM, &[])?;
    let id = world.id(VICTIM)?;
    world.kill(&[VICTIM]);
    await_lost(world, &id)?;
    world.impair(loss_percent, Duration::ZERO)?;
    let script = QUERIES.replace("n01", &world.id(OPERATOR)?);
    let mut shell = world.shell(READER, &script);
    let output =
        shell.env("N", n_queries.to_string()).env("AT_ONCE", n_at_once.to_string()).output()?;
    let (lines, messages) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    // A peer may be suspected for a moment.
    let n_whole = lines.lines().filter(|it| it.replace("suspected", "here") == WHOLE).count();
    let n_failed = lines.lines().filter(|it| *it == "failed").count();
    ensure!(n_failed * 20 <= n_queries, "{n_failed} queries have failed: {messages}");
    let note = format!("{n_whole} of {n_queries} are whole, {n_failed} have failed\n{messages}");
    Ok(Finding::count(n_queries - n_whole - n_failed).noting(note))
}
