//! Chooses the hub for each packet. Sans-IO.
//!
//! A packet takes the nearest hub through which its receiver was recently heard. Handshakes, and one
//! packet every few seconds, go through all hubs, so the receiver learns which ones both can use.
//! A hub can forge the sender of a packet, but that wins it no traffic from a nearer hub.

use std::{collections::HashMap, time::Duration};

use id_proto::iroh_base::PublicKey;

/// Interval between two packets that go through all hubs. Origin: that of iroh's keep-alives.
const COPY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a hub is used for a peer that is no longer heard through it. Origin: one copy may be lost.
const MAX_AGE: Duration = Duration::from_secs(11);
/// The same after a handshake, which may be the attempt to replace a failed connection. Origin: QUIC
/// repeats its first packet after a second.
const MAX_AGE_AT_HANDSHAKE: Duration = Duration::from_secs(1);
/// How long all packets for a peer go through all hubs after its handshake. A caller whose path
/// is bound to one hub ignores the others until its handshake is confirmed. Origin: a guess at the
/// time in which a busy node sends that confirmation.
const CONFIRM_TIME: Duration = Duration::from_millis(500);
/// How long a hub's report of an absent peer holds. Origin: a dial repeats its packet, and so the
/// report, within that time.
const ABSENCE_TIME: Duration = Duration::from_secs(5);
/// Maximum number of peers with a route. Packets for further ones go through all hubs. Origin: the
/// clients of a hub.
const MAX_PEERS: usize = 4096;

/// The kind of a QUIC packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packet {
    /// It has a long header.
    Handshake,
    /// It belongs to an established connection.
    Data,
}

/// The hubs through which the receivers of recent packets were heard.
#[derive(Debug, Default)]
pub struct Routes {
    peers: HashMap<[u8; 32], Route>,
    prune_at: Duration,
}

#[derive(Debug, Default)]
struct Route {
    heard: Vec<(PublicKey, Duration)>,
    absent: Vec<(PublicKey, Duration)>,
    copy_at: Duration,
    copy_all_until: Duration,
}

impl Routes {
    /// Returns the hub for a packet to `peer`, or `None` if it goes through all. `responsive` are the
    /// working hubs, with their round trips.
    pub fn choose(
        &mut self,
        peer: &[u8; 32],
        packet: Packet,
        responsive: impl Iterator<Item = (PublicKey, Duration)>,
        now: Duration,
    ) -> Option<PublicKey> {
        if now >= self.prune_at {
            self.peers.retain(|_, it| now < it.copy_at + MAX_AGE);
            self.peers.shrink_to(2 * self.peers.len());
            self.prune_at = now + MAX_AGE;
        }
        if self.peers.len() >= MAX_PEERS && !self.peers.contains_key(peer) {
            return None;
        }
        let route = self.peers.entry(*peer).or_default();
        let max_age = if packet == Packet::Data { MAX_AGE } else { MAX_AGE_AT_HANDSHAKE };
        route.heard.retain(|(_, at)| now < *at + max_age);
        if packet == Packet::Handshake || now >= route.copy_at || now < route.copy_all_until {
            route.copy_at = now + COPY_INTERVAL;
            return None;
        }
        let shared = responsive.filter(|(hub, _)| route.heard.iter().any(|it| it.0 == *hub));
        shared.min_by_key(|(_, rtt)| *rtt).map(|(hub, _)| hub)
    }

    /// Records a packet from `peer`. Returns whether it is the receiver of a recent packet.
    pub fn on_received(
        &mut self,
        peer: &[u8; 32],
        packet: Packet,
        hub: PublicKey,
        now: Duration,
    ) -> bool {
        let Some(route) = self.peers.get_mut(peer) else { return false };
        route.heard.retain(|it| it.0 != hub);
        route.heard.push((hub, now));
        route.absent.retain(|it| it.0 != hub);
        if packet == Packet::Handshake {
            route.copy_all_until = now + CONFIRM_TIME;
        }
        true
    }

    /// Returns the hubs through which `peer` was recently heard.
    pub(crate) fn heard_at(&self, peer: &[u8; 32]) -> impl Iterator<Item = PublicKey> {
        self.peers.get(peer).into_iter().flat_map(|it| &it.heard).map(|it| it.0)
    }

    /// Returns when `peer` was last heard through any hub.
    pub(crate) fn last_heard(&self, peer: &[u8; 32]) -> Option<Duration> {
        self.peers.get(peer)?.heard.iter().map(|it| it.1).max()
    }

    /// Records that `peer` is not connected to `hub`.
    pub fn on_absent(&mut self, peer: &[u8; 32], hub: PublicKey, now: Duration) {
        if let Some(route) = self.peers.get_mut(peer) {
            route.heard.retain(|it| it.0 != hub);
            route.absent.retain(|it| it.0 != hub && now < it.1 + ABSENCE_TIME);
            route.absent.push((hub, now));
        }
    }

    /// Returns whether `hub` has recently reported that `peer` is not connected to it.
    pub(crate) fn is_absent(&self, peer: &[u8; 32], hub: PublicKey, now: Duration) -> bool {
        let mut reports = self.peers.get(peer).into_iter().flat_map(|it| &it.absent);
        reports.any(|it| it.0 == hub && now < it.1 + ABSENCE_TIME)
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const PEER: &[u8; 32] = &[9; 32];

    fn hubs() -> [PublicKey; 2] {
        [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public())
    }

    /// The first hub is the nearer one.
    fn choose(routes: &mut Routes, packet: Packet, secs: u64) -> Option<PublicKey> {
        let responsive = hubs().into_iter().zip([10, 20].map(Duration::from_millis));
        routes.choose(PEER, packet, responsive, Duration::from_secs(secs))
    }

    #[test]
    fn nearest_shared_hub_is_used() {
        let ([near, far], routes) = (hubs(), &mut Routes::default());
        assert_eq!(choose(routes, Packet::Handshake, 0), None);
        assert_eq!(choose(routes, Packet::Data, 0), None);
        routes.on_received(PEER, Packet::Data, far, Duration::ZERO);
        assert_eq!(choose(routes, Packet::Data, 1), Some(far));
        routes.on_received(PEER, Packet::Data, near, Duration::ZERO);
        assert_eq!(choose(routes, Packet::Data, 1), Some(near));
        routes.on_absent(PEER, near, Duration::ZERO);
        assert_eq!(choose(routes, Packet::Data, 1), Some(far));
    }

    #[test]
    fn absence_holds_for_one_hub_until_it_expires_or_the_peer_is_heard() {
        let ([near, far], routes, now) = (hubs(), &mut Routes::default(), Duration::ZERO);
        choose(routes, Packet::Handshake, 0);
        routes.on_absent(PEER, near, now);
        assert_eq!([near, far].map(|hub| routes.is_absent(PEER, hub, now)), [true, false]);
        assert!(!routes.is_absent(PEER, near, ABSENCE_TIME));
        routes.on_received(PEER, Packet::Data, near, now);
        assert!(!routes.is_absent(PEER, near, now));
    }

    #[test]
    fn confirmation_of_a_handshake_goes_through_all_hubs() {
        let ([near, far], routes) = (hubs(), &mut Routes::default());
        choose(routes, Packet::Handshake, 0);
        for hub in [near, far] {
            routes.on_received(PEER, Packet::Handshake, hub, Duration::ZERO);
        }
        assert_eq!([0, 1].map(|secs| choose(routes, Packet::Data, secs)), [None, Some(near)]);
    }

    #[test]
    fn forged_packets_attract_no_traffic() {
        let ([near, far], routes) = (hubs(), &mut Routes::default());
        for secs in 0..60 {
            assert_ne!(choose(routes, Packet::Data, secs), Some(far));
            routes.on_received(PEER, Packet::Data, far, Duration::from_secs(secs));
            // The peer itself uses this hub only for its copies.
            if secs % COPY_INTERVAL.as_secs() == 0 {
                routes.on_received(PEER, Packet::Data, near, Duration::from_secs(secs));
            }
        }
    }

    #[test]
    fn routes_are_bounded_and_expire() {
        let mut routes = Routes::default();
        for n in 0..2 * MAX_PEERS {
            let peer = blake3::hash(&n.to_le_bytes());
            routes.choose(peer.as_bytes(), Packet::Data, [].into_iter(), Duration::ZERO);
        }
        assert_eq!(routes.peers.len(), MAX_PEERS);
        choose(&mut routes, Packet::Data, (COPY_INTERVAL + MAX_AGE).as_secs());
        assert_eq!(routes.peers.len(), 1);
    }
}
