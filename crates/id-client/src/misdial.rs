//! Dials that reach the wrong node at one of several addresses.
//!
//! Addresses such as Docker's 172.17.0.1 or a home network's 192.168.1.2 lead to a different
//! machine at each site. iroh sends a handshake to all addresses of a peer and continues with the
//! first response. A wrong node that is nearby therefore makes every dial fail, and iroh cannot be
//! told to forget its address.
//!
//! Such a dial is repeated with an additional ALPN that contains a prefix of the intended node's
//! id. All other nodes ignore that handshake. The first dial omits this ALPN, because it reveals
//! the id to eavesdroppers, and because a peer that has changed its key would cause a timeout
//! instead of a handshake error.

use std::{future::pending, time::Duration};

use id_proto::version::META_ALPN;
use iroh::{
    Endpoint, EndpointAddr, PublicKey,
    endpoint::{
        ConnectError, ConnectOptions, ConnectingError, Connection, ConnectionError, Incoming,
        IncomingAddr,
    },
};

use crate::{
    client::TLS_ALERTS,
    clock,
    handshake::{MARKER_PREFIX, RELAYED_ALPN, SLOW, handshake},
    hubs::{dialable, with_hubs},
};

/// Number of id bytes after [`MARKER_PREFIX`]. Origin: four bytes suffice to distinguish nodes, and they
/// are sent unencrypted.
const ID_LEN: usize = 4;
/// Timeout of the redial, after which the first dial's error is reported. Origin: it allows for
/// three lost packets, or for a first connection to a relay.
const REDIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of the redial in [`connect_watched`]. Origin: it is four times the default time to
/// detect a crash. It is also shorter than QUIC's timeout, whose error would hide the cause.
const WATCHED_TIMEOUT: Duration = Duration::from_secs(20);

/// Connects like [`Endpoint::connect_with_opts`], but redials if another node responds first at one
/// of the peer's addresses. The redial omits the additional ALPNs of `options`.
///
/// # Errors
///
/// Fails if the peer is unreachable, or if the other node does not apply [`is_misdialled`].
pub async fn connect(
    endpoint: &Endpoint,
    peer: impl Into<EndpointAddr>,
    alpn: &[u8],
    options: ConnectOptions,
) -> Result<Connection, ConnectError> {
    let peer = dialable(endpoint, peer.into());
    // A request ends before it could use a second path.
    let peer = if alpn == META_ALPN { peer } else { with_hubs(endpoint, peer) };
    dial(endpoint, peer, alpn, options).await
}

/// Dials like [`connect`], but uses `peer` as given. The caller must have removed the relays that
/// the endpoint may not use.
pub(crate) async fn dial(
    endpoint: &Endpoint,
    peer: EndpointAddr,
    alpn: &[u8],
    options: ConnectOptions,
) -> Result<Connection, ConnectError> {
    match handshake(endpoint, &peer, alpn, &options, SLOW, |connecting| connecting).await? {
        Ok(connection) => Ok(connection),
        Err(error) => redial(endpoint, peer.id, alpn, options, error).await,
    }
}

/// Like [`connect`], for a caller that cancels the dial when the peer is lost.
///
/// Another node may have taken over the address of a crashed peer. That node's response is ignored,
/// even if the peer has no other address, so that the caller reports the peer as lost instead of
/// reporting a failed handshake.
///
/// # Errors
///
/// Fails if the peer is unreachable, or does not serve `alpn`. If another node at the address
/// neither serves `alpn` nor applies [`is_misdialled`], its refusal is indistinguishable from a
/// refusal by the peer.
pub async fn connect_watched(
    endpoint: &Endpoint,
    peer: EndpointAddr,
    alpn: &[u8],
) -> Result<Connection, ConnectError> {
    let (id, peer) = (peer.id, with_hubs(endpoint, dialable(endpoint, peer)));
    let error =
        match handshake(endpoint, &peer, alpn, &ConnectOptions::new(), SLOW, |it| it).await? {
            Err(error) if is_tls_failure(&error) => error,
            result => return Ok(result?),
        };
    let dial = async {
        match dial_with_target_alpn(endpoint, id.into(), alpn, ConnectOptions::new()).await {
            Err(ConnectError::Connecting { source, .. }) if has_other_key(&source) => {
                pending().await
            }
            result => result,
        }
    };
    clock::timeout(WATCHED_TIMEOUT, dial).await.unwrap_or_else(|_| Err(error.into()))
}

/// Repeats a dial that failed with `error`, if a wrong node may be the cause.
pub(crate) async fn redial(
    endpoint: &Endpoint,
    peer: PublicKey,
    alpn: &[u8],
    options: ConnectOptions,
    error: ConnectingError,
) -> Result<Connection, ConnectError> {
    // The first dial may have tried only the direct addresses, so add the hubs.
    let peer = with_hubs(endpoint, peer.into());
    if !is_tls_failure(&error)
        || peer.is_empty()
            && endpoint.remote_info(peer.id).await.is_none_or(|info| info.addrs().count() < 2)
    {
        return Err(error.into());
    }
    let dial = dial_with_target_alpn(endpoint, peer, alpn, options);
    clock::timeout(REDIAL_TIMEOUT, dial).await.unwrap_or_else(|_| Err(error.into()))
}

async fn dial_with_target_alpn(
    endpoint: &Endpoint,
    peer: EndpointAddr,
    alpn: &[u8],
    options: ConnectOptions,
) -> Result<Connection, ConnectError> {
    let options = options.with_additional_alpns(vec![target_alpn(&peer.id)]);
    Ok(handshake(endpoint, &peer, alpn, &options, SLOW, |it| it).await??)
}

/// Returns whether a connection attempt names a node other than `me`, or is the direct copy of one
/// that is meant to pass a relay. Such an attempt must be ignored.
pub fn is_misdialled(incoming: &Incoming, me: &PublicKey) -> bool {
    let alpns = incoming.decrypt().and_then(|packet| packet.alpns());
    let mut alpns = alpns.into_iter().flatten().map_while(Result::ok);
    alpns.any(|alpn| {
        alpn.starts_with(MARKER_PREFIX) && alpn != target_alpn(me)
            || alpn == RELAYED_ALPN && matches!(incoming.remote_addr(), IncomingAddr::Ip(_))
    })
}

fn target_alpn(peer: &PublicKey) -> Vec<u8> {
    [MARKER_PREFIX, &peer.as_bytes()[..ID_LEN]].concat()
}

/// Returns whether the handshake ended in a TLS alert: the responder had another key, or rejected
/// the ALPN before presenting its key.
fn is_tls_failure(error: &ConnectingError) -> bool {
    let code = match error {
        ConnectingError::ConnectionError { source, .. } => match source {
            ConnectionError::TransportError(error) => error.code,
            ConnectionError::ConnectionClosed(close) => close.error_code,
            _ => return false,
        },
        _ => return false,
    };
    TLS_ALERTS.contains(&u64::from(code))
}

/// Returns whether this side sent the TLS alert, which means that the responder did not present the
/// expected key.
fn has_other_key(error: &ConnectingError) -> bool {
    let is_local = matches!(
        error,
        ConnectingError::ConnectionError { source: ConnectionError::TransportError(_), .. }
    );
    is_local && is_tls_failure(error)
}
