//! Identification of the node behind a socket address.

use std::{net::SocketAddr, time::Duration};

pub(super) use id_client::hosts::{ProbeError, server_key};
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::Endpoint;
use tokio::time::{sleep, timeout};

use crate::net::{Context, admission::request_proof};

/// Delay before an address that has not responded to the handshake is also sent a knock. Origin:
/// QUIC's first retransmission comes after this time.
const KNOCK_DELAY: Duration = Duration::from_secs(1);
/// Timeout of each step of a brief probe. Origin: the step ends just before QUIC's first
/// retransmission.
const BRIEF_TIMEOUT: Duration = Duration::from_millis(900);
/// Timeout of the authentication. Origin: it allows for two round trips and two retransmissions.
const AUTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Like [`server_key`], but falls back to a knock, which passes a firewall that admits only the
/// endpoint's own port.
pub(super) async fn node_key(context: &Context, addr: SocketAddr) -> Result<PublicKey, ProbeError> {
    let knock = async {
        sleep(KNOCK_DELAY).await;
        context.addresses.knocks.request(&context.endpoint, addr).await
    };
    tokio::select! {
        key = server_key(&context.endpoint, addr) => key,
        key = knock => Ok(key),
    }
}

/// Like [`server_key`], without retransmissions.
pub(super) async fn server_key_briefly(
    endpoint: &Endpoint,
    addr: SocketAddr,
) -> Result<PublicKey, ProbeError> {
    timeout(BRIEF_TIMEOUT, server_key(endpoint, addr)).await.unwrap_or(Err(ProbeError::NoResponse))
}

/// Like [`node_key`], without retransmissions.
pub(super) async fn node_key_briefly(
    context: &Context,
    addr: SocketAddr,
) -> Result<PublicKey, ProbeError> {
    let key = server_key_briefly(&context.endpoint, addr).await;
    if key != Err(ProbeError::NoResponse) {
        return key;
    }
    let knock = context.addresses.knocks.request(&context.endpoint, addr);
    timeout(BRIEF_TIMEOUT, knock).await.map_err(|_| ProbeError::NoResponse)
}

/// Verifies that the node `id` at `addr` is a member of `network`.
pub(super) async fn authenticate(
    endpoint: &Endpoint,
    network: &Network,
    id: PublicKey,
    addr: SocketAddr,
) -> Result<(), ProbeError> {
    let peer = EndpointAddr::new(id).with_ip_addr(addr);
    let proof = request_proof(endpoint, network, peer, AUTH_TIMEOUT).await;
    proof.map_err(|kind| ProbeError::of_authentication(id, kind))
}
