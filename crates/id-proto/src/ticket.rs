//! Textual peer references: a node id, `id@ip:port[,ip:port]`, or a ticket.

use std::{fmt, net::SocketAddr, str::FromStr};

use iroh_base::{EndpointAddr, PublicKey};
use iroh_tickets::{ParseError, Ticket as _};
use serde_bytes::ByteBuf;

use crate::{
    announcement::decode_key,
    error::{DecodeError, NetworkError, ParsePeerError},
    limits::{MAX_TICKET_LEN, MAX_TICKET_PEERS},
    network::{DEFAULT_SECRET, DEFAULT_TOPIC, Network, NetworkTag},
    roster::RosterInvitation,
    wire,
};

/// Zero-width characters that often come with pasted text.
pub const INVISIBLE: [char; 4] = ['\u{feff}', '\u{200b}', '\u{2060}', '\u{ad}'];

/// A reference to a peer, as given on a command line or in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerRef {
    /// A node id with zero or more addresses.
    Addr(EndpointAddr),
    /// A ticket, which may name several peers.
    Ticket(Ticket),
}

impl PeerRef {
    /// Returns the referenced peers.
    pub fn addrs(&self) -> &[EndpointAddr] {
        match self {
            Self::Addr(addr) => std::slice::from_ref(addr),
            Self::Ticket(ticket) => &ticket.peers,
        }
    }

    /// Parses a comma-separated list. Because `id@a,b` has commas too, an item that is an address
    /// belongs to the id before it.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, ParsePeerError> {
        let mut peers: Vec<Self> = Vec::new();
        for item in list_items(list) {
            match (pasted_addr(item), peers.last_mut()) {
                (Some(addr), Some(Self::Addr(last))) => *last = last.clone().with_ip_addr(addr),
                _ => peers.push(item.parse()?),
            }
        }
        Ok(peers)
    }
}

impl FromStr for PeerRef {
    type Err = ParsePeerError;

    /// Parses a reference, ignoring the quotes and line breaks that mail, chat and shells add.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let pasted = pasted_with_ellipsis(s);
        if pasted.starts_with(Ticket::KIND) {
            return pasted.parse().map(Self::Ticket);
        }
        let s = match pasted.contains(Ticket::KIND) {
            // The input may contain a secret, so the error must not quote it.
            true => {
                return Err(ParsePeerError::BadTicket("unexpected text before it".to_owned()));
            }
            false => pasted.as_str(),
        };
        let Some((id, addrs)) = s.split_once('@') else {
            let id = s.parse::<PublicKey>();
            let id = id.map_err(|_| ParsePeerError::NotAPeer(s.to_owned()))?;
            return Ok(Self::Addr(id.into()));
        };
        let id: PublicKey = id.parse().map_err(|_| ParsePeerError::BadNodeId(id.to_owned()))?;
        let parse = |addr: &str| {
            addr.parse::<SocketAddr>().map_err(|_| ParsePeerError::BadAddr(addr.to_owned()))
        };
        let addrs = addrs.split(',').map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Self::Addr(addrs.into_iter().fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr)))
    }
}

/// Splits a list at its commas. Text that is a valid reference on its own stays whole, because the
/// punctuation around it may include commas.
pub(crate) fn list_items(list: &str) -> impl Iterator<Item = &str> {
    let is_single = list.parse::<PeerRef>().is_ok();
    list.split(move |c| c == ',' && !is_single).map(str::trim).filter(|item| !item.is_empty())
}

/// Parses a list item as a further address of the peer before it.
pub(crate) fn pasted_addr(item: &str) -> Option<SocketAddr> {
    pasted_with_ellipsis(item).parse().ok()
}

/// Like [`pasted`], but keeps a trailing ellipsis, so that truncated text is rejected.
fn pasted_with_ellipsis(text: &str) -> String {
    match text.trim_end().strip_suffix("...") {
        Some(shortened) => pasted(shortened) + "\u{2026}",
        None => pasted(text),
    }
}

/// Lower-cases the text and strips whitespace and surrounding quotes, brackets and punctuation.
/// None of these occurs in a peer reference.
pub(crate) fn pasted(text: &str) -> String {
    const AROUND: &str = "\"'`<>(){}\u{201c}\u{201d}\u{201e}\u{2018}\u{2019}\u{ab}\u{bb},;.";
    let is_visible = |c: &char| !c.is_whitespace() && !INVISIBLE.contains(c);
    let seen: String = text.chars().filter(is_visible).collect();
    seen.trim_matches(|c| AROUND.contains(c)).to_ascii_lowercase()
}

/// A shareable list of peers through which to join a network.
#[derive(Clone, PartialEq, Eq)]
pub struct Ticket {
    /// The tag of the peers' network.
    pub network_tag: NetworkTag,
    /// The peers to dial, at most [`MAX_TICKET_PEERS`].
    pub peers: Vec<EndpointAddr>,
    /// The network's topic and secret. A ticket that includes them must be kept secret.
    pub invitation: Option<Invitation>,
}

/// The topic and secret of a network. They grant membership: keep them secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Invitation {
    /// The topic's name.
    pub topic: String,
    /// The topic's secret.
    pub secret: String,
}

impl Invitation {
    /// Selects the topic and secret from a user's settings.
    ///
    /// If neither is given, the first invitation among `peers` applies. Otherwise a missing value
    /// defaults to that of the public network.
    pub fn choose<'a>(
        topic: Option<&str>,
        secret: Option<&str>,
        peers: impl IntoIterator<Item = &'a PeerRef>,
    ) -> Self {
        let invites = |peer: &'a PeerRef| match peer {
            PeerRef::Ticket(ticket) => ticket.invitation.clone(),
            PeerRef::Addr(_) => None,
        };
        let invited = peers.into_iter().find_map(invites);
        match (topic, secret, invited) {
            (None, None, Some(invitation)) => invitation,
            (topic, secret, _) => Self {
                topic: topic.unwrap_or(DEFAULT_TOPIC).to_owned(),
                secret: secret.unwrap_or(DEFAULT_SECRET).to_owned(),
            },
        }
    }

    /// Derives the network.
    pub fn network(&self) -> Result<Network, NetworkError> {
        Network::derive(&self.topic, &self.secret)
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("network_tag", &self.network_tag)
            .field("peers", &self.peers)
            .field("invites", &self.invitation.is_some())
            .finish()
    }
}

impl Ticket {
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let wire::Ticket::V1(v1) = wire::decode(bytes, MAX_TICKET_LEN, 2)? else {
            return Err(DecodeError::OutOfBounds { field: "version" });
        };
        let invitation = v1.invitation.map(|(topic, secret)| Invitation {
            topic: topic.to_owned(),
            secret: secret.to_owned(),
        });
        Ok(Self {
            network_tag: NetworkTag(v1.network_tag),
            peers: decode_peers(&v1.peers)?,
            invitation,
        })
    }
}

pub(crate) fn decode_peers(peers: &[wire::TicketPeer]) -> Result<Vec<EndpointAddr>, DecodeError> {
    if peers.len() > MAX_TICKET_PEERS {
        return Err(DecodeError::OutOfBounds { field: "peers" });
    }
    peers.iter().map(decode_peer).collect()
}

fn decode_peer(peer: &wire::TicketPeer) -> Result<EndpointAddr, DecodeError> {
    let id = decode_key(&peer.node_id, "node_id")?;
    let addrs = peer.addrs.iter().filter_map(|addr| wire::decode_addr(addr).transpose());
    Ok(EndpointAddr::from_parts(id, addrs.collect::<Result<Vec<_>, _>>()?))
}

pub(crate) fn encode_peer(peer: &EndpointAddr) -> wire::TicketPeer {
    wire::TicketPeer {
        node_id: *peer.id.as_bytes(),
        addrs: peer.addrs.iter().filter_map(wire::encode_addr).map(ByteBuf::from).collect(),
    }
}

impl iroh_tickets::Ticket for Ticket {
    const KIND: &'static str = "idticket";

    fn encode_bytes(&self) -> Vec<u8> {
        let invitation = self.invitation.as_ref();
        wire::encode(&wire::Ticket::V1(wire::TicketV1 {
            network_tag: self.network_tag.0,
            peers: self.peers.iter().map(encode_peer).collect(),
            invitation: invitation.map(|i| (i.topic.as_str(), i.secret.as_str())),
        }))
    }

    fn decode_bytes(bytes: &[u8]) -> Result<Self, ParseError> {
        Self::decode(bytes).map_err(parse_error)
    }
}

pub(crate) fn parse_error(error: DecodeError) -> ParseError {
    ParseError::verification_failed(match error {
        DecodeError::TooLong { .. } => "too long",
        DecodeError::UnknownVersion { .. } => "made by a newer release",
        DecodeError::TrailingBytes { .. } => "trailing bytes",
        DecodeError::OutOfBounds { field } => field,
        DecodeError::Malformed(_) | DecodeError::Padded => "malformed",
    })
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode_string())
    }
}

impl FromStr for Ticket {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        parse_ticket(s).map_err(|error| match parse_ticket::<RosterInvitation>(s) {
            Ok(_) => ParsePeerError::BadTicket(
                "it is an invitation to a roster: pass it to `id-node join`".to_owned(),
            ),
            Err(_) => error,
        })
    }
}

/// Parses a ticket of any version. The error never quotes it.
pub(crate) fn parse_ticket<T: iroh_tickets::Ticket>(s: &str) -> Result<T, ParsePeerError> {
    // Base32 is 8 characters for 5 bytes; the cap comes before the decoder allocates.
    if s.len() > T::KIND.len() + MAX_TICKET_LEN.div_ceil(5) * 8 {
        return Err(ParsePeerError::BadTicket("too long".to_owned()));
    }
    if s.ends_with(['\u{2026}', '.']) {
        return Err(ParsePeerError::BadTicket("it is truncated: copy all of it".to_owned()));
    }
    T::decode_string(s)
        .map_err(|error| ParsePeerError::BadTicket(format!("{error}; check that it is complete")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(invitation: Option<(&str, &str)>) -> PeerRef {
        let invitation = invitation.map(|(topic, secret)| Invitation {
            topic: topic.to_owned(),
            secret: secret.to_owned(),
        });
        let network_tag = Network::public().tag();
        PeerRef::Ticket(Ticket { network_tag, peers: Vec::new(), invitation })
    }

    fn chosen(topic: Option<&str>, secret: Option<&str>, peers: &[PeerRef]) -> (String, String) {
        let Invitation { topic, secret } = Invitation::choose(topic, secret, peers);
        (topic, secret)
    }

    #[test]
    fn explicit_topic_or_secret_overrides_invitation() {
        let peers = [ticket(None), ticket(Some(("office", "hunter2")))];
        let pair = |topic: &str, secret: &str| (topic.to_owned(), secret.to_owned());
        assert_eq!(chosen(None, None, &peers), pair("office", "hunter2"));
        assert_eq!(chosen(Some("t"), None, &peers), pair("t", DEFAULT_SECRET));
        assert_eq!(chosen(None, Some("s"), &peers), pair(DEFAULT_TOPIC, "s"));
        assert_eq!(chosen(None, None, &peers[..1]), pair(DEFAULT_TOPIC, DEFAULT_SECRET));
    }

    #[test]
    fn parsing_ignores_paste_artifacts() {
        let PeerRef::Ticket(ticket) = ticket(Some(("office", "hunter2"))) else { unreachable!() };
        let ticket = ticket.to_string();
        let id = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
        for text in [ticket.clone(), id.to_owned(), format!("{id}@192.0.2.7:4433,[2001:db8::1]:1")]
        {
            let peer: PeerRef = text.parse().unwrap();
            let (front, back) = text.split_at(30);
            for pasted in [
                format!("\"{text}\""),
                format!("<{text}>"),
                format!(" {text}.\r\n"),
                format!("{front}\r\n{back}"),
                format!("{front} {back}"),
                format!("\u{201e}{text}\u{201c},"),
                format!("\"{text},\""),
                text.to_uppercase(),
                format!("\u{feff}{text}\u{200b}"),
            ] {
                assert_eq!(pasted.parse(), Ok(peer.clone()), "{pasted:?}");
                assert_eq!(PeerRef::parse_list(&pasted), Ok(vec![peer.clone()]), "{pasted:?}");
            }
        }
        for shortened in [format!("{}\u{2026}", &ticket[..20]), format!("{}...", &ticket[..20])] {
            let error = shortened.parse::<PeerRef>().unwrap_err().to_string();
            assert!(error.contains("copy all of it"), "{error}");
        }
        let error = format!("ticket={ticket}").parse::<PeerRef>().unwrap_err().to_string();
        assert!(!error.contains(&ticket[..20]), "{error}");
    }

    #[test]
    fn debug_shows_no_secret() {
        let shown = format!("{:?}", ticket(Some(("office", "hunter2"))));
        assert!(!shown.contains("hunter2"), "{shown}");
        let invitation = Invitation { topic: "t".to_owned(), secret: "hunter2".to_owned() };
        assert!(!format!("{invitation:?}").contains("hunter2"));
    }
}
