//! Makes the calls of an [`Exchange`], which fetch keyrings and roster records from a peer.

use std::{ops::ControlFlow, time::Duration};

use id_client::{AskError, Client, FailKind, Session};
use id_core::trust::{Call, Exchange, Outcome};
use id_proto::roster::SyncResponse;
use iroh::Endpoint;
use tokio::time::timeout;

/// Timeout of each step of a request. Origin: it allows for a few round trips over a satellite
/// link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a whole exchange. Origin: the server abandons a response after the same time.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn perform(endpoint: Endpoint, mut exchange: Exchange) -> Outcome {
    let client = Client::new(endpoint).with_timeout(REQUEST_TIMEOUT);
    let peer = exchange.peer().clone();
    let result = async {
        let (session, mut call) = (client.connect(peer).await?, exchange.begin());
        loop {
            match exchange.resume(make(call, &session).await) {
                ControlFlow::Continue(next) => call = next,
                ControlFlow::Break(result) => return result,
            }
        }
    };
    let too_slow = |_| Err(AskError::new(FailKind::Timeout, "the response is too slow"));
    let result = timeout(TOTAL_TIMEOUT, result).await.unwrap_or_else(too_slow);
    exchange.end(result)
}

async fn make(call: Call, session: &Session) -> Result<SyncResponse, AskError> {
    match call {
        Call::Join(record) => session.join_roster(&record).await,
        Call::Sync(request, roster) => {
            let has = move |hash: &_| roster.as_ref().is_some_and(|it| it.contains(hash));
            session.sync_new_records(*request, has).await
        }
    }
}
