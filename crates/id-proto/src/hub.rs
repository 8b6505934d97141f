//! Hubs: the members of a private network that relay its connections.

use std::net::{IpAddr, SocketAddr};

use data_encoding::HEXLOWER;
use iroh_base::{EndpointAddr, PublicKey, RelayUrl, SecretKey, Signature, TransportAddr};

use crate::{Network, limits::MAX_ADDRS};

/// The tag by which a member announces that it is a hub. It has no value.
pub const TAG: &str = "id.hub";
/// The protocol in which a hub sends the caller's UDP address, as text on a unidirectional stream.
pub const ALPN: &[u8] = b"id/hub/1";
/// Maximum number of hubs that a node uses. Origin: that of configured relays.
pub const MAX_HUBS: usize = 4;
/// The host of the relay URL that stands for all hubs inside an endpoint. It is never resolved.
pub const ALL_HUBS_HOST: &str = "hubs.invalid";
/// The HTTP header that carries a client's [`binding`].
pub const BINDING_HEADER: &str = "id-hub-binding";

const PATH: &str = "/hub/";
const BINDING_DOMAIN: &[u8] = b"id-hub-binding-v1:";

/// A hub, and an address at which it serves QUIC over UDP and iroh's relay protocol over TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hub {
    /// The member's node id.
    pub id: PublicKey,
    /// The address, which may differ between the hub's LAN and the internet.
    pub addr: SocketAddr,
}

/// The result of an endpoint's last dial of a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Login {
    /// The first dial, or the first redial after a lost connection, is still in progress.
    Pending,
    /// The hub relays for this endpoint.
    Active,
    /// The hub does not admit this endpoint's key.
    Refused,
    /// No hub has responded at the address.
    Failed,
    /// The hub cannot relay for this endpoint, because iroh is not connected to the local
    /// multiplexer.
    Detached,
}

impl Hub {
    /// Returns the path at which the hub `id`, and no other, responds with status 200.
    pub fn path(id: &PublicKey) -> String {
        format!("{PATH}{id}/")
    }

    /// Returns the relay URL. Its path tells a hub from other relays.
    pub fn url(&self) -> RelayUrl {
        let addr = SocketAddr::new(self.addr.ip().to_canonical(), self.addr.port());
        format!("http://{addr}{}", Self::path(&self.id)).parse().expect("a valid URL")
    }

    /// Returns the hub of a URL from [`Self::url`], or `None` for any other relay.
    pub fn of_url(url: &RelayUrl) -> Option<Self> {
        let id = url.path().strip_prefix(PATH).filter(|_| url.scheme() == "http")?;
        let id = id.strip_suffix('/')?.parse().ok()?;
        let ip: IpAddr = url.host_str()?.trim_matches(['[', ']']).parse().ok()?;
        Some(Self { id, addr: SocketAddr::new(ip, url.port_or_known_default()?) })
    }

    /// Returns the hubs that `addr`, as of a ticket, names.
    pub fn all_in(addr: &EndpointAddr) -> impl Iterator<Item = Self> {
        addr.relay_urls().filter_map(Self::of_url).take(MAX_HUBS)
    }

    /// Returns the address for a ticket of the node `id`: its `addrs`, best first, and its `hubs`. A
    /// hub reaches its own relay locally, so the ticket names it at the node's best IP address.
    pub fn ticket_addr(id: PublicKey, addrs: &[TransportAddr], hubs: &[Self]) -> EndpointAddr {
        let best = addrs.iter().find_map(|addr| match addr {
            TransportAddr::Ip(addr) => Some(*addr),
            _ => None,
        });
        let public = |hub: &Self| match hub.id == id {
            true => Some(Self { id, addr: best? }),
            false => Some(*hub),
        };
        let hubs = hubs.iter().filter_map(public).take(MAX_HUBS);
        let urls = hubs.map(|hub| TransportAddr::Relay(hub.url()));
        EndpointAddr::from_parts(id, urls.chain(addrs.iter().cloned()).take(MAX_ADDRS))
    }
}

/// Removes the hubs from a ticket's address. Other relays stay.
pub fn without_hubs(mut addr: EndpointAddr) -> EndpointAddr {
    addr.addrs.retain(|it| !matches!(it, TransportAddr::Relay(url) if is_hub(url)));
    addr
}

/// Returns whether `url` names one hub, or all of them.
pub fn is_hub(url: &RelayUrl) -> bool {
    url.host_str() == Some(ALL_HUBS_HOST) || Hub::of_url(url).is_some()
}

/// Returns the proof that `client` means to log in at `hub`. iroh's challenge names no server, so a
/// hostile hub can pass on that of another. It cannot make this proof.
pub fn binding(client: &SecretKey, hub: &PublicKey) -> String {
    HEXLOWER.encode(&client.sign(&[BINDING_DOMAIN, hub.as_bytes()].concat()).to_bytes())
}

/// Returns whether `text` is the [`binding`] of `client` to `hub`.
pub fn is_valid_binding(client: &PublicKey, hub: &PublicKey, text: &str) -> bool {
    let (mut bytes, message) = ([0; Signature::LENGTH], [BINDING_DOMAIN, hub.as_bytes()].concat());
    text.len() == 2 * bytes.len()
        && HEXLOWER.decode_mut(text.as_bytes(), &mut bytes).is_ok()
        && client.verify(&message, &Signature::from_bytes(&bytes)).is_ok()
}

/// Returns the token by which `client` proves the secret of `network` to a hub. It is of no use
/// without the client's key.
pub fn token(network: &Network, client: &PublicKey) -> String {
    token_hash(network, client).to_hex().to_string()
}

/// Returns whether `token` is that of `client`, in constant time.
pub fn is_valid_token(network: &Network, client: &PublicKey, token: &str) -> bool {
    network.is_private()
        && blake3::Hash::from_hex(token).is_ok_and(|it| it == token_hash(network, client))
}

fn token_hash(network: &Network, client: &PublicKey) -> blake3::Hash {
    blake3::derive_key("id 2026-12-31 hub token", &network.prove(client, client)).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerAnnouncement;

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn url_is_pinned_and_fits_a_ticket() {
        let longest = "[2001:1111:2222:3333:4444:5555:6666:7777]:65535";
        for addr in ["44.1.0.10:4433", "44.1.0.10:80", longest] {
            let hub = Hub { id: id(1), addr: addr.parse().unwrap() };
            assert_eq!(Hub::of_url(&hub.url()), Some(hub));
            assert!(PeerAnnouncement::can_hold(&TransportAddr::Relay(hub.url())));
        }
        let hub = Hub { id: id(1), addr: "44.1.0.10:4433".parse().unwrap() };
        assert_eq!(hub.url().as_str(), format!("http://44.1.0.10:4433/hub/{}/", id(1)));
        let named = format!("http://relay.example/hub/{}", id(1));
        for other in ["http://44.1.0.10:4433/", "http://44.1.0.10/hub/1", &named] {
            assert_eq!(Hub::of_url(&other.parse().unwrap()), None, "{other}");
        }
    }

    #[test]
    fn token_is_bound_to_secret_and_client() {
        let [ours, theirs] = ["ours", "theirs"].map(|it| Network::derive("office", it).unwrap());
        let valid = token(&ours, &id(1));
        assert!(is_valid_token(&ours, &id(1), &valid));
        assert!(!is_valid_token(&ours, &id(2), &valid) && !is_valid_token(&theirs, &id(1), &valid));
        let public = Network::public();
        assert!(!is_valid_token(&public, &id(1), &token(&public, &id(1))));
    }

    #[test]
    fn binding_is_valid_at_one_hub() {
        let text = binding(&SecretKey::from_bytes(&[1; 32]), &id(2));
        assert!(is_valid_binding(&id(1), &id(2), &text));
        assert!(
            !is_valid_binding(&id(1), &id(3), &text) && !is_valid_binding(&id(3), &id(2), &text)
        );
        assert!(
            !is_valid_binding(&id(1), &id(2), &text[1..]) && !is_valid_binding(&id(1), &id(2), "")
        );
    }

    #[test]
    fn ticket_names_its_own_hub_at_the_best_address() {
        let hub = |seed, addr: &str| Hub { id: id(seed), addr: addr.parse().unwrap() };
        let addrs: Vec<_> = (1..=8).map(|n| TransportAddr::Ip(([44, 1, 0, n], 1).into())).collect();
        let hubs = [hub(1, "127.0.0.1:1"), hub(2, "44.2.0.1:2")];
        let addr = Hub::ticket_addr(id(1), &addrs, &hubs);
        assert_eq!(Hub::all_in(&addr).collect::<Vec<_>>(), [hub(1, "44.1.0.1:1"), hubs[1]]);
        assert_eq!(addr.addrs.len(), MAX_ADDRS);
    }
}
