//! Restarts a dial that fails for a reason other than the peer.
//!
//! iroh forgets a peer's addresses after a minute without a connection, even while a handshake is
//! under way. That handshake then has no address to send to. This affects every second dial of a
//! program that runs its async runtime only during calls, if the calls are over a minute apart.
//!
//! A busy node makes callers prove their address with a token. iroh sends a handshake to all of a
//! peer's addresses, so the token may return from another address than it was issued for, and the
//! node then refuses it.
//!
//! A node responds only along the path by which a handshake first arrives. That is usually the direct
//! one, even if nothing returns along it. So a slow dial gets a second handshake beside it, with an
//! ALPN that makes the peer ignore its direct copies.

use std::{future::pending, time::Duration};

use iroh::{
    Endpoint, EndpointAddr, PublicKey,
    endpoint::{
        ConnectError, ConnectOptions, Connecting, ConnectingError, ConnectionError,
        TransportErrorCode,
    },
};

use crate::{
    clock::sleep,
    hubs::{fallback, with_hubs},
};

/// The prefix of the additional ALPNs that tell nodes to ignore a handshake.
pub(crate) const MARKER_PREFIX: &[u8] = b"id/to/";
/// The ALPN of a handshake that counts only if it arrives through a relay. It has the prefix of
/// a join's hint, which every node disregards when it chooses a connection's settings.
pub(crate) const RELAYED_ALPN: &[u8] = b"id/join/relayed";

/// The time after which a dial is slow. Origin: a retransmission within the first second passes the
/// hubs even if they were held back, and takes a round trip.
pub(crate) const SLOW: Duration = Duration::from_millis(1500);
/// The pause between two further handshakes. Origin: a guess; iroh notices a closed connection
/// sooner.
const PAUSE: Duration = Duration::from_millis(100);

/// Interval between checks that iroh still has an address for a pending handshake. Origin: QUIC
/// retransmits its first packet within a second, so most handshakes end before the first check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Most dials whose token is refused. Origin: a guess. Each is a race between the peer's addresses,
/// and takes two round trips.
const MAX_REFUSED_TOKENS: u32 = 8;

/// Returns whether an offered ALPN only says which nodes must ignore the handshake.
pub fn is_dial_marker(alpn: &[u8]) -> bool {
    alpn.starts_with(MARKER_PREFIX) || alpn == RELAYED_ALPN
}

/// Dials `peer`, and runs `finish` on the handshake. After the time `slow`, the dial may end through
/// the hubs, without the additional ALPNs of `options`.
pub(crate) async fn handshake<T, F: Future<Output = Result<T, ConnectingError>>>(
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    alpn: &[u8],
    options: &ConnectOptions,
    slow: Duration,
    finish: impl Fn(Connecting) -> F,
) -> Result<Result<T, ConnectingError>, ConnectError> {
    let second = async {
        sleep(slow).await;
        // Few dials get here, so the others do not reserve its memory.
        Box::pin(through_hubs(endpoint, peer, alpn, options, slow.min(CHECK_INTERVAL), &finish))
            .await
    };
    tokio::select! {
        biased;
        result = attempt(endpoint, peer, alpn, options, &finish) => result,
        output = second => Ok(Ok(output)),
    }
}

/// Repeats a slow dial through the hubs. Never fails, since the first handshake reports the error.
async fn through_hubs<T, F: Future<Output = Result<T, ConnectingError>>>(
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    alpn: &[u8],
    options: &ConnectOptions,
    check_interval: Duration,
    finish: impl Fn(Connecting) -> F,
) -> T {
    let Some(fallback) = fallback(endpoint) else { return pending().await };
    loop {
        while !fallback.may_reach(&peer.id) {
            sleep(check_interval).await;
        }
        // While iroh keeps to a direct path, a marked handshake would reach no hub. An ordinary one
        // tests that path instead.
        let (is_direct, mut options) = (fallback.is_direct(&peer.id), options.clone());
        if !is_direct {
            options = options.with_additional_alpns(vec![RELAYED_ALPN.to_vec()]);
        }
        let peer = with_hubs(endpoint, peer.clone());
        tokio::select! {
            biased;
            result = attempt(endpoint, &peer, alpn, &options, &finish) => match result {
                Ok(Ok(output)) => return output,
                _ => break,
            },
            () = fallback.examine_dial(&peer.id), if is_direct => {}
        }
        sleep(PAUSE).await;
    }
    pending().await
}

/// Runs one handshake. Starts again if the peer refuses its own token, and once if iroh forgets the
/// peer.
async fn attempt<T, F: Future<Output = Result<T, ConnectingError>>>(
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    alpn: &[u8],
    options: &ConnectOptions,
    finish: impl Fn(Connecting) -> F,
) -> Result<Result<T, ConnectingError>, ConnectError> {
    let (mut is_first, mut n_refused) = (true, 0);
    loop {
        let connecting = endpoint.connect_with_opts(peer.clone(), alpn, options.clone()).await?;
        tokio::select! {
            biased;
            output = finish(connecting) => match output {
                Err(error) if is_refused_token(&error) && n_refused < MAX_REFUSED_TOKENS => {
                    n_refused += 1;
                }
                output => return Ok(output),
            },
            () = until_forgotten(endpoint, peer.id), if is_first => is_first = false,
        }
    }
}

fn is_refused_token(error: &ConnectingError) -> bool {
    matches!(
        error,
        ConnectingError::ConnectionError { source: ConnectionError::ConnectionClosed(close), .. }
            if close.error_code == TransportErrorCode::INVALID_TOKEN
    )
}

async fn until_forgotten(endpoint: &Endpoint, peer: PublicKey) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if endpoint.remote_info(peer).await.is_none_or(|info| info.addrs().next().is_none()) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh::endpoint::presets;

    use super::*;
    use crate::misdial::is_misdialled;

    #[tokio::test]
    async fn only_a_marked_handshake_is_ignored_on_a_direct_path() {
        let bind = async || {
            let builder = Endpoint::builder(presets::Minimal)
                .crypto_provider(crate::quic::crypto_provider())
                .clear_ip_transports();
            builder.alpns(vec![b"test".to_vec()]).bind_addr("127.0.0.1:0").unwrap().bind().await
        };
        for markers in [Vec::new(), vec![RELAYED_ALPN.to_vec()]] {
            let (client, server) = tokio::try_join!(bind(), bind()).unwrap();
            let addr = EndpointAddr::new(server.id()).with_ip_addr(server.bound_sockets()[0]);
            let options = ConnectOptions::new().with_additional_alpns(markers.clone());
            let _dial = client.connect_with_opts(addr, b"test", options).await.unwrap();
            let incoming = server.accept().await.unwrap();
            assert_eq!(is_misdialled(&incoming, &server.id()), !markers.is_empty());
        }
    }
}
