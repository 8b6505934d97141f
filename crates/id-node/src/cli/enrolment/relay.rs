//! Recognises a hub among the relays that an invitation passes on.

use std::time::Duration;

use futures::{StreamExt, stream};
use hyper::{Request, StatusCode, header::HOST};
use id_discovery::{Relay, daemon::fetch_head};
use id_proto::{
    SignedAnnouncement,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::{PublicKey, RelayUrl},
};
use tokio::{net::TcpStream, time::timeout};

/// Origin: two round trips, with a retransmission.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether all URLs of `relay` lead to hubs among `peers`.
///
/// The inviter may name a hub by `--relay http://HUB:PORT`. A newcomer that saved that setting would
/// use no other hub, and its `id-cli` none at all.
pub(super) async fn is_of_hub(relay: &Relay, peers: &[SignedAnnouncement]) -> bool {
    let Relay::Custom(urls) = relay else { return false };
    let hubs = peers.iter().filter(|it| it.tag(hub::TAG).is_some()).take(2 * MAX_HUBS);
    let is_hub = async |url: &RelayUrl| {
        let serves = async |it: &SignedAnnouncement| {
            status_at(url, &it.node_id).await == Some(StatusCode::OK)
        };
        url.scheme() == "http" && stream::iter(hubs.clone()).any(serves).await
    };
    stream::iter(urls).all(is_hub).await
}

/// Requests the path of `hub` from the first address of `url` that accepts a connection.
async fn status_at(url: &RelayUrl, hub: &PublicKey) -> Option<StatusCode> {
    let request = Request::get(Hub::path(hub)).header(HOST, url.host_str()?);
    for addr in url.socket_addrs(|| None).ok()? {
        if let Ok(Ok(stream)) = timeout(TIMEOUT, TcpStream::connect(addr)).await {
            let head = timeout(TIMEOUT, fetch_head(stream, request.body(String::new()).ok()?));
            return Some(head.await.ok()?.ok()?.status);
        }
    }
    None
}
