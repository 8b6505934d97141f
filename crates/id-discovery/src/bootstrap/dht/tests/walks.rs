//! Walks in a model of a DHT of eight million nodes, in virtual time.
//!
//! A node's id starts with the 23 bits of its number. It responds with eight nodes from the bucket
//! that holds the target, after 50 to 600 ms. Half of the nodes are dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use mainline::Id;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::fixture::millis;
use crate::bootstrap::dht::{
    krpc::Server,
    line::Line,
    walk::{Ask, CLOSEST, MAX_REQUESTS, Walk},
};

const BITS: u32 = 23;
const ROUTERS: [u32; 4] = [0x10_0001, 0x30_0002, 0x50_0003, 0x70_0004];

fn id(number: u32) -> Id {
    let prefix = (number << (32 - BITS)).to_be_bytes();
    std::array::from_fn::<u8, 20, _>(|at| prefix.get(at).copied().unwrap_or(0)).into()
}

/// Returns the node of this number. Any id is secure at a private address, so odd nodes get a public
/// one if `is_mixed`.
fn server(number: u32, is_mixed: bool) -> Server {
    let net = if is_mixed && number % 2 == 1 { 11 } else { 10 };
    Server { id: id(number), addr: SocketAddrV4::new(Ipv4Addr::from(net << 24 | number), 1) }
}

fn number_of(addr: SocketAddrV4) -> u32 {
    addr.ip().to_bits() % (1 << BITS)
}

/// Returns the round trip to a node, unless it is dead.
fn round_trip(number: u32) -> Option<Duration> {
    let mut rng = StdRng::seed_from_u64(number.into());
    (rng.random() || ROUTERS.contains(&number)).then(|| millis(rng.random_range(50..600)))
}

/// Returns the nodes that `number` lists for `target`.
fn listed(number: u32, target: u32) -> Vec<u32> {
    let Some(free @ 5..) = (number ^ target).checked_ilog2() else {
        return (0..16).map(|it| target ^ it).filter(|it| *it != number).take(8).collect();
    };
    let mut rng = StdRng::seed_from_u64(u64::from(number) << 8 | u64::from(free));
    (0..8).map(|_| (target >> free << free) | rng.random_range(0..1 << free)).collect()
}

/// Runs `walk` to its end. Returns the addresses that it has asked.
fn run(
    walk: &mut Walk,
    mut respond: impl FnMut(SocketAddrV4) -> Option<(Duration, Id, Vec<Server>)>,
) -> Vec<SocketAddrV4> {
    let (line, mut now) = (Line::default(), Duration::ZERO);
    let (mut open, mut asked) = (BTreeMap::new(), Vec::new());
    loop {
        for ask in walk.poll(now, now + line.slow_after()) {
            let response = respond(ask.addr());
            let delay = response.as_ref().map_or(line.request_timeout(), |it| it.0);
            open.insert((now + delay, asked.len()), (ask, response));
            asked.push(ask.addr());
        }
        if walk.is_done() {
            return asked;
        }
        let next = open.first_entry().expect("a running walk has an open request");
        match walk.next_due(now).filter(|due| *due < next.key().0) {
            Some(due) => now = due,
            None => {
                now = next.key().0;
                match next.remove() {
                    (ask, Some((_, id, nodes))) => walk.on_response(ask, id, &nodes),
                    (ask, None) => walk.on_failure(ask),
                }
            }
        }
    }
}

/// Walks to `target` from two of the routers. Returns the holders and the number of requests.
fn walk_to(target: u32, routers: &[u32], is_mixed: bool) -> (BTreeSet<SocketAddrV4>, usize) {
    let routers: Vec<_> = routers.iter().map(|it| server(*it, is_mixed).addr).collect();
    let mut walk = Walk::new(id(target), CLOSEST / 2, Vec::new(), &routers);
    let asked = run(&mut walk, |addr| {
        let number = number_of(addr);
        let nodes = listed(number, target).into_iter().map(|it| server(it, is_mixed));
        Some((round_trip(number)?, id(number), nodes.collect()))
    });
    (walk.holders().collect(), asked.len())
}

#[test]
fn writer_and_reader_meet_within_forty_five_requests() {
    for (is_mixed, max_mean) in [(false, 45), (true, 60)] {
        let mut rng = StdRng::seed_from_u64(1);
        let (n_walks, mut n_requests, mut n_missed) = (200, 0, 0);
        for _ in 0..n_walks {
            let target = rng.random_range(0..1 << BITS);
            let (written, n) = walk_to(target, &ROUTERS[..2], is_mixed);
            let (read, _) = walk_to(target, &ROUTERS[2..], is_mixed);
            let is_secure = |addr: &&SocketAddrV4| addr.ip().is_private();
            assert!(written.iter().filter(is_secure).count() >= CLOSEST / 2 || written.len() >= 16);
            n_missed += usize::from(written.is_disjoint(&read));
            n_requests += n;
        }
        assert!(n_missed <= n_walks / 100, "{n_missed} readers miss the value");
        assert!(n_requests <= n_walks * max_mean, "{} requests", n_requests / n_walks);
    }
}

#[test]
fn every_server_of_a_small_dht_is_asked_once() {
    for n in 1..=CLOSEST as u32 {
        let all: Vec<_> = (1..=n).map(|it| server(it << 19, false)).collect();
        let mut walk = Walk::new(id(7), CLOSEST / 2, Vec::new(), &[all[0].addr]);
        let asked = run(&mut walk, |addr| Some((millis(5), id(number_of(addr)), all.clone())));
        assert_eq!((walk.holders().count(), asked.len()), (all.len(), 1 + all.len()));
    }
}

#[test]
fn dead_memory_falls_back_to_the_bootstrap_nodes() {
    let (known, router) = ((1..20).map(|it| server(it, false)).collect(), server(99, false));
    let mut walk = Walk::new(id(7), CLOSEST / 2, known, &[router.addr]);
    run(&mut walk, |addr| (addr == router.addr).then(|| (millis(5), router.id, Vec::new())));
    assert_eq!(walk.holders().collect::<Vec<_>>(), [router.addr]);
}

#[test]
fn endless_referrals_are_cut_off() {
    let mut walk = Walk::new(id(0), CLOSEST, Vec::new(), &[server(1 << 22, false).addr]);
    let mut next = 1 << 22;
    let asked = run(&mut walk, |addr| {
        next -= 20;
        let nodes = (next..next + 20).map(|it| server(it, false)).collect();
        Some((millis(5), id(number_of(addr)), nodes))
    });
    assert_eq!(asked.len(), MAX_REQUESTS);
}

#[test]
fn one_public_address_gets_one_place() {
    let router = server(1 << 22, false);
    let mut walk = Walk::new(id(0), CLOSEST, Vec::new(), &[router.addr]);
    assert_eq!(walk.poll(Duration::ZERO, millis(1)), [Ask::Bootstrap(router.addr)]);
    let at = |port| Server { id: id(port), addr: SocketAddrV4::new([8; 4].into(), port as u16) };
    walk.on_response(Ask::Bootstrap(router.addr), router.id, &[1, 2, 3].map(at));
    let asked = [Ask::Server(at(1).addr), Ask::Server(router.addr)];
    assert_eq!(walk.poll(Duration::ZERO, millis(1)), asked);
}
