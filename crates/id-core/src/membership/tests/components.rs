//! Unit tests of the small components, without a [`super::Membership`].

use std::{collections::BTreeSet, sync::Arc};

use id_proto::{
    Source,
    iroh_base::{PublicKey, TransportAddr},
};

use super::fixture::{Peer, UNIX_START, secs};
use crate::failure_detector::FailureTimeout;
use crate::membership::{
    ConfiguredPeers, Entry, Moment, Neighbours, Now, Table, Verifier, neighbours::Silence,
};

/// Returns the entry of a self-introduced peer that listens on `ports`.
fn entry(seed: u16, ports: &[u16]) -> Entry {
    let mut peer = Peer::new(seed);
    let mut draft = peer.draft(Now { mono: secs(0), unix: UNIX_START });
    draft.addrs =
        ports.iter().map(|port| TransportAddr::Ip(([8, 8, 8, 8], *port).into())).collect();
    Entry::new(peer.sign(draft), Source::Gossip, peer.id(), Moment::before(secs(0), secs(0)))
}

/// Returns the sorted ids of `n` nodes, and the table of the node at index `me`.
fn ring(n: u16, me: usize) -> (Vec<PublicKey>, Table) {
    let mut entries: Vec<_> = (1..=n).map(|seed| entry(seed, &[])).collect();
    entries.sort_by_key(Entry::node_id);
    let ids = entries.iter().map(Entry::node_id).collect();
    entries.remove(me);
    let mut table = Table::new(100);
    entries.into_iter().for_each(|entry| table.insert(Arc::new(entry)));
    (ids, table)
}

fn one_neighbour() -> (Neighbours, PublicKey) {
    let (mut neighbours, peer) = (Neighbours::default(), Peer::new(1).id());
    neighbours.insert(peer);
    (neighbours, peer)
}

#[test]
fn silent_neighbour_that_refutes_twice_has_a_dead_link() {
    let ((mut neighbours, peer), timeout) = (one_neighbour(), FailureTimeout::default());
    assert_eq!(neighbours.on_silent(peer, timeout, secs(10)), Silence::Suspect);
    assert!(!neighbours.hears_any());
    let reviews = [(1, 10), (1, 19), (1, 20), (2, 20), (2, 21), (3, 22)];
    let (suspect, dead) = (Some(Silence::Suspect), Some(Silence::DeadLink));
    assert_eq!(
        reviews.map(|(seq, now)| neighbours.review(&peer, seq, timeout.step(), secs(now))),
        [suspect, None, suspect, None, suspect, dead]
    );
}

#[test]
fn silence_soon_after_a_move_is_a_dead_link() {
    let ((mut neighbours, peer), timeout) = (one_neighbour(), FailureTimeout::default());
    assert!(!neighbours.on_announced(&entry(1, &[1]), &entry(1, &[2]), secs(10)));
    assert_eq!(neighbours.on_silent(peer, timeout, secs(14)), Silence::DeadLink);
    assert_eq!(neighbours.on_silent(peer, timeout, secs(15)), Silence::Suspect);
}

#[test]
fn only_entirely_new_addresses_are_a_move() {
    let (mut neighbours, peer) = one_neighbour();
    neighbours.on_silent(peer, FailureTimeout::default(), secs(10));
    let mut is_dead_link = |old: &[u16], new: &[u16]| {
        neighbours.on_announced(&entry(1, old), &entry(1, new), secs(11))
    };
    assert!(!is_dead_link(&[], &[1]));
    assert!(!is_dead_link(&[1, 2], &[2, 3]));
    assert!(is_dead_link(&[1, 2], &[3]));
}

#[test]
fn verifier_paces_dials() {
    let (_, mut table) = ring(4, 0);
    let mut verifier = Verifier::new(Some(secs(1)), [0; 32], secs(0));
    let mut poll = |now| verifier.poll(&mut table, |_| true, secs(now)).map(|it| it.node_id());
    let first = poll(0).unwrap();
    assert_eq!(poll(59), None);
    assert_ne!(poll(60).unwrap(), first);
}

#[test]
fn configured_peer_is_elsewhere_until_it_answers_or_is_dropped() {
    let [a, b] = [1, 2].map(|seed| Peer::new(seed).id());
    let mut configured = ConfiguredPeers::new([a].into());
    assert!(!configured.on_dial(b, true, false), "not configured");
    assert!(configured.on_dial(a, true, false));
    assert!(!configured.on_dial(a, false, false), "a timeout says nothing");
    assert!(configured.on_dial(a, false, true));
    assert!(configured.on_dial(a, true, false));
    assert_eq!(configured.replace([a].into()), None);
    assert_eq!(configured.replace([b].into()), Some(BTreeSet::from([a])));
    assert!(configured.elsewhere().is_empty());
}
