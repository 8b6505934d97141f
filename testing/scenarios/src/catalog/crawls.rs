//! Crawls over long wires, where a crawl is as fast as it asks many at a time.

use std::time::Duration;

use anyhow::Result;
use id_harness::figures::judged;

use crate::{report::Finding, world::World};

const N_PEERS: usize = 2000;
/// Peers that are asked one at a time, each with an endpoint of its own or not: each takes a fifth of a second.
const N_ONE_BY_ONE: usize = 40;
/// How late each host's packets come.
const DELAY: Duration = Duration::from_millis(25);
/// At which the crawl is measured. What is asked of it is asked of the first: the others, at two cores, are at the limit of
/// the handshakes.
const CONCURRENCIES: [u16; 5] = [16, 32, 64, 128, 256];
/// With how many at a time such a crawl begins.
const FIRST: u16 = 64;
/// What part of its concurrency by the time of one query a crawl reaches.
const LEAST_SHARE: f64 = 0.9;
/// What part of the speed at [`FIRST`] a crawl reaches that finds by itself how many to ask. More would hardly be faster here.
const LEAST_FOUND: f64 = 0.9;
/// How many times faster than 64 at a time it is where answers take four times as long.
const LEAST_FOUND_GAIN: f64 = 1.5;
/// How many times faster the second crawl of the same peers is.
const LEAST_AGAIN: f64 = 1.5;
/// How many times faster it is than one that binds an endpoint for each query.
const LEAST_GAIN: f64 = 50.0;

/// The peers live on one host, and whoever crawls on another.
pub(super) fn crawl(world: &mut World) -> Result<Finding> {
    let impairment = world.impair(0, DELAY)?;
    let peers = world.start_farm(1, N_PEERS)?;
    let one_by_one = &peers[..N_ONE_BY_ONE];
    let per_query = world.ask_farm(2, &["per-query", "1", "0"], one_by_one)?.rate();
    let one = world.ask_farm(2, &["crawl", "1", "0"], one_by_one)?.rate();
    if one > 1.0 / (2 * DELAY).as_secs_f64() {
        return Ok(Finding::failed("packets are not delayed").noting(impairment));
    }
    let mut lines = vec![
        impairment,
        format!("one at a time, an endpoint for each query: {per_query:.1} a second"),
        format!("one at a time: {one:.1} a second"),
    ];
    let (mut n_missed, mut fastest, mut first) = (0, 0.0_f64, 0.0);
    for concurrency in CONCURRENCIES {
        let rate = world.ask_farm(2, &["crawl", &concurrency.to_string()], &peers[..1])?.rate();
        let share = rate / (f64::from(concurrency) * one);
        let asked = concurrency == CONCURRENCIES[0];
        let holds = !asked || share >= LEAST_SHARE;
        let bound = if asked { format!(">= {LEAST_SHARE}") } else { String::new() };
        let what =
            format!("{concurrency} at a time, {rate:.0} a second / {concurrency} x one at a time");
        lines.push(judged(&what, share, &bound, holds));
        n_missed += usize::from(!holds);
        fastest = fastest.max(rate);
        if concurrency == FIRST {
            first = rate;
        }
    }
    let found = world.ask_farm(2, &["crawl", "auto"], &peers[..1])?.rate() / first;
    let (what, bound) = ("as many at a time as it finds / 64", format!(">= {LEAST_FOUND}"));
    lines.push(judged(what, found, &bound, found >= LEAST_FOUND));
    n_missed += usize::from(found < LEAST_FOUND);
    let gain = fastest / per_query;
    let holds = gain >= LEAST_GAIN;
    n_missed += usize::from(!holds);
    let bound = format!(">= {LEAST_GAIN}");
    lines.push(judged("the fastest / an endpoint for each query", gain, &bound, holds));
    Ok(Finding::count(n_missed).noting(lines.join("\n")))
}

/// Answers take so long that the cores would be idle with as many at a time as at first.
pub(super) fn crawl_farther(world: &mut World) -> Result<Finding> {
    let delay = 4 * DELAY;
    let impairment = world.impair(0, delay)?;
    let peers = world.start_farm(1, N_PEERS)?;
    let rate =
        |concurrency| world.ask_farm(2, &["crawl", concurrency], &peers[..1]).map(|run| run.rate());
    let (fixed, found) = (rate("64")?, rate("auto")?);
    let again = world.ask_farm(2, &["again", "64"], &peers[..1])?.rate() / fixed;
    if fixed > 64.0 / (2 * delay).as_secs_f64() {
        return Ok(Finding::failed("packets are not delayed").noting(impairment));
    }
    let (gain, bound) = (found / fixed, format!(">= {LEAST_FOUND_GAIN}"));
    let holds = gain >= LEAST_FOUND_GAIN;
    let again_bound = format!(">= {LEAST_AGAIN}");
    let is_faster = again >= LEAST_AGAIN;
    let lines = [
        impairment,
        format!("64 at a time: {fixed:.0} a second"),
        judged("as many at a time as it finds / 64", gain, &bound, holds),
        judged("the second crawl of the same peers / the first", again, &again_bound, is_faster),
    ];
    let n_missed = usize::from(!holds) + usize::from(!is_faster);
    Ok(Finding::count(n_missed).noting(lines.join("\n")))
}
