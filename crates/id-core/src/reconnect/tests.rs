use std::collections::BTreeSet;

use id_proto::iroh_base::SecretKey;

use super::*;
use crate::timings::RECONNECT;

const T: Duration = Duration::from_secs(1000);
const HOUR: Duration = Duration::from_secs(3600);

fn peer(seed: u8) -> EndpointAddr {
    EndpointAddr::new(SecretKey::from_bytes(&[seed; 32]).public())
        .with_ip_addr(([192, 0, 2, seed], 1).into())
}

/// Returns a peer without generating a key pair: nearly half of all byte strings are valid keys.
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
fn isolated_node_joins_candidates_at_once() {
    let mut candidates = Candidates::default();
    assert_eq!(candidates.due(), None);
    find(&mut candidates, 1..=3, T);
    assert_eq!(candidates.due(), Some(T));
    assert_eq!(candidates.take_due(T, |_| true, || 0.5).len(), 3);
    assert_eq!(taken(&mut candidates, T), 0);
}

#[test]
fn peer_that_left_is_retried_only_if_configured() {
    let mut candidates = Candidates::default();
    find(&mut candidates, [1], T);
    candidates.set_configured(&configured([2]), T);
    candidates.observe(Connectivity::Connected, T);
    [1, 2].iter().for_each(|seed| candidates.left(&peer(*seed).id, T));
    candidates.observe(Connectivity::Isolated, T);
    find(&mut candidates, [1], T);
    assert_eq!(taken(&mut candidates, T), 0, "the news is old");
    let tried = candidates.take_due(T + RECONNECT.wait_after_leave, |_| false, || 0.5);
    assert_eq!(tried, [peer(2)]);
    let later = T + RECONNECT.wait_after_leave;
    find(&mut candidates, [1], later);
    assert_eq!(taken(&mut candidates, later), 1, "it is back");
}

#[test]
fn isolated_node_backs_off_but_never_stops() {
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
fn connected_node_waits_for_gossip_then_dials_unheard_peers() {
    let mut candidates = connected();
    find(&mut candidates, [1, 2], T);
    assert_eq!(candidates.due(), Some(T + RECONNECT.gossip_wait));
    let heard = peer(1).id;
    assert_eq!(
        candidates.take_due(T + RECONNECT.gossip_wait, |id| *id == heard, || 0.5),
        [peer(2)]
    );
    assert_eq!(candidates.due(), Some(T + RECONNECT.gossip_wait + RECONNECT.candidate_interval));
    assert_eq!(
        taken(&mut candidates, T + RECONNECT.gossip_wait + RECONNECT.candidate_interval),
        2,
        "a peer that is no longer heard is dialled too"
    );
}

#[test]
fn configured_peer_is_retried_until_removed() {
    let mut candidates = connected();
    candidates.set_configured(&configured([1]), T);
    assert_eq!(candidates.due(), Some(T), "at once");
    let mut last = T;
    while last < T + 24 * HOUR {
        let now = candidates.due().unwrap();
        assert!(now - last <= RECONNECT.candidate_interval, "{:?}", now - last);
        assert_eq!(taken(&mut candidates, now), 1);
        last = now;
    }
    candidates.set_configured(&configured([2]), last);
    assert_eq!(candidates.take_due(last, |_| false, || 0.5), [peer(2)]);
    candidates.set_configured(&configured([]), last);
    assert_eq!(candidates.due(), None);
}

#[test]
fn only_a_new_address_resets_the_backoff() {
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
fn address_change_resets_backoff_for_dns_but_not_mdns() {
    let mut candidates = connected();
    for source in [Source::Dns, Source::Mdns] {
        let peer = peer(source as u8);
        candidates.add(peer.clone(), source, T, 0.0);
        candidates.take_due(T + RECONNECT.gossip_wait, |_| false, || 0.5);
        let moved = peer.with_ip_addr(([192, 0, 2, 1], 2).into());
        candidates.add(moved, source, T + RECONNECT.gossip_wait, 0.0);
        let n_tried = taken(&mut candidates, T + RECONNECT.gossip_wait);
        assert_eq!(n_tried, usize::from(source == Source::Dns), "{source:?}");
    }
}

#[test]
fn remembered_peers_are_tried_only_while_isolated() {
    let mut candidates = Candidates::default();
    candidates.add(peer(1), Source::Remembered, T, 0.5);
    assert_eq!(taken(&mut candidates, T), 1);
    candidates.observe(Connectivity::Connected, T);
    assert_eq!(candidates.due(), None);
    candidates.observe(Connectivity::Isolated, T + HOUR);
    assert_eq!(taken(&mut candidates, T + HOUR), 1);
}

#[test]
fn joins_are_rate_limited() {
    let mut candidates = Candidates::default();
    find(&mut candidates, 0..=59, T);
    assert_eq!(taken(&mut candidates, T) as u32, ISOLATED_JOIN_RATE.burst);
    let mut candidates = connected();
    find(&mut candidates, 0..=59, T);
    assert_eq!(taken(&mut candidates, T + HOUR) as u32, UNTRUSTED_DIAL_RATE.burst);
}

#[test]
fn untried_candidates_come_first() {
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
fn sybil_candidates_do_not_starve_configured_ones() {
    let mut candidates = connected();
    candidates.set_configured(&configured([1]), T);
    candidates.add(peer(2), Source::Dns, T, 0.0);
    let (mut n_dials, mut n_strangers) = ([0, 0], 0);
    for second in 0..600 {
        let now = T + Duration::from_secs(second);
        (0..100).for_each(|n| {
            candidates.add(stranger(second * 100 + n), Source::Mdns, now, 0.5);
        });
        for asked in candidates.take_due(now, |_| false, || 0.5) {
            match [peer(1).id, peer(2).id].iter().position(|id| *id == asked.id) {
                Some(which) => n_dials[which] += 1,
                None => n_strangers += 1,
            }
        }
    }
    assert!(n_dials.iter().all(|n| *n >= 20), "{n_dials:?}");
    assert!((90..=110).contains(&n_strangers), "{n_strangers}");
}

#[test]
fn isolation_resets_all_backoffs() {
    let mut candidates = connected();
    find(&mut candidates, [1, 2, 3], T);
    candidates.take_due(T + RECONNECT.gossip_wait, |_| true, || 0.5);
    candidates.observe(Connectivity::Isolated, T + RECONNECT.gossip_wait);
    assert_eq!(taken(&mut candidates, T + RECONNECT.gossip_wait), 3);
}

#[test]
fn candidates_are_bounded_and_the_newest_is_kept() {
    let mut candidates = Candidates::default();
    for seed in 0..=255 {
        find(&mut candidates, [seed], T);
        assert!(candidates.peers.contains_key(&peer(seed).id));
    }
    assert_eq!(candidates.peers.len(), MAX_FOUND);
}

#[test]
fn candidate_is_removed_only_by_its_source() {
    let mut candidates = Candidates::default();
    find(&mut candidates, [1, 2], T);
    candidates.set_configured(&configured([2]), T);
    candidates.remove(&peer(1).id, Source::Mdns);
    candidates.remove(&peer(2).id, Source::Mdns);
    assert_eq!(candidates.peers.keys().collect::<Vec<_>>(), [&peer(2).id]);
}

#[test]
fn early_join_waits_for_mdns_responses() {
    let (mut candidates, now) = (Candidates::default(), RECONNECT.mdns_response_time / 2);
    candidates.observe(Connectivity::Connected, now);
    candidates.observe_table(Some(2), now, || 0.5);
    assert!(candidates.is_join_pending(|_| true, now));
    assert_eq!(candidates.due(), Some(RECONNECT.mdns_response_time));
    assert!(!candidates.is_join_pending(|_| true, RECONNECT.mdns_response_time));
}
