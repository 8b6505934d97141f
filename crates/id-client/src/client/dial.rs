//! Dialling, with the first request as 0-RTT data where possible.
//!
//! An earlier connection to a peer leaves single-use TLS session tickets. With one, the request
//! travels in the first packet, and the response arrives after one round trip instead of two. 0-RTT
//! data can be replayed, so only read-only requests are sent this way.

use std::{pin::pin, time::Duration};

use id_proto::{MembershipProof, MetaRequest, roster::RosterId, version::META_ALPN};
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{ConnectError, ConnectOptions, Connecting, Connection, ZeroRttStatus},
};

use super::{
    Client, Session, Socket, failure,
    irpc_connection::IrpcConnection,
    response::ResponseReader,
    session::{Recv, send_over},
    with_deadline,
};
use crate::{
    AskError, FailKind,
    handshake::{SLOW, handshake},
    hubs::{BRIEF_HEAD_START, dialable, hold_hubs_for},
    misdial,
};

/// The time after which a crawl's dial is slow. Origin: the first retransmission has then reached a
/// nearby peer, and few round trips are longer.
const SLOW_IN_CRAWL: Duration = Duration::from_millis(400);

/// An established session, and the result of sending its first request.
pub(super) struct Sent {
    pub(super) session: Session,
    pub(super) response: Result<ResponseReader<Recv>, AskError>,
}

impl Client {
    pub(super) async fn dial(self, peer: EndpointAddr) -> Result<Session, AskError> {
        if let Some(socket) = self.socket_to(&peer) {
            return Session::local(socket, &self.network, self.timeout).await;
        }
        let connection = misdial::connect(self.dialler()?, peer, META_ALPN, self.options());
        self.session(connection.await)
    }

    /// Opens a connection for [`Session::join_roster`]. Fails with [`Busy`](crate::FailKind::Busy)
    /// if `sponsor` refuses the handshake because it is too busy to handle another join.
    #[doc(hidden)]
    pub async fn connect_to_join(
        &self,
        sponsor: EndpointAddr,
        roster: RosterId,
    ) -> Result<Session, AskError> {
        let options = self.options().with_additional_alpns(vec![roster.join_alpn(&sponsor.id)]);
        let dial = async {
            let connected = misdial::connect(self.dialler()?, sponsor, META_ALPN, options).await;
            self.session(Ok(connected.map_err(|error| failure::of_join(&error))?))
        };
        with_deadline(self.timeout, dial).await
    }

    /// Dials `peer` and sends `request`, which must be read-only.
    pub(super) async fn dial_and_send(
        self,
        peer: EndpointAddr,
        request: impl Fn(MembershipProof) -> MetaRequest,
    ) -> Result<Sent, AskError> {
        if let Some(socket) = self.socket_to(&peer) {
            return self.send_locally(socket, request).await;
        }
        let peer = dialable(self.dialler()?, peer);
        self.send_at(peer, SLOW, request).await
    }

    /// Like [`Self::dial_and_send`], for one of many dials. Those into the subnet of a hub try the
    /// direct path first, because a handshake that also passes the hub costs twice as much.
    pub(super) async fn dial_directly_and_send(
        &self,
        peer: EndpointAddr,
        request: impl Fn(MembershipProof) -> MetaRequest,
    ) -> Result<Sent, AskError> {
        if let Some(socket) = self.socket_to(&peer) {
            return self.send_locally(socket, request).await;
        }
        let endpoint = self.dialler()?;
        let peer = dialable(endpoint, peer);
        let dial = pin!(self.send_at(peer.clone(), SLOW_IN_CRAWL, request));
        hold_hubs_for(BRIEF_HEAD_START, endpoint, &peer, dial).await
    }

    async fn send_locally(
        &self,
        socket: &Socket,
        request: impl Fn(MembershipProof) -> MetaRequest,
    ) -> Result<Sent, AskError> {
        let session = Session::local(socket, &self.network, self.timeout).await?;
        Ok(Sent { response: session.send_request(request(session.proof)).await, session })
    }

    async fn send_at(
        &self,
        peer: EndpointAddr,
        slow: Duration,
        request: impl Fn(MembershipProof) -> MetaRequest,
    ) -> Result<Sent, AskError> {
        let endpoint = self.dialler()?;
        let (id, proof) = (peer.id, self.network.prove(&endpoint.id(), &peer.id));
        let finish = |connecting: Connecting| {
            let request = request(proof);
            async move {
                let early = match connecting.into_0rtt() {
                    Ok(early) => early,
                    Err(connecting) => return Ok((connecting.await?, None)),
                };
                let sending = send_over(IrpcConnection(early.clone()), request);
                let (response, completed) = tokio::join!(sending, early.handshake_completed());
                Ok(match completed? {
                    ZeroRttStatus::Accepted(it) => (it, Some(response)),
                    // The peer rejected the session ticket.
                    ZeroRttStatus::Rejected(it) => (it, None),
                })
            }
        };
        let finished = handshake(endpoint, &peer, META_ALPN, &self.options(), slow, finish).await;
        let (connected, response) = match finished.map_err(|error| failure::of_connect(&error))? {
            Ok((connection, response)) => (Ok(connection), response),
            Err(error) => {
                (misdial::redial(endpoint, id, META_ALPN, self.options(), error).await, None)
            }
        };
        let session = self.session(connected)?;
        let response = match response {
            Some(response) => response,
            None => session.send_request(request(proof)).await,
        };
        Ok(Sent { session, response })
    }

    fn socket_to(&self, peer: &EndpointAddr) -> Option<&Socket> {
        self.socket.as_ref().filter(|socket| socket.node() == peer.id)
    }

    fn dialler(&self) -> Result<&Endpoint, AskError> {
        let why = "this client reaches only this machine's node";
        self.endpoint().ok_or_else(|| AskError::new(FailKind::NoAddress, why))
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions::new().with_transport_config(self.transport.clone())
    }

    fn session(&self, connection: Result<Connection, ConnectError>) -> Result<Session, AskError> {
        let connection = connection.map_err(|error| failure::of_connect(&error))?;
        Session::new(connection, self.dialler()?.id(), &self.network, self.timeout)
    }
}
