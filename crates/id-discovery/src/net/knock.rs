//! Learns the id of the node at an address, with packets between the two endpoints' own ports only.
//!
//! An endpoint cannot complete a handshake with a node whose key it does not know, but its first
//! packet carries an ALPN that the receiver's incoming filter can read. A *knock* is a connection
//! attempt with a special ALPN. The receiver responds with an attempt in the other direction, whose
//! ALPN contains its id. Both attempts are refused, so the id is not authenticated.
//!
//! The same kind of exchange tells the sender at which address the receiver sees it. An ordinary
//! connection cannot do that for a chosen IP version, because iroh sends every handshake along the
//! path that it has selected for the peer.

use std::{net::SocketAddr, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use id_core::{Bucket, Rate};
use id_proto::iroh_base::{EndpointAddr, PublicKey, SecretKey};
use iroh::{
    Endpoint,
    endpoint::{ConnectError, Incoming, IncomingAddr},
    protocol::IncomingFilterOutcome,
};
use tokio::{
    sync::broadcast,
    time::{Instant, timeout},
};

use super::arrivals::{Arrivals, Nonce};

/// The ALPN of a knock. A response appends the id.
pub(crate) const ALPN: &[u8] = b"id/knock/1";
/// The ALPN prefix of a request for the sender's address. The request appends a nonce, and the
/// response appends the nonce and the address.
const ADDR_ALPN: &[u8] = b"id/addr/1";
/// The rate limit of responses. Origin: a guess; iroh keeps state for each response for a minute.
const RESPONSES: Rate = Rate { burst: 32, gap: Duration::from_millis(250) };
/// Timeout of a connection attempt. Origin: it allows for one retransmission, which QUIC sends
/// after one second.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// The content of an attempt's ALPN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Message {
    Knock,
    Id(PublicKey),
    AddrRequest(Nonce),
    Addr(Nonce, SocketAddr),
}

impl Message {
    fn parse(alpn: &[u8]) -> Option<Self> {
        if let Some(rest) = alpn.strip_prefix(ADDR_ALPN) {
            return Some(match rest.split_first_chunk()? {
                (nonce, []) => Self::AddrRequest(*nonce),
                (nonce, text) => Self::Addr(*nonce, str::from_utf8(text).ok()?.parse().ok()?),
            });
        }
        match alpn.strip_prefix(ALPN)? {
            [] => Some(Self::Knock),
            id => PublicKey::try_from(id).ok().map(Self::Id),
        }
    }

    fn to_alpn(self) -> Vec<u8> {
        match self {
            Self::Knock => ALPN.to_vec(),
            Self::Id(id) => [ALPN, id.as_bytes()].concat(),
            Self::AddrRequest(nonce) => [ADDR_ALPN, &nonce].concat(),
            Self::Addr(nonce, addr) => [ADDR_ALPN, &nonce, addr.to_string().as_bytes()].concat(),
        }
    }

    /// Returns the response of the node `me`, if this is a request.
    fn response(self, me: PublicKey, from: SocketAddr) -> Option<Self> {
        match self {
            Self::Knock => Some(Self::Id(me)),
            Self::AddrRequest(nonce) => Some(Self::Addr(nonce, from)),
            Self::Id(_) | Self::Addr(..) => None,
        }
    }
}

/// The requests and responses that an endpoint receives. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Knocks(broadcast::Sender<(SocketAddr, Message)>, Arrivals);

impl Default for Knocks {
    fn default() -> Self {
        Self(broadcast::Sender::new(RESPONSES.burst as usize), Arrivals::default())
    }
}

impl Knocks {
    /// Returns the means to wait for requests for an address.
    pub(crate) fn arrivals(&self) -> &Arrivals {
        &self.1
    }

    /// Returns the outcome for a request or a response, and `None` for any other attempt.
    pub(crate) fn filter(&self, incoming: &Incoming) -> Option<IncomingFilterOutcome> {
        let message = Message::parse(&incoming.decrypt()?.alpns()?.next()?.ok()?)?;
        if let Message::AddrRequest(nonce) = &message {
            self.1.record(nonce);
        }
        // A forged source address must not direct the response at a third party.
        if matches!(message, Message::Knock | Message::AddrRequest(_))
            && !incoming.remote_addr_validated()
        {
            return Some(IncomingFilterOutcome::Retry);
        }
        if let IncomingAddr::Ip(from) = incoming.remote_addr() {
            let _ = self.0.send((SocketAddr::new(from.ip().to_canonical(), from.port()), message));
        }
        Some(IncomingFilterOutcome::Reject)
    }

    /// Knocks at `addr`, and waits for the response without a timeout.
    pub(crate) async fn request(&self, endpoint: &Endpoint, addr: SocketAddr) -> PublicKey {
        let id = |from, message| match message {
            Message::Id(id) if from == addr => Some(id),
            _ => None,
        };
        self.exchange(endpoint, addr, Message::Knock, id).await
    }

    /// Returns the address at which the node at `addr` sees the endpoint. Waits without a timeout.
    ///
    /// The response is a new dial, so a node with several addresses may send it from another one.
    /// The nonce identifies it.
    pub(crate) async fn reflect(&self, endpoint: &Endpoint, addr: SocketAddr) -> SocketAddr {
        let nonce = rand::random();
        let own = |_, message| match message {
            Message::Addr(it, own) if it == nonce => Some(own),
            _ => None,
        };
        self.exchange(endpoint, addr, Message::AddrRequest(nonce), own).await
    }

    async fn exchange<T>(
        &self,
        endpoint: &Endpoint,
        addr: SocketAddr,
        request: Message,
        accept: impl Fn(SocketAddr, Message) -> Option<T>,
    ) -> T {
        let mut received = self.0.subscribe();
        attempt(endpoint, addr, request).await;
        loop {
            if let Ok((from, message)) = received.recv().await
                && let Some(response) = accept(from, message)
            {
                return response;
            }
        }
    }

    /// Returns the task that responds to requests.
    pub(crate) fn respond(&self, endpoint: Endpoint) -> impl Future<Output = ()> + use<> {
        // The task holds a sender, so that the channel stays open.
        let sender = self.0.clone();
        async move {
            let (mut received, mut attempts) = (sender.subscribe(), FuturesUnordered::new());
            let (mut budget, started) = (Bucket::default(), Instant::now());
            loop {
                tokio::select! {
                    Some(()) = attempts.next() => {}
                    request = received.recv() => if let Ok((from, request)) = request
                        && let Some(response) = request.response(endpoint.id(), from)
                        && budget.take(RESPONSES, started.elapsed())
                    {
                        attempts.push(attempt(&endpoint, from, response));
                    },
                }
            }
        }
    }
}

/// Returns whether the node at `addr` refuses a request for the address, which shows that UDP passes
/// both ways. The caller sets the timeout.
#[cfg(feature = "daemon")]
pub(crate) async fn round_trip(endpoint: &Endpoint, addr: SocketAddr, nonce: Nonce) -> bool {
    use iroh::endpoint::{ConnectingError, ConnectionError::ConnectionClosed};
    matches!(
        dial(endpoint, addr, Message::AddrRequest(nonce)).await,
        Some(ConnectError::Connecting {
            source: ConnectingError::ConnectionError { source: ConnectionClosed(_), .. },
            ..
        })
    )
}

async fn attempt(endpoint: &Endpoint, addr: SocketAddr, message: Message) {
    let _ = timeout(TIMEOUT, dial(endpoint, addr, message)).await;
}

async fn dial(endpoint: &Endpoint, addr: SocketAddr, message: Message) -> Option<ConnectError> {
    // Dial a dummy id that is unique to the address, because iroh sends a handshake to all
    // addresses that it knows for an id.
    let seed = blake3::keyed_hash(super::canary::ID.as_bytes(), addr.to_string().as_bytes());
    let peer = EndpointAddr::new(SecretKey::from_bytes(seed.as_bytes()).public());
    endpoint.connect(peer.with_ip_addr(addr), &message.to_alpn()).await.err()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use iroh::protocol::Router;

    use super::*;
    use crate::testing::{endpoint, id};

    #[test]
    fn bytes_are_pinned() {
        let addr = ([44, 1, 0, 7], 4433).into();
        for (message, alpn) in [
            (Message::Knock, b"id/knock/1".to_vec()),
            (Message::Id(id(1)), [&b"id/knock/1"[..], id(1).as_bytes()].concat()),
            (Message::AddrRequest(*b"ABCDEFGH"), b"id/addr/1ABCDEFGH".to_vec()),
            (Message::Addr(*b"ABCDEFGH", addr), b"id/addr/1ABCDEFGH44.1.0.7:4433".to_vec()),
        ] {
            assert_eq!((Message::parse(&alpn), message.to_alpn()), (Some(message), alpn));
        }
        for alpn in [&b"id/addr/1ABC"[..], b"id/addr/1ABCDEFGHhost:1", b"id/knock/1x"] {
            assert_eq!(Message::parse(alpn), None);
        }
    }

    async fn node() -> (Knocks, Router) {
        let knocks = Knocks::default();
        let filter = knocks.clone();
        let filter =
            move |it: &Incoming| filter.filter(it).unwrap_or(IncomingFilterOutcome::Reject);
        (knocks, Router::builder(endpoint().await).incoming_filter(Arc::new(filter)).spawn())
    }

    /// Sends a request to a node, and injects `responses`, each with its source address.
    async fn with_responses<T>(
        request: impl AsyncFnOnce(&Knocks, &Endpoint, SocketAddr) -> T,
        responses: impl Fn(Message, SocketAddr) -> [(SocketAddr, Message); 2],
    ) -> T {
        let ((knocks, member), (hub_knocks, hub)) = tokio::join!(node(), node());
        let (hub_addr, mut requests) =
            (hub.endpoint().bound_sockets()[0], hub_knocks.0.subscribe());
        let respond = async {
            for response in responses(requests.recv().await.unwrap().1, hub_addr) {
                knocks.0.send(response).unwrap();
            }
        };
        let exchange =
            async { tokio::join!(request(&knocks, member.endpoint(), hub_addr), respond) };
        timeout(Duration::from_secs(30), exchange).await.unwrap().0
    }

    #[tokio::test]
    async fn reflection_needs_the_nonce_and_an_id_needs_the_address() {
        let [other, forged, seen] = [1, 2, 3].map(|n| SocketAddr::from(([192, 0, 2, n], 4433)));
        let reflected = with_responses(Knocks::reflect, |request, hub| {
            let Message::AddrRequest(nonce) = request else { panic!("{request:?}") };
            [(hub, Message::Addr(nonce.map(|it| !it), forged)), (other, Message::Addr(nonce, seen))]
        });
        assert_eq!(reflected.await, seen);
        let ids = |_, hub| [(other, Message::Id(id(1))), (hub, Message::Id(id(2)))];
        assert_eq!(with_responses(Knocks::request, ids).await, id(2));
    }

    #[tokio::test]
    async fn reflection_has_the_endpoints_own_port() {
        let ((knocks, member), (hub_knocks, hub)) = tokio::join!(node(), node());
        let [member_addr, hub_addr] = [&member, &hub].map(|it| it.endpoint().bound_sockets()[0]);
        let reflected =
            timeout(Duration::from_secs(30), knocks.reflect(member.endpoint(), hub_addr));
        tokio::select! {
            biased;
            () = hub_knocks.respond(hub.endpoint().clone()) => unreachable!("it runs for ever"),
            reflected = reflected => assert_eq!(reflected, Ok(member_addr)),
        }
    }
}
