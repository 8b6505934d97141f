//! Networks that are cut in two, and grow together again.

use std::{
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, ensure};

use super::{agreed_since, converge, start_through_first};
use crate::lab::{report::Finding, world::World};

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

/// Cuts a network that is so large that its periodic announcements are minutes apart. Removed
/// peers must return without them.
pub(super) fn halves(world: &mut World) -> Result<Finding> {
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
    let there: Vec<usize> = hosts.iter().copied().step_by(2).collect();
    world.cut(&there)?;
    thread::sleep(APART);
    world.follow_logs()?;
    let removed = hosts.iter().map(|host| hosts.len() - 1 - world.held(*host, &hosts).len());
    let n_removed: usize = removed.sum();
    ensure!(n_removed >= hosts.len(), "the cut removed only {n_removed} table entries");
    world.heal(&there)?;
    let finding = agreed_since(world, &hosts, SystemTime::now())?;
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
