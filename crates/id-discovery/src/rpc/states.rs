//! Answers to which peers are gone, and has them forgotten.

use id_proto::{
    ErrorCode, ForgetRequest, LaterRequest, MetaResponse, PeersPage, SignedAnnouncement,
    StatedPeer, StatesRequest, iroh_base::PublicKey,
};
use irpc::channel::{SendError, mpsc};

use super::{
    answerer::{Answerer, not_a_member, send_page},
    callers::Callers,
};

impl Answerer {
    pub(super) async fn answer_later(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: LaterRequest,
        pages: mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let peers = match request {
            LaterRequest::States(request) => self.states(caller, callers, &request),
            LaterRequest::Forget(request) => self.forget(caller, &request).await,
            LaterRequest::Authenticate(request) => {
                return pages.send(self.authenticate(caller, request.proof)).await;
            }
            _ => Err(MetaResponse::error(ErrorCode::Unsupported, "not known here")),
        };
        let peers = match peers {
            Ok(peers) => peers,
            Err(refusal) => return pages.send(refusal).await,
        };
        let mut page = PeersPage::default();
        for item in peers.iter().map(StatedPeer::encode) {
            if !page.push(&item) {
                page.more = true;
                send_page(&pages, MetaResponse::Peers(std::mem::take(&mut page))).await?;
                let fits = page.push(&item);
                debug_assert!(fits, "an empty page has room for any of them");
            }
        }
        send_page(&pages, MetaResponse::Peers(page)).await
    }

    /// The peers that are suspected or gone.
    fn states(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &StatesRequest,
    ) -> Result<Vec<StatedPeer<SignedAnnouncement>>, MetaResponse> {
        if !self.admits(caller, request.proof) {
            return Err(not_a_member());
        }
        if !self.charge_list(caller, callers) {
            return Err(self.too_many_listings());
        }
        let view = self.view.borrow().clone();
        Ok(view.stated(self.clock.now().mono).take(request.max_entries as usize).collect())
    }

    /// The peer that is forgotten, if it was known.
    async fn forget(
        &self,
        caller: PublicKey,
        request: &ForgetRequest,
    ) -> Result<Vec<StatedPeer<SignedAnnouncement>>, MetaResponse> {
        if !self.admits(caller, request.proof) {
            return Err(not_a_member());
        }
        if !self.access.is_operator(&caller) {
            let why = "only operators may have peers forgotten here";
            return Err(MetaResponse::error(ErrorCode::NotOperator, why));
        }
        let peer =
            request.node_id().map_err(|error| MetaResponse::error(ErrorCode::Malformed, error))?;
        let view = self.view.borrow().clone();
        let known =
            view.stated(self.clock.now().mono).find(|it| it.entry.announcement.node_id == peer);
        let stops = || MetaResponse::error(ErrorCode::Internal, "this node is about to stop");
        let was_known = self.handover.forget(peer).await.ok_or_else(stops)?;
        Ok(known.filter(|_| was_known).into_iter().collect())
    }
}
