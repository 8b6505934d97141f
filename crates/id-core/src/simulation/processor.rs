//! A node's share of a processor, and tests of what joins cost.
//!
//! As under a control group's quota, a node runs at full speed, and is then throttled for the time
//! that its work would have taken.

use std::time::Duration;

use super::{Id, Network, SimEvent, tests::report};

/// The shortest time for which a node is throttled. Origin: Linux's default period.
const PERIOD: Duration = Duration::from_millis(100);
/// Origin: an estimate from a profile of 100 release builds on two cores, like the other costs.
pub(super) const HANDSHAKE_COST: Duration = Duration::from_millis(2);
const PACKET_COST: Duration = Duration::from_micros(150);

impl SimEvent {
    pub(super) fn cost(&self) -> Duration {
        match self {
            Self::Dialled { .. } | Self::Probed { .. } | Self::Synced { .. } => HANDSHAKE_COST,
            Self::Timer(_) => PACKET_COST / 10,
            _ => PACKET_COST,
        }
    }
}

impl Network {
    /// Accounts for work by a node. It is free unless the node is starved.
    pub(super) fn charge(&mut self, id: Id, cost: Duration) {
        let faults = &mut self.faults[id];
        faults.debt += cost * faults.n_processes_per_cpu;
        if faults.debt >= PERIOD {
            faults.throttled_until =
                faults.throttled_until.max(self.now) + std::mem::take(&mut faults.debt);
        }
    }
}

#[test]
fn join_of_a_large_network_takes_about_one_broadcast() {
    const N: u64 = 30;
    for gap in [100, 1500].map(Duration::from_millis) {
        let mut network = Network::new(1);
        network.start_many(24, gap);
        network.run_for(Duration::from_secs(45));
        let totals =
            |it: &Network| [it.total("announced"), it.total("syncs"), it.counts.connections];
        let before = totals(&network);
        network.start_many(N as usize, gap);
        assert!(network.time_to_converge(Duration::from_secs(10)).is_some());
        network.run_for(Duration::from_secs(10));
        let [announced, syncs, connections] =
            std::array::from_fn(|at| totals(&network)[at] - before[at]);
        // Each node's first announcement has no neighbour to go to.
        let costs =
            format!("{} broadcasts, {syncs} syncs, {connections} connections", announced - N);
        report(&format!("{N} joins, {gap:?} apart: {costs}; degrees {:?}", network.degrees()));
        assert!(announced - N <= 2 * N && syncs <= 2 * N && connections <= 9 * N, "{costs}");
    }
}
