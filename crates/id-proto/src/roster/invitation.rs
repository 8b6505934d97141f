//! Invitations to a network with a roster.

use std::{fmt, str::FromStr};

use iroh_base::{EndpointAddr, SecretKey};
use iroh_tickets::{ParseError, Ticket as _};

use super::RosterId;
use crate::{
    HostPort,
    error::{DecodeError, ParsePeerError},
    limits::{MAX_ADDR_LEN, MAX_TICKET_LEN},
    ticket::{self, Ticket},
    wire,
};

/// The kind of the address-list item that holds a host.
const HOST_ITEM: u32 = 64;

/// The right to join a roster. It contains no network secret, but its key must stay secret.
///
/// Its text is a ticket of version 2, so that messages hide it like any ticket.
#[derive(Clone)]
pub struct RosterInvitation {
    /// The roster, which authenticates everything that the new member receives.
    pub roster: RosterId,
    /// The key that an [`Invite`](super::RecordAction::Invite) record authorizes.
    pub key: SecretKey,
    /// Members to request admission from, at most
    /// [`MAX_TICKET_PEERS`](crate::limits::MAX_TICKET_PEERS).
    pub peers: Vec<EndpointAddr>,
}

impl RosterInvitation {
    /// Formats the invitation with hosts at which members are reached, which outlast a change of
    /// address. Returns `None` if they do not fit, or there is no peer.
    pub fn to_string_with_hosts(&self, hosts: &[HostPort]) -> Option<String> {
        let text = WithHosts(self.clone(), hosts.to_vec()).encode_string();
        Self::parse_with_hosts(&text).is_ok_and(|it| it.1 == hosts).then_some(text)
    }

    /// Parses an invitation and its hosts.
    pub fn parse_with_hosts(s: &str) -> Result<(Self, Vec<HostPort>), ParsePeerError> {
        ticket::parse_ticket(&ticket::pasted(s))
            .map(|WithHosts(invitation, hosts)| (invitation, hosts))
    }
}

struct WithHosts(RosterInvitation, Vec<HostPort>);

impl WithHosts {
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::Ticket::V2(v2) = wire::decode(bytes, MAX_TICKET_LEN, 2)? else {
            return Err(DecodeError::OutOfBounds { field: "not an invitation" });
        };
        let (roster, key) = (RosterId(v2.roster), SecretKey::from_bytes(&v2.key));
        let items = v2.peers.iter().flat_map(|peer| &peer.addrs);
        let hosts = items.filter_map(|item| {
            match wire::decode_exactly::<(u32, &str)>(item, MAX_ADDR_LEN) {
                Ok((HOST_ITEM, host)) => host.parse().ok(),
                _ => None,
            }
        });
        Ok(Self(
            RosterInvitation { roster, key, peers: ticket::decode_peers(&v2.peers)? },
            hosts.collect(),
        ))
    }
}

impl iroh_tickets::Ticket for WithHosts {
    const KIND: &'static str = Ticket::KIND;

    fn encode_bytes(&self) -> Vec<u8> {
        let Self(RosterInvitation { roster, key, peers }, hosts) = self;
        let mut peers: Vec<_> = peers.iter().map(ticket::encode_peer).collect();
        if let Some(first) = peers.first_mut() {
            first
                .addrs
                .extend(hosts.iter().map(|it| wire::encode(&(HOST_ITEM, it.to_string())).into()));
        }
        wire::encode(&wire::Ticket::V2(wire::TicketV2 {
            roster: roster.0,
            key: key.to_bytes(),
            peers,
        }))
    }

    fn decode_bytes(bytes: &[u8]) -> Result<Self, ParseError> {
        Self::decode(bytes).map_err(ticket::parse_error)
    }
}

impl iroh_tickets::Ticket for RosterInvitation {
    const KIND: &'static str = Ticket::KIND;

    fn encode_bytes(&self) -> Vec<u8> {
        WithHosts(self.clone(), Vec::new()).encode_bytes()
    }

    fn decode_bytes(bytes: &[u8]) -> Result<Self, ParseError> {
        WithHosts::decode_bytes(bytes).map(|it| it.0)
    }
}

impl fmt::Display for RosterInvitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode_string())
    }
}

impl FromStr for RosterInvitation {
    type Err = ParsePeerError;

    /// Parses an invitation, ignoring the quotes and line breaks that mail, chat and shells add.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        ticket::parse_ticket(&ticket::pasted(s))
    }
}

/// Omits the secret key.
impl fmt::Debug for RosterInvitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RosterInvitation")
            .field("roster", &self.roster)
            .field("key", &self.key.public())
            .field("peers", &self.peers)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerRef;

    fn invitation() -> RosterInvitation {
        let peer = EndpointAddr::new(SecretKey::from_bytes(&[2; 32]).public());
        let peers = vec![peer.with_ip_addr("192.0.2.7:4433".parse().unwrap())];
        RosterInvitation { roster: RosterId([7; 32]), key: SecretKey::from_bytes(&[1; 32]), peers }
    }

    #[test]
    fn parsing_ignores_paste_artifacts() {
        let text = invitation().to_string();
        let (front, back) = text.split_at(60);
        for pasted in [format!("\u{feff}\"{text}\"\r\n"), format!("{front}\n{back}")] {
            assert_eq!(pasted.parse::<RosterInvitation>().unwrap().to_string(), text);
        }
        assert!(front.parse::<RosterInvitation>().is_err());
    }

    #[test]
    fn use_as_a_peer_names_the_right_command() {
        let text = invitation().to_string();
        let error = text.parse::<PeerRef>().unwrap_err().to_string();
        assert!(error.contains("id-node join") && !error.contains(&text[..20]), "{error}");
    }
}
