//! Identification of the node behind a socket address.
//!
//! iroh dials by public key, but every iroh endpoint presents its key in the TLS handshake before
//! the client authenticates. [`server_key`] starts a plain QUIC handshake, records that key and
//! aborts. The key is only a claim until [`authenticate`] has dialled it and both sides have proved
//! the secret.

use std::{net::SocketAddr, time::Duration};

use id_client::FailKind;
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::Endpoint;
use tokio::time::{sleep, timeout};

use crate::net::{Context, admission::request_proof, plain_quic::PlainQuic};

/// Delay before a silent address is also knocked at. Origin: QUIC's first retransmission.
const KNOCK_DELAY: Duration = Duration::from_secs(1);
/// Timeout of the key handshake. Origin: QUIC retransmits after one second; later attempts are the
/// caller's.
const KEY_TIMEOUT: Duration = Duration::from_millis(2500);
/// Timeout of the authentication. Origin: two round trips and two retransmissions.
const AUTH_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why an address yields no peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProbeError {
    #[error("no response on this UDP port")]
    NoResponse,
    #[error("cannot start a handshake: {0}")]
    Local(String),
    #[error("handshake refused: not an id node, or overloaded")]
    Refused,
    #[error("node {} is excluded by the access lists", .0.fmt_short())]
    Denied(PublicKey),
    #[error("node {} has another topic or secret", .0.fmt_short())]
    OtherNetwork(PublicKey),
    #[error("node {} is too old to prove the secret: upgrade it, or use ID@HOST:PORT", .0.fmt_short())]
    TooOld(PublicKey),
    #[error("authentication of node {} failed: {}", .0.fmt_short(), .1.as_str())]
    Failed(PublicKey, FailKind),
}

/// Returns the public key that the QUIC server at `addr` presents. Reveals neither this node's id
/// nor its network.
pub(super) async fn server_key(
    endpoint: &Endpoint,
    addr: SocketAddr,
) -> Result<PublicKey, ProbeError> {
    let handshake = async { PlainQuic::bind(endpoint, addr)?.server_key().await };
    let key = timeout(KEY_TIMEOUT, handshake).await.map_err(|_| ProbeError::NoResponse)?;
    key.map_err(|error| ProbeError::Local(error.to_string()))?.ok_or(ProbeError::Refused)
}

/// Like [`server_key`], also through a firewall that passes only the endpoint's own port.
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

/// Verifies that the node `id` at `addr` is a member of `network`.
pub(super) async fn authenticate(
    endpoint: &Endpoint,
    network: &Network,
    id: PublicKey,
    addr: SocketAddr,
) -> Result<(), ProbeError> {
    let peer = EndpointAddr::new(id).with_ip_addr(addr);
    request_proof(endpoint, network, peer, AUTH_TIMEOUT).await.map_err(|kind| match kind {
        FailKind::NotMember => ProbeError::OtherNetwork(id),
        FailKind::Unsupported => ProbeError::TooOld(id),
        kind => ProbeError::Failed(id, kind),
    })
}
