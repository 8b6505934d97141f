//! Generated histories of members and hubs, in virtual time.
//!
//! Each member runs the real [`HubTable`], and the real [`Link`] and [`Routes`] of its endpoint. TCP,
//! the checks, gossip and QUIC are modelled. No pair has a direct path, as behind strict NAT.
//!
//! The invariant: 30 s after the last fault, every pair that shares a reachable hub has connected, and
//! loses no packet of the session that it had before the faults.

use std::{collections::BTreeMap, net::SocketAddr, ops::Range, time::Duration};

use id_client::internals::{Effect, Link, Packet, Routes};
use id_core::hubs::{Candidate, HubState, HubTable, Known};
use id_proto::{
    hub::{Hub, Login},
    iroh_base::PublicKey,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::testing::id;

const STEP: Duration = Duration::from_millis(250);
const SECOND: Duration = Duration::from_secs(1);
const FIRST_FAULT: Duration = Duration::from_secs(10);
const LIMIT: Duration = Duration::from_secs(30);
/// The time after the limit in which no packet may be lost.
const PROOF: Duration = Duration::from_secs(20);
/// The timeouts of a check, and of a silent client at a hub.
const CHECK_TIME: Duration = Duration::from_secs(3);
const HUB_TIMEOUT: Duration = Duration::from_secs(40);
/// The time in which a member learns that a hub is gone, back, moved or revoked.
const GOSSIP_TIME: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Offline(usize),
    NoUdp(usize),
    NoTcp(usize),
    /// A member changes its network, which ends its TCP connections without a packet.
    Moves(usize),
    Restarts(usize),
    HubOffline(usize),
    HubRestarts(usize),
    HubRenumbered(usize),
    HubRevoked(usize),
    /// A member and a hub have no route to each other.
    Apart(usize, usize),
}

#[derive(Debug)]
struct History {
    /// Whether each hub and each member has IPv4, and IPv6.
    hubs: Vec<[bool; 2]>,
    members: Vec<[bool; 2]>,
    faults: Vec<(Range<Duration>, Cause)>,
    /// The last time at which a fault starts or ends.
    end: Duration,
}

impl History {
    fn generate(rng: &mut StdRng) -> Self {
        let (n_hubs, n_members) = (rng.random_range(1..=3), rng.random_range(2..=4));
        let mut versions =
            |_| [[true, true], [true, true], [true, false], [false, true]][rng.random_range(0..4)];
        let (hubs, members) =
            ((0..n_hubs).map(&mut versions).collect(), (0..n_members).map(versions).collect());
        // Few faults are the harder case for timeouts, since no other one delays the end.
        let (n_faults, mut end) = ([1, 2, 4, 8][rng.random_range(0..4)], FIRST_FAULT);
        let fault = |_| {
            let (member, hub) = (rng.random_range(0..n_members), rng.random_range(0..n_hubs));
            let start = FIRST_FAULT + STEP * rng.random_range(0..160);
            let (brief, long) = (start + STEP, start + STEP * rng.random_range(1..320));
            let lasting = if rng.random_bool(0.4) { Duration::MAX } else { long };
            let (until, cause) = match rng.random_range(0..11) {
                0 => (long, Cause::Offline(member)),
                1 => (lasting, Cause::NoUdp(member)),
                2 => (long, Cause::NoTcp(member)),
                3 => (brief, Cause::Moves(member)),
                4 => (brief, Cause::Restarts(member)),
                5 => (lasting, Cause::HubOffline(hub)),
                6 => (brief, Cause::HubRestarts(hub)),
                7 => (Duration::MAX, Cause::HubRenumbered(hub)),
                8 => (Duration::MAX, Cause::HubRevoked(hub)),
                _ => (lasting, Cause::Apart(member, hub)),
            };
            end = end.max(if until == Duration::MAX { start } else { until });
            (start..until, cause)
        };
        let faults = (0..n_faults).map(fault).collect();
        Self { hubs, members, faults, end }
    }

    fn has(&self, cause: Cause, now: Duration) -> bool {
        self.faults.iter().any(|it| it.1 == cause && it.0.contains(&now))
    }

    fn addrs(&self, hub: usize, now: Duration) -> Vec<SocketAddr> {
        let n = u8::from(self.has(Cause::HubRenumbered(hub), now));
        let both: [SocketAddr; 2] = [
            ([44, n, 0, hub as u8], 4433).into(),
            ([0x2a0a, n.into(), 0, 0, 0, 0, 0, hub as u16], 4433).into(),
        ];
        both.into_iter().zip(self.hubs[hub]).filter(|it| it.1).map(|it| it.0).collect()
    }

    /// Returns whether TCP passes between a member and a hub at `addr`.
    fn passes(&self, member: usize, hub: usize, addr: SocketAddr, now: Duration) -> bool {
        let causes = [
            Cause::Offline(member),
            Cause::NoTcp(member),
            Cause::HubOffline(hub),
            Cause::Apart(member, hub),
        ];
        self.members[member][usize::from(addr.is_ipv6())]
            && !causes.iter().any(|it| self.has(*it, now))
            && self.addrs(hub, now).contains(&addr)
    }

    /// Returns the address at which a check finds the hub. A new one needs UDP, or an operator's word.
    fn finds(&self, member: usize, hub: usize, known: &Known, now: Duration) -> Option<SocketAddr> {
        let may_be_new = known.candidate.is_operator || !self.has(Cause::NoUdp(member), now);
        let announced = known.candidate.addrs.iter().copied().filter(|_| may_be_new);
        known.proven.into_iter().chain(announced).find(|it| self.passes(member, hub, *it, now))
    }

    /// Returns whether a member can use a hub after the last fault.
    fn reaches(&self, member: usize, hub: usize) -> bool {
        let lacks_proof = hub > 0
            && self.has(Cause::NoUdp(member), self.end)
            && self.has(Cause::HubRenumbered(hub), self.end);
        !lacks_proof
            && !self.has(Cause::HubRevoked(hub), self.end)
            && self.addrs(hub, self.end).iter().any(|it| self.passes(member, hub, *it, self.end))
    }
}

#[derive(Default)]
struct Member {
    table: HubTable,
    /// The running checks, with their ends.
    checks: Vec<(Duration, PublicKey, HubState)>,
    uplinks: BTreeMap<Hub, Uplink>,
    routes: Routes,
}

#[derive(Default)]
struct Uplink {
    link: Link,
    is_dialling: bool,
    awaits_pong: bool,
    /// The time at which the hub has last heard from this connection, while both ends have it.
    heard_at: Option<Duration>,
}

struct World {
    history: History,
    rng: StdRng,
    hub_ids: Vec<PublicKey>,
    members: Vec<Member>,
    /// The time at which each hub has last heard from each member.
    clients: BTreeMap<(usize, usize), Duration>,
    now: Duration,
}

impl World {
    fn index(&self, id: PublicKey) -> usize {
        self.hub_ids.iter().position(|it| *it == id).unwrap()
    }

    /// Does what `runtime/hubs.rs` does for one member.
    fn follow(&mut self, me: usize) {
        let (history, now, then) = (&self.history, self.now, self.now.saturating_sub(GOSSIP_TIME));
        let candidate = |(hub, id): (usize, &PublicKey)| {
            let is_in_doubt =
                history.has(Cause::HubOffline(hub), then) || history.has(Cause::Offline(me), then);
            let addrs = history.addrs(hub, then);
            let candidate =
                Candidate { id: *id, name: None, addrs, is_in_doubt, is_operator: hub == 0 };
            (!history.has(Cause::HubRevoked(hub), then)).then_some(candidate)
        };
        let mut member = std::mem::take(&mut self.members[me]);
        if history.has(Cause::Restarts(me), now) {
            member = Member { table: HubTable::new(member.table.proven()), ..Member::default() };
        }
        if history.has(Cause::Moves(me), now) {
            member.table.hurry(now);
        }
        member.table.update(
            self.hub_ids.iter().enumerate().filter_map(candidate).collect(),
            |_| false,
            now,
        );
        for (_, id, state) in member.checks.extract_if(.., |it| it.0 <= now) {
            let hub = member.table.on_checked(id, state, now);
            hub.and_then(|it| member.uplinks.get_mut(&it))
                .into_iter()
                .for_each(|it| it.link.retry());
        }
        let usable = member.table.usable();
        member.uplinks.retain(|hub, _| usable.contains(hub));
        usable.into_iter().for_each(|hub| _ = member.uplinks.entry(hub).or_default());
        let logins: Vec<_> =
            member.uplinks.iter().map(|(hub, it)| (*hub, it.link.login())).collect();
        member.table.on_logins(&logins, now);
        for known in member.table.start_checks(now) {
            let id = known.candidate.id;
            member.checks.push(match history.finds(me, self.index(id), &known, now) {
                Some(addr) => (now + 2 * STEP, id, HubState::Up(addr)),
                None => (now + CHECK_TIME, id, HubState::Unreachable),
            });
        }
        member.uplinks.iter_mut().for_each(|(hub, uplink)| self.drive(me, *hub, uplink));
        self.members[me] = member;
    }

    /// Does what an uplink's task and its hub do.
    fn drive(&mut self, me: usize, Hub { id, addr }: Hub, uplink: &mut Uplink) {
        let (hub, now, random) = (self.index(id), self.now, self.rng.random());
        let passes = self.history.passes(me, hub, addr, now);
        let is_reset = self.history.has(Cause::HubRestarts(hub), now);
        if is_reset || self.history.has(Cause::Moves(me), now) {
            uplink.heard_at = None;
        }
        uplink.heard_at.take_if(|at| now > *at + HUB_TIMEOUT);
        match uplink.link.poll(now) {
            Some(Effect::Dial) => uplink.is_dialling = true,
            Some(Effect::Ping) => uplink.awaits_pong = true,
            Some(Effect::Close) => {
                (uplink.is_dialling, uplink.awaits_pong, uplink.heard_at) = (false, false, None);
                uplink.link.on_failed(Login::Failed, now, random);
            }
            Some(Effect::Stalled) | None => {}
        }
        if passes && std::mem::take(&mut uplink.is_dialling) {
            uplink.link.on_opened(STEP.mul_f64(random), now);
        } else if passes && uplink.heard_at.is_some() && std::mem::take(&mut uplink.awaits_pong) {
            uplink.link.on_heard(now);
        } else {
            return;
        }
        uplink.heard_at = Some(now);
        self.clients.insert((hub, me), now);
    }

    /// Returns whether the packet arrives.
    fn send(&mut self, from: usize, to: usize, packet: Packet) -> bool {
        let (now, [sender, receiver]) = (self.now, [from, to].map(|it| [it as u8; 32]));
        let Member { routes, uplinks, .. } = &mut self.members[from];
        let responsive = uplinks.iter().filter_map(|(hub, it)| Some((hub.id, it.link.rtt()?)));
        let only = routes.choose(&receiver, packet, responsive, now);
        let chosen: Vec<_> =
            uplinks.keys().filter(|it| only.is_none_or(|id| id == it.id)).copied().collect();
        let mut arrives = false;
        for Hub { id, addr } in chosen {
            let hub = self.index(id);
            let Member { routes, uplinks, .. } = &mut self.members[from];
            let uplink = uplinks.get_mut(&Hub { id, addr }).unwrap();
            uplink.link.on_sent(now);
            if uplink.heard_at.is_none() || !self.history.passes(from, hub, addr, now) {
                continue;
            }
            uplink.heard_at = Some(now);
            self.clients.insert((hub, from), now);
            if self.clients.get(&(hub, to)).is_none_or(|at| now > *at + HUB_TIMEOUT) {
                uplink.link.on_heard(now);
                routes.on_absent(&receiver, id, now);
            }
            let Member { routes, uplinks, .. } = &mut self.members[to];
            for (at, uplink) in
                uplinks.iter_mut().filter(|(at, it)| at.id == id && it.heard_at.is_some())
            {
                if self.history.passes(to, hub, at.addr, now) {
                    uplink.link.on_heard(now);
                    routes.on_received(&sender, packet, id, now);
                    arrives = true;
                }
            }
        }
        arrives
    }

    fn exchange(&mut self, a: usize, b: usize, packet: Packet) -> bool {
        self.send(a, b, packet) && self.send(b, a, packet)
    }
}

/// Checks the invariant, and returns the number of pairs to which it applies. With `dials`, the pairs
/// try a new connection each second after the faults. Otherwise, their sessions recover by themselves.
fn check(seed: u64, dials: bool) -> usize {
    let mut rng = StdRng::seed_from_u64(seed);
    let history = History::generate(&mut rng);
    let (n_members, end) = (history.members.len(), history.end);
    let shares_hub = |&(a, b): &(usize, usize)| {
        (0..history.hubs.len()).any(|hub| history.reaches(a, hub) && history.reaches(b, hub))
    };
    let pairs: Vec<_> =
        (0..n_members).flat_map(|a| (0..a).map(move |b| (a, b))).filter(shares_hub).collect();
    // A busy session sends each second, and an idle one only its keep-alives.
    let periods: Vec<u32> = pairs.iter().map(|_| [4, 20][rng.random_range(0..2)]).collect();
    let mut unconnected = if dials { pairs.clone() } else { Vec::new() };
    let mut world = World {
        hub_ids: (1..=history.hubs.len() as u16).map(id).collect(),
        members: (0..n_members).map(|_| Member::default()).collect(),
        history,
        rng,
        clients: BTreeMap::new(),
        now: Duration::ZERO,
    };
    for n in (0..).take_while(|n| STEP * *n < end + LIMIT + PROOF) {
        world.now = STEP * n;
        (0..n_members).for_each(|member| world.follow(member));
        if world.now >= end && n % SECOND.div_duration_f32(STEP) as u32 == 0 {
            unconnected.retain(|&(a, b)| !world.exchange(a, b, Packet::Handshake));
        }
        let sessions = pairs.iter().zip(&periods).filter(|it| n % it.1 == 0);
        let lossy: Vec<_> = sessions
            .map(|it| it.0)
            .filter(|it| !world.exchange(it.0, it.1, Packet::Data))
            .collect();
        assert!(
            world.now < end + LIMIT || lossy.is_empty() && unconnected.is_empty(),
            "seed {seed} at {:?}: lossy {lossy:?}, unconnected {unconnected:?}, in {:#?}",
            world.now,
            world.history
        );
    }
    pairs.len()
}

#[test]
fn pairs_that_share_a_hub_recover_within_30_s() {
    let n_pairs: usize = (0..500).map(|seed| check(seed, seed % 2 == 0)).sum();
    assert!(n_pairs > 750, "the histories leave only {n_pairs} pairs to check");
}
