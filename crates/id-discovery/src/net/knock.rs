//! Learns the id of the node at an address, with packets between the two endpoints' own ports only.
//!
//! An endpoint cannot complete a handshake with an unknown key, but its first packet carries an ALPN
//! that the receiver's incoming filter can read. A knock is such an attempt, and the response is an
//! attempt in the other direction whose ALPN contains the id. Both are refused. The id is only a
//! claim.

use std::{net::SocketAddr, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::iroh_base::{EndpointAddr, PublicKey, SecretKey};
use iroh::{
    Endpoint,
    endpoint::{Incoming, IncomingAddr},
    protocol::IncomingFilterOutcome,
};
use tokio::{
    sync::broadcast,
    time::{Instant, timeout},
};

use crate::core::{Bucket, Rate};

/// The ALPN of a knock. A response appends the id.
pub(crate) const ALPN: &[u8] = b"id/knock/1";
/// The rate of responses. Origin: a guess; iroh keeps state for each for a minute.
const RESPONSES: Rate = Rate { burst: 32, gap: Duration::from_millis(250) };
/// Lifetime of an attempt. Origin: QUIC retransmits after one second.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The knocks and responses that an endpoint receives. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Knocks(broadcast::Sender<(SocketAddr, Option<PublicKey>)>);

impl Default for Knocks {
    fn default() -> Self {
        Self(broadcast::Sender::new(RESPONSES.burst as usize))
    }
}

impl Knocks {
    /// Returns the outcome for a knock or a response, and `None` for any other attempt.
    pub(crate) fn filter(&self, incoming: &Incoming) -> Option<IncomingFilterOutcome> {
        let alpn = incoming.decrypt()?.alpns()?.next()?.ok()?;
        let id = match alpn.strip_prefix(ALPN)? {
            // A forged source address must not direct the response at a third party.
            [] if !incoming.remote_addr_validated() => return Some(IncomingFilterOutcome::Retry),
            [] => None,
            id => Some(PublicKey::try_from(id).ok()?),
        };
        if let IncomingAddr::Ip(from) = incoming.remote_addr() {
            let _ = self.0.send((SocketAddr::new(from.ip().to_canonical(), from.port()), id));
        }
        Some(IncomingFilterOutcome::Reject)
    }

    /// Knocks at `addr`, and waits for the response without a timeout.
    pub(crate) async fn request(&self, endpoint: &Endpoint, addr: SocketAddr) -> PublicKey {
        let mut received = self.0.subscribe();
        attempt(endpoint, addr, ALPN).await;
        loop {
            match received.recv().await {
                Ok((from, Some(id))) if from == addr => return id,
                _ => {}
            }
        }
    }

    /// Returns the task that responds to knocks.
    pub(crate) fn respond(&self, endpoint: Endpoint) -> impl Future<Output = ()> + use<> {
        // The task holds a sender, so that the channel stays open.
        let (sender, alpn) = (self.0.clone(), [ALPN, endpoint.id().as_bytes()].concat());
        async move {
            let (mut received, mut attempts) = (sender.subscribe(), FuturesUnordered::new());
            let (mut budget, started) = (Bucket::default(), Instant::now());
            loop {
                tokio::select! {
                    Some(()) = attempts.next() => {}
                    knock = received.recv() => if let Ok((from, None)) = knock
                        && budget.take(RESPONSES, started.elapsed())
                    {
                        attempts.push(attempt(&endpoint, from, &alpn));
                    },
                }
            }
        }
    }
}

async fn attempt(endpoint: &Endpoint, addr: SocketAddr, alpn: &[u8]) {
    // One unused id per address, because iroh sends a handshake to all addresses of an id.
    let seed = blake3::keyed_hash(super::canary::ID.as_bytes(), addr.to_string().as_bytes());
    let peer = EndpointAddr::new(SecretKey::from_bytes(seed.as_bytes()).public());
    let _ = timeout(TIMEOUT, endpoint.connect(peer.with_ip_addr(addr), alpn)).await;
}
