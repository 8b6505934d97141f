//! Restarts a dial that fails for a reason other than the peer.
//!
//! iroh forgets a peer's addresses after a minute without a connection, even while a handshake is
//! under way. That handshake then has no address to send to. This affects every second dial of a
//! program that runs its async runtime only during calls, if the calls are over a minute apart.
//!
//! A busy node makes callers prove their address with a token. iroh sends a handshake to all of a
//! peer's addresses, so the token may return from another address than it was issued for, and the
//! node then refuses it.

use std::time::Duration;

use iroh::{
    Endpoint, EndpointAddr, PublicKey,
    endpoint::{
        ConnectError, ConnectOptions, Connecting, ConnectingError, ConnectionError,
        TransportErrorCode,
    },
};

use crate::clock::sleep;

/// Interval between checks that iroh still has an address for a pending handshake. Origin: QUIC
/// retransmits its first packet after a second, so most handshakes end before the first check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Most dials whose token is refused. Origin: a guess. Each is a race between the peer's addresses,
/// and takes two round trips.
const MAX_REFUSED_TOKENS: u32 = 8;

/// Dials `peer`, and runs `finish` on the handshake. Starts again if the peer refuses its own token,
/// and once if iroh forgets the peer.
pub(crate) async fn handshake<T, F: Future<Output = Result<T, ConnectingError>>>(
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
