//! The handler for `Tags`.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use id_proto::{ErrorCode, MetaResponse, TagsRequest, iroh_base::PublicKey};
use irpc::channel::{SendError, mpsc};
use tokio::time::timeout_at;

use super::{
    Responder,
    callers::{Busy, Callers},
    dispatch::{malformed, send_items, send_partial},
    handlers::not_a_member,
};

impl Responder {
    /// Sends each requested set as soon as this node holds it, until the request's wait is over.
    pub(super) async fn tags(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &TagsRequest,
        pages: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        if !self.admits(caller, request.proof) {
            return pages.send(not_a_member()).await;
        }
        if !callers.charge_tags(caller, Instant::now()) {
            self.busy.count(Busy::Tags);
            let why = "rate limit exceeded: at most 25 requests for tags a second";
            return pages.send(MetaResponse::error(ErrorCode::Busy, why)).await;
        }
        let mut wanted = match request.wanted() {
            Ok(wanted) => wanted,
            Err(error) => return pages.send(malformed(error)).await,
        };
        let permit = callers.tag_waits.try_acquire();
        let wait = if permit.is_ok() { request.wait() } else { Duration::ZERO };
        let deadline = tokio::time::Instant::now() + wait;
        let (mut views, mut sent) = (self.view.clone(), BTreeSet::new());
        loop {
            let view = views.borrow_and_update().clone();
            let held = wanted.iter().filter_map(|(author, digest)| view.tag_set(author, *digest));
            // Authors with the same tags share one item.
            let items =
                held.filter(|set| sent.insert(set.digest())).map(|set| set.bytes().to_vec());
            let items: Vec<_> = items.collect();
            drop(view);
            wanted.retain(|(_, digest)| !sent.contains(digest));
            if wanted.is_empty() || tokio::time::Instant::now() >= deadline {
                return send_items(pages, Ok(items)).await;
            }
            send_partial(pages, items).await?;
            if !matches!(timeout_at(deadline, views.changed()).await, Ok(Ok(()))) {
                return send_items(pages, Ok([])).await;
            }
        }
    }
}
