//! Asking a peer who is gone, and having it forget somebody.

use id_proto::{
    ForgetRequest, NetworkTag, PeersPage, RpcRequest, SignedAnnouncement, StatedPeer,
    StatesRequest, UnverifiedAnnouncement, iroh_base::PublicKey,
};

use crate::{
    client::{answer::Pages, session::Session},
    error::{AskError, FailKind},
};

/// Most peers that are asked for. Origin: a node remembers a quarter of them.
const MAX_STATES: u32 = 4096;

impl Session {
    /// Asks which of the peers that the peer knows are suspected or gone, and since when. Each announcement is for our
    /// network, and its signature is checked; others are left out. All else is the peer's word.
    ///
    /// A node of before version 5 of the protocol doesn't know the question: [`FailKind::Unsupported`].
    pub fn states(
        &self,
    ) -> impl Future<Output = Result<Vec<StatedPeer<SignedAnnouncement>>, AskError>>
    + Send
    + 'static
    + use<> {
        let request = StatesRequest { proof: Some(self.proof), max_entries: MAX_STATES };
        self.clone().ask_for_states(RpcRequest::States(request), MAX_STATES)
    }

    /// Has the peer forget `node_id`, which is gone, and look for it no more. Returns whether it was known. The peer does so for
    /// its operators only: [`FailKind::NotOperator`].
    ///
    /// A node of before version 5 of the protocol doesn't know the question: [`FailKind::Unsupported`].
    pub fn forget(
        &self,
        node_id: PublicKey,
    ) -> impl Future<Output = Result<bool, AskError>> + Send + 'static + use<> {
        let request = ForgetRequest::new(Some(self.proof), &node_id);
        let forgotten = self.clone().ask_for_states(RpcRequest::Forget(request), 1);
        async move { Ok(!forgotten.await?.is_empty()) }
    }

    async fn ask_for_states(
        self,
        request: RpcRequest,
        max: u32,
    ) -> Result<Vec<StatedPeer<SignedAnnouncement>>, AskError> {
        let answer = self.within(self.ask(request)).await?;
        let mut pages = Pages::<_, PeersPage>::new(answer, max);
        let mut peers = Vec::new();
        while let Some(page) = self.within(pages.next()).await? {
            for item in page.items() {
                peers.extend(checked(item?, &self.network_tags)?);
            }
        }
        Ok(peers)
    }
}

/// An item of the answer. `None` if this release doesn't know the state of the peer, or if it is for another network.
fn checked(
    item: &[u8],
    network_tags: &[NetworkTag],
) -> Result<Option<StatedPeer<SignedAnnouncement>>, AskError> {
    let Some(peer) = StatedPeer::<UnverifiedAnnouncement>::decode(item)? else { return Ok(None) };
    // Perhaps one that it was in before its secret was changed.
    if !network_tags.contains(&peer.entry.announcement.claimed().network_tag) {
        return Ok(None);
    }
    peer.verify().map(Some).map_err(|error| AskError::new(FailKind::Protocol, error))
}
