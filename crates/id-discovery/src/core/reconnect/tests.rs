use std::collections::BTreeSet;

use id_proto::iroh_base::SecretKey;

use super::*;

const T: Duration = Duration::from_secs(1000);
const HOUR: Duration = Duration::from_secs(3600);

fn peer(seed: u8) -> EndpointAddr {
    EndpointAddr::new(SecretKey::from_bytes(&[seed; 32]).public())
        .with_ip_addr(([192, 0, 2, seed], 1).into())
}

/// Quicker to make than a key pair; nearly half of all strings are keys.
fn stranger(seed: u64) -> EndpointAddr {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let mut keys = (0..=255).filter_map(|last| {
        bytes[8] = last;
        PublicKey::from_bytes(&bytes).ok()
    });
    EndpointAddr::new(keys.next().unwrap())
}

fn find(candidates: &mut Candidates, seeds: impl IntoIterator<Item = u8>, now: Duration) {
    seeds.into_iter().for_each(|seed| candidates.add(peer(seed), Source::Mdns, now, 0.5));
}

fn taken(candidates: &mut Candidates, now: Duration) -> usize {
    candidates.take_due(now, |_| false, || 0.5).len()
}

fn connected() -> Candidates {
    let mut candidates = Candidates::default();
    candidates.observe(Connectivity::Connected, T);
    candidates
}

fn configured(seeds: impl IntoIterator<Item = u8>) -> BTreeMap<PublicKey, EndpointAddr> {
    seeds.into_iter().map(peer).map(|peer| (peer.id, peer)).collect()
}

#[test]
fn isolated_node_joins_whom_it_finds_at_once_heard_or_not() {
    let mut candidates = Candidates::default();
    assert_eq!(candidates.due(), None);
    find(&mut candidates, 1..=3, T);
    assert_eq!(candidates.due(), Some(T));
    assert_eq!(candidates.take_due(T, |_| true, || 0.5).len(), 3);
    assert_eq!(taken(&mut candidates, T), 0);
}

#[test]
fn who_said_goodbye_is_not_looked_for_unless_an_operator_names_it() {
    let mut candidates = Candidates::default();
    find(&mut candidates, [1], T);
    candidates.set_configured(&configured([2]), T);
    candidates.observe(Connectivity::Connected, T);
    [1, 2].iter().for_each(|seed| candidates.left(&peer(*seed).id, T));
    candidates.observe(Connectivity::Isolated, T);
    find(&mut candidates, [1], T);
    assert_eq!(taken(&mut candidates, T), 0, "the news is old");
    let tried = candidates.take_due(T + PATIENCE_AFTER_GOODBYE, |_| false, || 0.5);
    assert_eq!(tried, [peer(2)]);
    let later = T + PATIENCE_AFTER_GOODBYE;
    find(&mut candidates, [1], later);
    assert_eq!(taken(&mut candidates, later), 1, "it is back");
}

#[test]
fn isolated_node_tries_again_ever_more_rarely_and_never_gives_up() {
    let mut candidates = Candidates::default();
    find(&mut candidates, [1], T);
    let mut waits = Vec::new();
    for _ in 0..8 {
        let now = candidates.due().unwrap();
        assert_eq!(taken(&mut candidates, now), 1);
        waits.push((candidates.due().unwrap() - now).as_secs());
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 20, 20, 20]);
}

#[test]
fn node_with_neighbours_lets_the_topic_tell_it_first_and_then_asks_only_those_it_does_not_hear() {
    let mut candidates = connected();
    find(&mut candidates, [1, 2], T);
    assert_eq!(candidates.due(), Some(T + PATIENCE));
    let heard = peer(1).id;
    assert_eq!(candidates.take_due(T + PATIENCE, |id| *id == heard, || 0.5), [peer(2)]);
    assert_eq!(candidates.due(), Some(T + PATIENCE + TURN));
    assert_eq!(taken(&mut candidates, T + PATIENCE + TURN), 2, "whoever isn't heard any more, too");
}

#[test]
fn a_peer_that_an_operator_names_is_asked_for_as_long_as_it_is_named() {
    let mut candidates = connected();
    candidates.set_configured(&configured([1]), T);
    assert_eq!(candidates.due(), Some(T), "at once");
    let mut last = T;
    while last < T + 24 * HOUR {
        let now = candidates.due().unwrap();
        assert!(now - last <= TURN, "{:?}", now - last);
        assert_eq!(taken(&mut candidates, now), 1);
        last = now;
    }
    candidates.set_configured(&configured([2]), last);
    assert_eq!(candidates.take_due(last, |_| false, || 0.5), [peer(2)]);
    candidates.set_configured(&configured([]), last);
    assert_eq!(candidates.due(), None);
}

#[test]
fn naming_the_same_peer_again_does_not_hurry_and_a_new_address_does() {
    let mut candidates = connected();
    candidates.set_configured(&configured([1]), T);
    assert_eq!(taken(&mut candidates, T), 1);
    candidates.set_configured(&configured([1]), T);
    assert_eq!(taken(&mut candidates, T), 0);
    let moved = peer(1).with_ip_addr(([192, 0, 2, 1], 2).into());
    candidates.set_configured(&BTreeMap::from([(moved.id, moved.clone())]), T);
    assert_eq!(candidates.take_due(T, |_| false, || 0.5), [moved]);
}

#[test]
fn a_peer_whose_record_in_the_dns_changes_is_tried_at_once_and_one_on_the_local_network_is_not() {
    let mut candidates = connected();
    for source in [Source::Dns, Source::Mdns] {
        let peer = peer(source as u8);
        candidates.add(peer.clone(), source, T, 0.0);
        candidates.take_due(T + PATIENCE, |_| false, || 0.5);
        let moved = peer.with_ip_addr(([192, 0, 2, 1], 2).into());
        candidates.add(moved, source, T + PATIENCE, 0.0);
        let n_tried = taken(&mut candidates, T + PATIENCE);
        assert_eq!(n_tried, usize::from(source == Source::Dns), "{source:?}");
    }
}

#[test]
fn those_of_the_last_run_are_tried_only_while_there_is_no_neighbour() {
    let mut candidates = Candidates::default();
    candidates.add(peer(1), Source::Remembered, T, 0.5);
    assert_eq!(taken(&mut candidates, T), 1);
    candidates.observe(Connectivity::Connected, T);
    assert_eq!(candidates.due(), None);
    candidates.observe(Connectivity::Isolated, T + HOUR);
    assert_eq!(taken(&mut candidates, T + HOUR), 1);
}

#[test]
fn nobody_joins_a_crowd_at_once() {
    let mut candidates = Candidates::default();
    find(&mut candidates, 0..=59, T);
    assert_eq!(taken(&mut candidates, T) as u32, ISOLATED.burst);
    let mut candidates = connected();
    find(&mut candidates, 0..=59, T);
    assert_eq!(taken(&mut candidates, T + HOUR) as u32, STRANGERS.burst);
}

#[test]
fn nobody_is_tried_twice_before_everybody_was_tried_once() {
    let mut candidates = connected();
    find(&mut candidates, 0..=59, T);
    let mut tried = BTreeSet::new();
    while tried.len() < 60 {
        let now = candidates.due().unwrap();
        let peers = candidates.take_due(now, |_| false, || 0.5);
        assert!(peers.iter().all(|peer| tried.insert(peer.id)), "at {now:?}");
    }
}

#[test]
fn whoever_makes_up_peers_does_not_keep_an_operators_from_being_asked() {
    let mut candidates = connected();
    candidates.set_configured(&configured([1]), T);
    candidates.add(peer(2), Source::Dns, T, 0.0);
    let (mut n_asked, mut n_strangers) = ([0, 0], 0);
    for second in 0..600 {
        let now = T + Duration::from_secs(second);
        (0..100).for_each(|n| {
            candidates.add(stranger(second * 100 + n), Source::Mdns, now, 0.5);
        });
        for asked in candidates.take_due(now, |_| false, || 0.5) {
            match [peer(1).id, peer(2).id].iter().position(|id| *id == asked.id) {
                Some(which) => n_asked[which] += 1,
                None => n_strangers += 1,
            }
        }
    }
    assert!(n_asked.iter().all(|n| *n >= 20), "{n_asked:?}");
    assert!((90..=110).contains(&n_strangers), "{n_strangers}");
}

#[test]
fn last_neighbour_that_goes_makes_everybody_worth_a_try() {
    let mut candidates = connected();
    find(&mut candidates, [1, 2, 3], T);
    candidates.take_due(T + PATIENCE, |_| true, || 0.5);
    candidates.observe(Connectivity::Isolated, T + PATIENCE);
    assert_eq!(taken(&mut candidates, T + PATIENCE), 3);
}

#[test]
fn flood_is_bounded_and_the_newest_is_kept() {
    let mut candidates = Candidates::default();
    for seed in 0..=255 {
        find(&mut candidates, [seed], T);
        assert!(candidates.peers.contains_key(&peer(seed).id));
    }
    assert_eq!(candidates.peers.len(), MAX_FOUND);
}

#[test]
fn whoever_is_not_found_any_more_is_forgotten_unless_another_source_names_it() {
    let mut candidates = Candidates::default();
    find(&mut candidates, [1, 2], T);
    candidates.set_configured(&configured([2]), T);
    candidates.remove(&peer(1).id, Source::Mdns);
    candidates.remove(&peer(2).id, Source::Mdns);
    assert_eq!(candidates.peers.keys().collect::<Vec<_>>(), [&peer(2).id]);
}

#[test]
fn node_that_is_joined_at_its_start_waits_for_mdns_responses() {
    let (mut candidates, now) = (Candidates::default(), MDNS_ANSWERED / 2);
    candidates.observe(Connectivity::Connected, now);
    candidates.observe_table(Some(2), now, || 0.5);
    assert!(candidates.is_join_pending(|_| true, now));
    assert_eq!(candidates.due(), Some(MDNS_ANSWERED));
    assert!(!candidates.is_join_pending(|_| true, MDNS_ANSWERED));
}
