//! Recognises a hub among the relays that an invitation passes on.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use id_proto::{
    SignedAnnouncement,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::{PublicKey, RelayUrl},
};

use crate::endpoint::Relay;

/// Origin: two round trips, with a retransmission.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether all URLs of `relay` lead to hubs among `peers`.
///
/// A member of a release before 0.1.3 uses a hub by `--relay http://HUB:PORT`. A newcomer that saved
/// that setting would use no other hub, and its `id-cli` none at all.
pub(super) fn is_of_hub(relay: &Relay, peers: &[SignedAnnouncement]) -> bool {
    let hubs = peers.iter().filter(|it| it.tag(hub::TAG).is_some()).take(2 * MAX_HUBS);
    let is_hub = |url: &RelayUrl| {
        url.scheme() == "http" && hubs.clone().any(|it| is_served_by(url, &it.node_id).is_some())
    };
    matches!(relay, Relay::Custom(urls) if urls.iter().all(is_hub))
}

fn is_served_by(url: &RelayUrl, hub: &PublicKey) -> Option<()> {
    let addrs = url.socket_addrs(|| None).ok()?;
    let mut stream = addrs.iter().find_map(|it| TcpStream::connect_timeout(it, TIMEOUT).ok())?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    let request = format!("GET {} HTTP/1.1\r\nHost: {}\r\n\r\n", Hub::path(hub), url.host_str()?);
    stream.write_all(request.as_bytes()).ok()?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).ok()?;
    (&status == b"HTTP/1.1 200").then_some(())
}
