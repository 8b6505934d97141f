//! Networks in which not every node can dial every other.
//!
//! The invariant: if the graph of possible connections is connected, tables converge, neighbours
//! stop changing, and a crash is detected. Addresses and hole punching aren't modelled; the lab
//! covers them.

use std::{ops::RangeInclusive, time::Duration};

use id_harness::topology::{Gateway, Host, Site, Topology};

use super::{Id, Network, tests::report};
use crate::overlay::{Input, Source};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const CRASH_KNOWN: Duration = Duration::from_secs(8);

impl Network {
    /// Starts the hosts in order, `gap` apart. Each learns of a bootstrap peer once that runs.
    fn start_topology(&mut self, topology: &Topology, gap: Duration) {
        let n = topology.hosts.len();
        let pairs = (0..n).flat_map(|from| (0..n).map(move |to| (from, to)));
        self.undialable = pairs.filter(|(from, to)| !topology.can_dial(*from, *to)).collect();
        self.events = Some(Vec::new());
        for new in 0..n {
            self.start(0, &[]);
            for (id, host) in topology.hosts[..=new].iter().enumerate() {
                if id == new || host.bootstrap.contains(&new) {
                    let running = host.bootstrap.iter().filter_map(|seed| self.nodes.get(*seed));
                    let seeds: Vec<_> = running.map(|node| node.key).collect();
                    self.with(id, |node, world| node.set_seeds(&seeds, world));
                }
            }
            self.run_for(gap);
        }
    }

    /// Counts the events of one kind about live nodes.
    fn n_false(&self, kind: &str) -> usize {
        self.events.iter().flatten().filter(|it| it.2 == kind && self.nodes[it.3].is_alive).count()
    }

    /// Checks the invariant. Returns how long convergence and the detection of the crash took.
    fn check_invariant(&mut self, victim: Id, rest: Duration) -> Result<[Duration; 2], String> {
        let converged = self.time_to_converge(MINUTE).ok_or("tables don't converge")?;
        self.run_for(MINUTE);
        let changes = |it: &Self| it.counts.neighbours_up + it.counts.neighbours_down;
        let before = changes(self);
        self.run_for(rest);
        let at_rest = (changes(self) - before, self.n_false("suspect"));
        if at_rest != (0, 0) {
            return Err(format!("neighbour changes at rest, false suspicions: {at_rest:?}"));
        }
        let n_lost_before = self.n_false("lost");
        self.kill(victim);
        let detected = self.time_to_converge(MINUTE).ok_or("the crash isn't detected")?;
        self.run_for(3 * MINUTE);
        match (n_lost_before, self.n_false("lost"), self.n_wrong()) {
            (0, 0, 0) => Ok([converged, detected]),
            wrong => {
                Err(format!("false losses before and after the crash, wrong entries: {wrong:?}"))
            }
        }
    }
}

fn check_generated(seeds: RangeInclusive<u64>) {
    check_all(
        seeds.map(|seed| (seed, [0, 50, 2000][seed as usize % 3], Topology::generate(seed, 24))),
    );
}

/// Checks each topology with its seed, and with the milliseconds between the starts of its hosts.
fn check_all(cases: impl Iterator<Item = (u64, u64, Topology)>) {
    let (mut times, mut failures) = (Vec::<[Duration; 2]>::new(), Vec::new());
    for (seed, gap, topology) in cases {
        let mut network = Network::new(seed);
        network.start_topology(&topology, Duration::from_millis(gap));
        // Long enough for a shuffle and an anti-entropy round.
        match network.check_invariant(topology.victim, 6 * MINUTE) {
            Ok(took) => times.push(took),
            Err(error) => failures.push(format!("seed {seed}, {topology}: {error}")),
        }
    }
    for (index, kind) in ["converged", "crash known"].into_iter().enumerate() {
        times.sort_by_key(|took| took[index]);
        let at = |percent: usize| {
            times.get(times.len().saturating_sub(1) * percent / 100).map(|it| it[index])
        };
        let [median, most, worst] = [50, 95, 100].map(|percent| at(percent).unwrap_or_default());
        report(&format!(
            "{} topologies, {kind}: median {median:?}, 95 % {most:?}, worst {worst:?}",
            times.len()
        ));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long"]
fn generated_topologies_hold_the_invariant() {
    check_generated(1..=6);
}

/// Returns a topology from its sites, each with the bootstrap peers of each of its hosts.
fn written(is_chain: bool, victim: Id, sites: &[(Gateway, &[&[Id]])]) -> Topology {
    let hosts = sites.iter().enumerate().flat_map(|(site, (_, hosts))| {
        hosts.iter().map(move |it| Host { site, bootstrap: it.to_vec() })
    });
    let hosts = hosts.collect();
    let sites = sites.iter().map(|it| Site { gateway: it.0, range: 0 }).collect();
    Topology { sites, hosts, is_chain, has_relay: false, victim }
}

/// In these, a node's table is read before its own first sync has ended.
#[test]
fn first_table_reaches_neighbours_that_synced_earlier() {
    use Gateway::{ConeNat, Firewall, ForwardedPort, Open, SymmetricNat};
    #[rustfmt::skip]
    let cases = [
        (241, 50, written(true, 20, &[
            (ForwardedPort, &[&[1]]), (Open, &[&[2]]), (ForwardedPort, &[&[3]]),
            (ForwardedPort, &[&[], &[2]]), (Open, &[&[3]]), (Firewall, &[&[5, 7]]),
            (Open, &[&[], &[7]]), (Firewall, &[&[8, 12], &[7, 11]]), (Open, &[&[], &[]]),
            (ConeNat, &[&[11, 14]]), (Open, &[&[15]]), (ForwardedPort, &[&[], &[15]]),
            (Firewall, &[&[15], &[15, 19]]), (Open, &[&[20]]), (Open, &[&[]]),
        ])),
        (340, 50, written(false, 12, &[
            (Open, &[&[1], &[], &[0]]), (Firewall, &[&[5], &[], &[], &[8, 7], &[4], &[0, 5]]),
            (ConeNat, &[&[0, 10], &[], &[9]]), (SymmetricNat, &[&[2]]), (Firewall, &[&[0], &[1]]),
            (SymmetricNat, &[&[19], &[1, 19, 17], &[18], &[], &[]]), (SymmetricNat, &[&[2]]),
        ])),
        (497, 2000, written(false, 16, &[
            (ForwardedPort, &[&[13], &[12], &[1]]), (ConeNat, &[&[13, 4], &[]]),
            (Firewall, &[&[13], &[13]]), (Firewall, &[&[14], &[14]]),
            (SymmetricNat, &[&[14], &[11], &[0]]), (Open, &[&[], &[], &[0], &[13]]),
            (ConeNat, &[&[14]]), (SymmetricNat, &[&[0]]), (ConeNat, &[&[15], &[13, 12]]),
        ])),
    ];
    check_all(cases.into_iter());
}

#[test]
#[ignore = "long"]
fn generated_topologies_hold_the_invariant_for_more_seeds() {
    check_generated(7..=30);
}

#[test]
#[ignore = "takes minutes; N is the number of topologies, SEED the first seed"]
fn topologies_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    check_generated(number("SEED", 1)..=number("SEED", 1) + number("N", 500) - 1);
}

/// Crashes a spoke of one hub, and the only configured one of two hubs.
fn check_hubs(n_spokes: usize) {
    for (n_hubs, victim) in [(1, n_spokes), (2, 0)] {
        let mut network = Network::new(1);
        network.start_topology(&Topology::hubs(n_hubs, n_spokes), Duration::from_millis(50));
        let [_, detected] = network.check_invariant(victim, 10 * MINUTE).unwrap();
        report(&format!("{n_hubs} hubs, {n_spokes} spokes: crash known after {detected:?}"));
        assert!(detected <= CRASH_KNOWN);
    }
}

#[test]
fn hubs_keep_their_spokes() {
    [6, 15].into_iter().for_each(check_hubs);
}

#[test]
#[ignore = "long"]
fn hubs_keep_a_hundred_spokes() {
    check_hubs(100);
}

#[test]
fn crash_of_several_spokes_raises_no_false_suspicion() {
    let mut network = Network::new(1);
    network.start_topology(&Topology::hubs(1, 20), Duration::from_millis(50));
    network.run_for(MINUTE);
    (1..=5).for_each(|spoke| network.kill(spoke));
    // A quarter of the network fails at once, which extends the wait by 3.7 s.
    assert!(network.time_to_converge(CRASH_KNOWN + 2 * SECOND).is_some());
    network.run_for(MINUTE);
    assert_eq!((network.n_false("suspect"), network.n_false("lost")), (0, 0));
}

#[test]
fn spoke_past_the_limit_backs_off_and_both_ends_report_it() {
    let mut network = Network::new(1);
    network.max_retained = Some(3);
    network.start_topology(&Topology::hubs(1, 9), SECOND);
    network.run_for(2 * MINUTE);
    let rest = network.measure(2 * MINUTE);
    assert!(rest.neighbours_up == 0.0 && rest.connections < 3.0, "{rest:?}");
    let reports = |it: &mut Network| [0, 1, 9].map(|id| it.nodes[id].neighbour_limit().is_some());
    assert_eq!(reports(&mut network), [true, false, true]);
    network.leave(2);
    network.run_for(3 * MINUTE);
    assert!(network.is_converged());
    assert_eq!(reports(&mut network), [false; 3]);
}

#[test]
fn simultaneous_starters_join_only_with_full_table() {
    for seed in 1..=20 {
        let mut network = Network::new(seed);
        network.start_many(4, SECOND);
        network.run_for(MINUTE);
        let find = |network: &mut Network, id: Id, peer: Id| {
            let found = Input::Found { peer: network.nodes[peer].key.into(), source: Source::Mdns };
            network.with(id, |node, world| node.step(found, world));
        };
        let new = [(); 2].map(|()| network.start(0, &[]));
        find(&mut network, new[0], new[1]);
        network.events = Some(Vec::new());
        for millis in (0..1000).step_by(10) {
            for id in new {
                if millis == 240 {
                    (0..4).for_each(|old| find(&mut network, id, old));
                }
                assert!(!network.nodes[id].has_joined() || network.table_size(id) == 5, "{seed}");
            }
            network.run_for(Duration::from_millis(10));
        }
        assert!(network.is_converged(), "{seed}: {:?}", network.events);
        // More tables may be in flight, with round trips of up to 80 ms.
        network.run_for(SECOND / 2);
        assert!(new.iter().all(|id| network.nodes[*id].has_joined()), "{seed}");
    }
}
