//! Gives the peers that applications see the addresses of this machine, for [`Peer::ip`].

use id_proto::Peer;

use super::interfaces::{Interfaces, Rank};

/// Returns `peer` as an application on this machine sees it.
pub(crate) fn seen_from_here(peer: Peer) -> Peer {
    peer.seen_from(|| {
        let interfaces = Interfaces::now();
        let all = interfaces.iter().flat_map(|it| it.addrs.iter().copied());
        all.filter(|ip| interfaces.rank(*ip) != Rank::Internal).collect()
    })
}
