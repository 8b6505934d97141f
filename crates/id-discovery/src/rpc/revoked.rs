//! Serves a revoked caller, which gets the notice of its revocation and nothing else.

use std::time::{Duration, Instant};

use id_proto::{MetaRequest, iroh_base::PublicKey, limits::MAX_REQUEST_LEN};
use iroh::endpoint::{Connection, ConnectionState};
use irpc::channel::mpsc;
use tokio::time::timeout;

use super::{
    Service,
    callers::{Host, Stream},
    dispatch::{read_request, send_items},
};

/// Lifetime of a revoked caller's connection. Origin: a request and its response by satellite.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Service {
    /// Responds to the first request if it is a `Sync` by a revoked caller.
    pub(super) async fn notify_revoked<S: ConnectionState>(
        &self,
        connection: &Connection<S>,
        (caller, host): (PublicKey, Host),
        first: Option<Stream>,
    ) -> Option<()> {
        let secrets = self.networks.secrets_for(|it| it.is_revoked(&caller))?;
        secrets.current().roster()?.revoked().get(&caller)?;
        let _guard = self.callers.enter(caller, host)?;
        let notify = async {
            let (send, mut recv) = match first {
                Some(stream) => stream,
                None => connection.accept_bi().await.ok()?,
            };
            let MetaRequest::Sync(request) = read_request(&mut recv, MAX_REQUEST_LEN).await.ok()?
            else {
                return None;
            };
            self.callers.charge_list(caller, Instant::now()).then_some(())?;
            let notice = secrets.current().revocation_notice(&caller, request.summary)?;
            send_items(&mpsc::Sender::from(send), Ok(notice.items())).await.ok()?;
            // Closing now would discard the response.
            connection.closed().await;
            Some(())
        };
        timeout(TIMEOUT, notify).await.ok()?
    }
}
