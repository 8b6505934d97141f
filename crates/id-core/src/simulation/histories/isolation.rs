//! Checks the lists that a node reports while it recovers from being isolated.
//!
//! The general checker accepts incomplete lists in this case, because no peer has stayed reachable.
//! Here all peers stay up, so a list that is reported as complete must contain all of them.

use std::{ops::Range, time::Duration};

use id_harness::known_faults::KnownFaults;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    cluster::Cluster,
    history::{Fault, History, Layout, Rules, Step},
    seeds_by_hand,
};

const ISOLATED_HOST: usize = 1;

/// Returns a history in which one host is cut off, and may restart meanwhile. If the cut comes
/// early, the host's neighbours have started so recently that their tables are not accepted as
/// evidence that a peer is alive.
fn generate(seed: u64) -> History {
    let rng = &mut StdRng::seed_from_u64(seed);
    let n = if seed % 8 == 7 { rng.random_range(18..=60) } else { rng.random_range(3..=12) };
    let at = if rng.random_ratio(2, 3) { 10.0 } else { 60.0 };
    let length = rng.random_range(20.0..35.0);
    let mut steps = vec![Step::new(at, Fault::Cut, [ISOLATED_HOST], length)];
    if rng.random_ratio(1, 3) {
        steps.push(Step::new(
            at + rng.random_range(0.0..length),
            Fault::Crash,
            [ISOLATED_HOST],
            0.5,
        ));
    }
    let rules = if rng.random() { Rules::Roster } else { Rules::Secret };
    History { seed, rules, layout: Layout::open(n), steps }
}

/// Describes the first incomplete list that was reported as complete, or else the node's standing
/// if its list is still not complete at the end.
fn find_wrong_answer(history: &History) -> Option<String> {
    let (mut cluster, mut doubt) = (Cluster::new(history), None);
    while cluster.network.now < history.end() + Duration::from_secs(45) {
        cluster.tick();
        let (host, now) = (&cluster.hosts[ISOLATED_HOST], cluster.network.now);
        let Some(view) = host.view().filter(|_| now >= history.steps[0].at) else { continue };
        doubt = host.listing(now).doubt();
        if doubt.is_none() && view.entries.len() < history.layout.len() - 1 {
            return Some(format!("a complete list has {} peers, at {now:?}", view.entries.len()));
        }
    }
    doubt.map(|it| format!("in the end, the node is {it}"))
}

fn check_isolations(seeds: Range<u64>) {
    let known = KnownFaults::of("isolations");
    let failure = |it: History| {
        let what = known.judge(it.seed, find_wrong_answer(&it).map_or(Ok(()), Err)).err()?;
        Some(format!("SEED={} {what}\n{it}", it.seed))
    };
    let failures: Vec<_> = seeds.map(generate).filter_map(failure).collect();
    assert!(failures.is_empty(), "{} histories fail: {failures:#?}", failures.len());
}

#[test]
fn list_is_incomplete_until_the_peers_are_back() {
    check_isolations(0..23);
}

#[test]
#[ignore = "takes minutes; N is the number of histories, SEED the first seed"]
fn isolations_by_hand() {
    check_isolations(seeds_by_hand(500));
}
