//! Requests for the receipts that confirm a change of the secret.

use futures::{Stream, TryStreamExt};
use id_proto::{Inquiry, MetaRequest, PeersPage, Receipt, ReceiptRequest, RollCallRequest};

use super::{MAX_ENTRIES, session::Session};
use crate::{AskError, FailKind};

/// Most receipts in the response to `RollCall`. Origin: a peer has two, and one for each recall.
const MAX_RECEIPTS: u32 = 4 * MAX_ENTRIES;

impl Session {
    /// Requests the receipts of the node and of its peers, which the node has verified, in batches
    /// as they arrive. A node's later receipt supersedes its earlier one.
    ///
    /// Fails with [`FailKind::NotOperator`] unless the client's key is in the node's data directory.
    #[doc(hidden)]
    pub fn roll_call(
        &self,
        inquiry: Inquiry,
    ) -> impl Stream<Item = Result<Vec<Receipt>, AskError>> + Send + 'static + use<> {
        let request = MetaRequest::RollCall(RollCallRequest::new(Some(self.proof), inquiry));
        let mut session = self.clone();
        session.timeout = session.timeout.saturating_add(inquiry.wait);
        session.request_pages(request, MAX_RECEIPTS).and_then(async |page| receipts(&page))
    }

    /// Requests the peer's own receipt, and returns it unverified.
    #[doc(hidden)]
    pub async fn receipt(&self, request: ReceiptRequest) -> Result<Receipt, AskError> {
        let pages = self.request_pages(MetaRequest::Receipt(request), 1);
        let pages: Vec<_> = pages.try_collect().await?;
        let receipt = pages.first().map(receipts).transpose()?.and_then(|mut it| it.pop());
        receipt.ok_or_else(|| AskError::new(FailKind::Protocol, "the response has no receipt"))
    }
}

fn receipts(page: &PeersPage) -> Result<Vec<Receipt>, AskError> {
    page.items().map(|item| Ok(Receipt::decode(item?)?)).collect()
}
