//! Partition healing: two groups of nodes, each with neighbours of its own, must merge.
//!
//! A [`Cause`] separates the groups; then it goes away. One node of the first group has a [`Source`] of addresses of the
//! second. Each group has a newcomer that started during the partition:
//! a table may still hold peers from before, so only a newcomer's id proves that the groups have merged.

mod cause;
mod source;

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use id_harness::poll;

use self::{
    cause::Cause,
    source::{Hint, Source},
};
use super::{
    Scenario,
    Tier::{self, Ci, Release},
    leak, within,
};
use crate::{report::Finding, world::World};

/// The node that has a source. The first newcomer joins through it.
const SEEKER: usize = 1;
/// The node that the source names. The second newcomer joins through it.
const TARGET: usize = 3;
const NEWCOMERS: [usize; 2] = [2, 4];

const HERE: [usize; 2] = [SEEKER, NEWCOMERS[0]];
const THERE: [usize; 2] = [TARGET, NEWCOMERS[1]];
const ALL: [usize; 4] = [1, 2, 3, 4];

/// How long to wait for the merge. Origin: 1.5 times the bound, because a late merge is worth a figure.
const MERGE_LIMIT: Duration = Duration::from_secs(90);

/// How long a group may take to agree before the merge. Origin: four announcement intervals of 30 s and a probe, after which
/// every live peer was heard of again.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(150);
/// Rest between two looks at a group, each of which may query its nodes. Origin: tables.rs.
const QUERY_REST: Duration = Duration::from_millis(250);

/// Each source and each cause occurs at least once.
#[rustfmt::skip]
const PAIRS: [(Tier, &str, Source, Cause, &str); 8] = [
    (Ci,      "heal-sighup-seed",       Source::Reload,     Cause::Seed,       "the seed starts last, and a reload names it"),
    (Release, "heal-flag-line",         Source::Flag,       Cause::Line,       "the line to the --bootstrap peer is down at the start"),
    (Release, "heal-dns-renumbered",    Source::Dns,        Cause::Renumbered, "all get new addresses, and a TXT record follows"),
    (Ci,      "heal-remembered-switch", Source::Remembered, Cause::Switch,     "the switch boots after nodes that remember each other"),
    (Release, "heal-mdns-renumbered",   Source::Mdns,       Cause::Renumbered, "all get new addresses, and have only mDNS"),
    (Release, "heal-dht-line",          Source::Dht,        Cause::Line,       "the line is down at the start, and there is only the DHT"),
    (Release, "heal-mdns-cut",          Source::Mdns,       Cause::Cut,        "a cut lasts until the peers beyond it expire"),
    (Release, "heal-flag-cut-65m",      Source::Flag,       Cause::LongCut,    "a cut lasts 65 minutes"),
];

pub(super) fn scenarios() -> impl Iterator<Item = Scenario> {
    PAIRS.into_iter().map(|(tier, name, source, cause, shows)| Scenario {
        tier,
        name,
        runs_alone: cause == Cause::LongCut,
        shows: format!("{shows}: 2 + 2 agree").leak(),
        bound: within(60),
        n_hosts: ALL.len(),
        run: leak(move |world| play(world, source, cause)),
    })
}

fn play(world: &mut World, source: Source, cause: Cause) -> Result<Finding> {
    if cause == Cause::LongCut {
        world.control_clocks()?;
    }
    let hint = source.prepare(world)?;
    let ended_at = match cause.meets_strangers() {
        true => start_partitioned(world, source, cause, &hint)?,
        false => partition_connected(world, source, cause, &hint)?,
    };
    // A node without neighbours looks for others in any case, which isn't what is shown.
    if cause == Cause::LongCut && ALL.iter().any(|host| world.was_isolated(*host)) {
        bail!("a node lost all its neighbours while the clocks ran fast");
    }
    match world.await_agreement_since(ended_at, &ALL, MERGE_LIMIT)? {
        Ok(agreement) => Ok(Finding::took(agreement.seen_after)),
        Err(gaps) => Ok(Finding::timed_out(format!("after {MERGE_LIMIT:?}, {gaps}"))),
    }
}

/// Starts two groups that don't know each other. Returns when the cause ended.
fn start_partitioned(
    world: &mut World,
    source: Source,
    cause: Cause,
    hint: &Hint,
) -> Result<Instant> {
    cause.begin(world)?;
    if cause != Cause::Seed {
        start_group(world, source, THERE, &[])?;
    }
    start_group(world, source, HERE, &hint.flags)?;
    source.publish_target(world, &hint.target)?;
    std::thread::sleep(cause.outlasts());
    if cause != Cause::Switch {
        agree(world, &HERE)?;
    }
    ensure_partitioned(world)?;
    let ended_at = Instant::now();
    match cause {
        Cause::Seed => start_group(world, source, THERE, &[])?,
        _ => cause.end(world)?,
    }
    Ok(ended_at)
}

/// Starts one network and splits it. Returns when the cause ended.
fn partition_connected(
    world: &mut World,
    source: Source,
    cause: Cause,
    hint: &Hint,
) -> Result<Instant> {
    start_group(world, source, THERE, &[])?;
    start_group(world, source, HERE, &hint.flags)?;
    agree(world, &ALL)?;
    cause.begin(world)?;
    if cause == Cause::Renumbered {
        let target = world.reference(TARGET)?;
        source.publish_target(world, &target)?;
        let ended_at = Instant::now();
        replace_newcomers(world, source)?;
        return Ok(ended_at);
    }
    replace_newcomers(world, source)?;
    agree(world, &HERE)?;
    agree(world, &THERE)?;
    cause.last(world)?;
    agree(world, &HERE)?;
    agree(world, &THERE)?;
    ensure_partitioned(world)?;
    let ended_at = Instant::now();
    cause.end(world)?;
    Ok(ended_at)
}

/// Starts the first of a group with these flags, and the other through it.
fn start_group(
    world: &mut World,
    source: Source,
    [first, second]: [usize; 2],
    flags: &[String],
) -> Result<()> {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    world.start(first, &[source.common_flags(), &flags].concat())?;
    join_through(world, source, second, first)
}

fn replace_newcomers(world: &mut World, source: Source) -> Result<()> {
    for (newcomer, through) in NEWCOMERS.into_iter().zip([SEEKER, TARGET]) {
        world.forget(newcomer)?;
        join_through(world, source, newcomer, through)?;
    }
    Ok(())
}

fn join_through(world: &mut World, source: Source, host: usize, peer: usize) -> Result<()> {
    let peer = world.reference(peer)?;
    world.start(host, &[source.common_flags(), &["--bootstrap", &peer]].concat())
}

/// Checks that the cause separates the groups: no table holds the other group's newcomer.
fn ensure_partitioned(world: &mut World) -> Result<()> {
    world.follow_logs()?;
    let [here, there] = NEWCOMERS;
    let crossed = [(&HERE, there), (&THERE, here)].iter().any(|(group, newcomer)| {
        group.iter().any(|host| !world.held(*host, &[*newcomer]).is_empty())
    });
    ensure!(!crossed, "the groups merged before the cause ended");
    Ok(())
}

/// Waits until a group agrees, by its logs and by what clients are told. After fast clocks, which shorten time-outs to
/// milliseconds, the second can take longer.
fn agree(world: &mut World, hosts: &[usize]) -> Result<()> {
    let agreed = poll(Instant::now() + AGREEMENT_LIMIT, QUERY_REST, || {
        Ok(world.await_agreement(hosts, Duration::ZERO).ok().and_then(Result::ok))
    })?;
    match agreed {
        Some(_) => Ok(()),
        None => bail!("no agreement before the merge: {}", world.who_misses_whom(hosts)),
    }
}
