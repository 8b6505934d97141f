//! The handlers of `RollCall` and `Receipt`, and the handle to the task that runs the roll calls.

use std::time::Instant;

use id_core::gossip::Notice;
use id_proto::{
    ErrorCode, Inquiry, MetaResponse, Receipt, ReceiptRequest, RollCallRequest,
    iroh_base::{PublicKey, SecretKey},
};
use irpc::channel::SendError;
use tokio::sync::mpsc;

use super::{
    dispatch::{send_items, send_partial},
    keyrings::{KeyringCall, Pages, refused},
};

/// Capacity of the queue of neighbours' notices; further ones are dropped. Origin: it holds the
/// receipts of 16,000 peers, in 2 MB.
const MAX_NOTICES: usize = 512;
/// Capacity of the queue of inquiries; further callers wait. Origin: a guess.
const MAX_WAITING: usize = 16;
/// Number of batches that a caller may leave unread before its inquiry is cancelled. Origin: they
/// take at least 2.5 s to arrive.
const MAX_UNREAD: usize = 256;

/// An inquiry, and the channel for its receipts, which closes at its end.
pub(crate) type InquiryRequest = (Inquiry, mpsc::Sender<Vec<Receipt>>);

/// A handle to the task that runs a network's roll calls. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RollCallHandle {
    key: SecretKey,
    notices: mpsc::Sender<(PublicKey, Notice)>,
    inquiries: mpsc::Sender<InquiryRequest>,
}

/// The task's ends of the handle's channels.
#[derive(Debug)]
pub(crate) struct RollCallQueues {
    pub(crate) notices: mpsc::Receiver<(PublicKey, Notice)>,
    pub(crate) inquiries: mpsc::Receiver<InquiryRequest>,
}

impl RollCallHandle {
    pub(crate) fn new(key: SecretKey) -> (Self, RollCallQueues) {
        let (notices, notice_queue) = mpsc::channel(MAX_NOTICES);
        let (inquiries, inquiry_queue) = mpsc::channel(MAX_WAITING);
        let queues = RollCallQueues { notices: notice_queue, inquiries: inquiry_queue };
        (Self { key, notices, inquiries }, queues)
    }

    /// Passes on a neighbour's query or receipts. Recalls make up for a dropped notice.
    pub(crate) fn offer(&self, by: PublicKey, notice: Notice) {
        let _ = self.notices.try_send((by, notice));
    }
}

impl KeyringCall<'_> {
    /// Sends the receipts of all peers as they arrive, if the caller owns the data directory.
    pub(super) async fn roll_call(
        &self,
        request: &RollCallRequest,
        pages: Pages,
    ) -> Result<(), SendError> {
        if !self.is_owner() {
            let why = "a roll call requires read access to the node's data directory";
            return pages.send(MetaResponse::error(ErrorCode::NotOperator, why)).await;
        }
        let secrets = match self.secrets(|it| it.is_proven(&self.caller, request.proof.as_slice()))
        {
            Ok(secrets) => secrets,
            Err(error) => return pages.send(error).await,
        };
        let (sender, mut batches) = mpsc::channel(MAX_UNREAD);
        // The task ends only when the node stops, which also closes `batches`.
        let _ = secrets.roll_call.inquiries.send((request.inquiry(), sender)).await;
        while let Some(batch) = batches.recv().await {
            let items: Vec<_> = batch.iter().map(|it| it.bytes().to_vec()).collect();
            send_partial(&pages, items).await?;
        }
        send_items(&pages, Ok(None)).await
    }

    /// Sends this node's receipt to a caller that may sync with it.
    pub(super) async fn receipt(
        &self,
        request: &ReceiptRequest,
        pages: Pages,
    ) -> Result<(), SendError> {
        let proofs = [request.proof.as_slice(), &request.more_proofs].concat();
        let receipt = self.secrets(|it| it.is_proven(&self.caller, &proofs)).and_then(|secrets| {
            if !self.callers.charge_import(self.caller, Instant::now()) {
                return Err(MetaResponse::error(ErrorCode::Busy, "rate limit exceeded"));
            }
            let held =
                secrets.current().held_for(secrets.peer(&self.caller), &proofs, secrets.now());
            Ok(Receipt::sign(&held.map_err(refused)?, &request.nonce, &secrets.roll_call.key))
        });
        send_items(&pages, receipt.map(|it| [it.bytes().to_vec()])).await
    }
}
