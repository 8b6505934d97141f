//! Networks that are cut in two, and grow together again.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, ensure};
use id_harness::poll;

use super::{PATIENCE, agreed_since, converge, start_through_first};
use crate::{report::Finding, world::World};

/// A way to cut six nodes in two.
struct Cut {
    /// Those on the far side.
    there: &'static [usize],
    /// Who is replaced while the cut lasts, and through whom the newcomer joins.
    newcomers: &'static [(usize, usize)],
}

const THREE_THREE: Cut = Cut { there: &[4, 5, 6], newcomers: &[(3, 1), (6, 4)] };
const ONE_FIVE: Cut = Cut { there: &[6], newcomers: &[(5, 1)] };

pub(super) fn three_three(world: &mut World) -> Result<Finding> {
    world.start_dht()?;
    partition(world, &THREE_THREE, &[])
}

pub(super) fn one_five_no_dht(world: &mut World) -> Result<Finding> {
    partition(world, &ONE_FIVE, &["--no-dht"])
}

pub(super) fn halves(world: &mut World) -> Result<Finding> {
    cut_at_rest(world, &Vec::from_iter((1..=world.n_hosts()).step_by(2)))
}

/// Most of the other nodes keep their neighbours, and so have no reason to announce themselves.
pub(super) fn pair(world: &mut World) -> Result<Finding> {
    cut_at_rest(world, &[world.n_hosts() / 2, world.n_hosts()])
}

/// Cuts a network that is so large that its periodic announcements are minutes apart. Removed
/// peers must return without them.
fn cut_at_rest(world: &mut World, there: &[usize]) -> Result<Finding> {
    /// Origin: the simulation; the comparisons after a join would repair the tables by chance.
    const AT_REST: Duration = Duration::from_secs(200);
    /// Origin: longer than the idle timeout of a link.
    const APART: Duration = Duration::from_secs(20);
    const FLAGS: [&str; 3] = ["--no-dht", "--no-mdns", "--no-relay"];
    world.start(1, &FLAGS)?;
    for host in 2..=world.n_hosts() {
        let peer = world.reference(host / 2)?;
        world.start(host, &[&FLAGS[..], &["--bootstrap", &peer]].concat())?;
    }
    converge(world)?;
    thread::sleep(AT_REST);
    let hosts = world.running();
    world.cut(there)?;
    thread::sleep(APART);
    world.follow_logs()?;
    let removed = hosts.iter().map(|host| hosts.len() - 1 - world.held(*host, &hosts).len());
    let n_removed: usize = removed.sum();
    ensure!(n_removed >= hosts.len(), "the cut removed only {n_removed} table entries");
    world.heal(there)?;
    // A peer that is out of reach is in the table, but unlisted. So the logs may agree before the
    // listings do.
    let (healed_at, mut gaps) = (Instant::now(), String::new());
    let agreed = poll(healed_at + PATIENCE, Duration::from_secs(1), || {
        let agreement = world.await_agreement_since(healed_at, &hosts, PATIENCE);
        let agreement = agreement.unwrap_or_else(|error| Err(format!("{error:#}")));
        Ok(agreement.map_err(|error| gaps = error).ok())
    })?;
    let finding = agreed.map_or(Finding::timed_out(gaps), |it| Finding::took(it.seen_after));
    Ok(finding.noting(format!("the cut removed {n_removed} table entries")))
}

/// Cuts the network, and replaces in each half one node by a newcomer that joins through another:
/// tables that still hold everyone from before the cut prove nothing, a newcomer's id does.
fn partition(world: &mut World, cut: &Cut, flags: &[&str]) -> Result<Finding> {
    const APART: Duration = Duration::from_secs(60);
    world.mute_mdns()?;
    let hosts = start_through_first(world, flags)?;
    world.cut(cut.there)?;
    let cut_at = Instant::now();
    for (newcomer, through) in cut.newcomers {
        world.forget(*newcomer)?;
        let peer = world.reference(*through)?;
        world.start(*newcomer, &[flags, &["--bootstrap", &peer]].concat())?;
    }
    thread::sleep(APART.saturating_sub(cut_at.elapsed()));
    let lost = who_lost_whom(world, &hosts, cut.there)?;
    world.heal(cut.there)?;
    let finding = agreed_since(world, &hosts, SystemTime::now())?;
    match lost.is_empty() {
        true => Ok(finding),
        false => Ok(Finding::failed(format!("in its own half, {lost}; {}", finding.note))),
    }
}

/// Whom tables lack of their own half.
fn who_lost_whom(world: &mut World, hosts: &[usize], there: &[usize]) -> Result<String> {
    world.follow_logs()?;
    let (far, near): (Vec<usize>, Vec<usize>) = hosts.iter().partition(|h| there.contains(h));
    let gaps = [world.who_misses_whom(&near), world.who_misses_whom(&far)];
    Ok(gaps.into_iter().filter(|gap| !gap.is_empty()).collect::<Vec<_>>().join("; "))
}
