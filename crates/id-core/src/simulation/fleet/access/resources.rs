//! Whom the nodes of a fleet give their services and files, and how soon after a fault.

use std::time::Duration;

use super::{DAY, HUB, History, N_FOUNDING, N_MACHINES, model::Resource};
use crate::{Entitlements, KeyringHint, simulation::fleet::World, trust::Input};

/// A permanent member that is no operator.
const HOST: usize = 3;
/// An ephemeral member.
const WORKER: usize = N_FOUNDING;
/// How long a call waits for its admission.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const N_SEEDS: u64 = 20;

/// Returns the entitlements at a running machine.
pub(super) fn entitlements(world: &World, at: usize) -> Entitlements {
    let process = world.machines[at].process.as_ref().unwrap();
    Entitlements::of(&process.secrets, &process.company, world.unix(at))
}

/// Returns whether the running `host` would give `resource` to `machine`, which may present any
/// secret that it has ever had.
pub(super) fn grants(world: &World, host: usize, machine: usize, resource: Resource) -> bool {
    let (topics, given) =
        (&world.machines[host].process.as_ref().unwrap().topics, &world.machines[machine].given);
    let mut proven = topics.iter().filter(|it| given.contains(&it.network.invitation().secret));
    match resource {
        Resource::Service => {
            proven.any(|it| it.admits(machine))
                && entitlements(world, host).includes(&world.id(machine))
        }
        Resource::Files => proven.any(|it| it.admits_strangers),
    }
}

impl History {
    /// Calls a service of the host, which pulls if it does not find the caller. Returns
    /// whether the caller is served in time.
    fn call(&mut self, caller: usize) -> bool {
        if !grants(&self.fleet, HOST, caller, Resource::Service) {
            let attester = entitlements(&self.fleet, HOST).attester();
            for peer in attester.into_iter().chain([self.fleet.id(caller)]) {
                self.fleet.handle(HOST, Input::Hint(KeyringHint::Elsewhere(peer.into())));
            }
        }
        self.fleet.run_until(CALL_TIMEOUT, |it| grants(it, HOST, caller, Resource::Service))
    }

    #[track_caller]
    fn assert_served(&mut self, caller: usize) {
        if !self.call(caller) {
            self.fleet.fail(format_args!("{caller} is not served in time"));
        }
    }
}

#[test]
fn caller_replaces_a_damaged_roster() {
    for seed in 0..N_SEEDS {
        let mut history = History::new(seed);
        history.fleet.kill(HOST);
        history.fleet.machines[HOST].disk.as_mut().unwrap().roster = None;
        [HOST, WORKER].into_iter().for_each(|at| history.fleet.machines[at].side = 1);
        history.boot(HOST);
        assert!(!grants(&history.fleet, HOST, WORKER, Resource::Service));
        assert!(grants(&history.fleet, HOST, WORKER, Resource::Files));
        history.assert_served(WORKER);
    }
}

#[test]
fn newcomer_brings_its_own_admission() {
    for seed in 0..N_SEEDS {
        let mut history = History::new(seed);
        let new = (0..N_MACHINES).find(|it| history.fleet.machines[*it].disk.is_none()).unwrap();
        history.fleet.machines[HOST].side = 1;
        assert!(history.fleet.enrol(new, HUB, &history.invitations[0]));
        history.model().joined(new, 0);
        history.fleet.machines[new].side = 1;
        assert!(!grants(&history.fleet, HOST, new, Resource::Service));
        history.assert_served(new);
    }
}

#[test]
fn host_with_a_wrong_clock_serves_ephemeral_members() {
    for (seed, days) in (0..N_SEEDS).zip([3, -3, 2920, -1825].into_iter().cycle()) {
        let mut history = History::new(seed);
        history.fleet.machines[HOST].clock_error = days * DAY as i64;
        history.wait(25);
        assert!(!history.fleet.secrets(HOST).unwrap().is_listed(&history.fleet.id(WORKER), 0));
        history.assert_served(WORKER);
        history.assert_served(HUB);
        history.fleet.machines[HOST].clock_error = 0;
        history.assert_served(WORKER);
    }
}

#[test]
fn wrong_clock_of_a_peer_revives_no_lease() {
    for seed in 0..N_SEEDS {
        let mut history = History::new(seed);
        [WORKER, HUB].into_iter().for_each(|at| history.power(at));
        history.wait_days(5);
        // By its clock, the hub has only just stopped.
        history.fleet.machines[HUB].clock_error = -(5 * DAY as i64 / 4);
        history.power(HUB);
        history.wait(10);
        history
            .fleet
            .handle(HOST, Input::Hint(KeyringHint::Elsewhere(history.fleet.id(HUB).into())));
        let attested_at = |it: &World| it.secrets(HOST)?.roster()?.attested_at();
        assert!(history.fleet.run_until(CALL_TIMEOUT, |it| attested_at(it).is_some()));
        assert!(!grants(&history.fleet, HOST, WORKER, Resource::Service));
    }
}
