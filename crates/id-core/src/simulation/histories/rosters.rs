//! The cost of changes to a roster, and changes of the secret in large networks.

use std::{ops::Range, time::Duration};

use id_proto::{
    PeerEvent, PeerState,
    roster::{RecordAction, RosterChange, SignedRecord, Voucher},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    check, check_case, check_sweep,
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
    seeds_by_hand,
};
use crate::{
    simulation::{key, tests::report},
    trust::Change,
};

/// Runs for `secs`, and returns the connections and the bytes per host.
fn run(cluster: &mut Cluster<'_>, secs: u64) -> (f64, f64) {
    let totals = |it: &Cluster<'_>| (it.network.counts.connections, it.network.counts.bytes);
    let (before, until) = (totals(cluster), cluster.network.now + Duration::from_secs(secs));
    while cluster.network.now < until {
        cluster.tick();
    }
    let (after, n) = (totals(cluster), cluster.hosts.len() as f64);
    ((after.0 - before.0) as f64 / n, (after.1 - before.1) as f64 / n)
}

/// Has the operator invite a machine, and the last host admit it.
fn enrol(cluster: &mut Cluster<'_>) -> (f64, f64) {
    let (invitation, newcomer) = (key(5000), key(5001));
    let host = &mut cluster.hosts[OPERATOR];
    let unix = host.params.clock(cluster.network.now).unix;
    let (key, name) = (invitation.public(), Some("attic".to_owned()));
    let invite = RosterChange::Invite { key, name, valid_secs: 3600, lease_secs: None };
    host.change(Change::Roster(invite), &mut cluster.network).unwrap();
    let invited = run(cluster, 2);
    let sponsor = cluster.hosts.last_mut().unwrap();
    let roster = sponsor.secrets.roster().unwrap().id();
    let voucher = Voucher::sign(&invitation, roster, &newcomer.public());
    let join = RecordAction::Join { voucher, name: None };
    let join = SignedRecord::sign(roster, join, unix.as_secs(), &newcomer).unwrap();
    let join = Change::Join(newcomer.public(), join.bytes().to_vec());
    sponsor.change(join, &mut cluster.network).unwrap();
    let joined = run(cluster, 8);
    let is_known =
        |it: &super::host::Host| it.secrets.is_listed(&newcomer.public(), unix.as_secs());
    assert!(cluster.hosts.iter().all(is_known));
    (invited.0 + joined.0, invited.1 + joined.1)
}

fn is_false_departure(event: &PeerEvent) -> bool {
    matches!(event, PeerEvent::Lost(it) | PeerEvent::Left(it) if it.state() != PeerState::Revoked)
}

/// Checks the cost per host, which includes its traffic at rest.
fn check_costs(n: usize) {
    // A revoked host that runs would add its own dials.
    let steps = [Fault::Revoke, Fault::Crash].map(|it| Step::new(70.0, it, [n / 2], 0.0)).into();
    let history = History { seed: 1, rules: Rules::Roster, layout: Layout::open(n), steps };
    let cluster = &mut Cluster::new(&history);
    run(cluster, 45);
    let enrolment = enrol(cluster);
    run(cluster, 14);
    let early = run(cluster, 11);
    let tag = cluster.hosts[OPERATOR].secrets.wanted().used.tag();
    let n_followed = cluster
        .hosts
        .iter()
        .flat_map(|it| it.view())
        .filter(|it| it.own.network_tag == tag)
        .count();
    // This period includes the end of the hold.
    let late = run(cluster, 40);
    let revocation = (early.0 + late.0, early.1 + late.1);
    report(&format!(
        "{n} hosts: enrolment {enrolment:.1?}, revocation {revocation:.1?}, {n_followed}"
    ));
    assert_eq!(n_followed, n - 1, "within 10 s");
    assert!(enrolment.0 <= 0.1 && enrolment.1 <= 8_000.0, "{enrolment:?}");
    assert!(revocation.0 <= 2.0 && revocation.1 <= 40_000.0, "{revocation:?}");
    for host in cluster.hosts.iter_mut().filter(|it| it.id != n / 2) {
        let view = host.view().unwrap();
        assert_eq!((view.rules().secrets().len(), view.entries.len()), (1, n - 2));
        assert!(!host.running().events.iter().any(is_false_departure));
    }
}

#[test]
fn changes_are_cheap_among_30() {
    check_costs(30);
}

#[test]
#[ignore = "long"]
fn changes_are_cheap_among_100() {
    check_costs(100);
}

#[test]
#[ignore = "long"]
fn changes_are_cheap_among_300() {
    check_costs(300);
}

/// Crashes `hosts` of `n` for a second, and returns the time until all lists are complete again, and
/// the connections per host until then.
fn restart(n: usize, hosts: Range<usize>) -> (Duration, f64) {
    let steps = vec![Step::new(60.0, Fault::Crash, hosts, 1.0)];
    let history = History { seed: 1, rules: Rules::Roster, layout: Layout::open(n), steps };
    let cluster = &mut Cluster::new(&history);
    run(cluster, 60);
    let (mut connections, mut took) = (run(cluster, 1).0, Duration::ZERO);
    let is_complete = |it: &super::host::Host| it.view().unwrap().entries.len() == n - 1;
    while !cluster.hosts.iter().all(is_complete) && took < Duration::from_secs(60) {
        connections += run(cluster, 1).0;
        took += Duration::from_secs(1);
    }
    connections += run(cluster, 20).0;
    for host in &mut cluster.hosts {
        assert!(!host.running().events.iter().any(|it| matches!(it, PeerEvent::Lost(_))));
    }
    report(&format!("{n} hosts: complete after {took:?}, with {connections:.1} connections each"));
    (took, connections)
}

#[test]
fn restart_of_all_takes_a_few_connections_each() {
    let (took, connections) = restart(40, 0..40);
    assert!(took <= Duration::from_secs(8) && connections <= 9.0, "{took:?}, {connections}");
}

#[test]
fn restart_of_one_waits_for_no_other() {
    assert_eq!(restart(24, 7..8).0, Duration::from_secs(1));
}

/// Returns a history of a large network with a roster, whose secret changes during the faults.
fn with_new_secret(seed: u64) -> History {
    let (mut history, rng) = (History::of_size(seed, true), &mut StdRng::seed_from_u64(seed + 1));
    let (n, at) = (history.layout.len(), rng.random_range(55.0..history.end().as_secs_f64() + 5.0));
    history.steps.extend(match rng.random_ratio(1, 3) {
        true => vec![
            Step::new(at, Fault::AddSecret, [], 0.0),
            Step::new(at + 6.0, Fault::UseSecret, [], 0.0),
            Step::new(at + 8.0, Fault::RemoveSecret, [], 0.0),
        ],
        false => vec![Step::new(at, Fault::Revoke, [rng.random_range(OPERATOR + 1..n)], 0.0)],
    });
    history.steps.sort_by_key(|step| step.at);
    History { rules: Rules::Roster, ..history }
}

fn check_handovers(seeds: Range<u64>) {
    check_sweep("handovers", check, seeds, with_new_secret);
}

#[test]
#[ignore = "long"]
fn handovers_keep_the_guarantees() {
    check_handovers(0..2);
}

#[test]
#[ignore = "long"]
fn handovers_for_more_seeds() {
    check_handovers(2..10);
}

#[test]
#[ignore = "takes an hour unless optimised; N is the number of histories, SEED the first seed"]
fn handovers_by_hand() {
    check_handovers(seeds_by_hand(300));
}

/// The revoked host was the only link to a branch, which only the others can dial.
#[test]
fn secret_passes_a_revoked_bastion() {
    let mut layout = Layout::branch(24, 2);
    layout.undialable.retain(|(from, _)| *from > 21);
    check_case(2, Rules::Roster, &layout, &[Step::new(60.0, Fault::Revoke, [21], 0.0)]);
}

/// The spokes cannot be dialled, so only the existing gossip links reach them.
#[test]
fn spokes_follow_a_revocation() {
    let layout = Layout::of(&id_harness::topology::Topology::hubs(1, 20));
    check_case(1, Rules::Roster, &layout, &[Step::new(60.0, Fault::Revoke, [20], 0.0)]);
}
