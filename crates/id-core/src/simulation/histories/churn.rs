//! Checks the standing of a scheduler whose workers are ephemeral members.

use std::time::Duration;

use id_proto::{
    StandingState::{self, Alone, Isolated, Joining, Member},
    roster::{RecordAction, RosterChange, SignedRecord, Voucher},
};

use super::{
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
    host::Host,
};
use crate::{
    keyring::Secrets,
    overlay::Input,
    simulation::{key, stand_ins::Disk},
    trust::Files,
};

const SCHEDULER: usize = OPERATOR;
const N_HOSTS: usize = 4;

/// Returns a history of three workers. Each step has a time, a fault, hosts and a length.
fn history(steps: &[(f64, Fault, &[usize], f64)]) -> History {
    let steps = steps.iter().cloned();
    let steps =
        steps.map(|(at, fault, hosts, length)| Step::new(at, fault, hosts.to_vec(), length));
    History { seed: 1, rules: Rules::Roster, layout: Layout::open(N_HOSTS), steps: steps.collect() }
}

/// Returns a cluster in which the hosts from `first_ephemeral` on have a lease of a day.
fn fleet(history: &History, first_ephemeral: usize) -> Cluster<'_> {
    let (mut cluster, invitation) = (Cluster::new(history), key(5000));
    let Host { keys, settings, params, .. } = &cluster.hosts[SCHEDULER];
    let unix = params.clock(Duration::ZERO).unix - Duration::from_secs(60);
    let mut founder = Secrets::found(settings.network.clone(), keys, None, unix).unwrap();
    let admit =
        RosterChange::Admit((0..first_ephemeral).map(|id| (cluster.key(id), None)).collect());
    let invite = RosterChange::Invite {
        key: invitation.public(),
        name: Some("ci".to_owned()),
        valid_secs: 86_400,
        lease_secs: Some(86_400),
    };
    for change in [admit, invite] {
        founder.change_roster(&change, keys, String::new(), unix).unwrap();
    }
    let roster = founder.roster().unwrap().id();
    for worker in (first_ephemeral..N_HOSTS).map(key) {
        let voucher = Voucher::sign(&invitation, roster, &worker.public());
        let join = RecordAction::Join { voucher, name: None };
        let join = SignedRecord::sign(roster, join, unix.as_secs(), &worker).unwrap();
        founder.sponsor(&worker.public(), join.bytes(), unix).unwrap();
    }
    for host in &mut cluster.hosts {
        host.disk = Disk::default();
        host.disk.install(Files::of(&founder));
    }
    cluster
}

/// Runs until `secs`, and returns the scheduler's successive standings.
fn run_until(cluster: &mut Cluster<'_>, secs: u64) -> Vec<StandingState> {
    let mut standings = Vec::new();
    while cluster.network.now < Duration::from_secs(secs) {
        cluster.tick();
        let host = &cluster.hosts[SCHEDULER];
        standings.extend(host.view().map(|_| host.listing(cluster.network.now).standing().state));
    }
    standings.dedup();
    standings
}

/// Returns the standings from 50 s on, until the scheduler restarts at 150 s, and those afterwards.
fn standings(
    steps: &[(f64, Fault, &[usize], f64)],
    first_ephemeral: usize,
) -> [Vec<StandingState>; 2] {
    let history = history(&[steps, &[(150.0, Fault::Stop, &[SCHEDULER], 1.0)]].concat());
    let cluster = &mut fleet(&history, first_ephemeral);
    run_until(cluster, 50);
    [run_until(cluster, 150), run_until(cluster, 200)]
}

const CRASH_THEN_LEAVES: [(f64, Fault, &[usize], f64); 3] = [
    (60.0, Fault::Crash, &[1], 0.0),
    (100.0, Fault::Stop, &[2], 0.0),
    (110.0, Fault::Stop, &[3], 0.0),
];

#[test]
fn scheduler_is_alone_after_the_last_worker_has_left() {
    let [before, after] = standings(&CRASH_THEN_LEAVES, 1);
    assert_eq!(before, [Member, Alone]);
    assert_eq!(after, [Alone]);
}

#[test]
fn lost_permanent_member_isolates() {
    let [before, after] = standings(&CRASH_THEN_LEAVES, 2);
    assert_eq!(before, [Member, Isolated]);
    assert_eq!(after, [Isolated]);
}

#[test]
fn silent_loss_of_the_last_workers_isolates() {
    let crash = (60.0, Fault::Crash, &[1][..], 0.0);
    for last in [(100.0, Fault::Crash, &[2, 3][..], 0.0), (100.0, Fault::Cut, &[SCHEDULER], 0.0)] {
        let [before, after] = standings(&[crash.clone(), last], 1);
        assert_eq!(before, [Member, Isolated]);
        assert_eq!(after, [Joining, Isolated]);
    }
}

#[test]
fn cut_isolates_as_soon_as_among_permanent_members() {
    let history = history(&[(60.0, Fault::Cut, &[SCHEDULER], 0.0)]);
    for first_ephemeral in [1, N_HOSTS] {
        let cluster = &mut fleet(&history, first_ephemeral);
        run_until(cluster, 50);
        assert_eq!(run_until(cluster, 65), [Member, Isolated]);
    }
}

#[test]
fn forgotten_worker_is_not_expected() {
    let history = history(&CRASH_THEN_LEAVES);
    let cluster = &mut fleet(&history, 1);
    run_until(cluster, 90);
    cluster.hosts[SCHEDULER].step(Input::Forget(key(1).public()), &mut cluster.network);
    assert_eq!(run_until(cluster, 150), [Member, Alone]);
}

#[test]
fn workers_that_were_never_saved_are_expected() {
    let history = history(&[(0.0, Fault::Cut, &[SCHEDULER], 0.0)]);
    assert_eq!(run_until(&mut fleet(&history, 1), 30).last(), Some(&Isolated));
}
