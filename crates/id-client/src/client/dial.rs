//! Dialling a peer, with the first question if possible.
//!
//! A peer that we asked before has left us tickets, for one dial each. With one, the question goes with the first packet
//! and the answer comes with the peer's, one round trip after the dial instead of two. Somebody else may send such a
//! packet once more, so only questions that change nothing are asked so.

use id_proto::{MembershipProof, RpcRequest, version::META_ALPN};
use iroh::{
    EndpointAddr,
    endpoint::{ConnectError, ConnectOptions, Connection, RecvStream, ZeroRttStatus},
};

use super::{Client, Session, answer::Answer, carrier::Carrier, failure, session::ask_over};
use crate::{error::AskError, misdial};

/// A peer that was reached, and what came of the question to it.
pub(super) struct Asked {
    pub(super) session: Session,
    pub(super) answer: Result<Answer<RecvStream>, AskError>,
}

impl Client {
    pub(super) async fn dial(self, peer: EndpointAddr) -> Result<Session, AskError> {
        let proof = self.network.prove(&self.endpoint.id(), &peer.id);
        let connection = misdial::connect(&self.endpoint, peer, META_ALPN, self.options());
        self.session(connection.await, proof)
    }

    /// Dials `peer` and asks it what `request` says, which changes nothing there.
    pub(super) async fn dial_and_ask(
        self,
        peer: EndpointAddr,
        request: impl Fn(MembershipProof) -> RpcRequest,
    ) -> Result<Asked, AskError> {
        let proof = self.network.prove(&self.endpoint.id(), &peer.id);
        let id = peer.id;
        let connecting = self.endpoint.connect_with_opts(peer, META_ALPN, self.options()).await;
        let connecting = connecting.map_err(|error| failure::of_connect(&error.into()))?;
        let connected = match connecting.into_0rtt() {
            Err(connecting) => connecting.await,
            Ok(early) => {
                let question = ask_over(Carrier(early.clone()), request(proof));
                let (answer, status) = tokio::join!(question, early.handshake_completed());
                match status {
                    Ok(ZeroRttStatus::Accepted(connection)) => {
                        return Ok(Asked { session: self.session(Ok(connection), proof)?, answer });
                    }
                    // It has forgotten us.
                    Ok(ZeroRttStatus::Rejected(connection)) => Ok(connection),
                    Err(error) => Err(error),
                }
            }
        };
        let connected = match connected {
            Ok(connection) => Ok(connection),
            Err(error) => {
                misdial::redial(&self.endpoint, id, META_ALPN, self.options(), error).await
            }
        };
        let session = self.session(connected, proof)?;
        let answer = session.ask(request(proof)).await;
        Ok(Asked { session, answer })
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions::new().with_transport_config(self.transport.clone())
    }

    fn session(
        &self,
        connection: Result<Connection, ConnectError>,
        proof: MembershipProof,
    ) -> Result<Session, AskError> {
        let connection = connection.map_err(|error| failure::of_connect(&error))?;
        Session::new(connection, proof, self.network.tags().into(), self.timeout)
    }
}
