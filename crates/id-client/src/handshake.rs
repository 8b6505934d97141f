//! Restarts a dial if iroh discards the peer's addresses during the handshake.
//!
//! iroh forgets a peer's addresses after a minute without a connection, even while a handshake is
//! under way. That handshake then has no address to send to. This affects every second dial of a
//! program that runs its async runtime only during calls, if the calls are over a minute apart.

use std::time::Duration;

use iroh::{
    Endpoint, EndpointAddr, PublicKey,
    endpoint::{ConnectError, ConnectOptions, Connecting},
};

use crate::clock::sleep;

/// Interval between checks that iroh still has an address for a pending handshake. Origin: QUIC
/// retransmits its first packet after a second, so most handshakes end before the first check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Dials `peer`, and runs `finish` on the handshake. Starts again once, if iroh forgets the peer.
pub(crate) async fn handshake<F: Future>(
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    alpn: &[u8],
    options: &ConnectOptions,
    finish: impl Fn(Connecting) -> F,
) -> Result<F::Output, ConnectError> {
    let mut is_first = true;
    loop {
        let connecting = endpoint.connect_with_opts(peer.clone(), alpn, options.clone()).await?;
        tokio::select! {
            biased;
            output = finish(connecting) => return Ok(output),
            () = until_forgotten(endpoint, peer.id), if is_first => is_first = false,
        }
    }
}

async fn until_forgotten(endpoint: &Endpoint, peer: PublicKey) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if endpoint.remote_info(peer).await.is_none_or(|info| info.addrs().next().is_none()) {
            return;
        }
    }
}
