//! Parser of TXT records that list peers.

use std::sync::LazyLock;

use id_proto::{
    Network, PeerRef, Ticket,
    iroh_base::{EndpointAddr, TransportAddr},
    limits::MAX_TICKET_LEN,
};
use iroh::dns::TxtRecordData;

use crate::net::{Interfaces, announce::most_useful};

/// Maximum number of records read from one response. Origin: a guess; 64 tickets fill a response
/// over TCP.
const MAX_RECORDS: usize = 64;
/// Maximum length of a record, in bytes. Origin: the longest ticket, in base32.
const MAX_RECORD_LEN: usize = 8 + MAX_TICKET_LEN.div_ceil(5) * 8;

/// Extracts the peers of `network` from a response.
pub(super) fn parse(records: &[TxtRecordData], network: &Network) -> DnsPeers {
    let mut found = DnsPeers { own: Interfaces::when_needed(), ..DnsPeers::default() };
    for record in records.iter().take(MAX_RECORDS).filter_map(text) {
        found.read(&record, network);
    }
    found
}

/// Concatenates a record's strings. Returns `None` if the result is too long or not UTF-8.
fn text(record: &TxtRecordData) -> Option<String> {
    let mut bytes = Vec::new();
    for string in record.iter() {
        bytes.extend_from_slice(string);
        if bytes.len() > MAX_RECORD_LEN {
            return None;
        }
    }
    String::from_utf8(bytes).ok()
}

/// Parses the peers in a record that consists of `strings`.
#[cfg(feature = "test-util")]
pub(crate) fn peers_in<'a>(
    strings: impl Iterator<Item = &'a [u8]>,
    network: &Network,
) -> Vec<EndpointAddr> {
    let record: TxtRecordData = strings.map(Box::from).collect();
    let mut found = DnsPeers::default();
    text(&record).iter().for_each(|record| found.read(record, network));
    found.peers
}

/// The peers in a TXT response.
#[derive(Debug, Default)]
pub(super) struct DnsPeers {
    pub(super) peers: Vec<EndpointAddr>,
    pub(super) n_records: usize,
    /// The network tag of a ticket for another network.
    pub(super) foreign: Option<String>,
    /// Whether a ticket contains a secret.
    pub(super) has_secret: bool,
    /// The local interfaces, enumerated only if a peer has too many addresses.
    own: LazyLock<Interfaces>,
}

impl DnsPeers {
    /// Reads a record. A record with anything but peers is unrelated, and is ignored entirely.
    fn read(&mut self, record: &str, network: &Network) {
        self.n_records += 1;
        for named in PeerRef::parse_list(record).unwrap_or_default() {
            match named {
                PeerRef::Addr(peer) => self.add(peer),
                PeerRef::Ticket(ticket) => self.read_ticket(ticket, network),
            }
        }
    }

    fn read_ticket(&mut self, ticket: Ticket, network: &Network) {
        self.has_secret |= ticket.invitation.is_some();
        if ticket.network_tag != network.tag() {
            self.foreign = Some(ticket.network_tag.to_string());
            return;
        }
        ticket.peers.into_iter().for_each(|peer| self.add(peer));
    }

    fn add(&mut self, peer: EndpointAddr) {
        let addrs = peer.addrs.into_iter().filter(is_possible);
        let peer = EndpointAddr::from_parts(peer.id, addrs);
        self.peers.push(most_useful(peer, &self.own));
    }
}

/// Returns whether `addr` can be dialled. Relay URLs are trusted, as the operator published them.
fn is_possible(addr: &TransportAddr) -> bool {
    match addr {
        TransportAddr::Ip(addr) => {
            addr.port() != 0 && !addr.ip().is_unspecified() && !addr.ip().is_multicast()
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use id_proto::{
        Invitation,
        iroh_base::{PublicKey, SecretKey},
        limits::{MAX_ADDRS, MAX_TICKET_PEERS},
    };

    use super::*;

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn at(seed: u8, ports: std::ops::Range<u16>) -> EndpointAddr {
        let addrs = ports.map(|port| TransportAddr::Ip(([192, 0, 2, seed], port).into()));
        EndpointAddr::from_parts(id(seed), addrs)
    }

    fn ticket(
        network: &Network,
        peers: Vec<EndpointAddr>,
        invitation: Option<Invitation>,
    ) -> String {
        Ticket { network_tag: network.tag(), peers, invitation }.to_string()
    }

    fn read(records: &[&str]) -> DnsPeers {
        let mut found = DnsPeers::default();
        records.iter().for_each(|record| found.read(record, &Network::public()));
        found
    }

    fn record(strings: &[&[u8]]) -> TxtRecordData {
        strings.iter().map(|string| string.to_vec().into_boxed_slice()).collect()
    }

    #[test]
    fn record_names_peers_in_every_form() {
        let ticket = ticket(&Network::public(), vec![at(3, 1..3), at(4, 1..2)], None);
        let (first, second) = (id(1), id(2));
        let list = format!("{first}, {second}@192.0.2.2:1,192.0.2.2:2,{ticket}");
        let expected = [id(1).into(), at(2, 1..3), at(3, 1..3), at(4, 1..2)];
        assert_eq!(read(&[&list]).peers, expected);
    }

    #[test]
    fn record_strings_are_concatenated() {
        let long = ticket(&Network::public(), (0..16).map(|seed| at(seed, 1..5)).collect(), None);
        assert!(long.len() > 2 * 255);
        let strings: Vec<&[u8]> = long.as_bytes().chunks(255).collect();
        let text = text(&record(&strings)).unwrap();
        assert_eq!(read(&[&text]).peers.len(), MAX_TICKET_PEERS);
    }

    #[test]
    fn unrelated_records_are_ignored() {
        let list = format!("{},v=spf1", id(1));
        let found = read(&["v=spf1 -all", "", &list, "idticketa", &id(2).to_string()]);
        assert_eq!(found.peers, [id(2).into()]);
        assert_eq!(found.n_records, 5);
    }

    #[test]
    fn non_utf8_or_oversized_record_is_ignored() {
        assert_eq!(text(&record(&[b"\xff"])), None);
        let string = [b'x'; 255];
        let n_most = MAX_RECORD_LEN / string.len();
        assert!(text(&record(&vec![&string[..]; n_most])).is_some());
        assert_eq!(text(&record(&vec![&string[..]; n_most + 1])), None);
    }

    #[test]
    fn ticket_of_another_network_yields_no_peers() {
        let other = Network::derive("office", "blue").unwrap();
        let found = read(&[&ticket(&other, vec![at(1, 1..2)], None)]);
        assert_eq!(found.peers, []);
        assert_eq!(found.foreign, Some(other.tag().to_string()));
    }

    #[test]
    fn secret_in_ticket_is_flagged_and_dropped() {
        let invitation = Invitation { topic: "t".to_owned(), secret: "hunter2".to_owned() };
        let found = read(&[&ticket(&Network::public(), vec![at(1, 1..2)], Some(invitation))]);
        assert!(found.has_secret);
        assert_eq!(found.peers, [at(1, 1..2)]);
        assert!(!format!("{found:?}").contains("hunter2"));
    }

    #[test]
    fn addresses_are_filtered_and_limited() {
        let many: Vec<String> = (0..100).map(|port| format!("192.0.2.1:{port}")).collect();
        let found = read(&[&format!("{}@0.0.0.0:1,224.0.0.1:1,{}", id(1), many.join(","))]);
        assert_eq!(found.peers, [at(1, 1..1 + MAX_ADDRS as u16)]);
    }
}
