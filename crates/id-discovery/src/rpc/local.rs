//! Requests that arrive through a socket of this machine's node.
//!
//! They take the same route as those of peers. Their callers have the ids of [`Audience`], by which
//! the handlers know what a guest may see.

use std::{io, net::Ipv4Addr, sync::atomic::Ordering, time::Duration};

use id_client::{frame::write_frame, local::socket::Audience};
use id_core::{Counts, Rate};
use id_proto::{ErrorCode, MetaRequest, MetaResponse};
use irpc::channel::{SendError, mpsc, oneshot};
use tokio::{io::AsyncWrite, time::timeout};

use super::{
    callers::{Callers, Limits},
    dispatch::{Message, PAGE_TIMEOUT, route, undecodable},
    networks::Networks,
};

/// The server of one socket's requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LocalService {
    audience: Audience,
    networks: Networks,
    /// Separate from those of the endpoint, and of the other socket.
    callers: Callers,
}

impl LocalService {
    pub(crate) fn new(audience: Audience, networks: Networks) -> Self {
        // All callers share one id, so a rate limit would let one of them lock the others out.
        let any = Rate { burst: u32::MAX, gap: Duration::from_micros(1) };
        let limits = Limits { listings: any, tags: any, reconciles: any, ..Limits::default() };
        let callers = Callers::new(limits, networks.access().clone(), Counts::default());
        Self { audience, networks, callers }
    }

    /// Writes the response to the encoded `request`. Some responses never end.
    pub async fn respond(
        &self,
        request: &[u8],
        output: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        if self.networks.has_left().load(Ordering::Relaxed) {
            return Ok(());
        }
        let (responses, mut ready) = tokio::sync::mpsc::channel(1);
        let write = async move {
            while let Some(response) = ready.recv().await {
                let frame = MetaResponse::encode(&response);
                timeout(PAGE_TIMEOUT, write_frame(output, &frame)).await??;
            }
            io::Result::Ok(())
        };
        let handle = async { io::Result::Ok(self.handle(request, responses.into()).await) };
        let (handled, ()) = tokio::try_join!(handle, write)?;
        Ok(handled?)
    }

    async fn handle(
        &self,
        request: &[u8],
        responses: mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let request = match MetaRequest::decode(request) {
            Ok(request) => request,
            Err(error) => return responses.send(undecodable(error)).await,
        };
        let proof = request.proof().copied();
        let Some(message) = admit(self.audience, request, responses.clone()) else {
            let why = "the node does not serve this request on this socket";
            return responses.send(MetaResponse::error(ErrorCode::NotOperator, why)).await;
        };
        let caller = (self.audience.id(), Some(Ipv4Addr::LOCALHOST.into()));
        route(caller, &self.networks, &self.callers, proof, message).await
    }
}

/// Returns the message for `request` if `audience` may make it.
///
/// No socket serves a request that needs a key. Guests get only what the HTTP server shows, and
/// cannot make the node dial a peer, or hash its table.
fn admit(
    audience: Audience,
    request: MetaRequest,
    pages: mpsc::Sender<MetaResponse>,
) -> Option<Message> {
    let is_owner = audience == Audience::Owner;
    Some(match request {
        MetaRequest::Whoami(it) => Message::Whoami((it, single(pages)).into()),
        MetaRequest::Status(it) => Message::Status((it, single(pages)).into()),
        MetaRequest::ListPeers(it) => Message::ListPeers((it, pages).into()),
        MetaRequest::States(it) => Message::States((it, pages).into()),
        MetaRequest::Tags(it) => Message::Tags((it, pages).into()),
        MetaRequest::Paths(it) => Message::Paths((it, pages).into()),
        MetaRequest::Watch(it) => Message::Watch((it, pages).into()),
        MetaRequest::Snapshot(it) if is_owner || it.held.is_none() => {
            Message::Snapshot((it, pages).into())
        }
        MetaRequest::Routes(it) if is_owner || matches!(it.ping(), Ok(None)) => {
            Message::Routes((it, pages).into())
        }
        MetaRequest::ListAllPeers(it) if is_owner => Message::ListAllPeers((it, pages).into()),
        // The client needs this proof for entries under a secret that it has never known.
        MetaRequest::Authenticate(it) if is_owner => {
            Message::Authenticate((it, single(pages)).into())
        }
        MetaRequest::Introducers(it) if is_owner => {
            Message::Introducers((it, single(pages)).into())
        }
        MetaRequest::Explain(it) if is_owner => Message::Explain((it, single(pages)).into()),
        _ => return None,
    })
}

fn single(pages: mpsc::Sender<MetaResponse>) -> oneshot::Sender<MetaResponse> {
    oneshot::Sender::Boxed(Box::new(move |it| Box::pin(async move { pages.send(it).await })))
}
