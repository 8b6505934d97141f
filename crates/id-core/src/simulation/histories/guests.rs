//! Changes of the secret among nodes that have no keyring.

use std::time::Duration;

use id_proto::{Network as NetworkKeys, PeerEvent};

use super::{
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
};
use crate::simulation::Id;

const N_HOSTS: usize = 8;

fn history(seed: u64, rules: Rules, steps: Vec<Step>) -> History {
    History { seed, rules, layout: Layout::open(N_HOSTS), steps }
}

fn run(cluster: &mut Cluster<'_>, secs: u64) {
    let until = cluster.network.now + Duration::from_secs(secs);
    while cluster.network.now < until {
        cluster.tick();
    }
}

/// Runs while `nodes` must list each other, and no host may report a doubt about one of them.
fn run_whole(cluster: &mut Cluster<'_>, nodes: &[Id], secs: u64) {
    let keys: Vec<_> = nodes.iter().map(|it| cluster.key(*it)).collect();
    for _ in 0..secs {
        run(cluster, 1);
        for id in nodes {
            let members = cluster.network.nodes[*id].members();
            let n_listed = keys.iter().filter(|it| members.entry(it).is_some()).count();
            assert_eq!(n_listed, keys.len() - 1, "n{id} at {:?}", cluster.network.now);
            for event in cluster
                .hosts
                .get_mut(*id)
                .map(|it| std::mem::take(&mut it.running().events))
                .unwrap_or_default()
            {
                let is_doubt = matches!(
                    event,
                    PeerEvent::Suspect(_) | PeerEvent::Lost(_) | PeerEvent::Left(_)
                );
                assert!(!is_doubt || !keys.contains(&event.peer().unwrap().id), "n{id}: {event:?}");
            }
        }
    }
}

#[test]
fn change_in_the_settings_keeps_all_lists_whole() {
    for seed in 0..3 {
        let history = history(seed, Rules::Secret, Vec::new());
        let (cluster, mut nodes) = (&mut Cluster::new(&history), Vec::from_iter(0..N_HOSTS));
        let (old, new) =
            (cluster.network.keys.clone(), NetworkKeys::derive("office", "second").unwrap());
        run(cluster, 30);
        let steps: [&[_]; 3] = [&[&old, &new], &[&new, &old], &[&new]];
        for (nth, secrets) in steps.into_iter().enumerate() {
            for id in 0..N_HOSTS {
                cluster.configure(id, secrets);
                run_whole(cluster, &nodes, 2);
                // A newcomer has only the new secret, while most hosts still use the old one.
                if (nth, id) == (1, 1) {
                    nodes.push(cluster.start_guest(&new, &[0]));
                    run(cluster, 3);
                }
            }
        }
        run_whole(cluster, &nodes, 40);
    }
}

#[test]
fn host_that_only_accepts_the_new_secret_stays_listed() {
    let history = history(0, Rules::Secret, Vec::new());
    let (cluster, nodes) = (&mut Cluster::new(&history), Vec::from_iter(0..N_HOSTS));
    let (old, new) =
        (cluster.network.keys.clone(), NetworkKeys::derive("office", "second").unwrap());
    run(cluster, 30);
    nodes.iter().for_each(|id| cluster.configure(*id, &[&old, &new]));
    run_whole(cluster, &nodes, 2);
    nodes[1..].iter().for_each(|id| cluster.configure(*id, &[&new]));
    run_whole(cluster, &nodes, 60);
}

#[test]
fn newcomer_with_both_secrets_lists_the_hosts_that_sign_under_either() {
    let history = history(0, Rules::Secret, Vec::new());
    let (cluster, nodes) = (&mut Cluster::new(&history), Vec::from_iter(0..N_HOSTS));
    let (old, new) =
        (cluster.network.keys.clone(), NetworkKeys::derive("office", "second").unwrap());
    run(cluster, 30);
    nodes.iter().for_each(|id| cluster.configure(*id, &[&old, &new]));
    nodes[..N_HOSTS / 2].iter().for_each(|id| cluster.configure(*id, &[&new, &old]));
    for id in [1, N_HOSTS - 1] {
        run(cluster, 3);
        let host = &mut cluster.hosts[id];
        host.stop(true, &mut cluster.network);
        (host.params.known, host.params.remembered) = Default::default();
        host.start(&mut cluster.network);
        run(cluster, 3);
        assert_eq!(cluster.network.nodes[id].members().table_size(), N_HOSTS - 1, "n{id}");
    }
}

#[test]
fn guest_with_the_new_secret_lists_every_member_at_once() {
    let history =
        history(0, Rules::Roster, vec![Step::new(30.0, Fault::Revoke, [N_HOSTS - 1], 0.0)]);
    let cluster = &mut Cluster::new(&history);
    run(cluster, 32);
    let new = cluster.hosts[OPERATOR].secrets.wanted().used;
    let first = cluster.start_guest(&new, &[OPERATOR]);
    run(cluster, 2);
    let second = cluster.start_guest(&new, &[first]);
    run(cluster, 2);
    cluster.hosts.iter_mut().for_each(|it| it.running().events.clear());
    run_whole(cluster, &Vec::from_iter((0..N_HOSTS - 1).chain([first, second])), 60);
}

#[test]
fn guest_without_the_new_secret_is_lost_10s_after_the_removal() {
    let changes = [Fault::AddSecret, Fault::UseSecret, Fault::RemoveSecret];
    let steps =
        (0..).zip(changes).map(|(nth, it)| Step::new(40.0 + 5.0 * f64::from(nth), it, [], 0.0));
    let history = history(0, Rules::Roster, steps.collect());
    let (cluster, members) = (&mut Cluster::new(&history), Vec::from_iter(0..N_HOSTS));
    run(cluster, 20);
    let guest = cluster.start_guest(&cluster.network.keys.clone(), &[OPERATOR]);
    run(cluster, 5);
    run_whole(cluster, &[&members[..], &[guest]].concat(), 34);
    run_whole(cluster, &members, 3);
    assert!(
        members.iter().all(|it| cluster.network.nodes[*it].members().is_gone(&cluster.key(guest)))
    );
    run_whole(cluster, &members, 5);
    assert_eq!(cluster.network.nodes[guest].members().table_size(), 0);
}
