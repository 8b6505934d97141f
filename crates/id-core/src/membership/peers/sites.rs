//! Tells a hub which peers can reach each other without it.
//!
//! Peers that the hub has reached in the same subnet, or behind the same public address, are at one
//! *site*. Announced addresses alone cannot show that, since many sites use the same private range.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use id_proto::{AddressPolicy, SignedAnnouncement, iroh_base::PublicKey};

use super::{Peers, Record};
use crate::membership::{Entry, Table};

/// The IP address at which a hub has last reached each peer directly.
pub type PeerIps = BTreeMap<PublicKey, IpAddr>;

impl Peers {
    pub(in crate::membership) fn ips(&self) -> &PeerIps {
        &self.ips
    }

    /// Records addresses, and drops those of unknown peers.
    pub(in crate::membership) fn note_ips(&mut self, ips: PeerIps, table: &Table) {
        self.ips.extend(ips);
        self.ips.retain(|peer, _| table.contains(peer) || self.records.get(peer).is_some());
    }

    /// Returns a predicate that selects the peers that need no relay: they are at the site of a present
    /// peer or of the node that has announced `own`, or are not behind NAT.
    pub(in crate::membership) fn needs_no_relay(
        &self,
        own: &SignedAnnouncement,
        table: &Table,
    ) -> impl Fn(&PublicKey) -> bool {
        let present = self.reachable(table).filter_map(|it| self.site_of(it));
        let sites: BTreeSet<_> = announced_ips(own).into_iter().map(site).chain(present).collect();
        move |peer| {
            let Some(entry) = self.get(peer).map(Record::entry) else { return false };
            let announced = announced_ips(&entry.announcement);
            let is_public = announced.iter().all(|ip| AddressPolicy::is_global(*ip))
                && self.ips.get(peer).is_some_and(|ip| announced.contains(&ip.to_canonical()));
            is_public || self.site_of(entry).is_some_and(|it| sites.contains(&it))
        }
    }

    fn site_of(&self, peer: &Entry) -> Option<IpAddr> {
        let ip = self.ips.get(&peer.node_id())?.to_canonical();
        // Any other private address is that of a proxy, or of a network that the peer has left.
        let is_own = ip.is_loopback() || announced_ips(&peer.announcement).contains(&ip);
        (is_own || AddressPolicy::is_global(ip)).then(|| site(ip))
    }
}

fn announced_ips(announcement: &SignedAnnouncement) -> Vec<IpAddr> {
    announcement.endpoint_addr().ip_addrs().map(|it| it.ip().to_canonical()).collect()
}

/// Returns a public IPv4 address as it is, and else the /24 or /64. Origin: these are the usual
/// subnets. A larger one counts as several sites, which only lengthens the wait.
fn site(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) if AddressPolicy::is_global(ip) => ip,
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() >> 8 << 8).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}
