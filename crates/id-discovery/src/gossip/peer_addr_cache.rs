//! Peer addresses from HyParView messages (`PeerData`), and the encoding of this node's own.
//!
//! The addresses are unauthenticated, so the address policy filters them before a dial.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use id_client::AddressPolicy;
use id_core::gossip::wire::MAX_PEER_DATA;
use id_proto::iroh_base::{EndpointAddr, PublicKey, RelayUrl, TransportAddr};
use iroh_gossip::proto::PeerData;
use serde::{Deserialize, Serialize};

/// Capacity of the cache. Origin: HyParView tracks a few dozen peers, and uses an address soon
/// after receiving it.
const MAX_PEERS: usize = 1024;

/// The addresses of the most recently named peers.
#[derive(Debug, Default)]
pub(super) struct PeerAddrCache {
    by_peer: BTreeMap<PublicKey, (u64, EndpointAddr)>,
    by_age: BTreeMap<u64, PublicKey>,
    n_inserted: u64,
}

/// The encoding of `PeerData` in iroh-gossip 0.101.
#[derive(Debug, Serialize, Deserialize)]
struct Wire {
    relay: Option<RelayUrl>,
    sockets: BTreeSet<SocketAddr>,
}

impl PeerAddrCache {
    /// Stores the addresses claimed for `peer`. Returns the evicted peer, if any.
    pub(super) fn insert(&mut self, peer: PublicKey, data: &PeerData) -> Option<PublicKey> {
        self.remove(&peer);
        self.n_inserted += 1;
        self.by_peer.insert(peer, (self.n_inserted, read(peer, data)));
        self.by_age.insert(self.n_inserted, peer);
        let (_, oldest) =
            self.by_age.first_key_value().filter(|_| self.by_age.len() > MAX_PEERS)?;
        let oldest = *oldest;
        self.remove(&oldest);
        Some(oldest)
    }

    fn remove(&mut self, peer: &PublicKey) {
        if let Some((age, _)) = self.by_peer.remove(peer) {
            self.by_age.remove(&age);
        }
    }

    /// Returns the cached addresses of `peer` that `policy` allows. A dial also uses the addresses
    /// that the endpoint knows.
    pub(super) fn get(&self, peer: PublicKey, policy: &AddressPolicy) -> EndpointAddr {
        let claimed = self.by_peer.get(&peer).map(|(_, addr)| addr.clone());
        policy.select(claimed.unwrap_or(EndpointAddr::new(peer)))
    }
}

fn read(peer: PublicKey, data: &PeerData) -> EndpointAddr {
    let Ok(wire) = postcard::from_bytes::<Wire>(data.as_bytes()) else {
        return EndpointAddr::new(peer);
    };
    let relay = wire.relay.map(TransportAddr::Relay);
    EndpointAddr::from_parts(peer, wire.sockets.into_iter().map(TransportAddr::Ip).chain(relay))
}

/// Encodes the longest prefix of `addrs` that fits into [`MAX_PEER_DATA`].
pub(super) fn write(addrs: &[TransportAddr]) -> PeerData {
    let mut n = addrs.len();
    loop {
        let data = write_all(&addrs[..n]);
        if n == 0 || data.len() <= MAX_PEER_DATA {
            return PeerData::new(data);
        }
        n -= 1;
    }
}

fn write_all(addrs: &[TransportAddr]) -> Vec<u8> {
    let mut wire = Wire { relay: None, sockets: BTreeSet::new() };
    for addr in addrs {
        match addr {
            TransportAddr::Ip(socket) => {
                wire.sockets.insert(*socket);
            }
            TransportAddr::Relay(url) => wire.relay = Some(url.clone()),
            _ => {}
        }
    }
    postcard::to_stdvec(&wire).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, iroh_base::SecretKey};

    use super::*;

    fn peer(n: u16) -> PublicKey {
        let mut seed = [0; 32];
        seed[..2].copy_from_slice(&n.to_le_bytes());
        SecretKey::from_bytes(&seed).public()
    }

    fn ip(addr: &str) -> TransportAddr {
        TransportAddr::Ip(addr.parse().unwrap())
    }

    fn relay(url: &str) -> TransportAddr {
        TransportAddr::Relay(url.parse().unwrap())
    }

    #[test]
    fn addrs_round_trip_and_policy_filters_them() {
        let claimed = [ip("8.8.8.8:1"), ip("10.0.0.1:2"), relay("https://relay.example")];
        let mut cache = PeerAddrCache::default();
        cache.insert(peer(1), &write(&claimed));
        let all = cache.get(peer(1), &AddressPolicy::anything());
        assert_eq!(all, EndpointAddr::from_parts(peer(1), claimed.clone()));
        let strict = cache.get(peer(1), &AddressPolicy::new(&Network::public()));
        let [first, _, last] = claimed;
        assert_eq!(strict, EndpointAddr::from_parts(peer(1), [first, last]));
    }

    #[test]
    fn encoding_keeps_leading_addrs() {
        let addrs: Vec<_> = (1..100).map(|n| ip(&format!("[2001:4860::{n}]:1"))).collect();
        let data = write(&addrs);
        assert!((MAX_PEER_DATA - 30..=MAX_PEER_DATA).contains(&data.as_bytes().len()));
        let read = read(peer(1), &data);
        assert!(read.addrs.contains(&addrs[0]) && !read.addrs.contains(&addrs[98]));
    }

    #[test]
    fn ignores_garbage_and_evicts_oldest() {
        let mut cache = PeerAddrCache::default();
        for n in 0..MAX_PEERS as u16 {
            assert_eq!(cache.insert(peer(n), &PeerData::new(vec![7; 9])), None);
        }
        assert!(cache.get(peer(1), &AddressPolicy::anything()).is_empty());
        cache.insert(peer(0), &write(&[ip("8.8.8.8:1")]));
        assert_eq!(cache.insert(peer(2000), &PeerData::default()), Some(peer(1)));
        assert!(!cache.get(peer(0), &AddressPolicy::anything()).is_empty());
        assert_eq!((cache.by_peer.len(), cache.by_age.len()), (MAX_PEERS, MAX_PEERS));
    }
}
