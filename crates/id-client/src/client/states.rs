//! Requests about suspected and departed peers.

use id_proto::{
    ForgetRequest, MetaRequest, PeersPage, SignedAnnouncement, StatedPeer, StatesRequest,
    UnverifiedAnnouncement, iroh_base::PublicKey,
};

use crate::{
    AskError, FailKind,
    client::{Client, response::Pages, session::Session},
};

/// Most peers requested by `States`. Origin: four times as many as a node remembers.
pub(super) const MAX_STATES: u32 = 4096;

impl Client {
    /// Requests the states over an open `session`, within this client's timeout. Retries a busy
    /// node, and returns `None` if the server has no states.
    #[doc(hidden)]
    pub async fn states_over(
        &self,
        session: &Session,
    ) -> Result<Option<Vec<StatedPeer<SignedAnnouncement>>>, AskError> {
        self.within_timeout(self.reuse(session).await_states()).await
    }
}

impl Session {
    /// Requests the peers that the remote node suspects or considers departed.
    ///
    /// Signatures are verified, and announcements for other networks are skipped. The other fields
    /// are unverified.
    pub fn states(
        &self,
    ) -> impl Future<Output = Result<Vec<StatedPeer<SignedAnnouncement>>, AskError>>
    + Send
    + 'static
    + use<> {
        let request = StatesRequest { proof: Some(self.proof), max_entries: MAX_STATES };
        self.clone().request_states(MetaRequest::States(request), MAX_STATES)
    }

    /// Makes the remote node forget the departed peer `node_id` and stop reconnecting to it.
    /// Returns whether the peer was known.
    ///
    /// Fails with [`FailKind::NotOperator`] unless the client is one of the node's operators.
    pub fn forget(
        &self,
        node_id: PublicKey,
    ) -> impl Future<Output = Result<bool, AskError>> + Send + 'static + use<> {
        let request = ForgetRequest::new(Some(self.proof), &node_id);
        let forgotten = self.clone().request_states(MetaRequest::Forget(request), 1);
        async move { Ok(!forgotten.await?.is_empty()) }
    }

    async fn request_states(
        self,
        request: MetaRequest,
        max: u32,
    ) -> Result<Vec<StatedPeer<SignedAnnouncement>>, AskError> {
        let response = self.with_deadline(self.send_request(request)).await?;
        let mut pages = Pages::<_, PeersPage>::new(response, max);
        let mut peers = Vec::new();
        while let Some(page) = self.with_deadline(pages.next()).await? {
            for item in page.items() {
                peers.extend(self.stated(item?).await?);
            }
        }
        self.complete_states(&mut peers).await;
        Ok(peers)
    }

    /// Attaches the large tags that the remote node holds for `peers`.
    pub(super) async fn complete_states(&self, peers: &mut [StatedPeer<SignedAnnouncement>]) {
        self.try_complete_tags(peers.iter_mut().map(|it| &mut it.entry.announcement).collect())
            .await;
    }

    /// Like [`Self::states`], but retries a busy node until the client's timeout, and returns
    /// `None` for a minimal server, which has no states.
    pub(crate) async fn await_states(
        &self,
    ) -> Result<Option<Vec<StatedPeer<SignedAnnouncement>>>, AskError> {
        match self.while_busy(|| self.states()).await {
            Err(error) if error.kind == FailKind::Unsupported => Ok(None),
            states => states.map(Some),
        }
    }

    /// Decodes and verifies an item. Returns `None` for an unknown state or another network.
    pub(super) async fn stated(
        &self,
        item: &[u8],
    ) -> Result<Option<StatedPeer<SignedAnnouncement>>, AskError> {
        let Some(StatedPeer { entry, state, gone_for }) =
            StatedPeer::<UnverifiedAnnouncement>::decode(item)?
        else {
            return Ok(None);
        };
        let tag = entry.announcement.claimed().network_tag;
        self.vouch_for([tag]).await?;
        if !self.knows(tag) {
            return Ok(None);
        }
        let entry = self.entry(entry).map_err(|error| AskError::new(FailKind::Protocol, error))?;
        Ok(Some(StatedPeer { entry, state, gone_for }))
    }
}
