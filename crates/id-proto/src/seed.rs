//! Bootstrap peers that are named by their host.

use std::{fmt, str::FromStr};

use iroh_base::PublicKey;

use crate::{
    HostPort, ParsePeerError, PeerRef,
    ticket::{list_items, pasted, pasted_addr},
};

/// A bootstrap peer in the form `[ID@]HOST[:PORT]`. A name may stand for many peers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Seed {
    /// The expected node id. Without one, any member of the network is accepted.
    pub id: Option<PublicKey>,
    /// The peer's address.
    pub host: HostPort,
}

impl Seed {
    /// The conventional UDP port, used for seeds that have none.
    pub const DEFAULT_PORT: u16 = 4433;
}

impl From<HostPort> for Seed {
    fn from(host: HostPort) -> Self {
        Self { id: None, host }
    }
}

impl FromStr for Seed {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let Some((id, host)) = s.split_once('@') else {
            return s.parse::<HostPort>().map(Self::from);
        };
        // `PeerRef` keeps tickets, which may contain a secret, out of its errors.
        match id.parse() {
            Ok(PeerRef::Addr(peer)) => Ok(Self { id: Some(peer.id), host: host.parse()? }),
            Err(ParsePeerError::NotAPeer(id)) => Err(ParsePeerError::BadNodeId(id)),
            _ => Err(ParsePeerError::BadTicket("it is followed by an address".to_owned())),
        }
    }
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            Some(id) => write!(f, "{id}@{}", self.host),
            None => self.host.fmt(f),
        }
    }
}

/// A comma-separated list of peers and seeds, as `--bootstrap` takes it.
///
/// Lists that [`PeerRef::parse_list`] accepts keep their meaning: an `IP:PORT` directly after `ID`
/// or `ID@IP:PORT` is another address of that peer. A single word without a port is rejected,
/// because it is more likely a truncated id than a host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BootstrapList {
    /// Items that can be dialled as they are.
    pub peers: Vec<PeerRef>,
    /// Items whose address or id must be looked up.
    pub seeds: Vec<Seed>,
}

impl FromStr for BootstrapList {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let (mut list, mut follows_peer) = (Self::default(), false);
        for item in list_items(s) {
            if follows_peer
                && let Some(addr) = pasted_addr(item)
                && let Some(PeerRef::Addr(last)) = list.peers.last_mut()
            {
                *last = last.clone().with_ip_addr(addr);
                continue;
            }
            let peer = item.parse();
            follows_peer = peer.is_ok();
            match peer {
                Ok(peer) => list.peers.push(peer),
                Err(ParsePeerError::NotAPeer(_) | ParsePeerError::BadAddr(_))
                    if pasted(item).contains(['@', ':', '.']) =>
                {
                    list.seeds.push(item.parse()?);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    #[test]
    fn list_separates_peers_from_seeds() {
        let peer = format!("{ID}@10.0.0.2:1,10.0.0.3:1");
        let pinned = format!("{ID}@seed");
        let list = format!("10.0.0.1:1, {peer}, seed:1, 10.0.0.4:1, {pinned}, a.example.");
        let list: BootstrapList = list.parse().unwrap();
        assert_eq!(list.peers, PeerRef::parse_list(&peer).unwrap());
        let seeds: Vec<_> = list.seeds.iter().map(Seed::to_string).collect();
        assert_eq!(seeds, ["10.0.0.1:1", "seed:1", "10.0.0.4:1", &pinned, "a.example."]);
    }

    #[test]
    fn quoted_list_keeps_its_last_address() {
        let list = format!("{ID},{ID}@10.0.0.2:1,10.0.0.3:1");
        let quoted: BootstrapList = format!("\"{list}\"").parse().unwrap();
        assert_eq!(quoted.peers, PeerRef::parse_list(&list).unwrap());
        assert!(
            format!("{list}...").parse::<BootstrapList>().is_err(),
            "the port may be truncated"
        );
    }

    #[test]
    fn damaged_ids_and_tickets_are_not_hosts() {
        for text in [&ID[..63], "8a88e3dd.", "8a88@a.example:1", "idticketab.c", "x.idticketab:1"] {
            assert!(text.parse::<BootstrapList>().is_err(), "{text}");
        }
    }
}
