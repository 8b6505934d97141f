//! Collects the announcements of newcomers in a surge, so that many share one packet.
//!
//! A packet costs more than the signatures in it. Batches go to all neighbours: concurrent broadcasts
//! and changing links would keep breaking Plumtree's tree, and its paths are several times longer.

use id_proto::iroh_base::PublicKey;

use super::Output;
use crate::gossip::wire::{self, MessageId};

/// Number of frames at which a batch is sent early. Origin: half of a link's send queue.
const MAX_FRAMES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Batch(Vec<(PublicKey, MessageId, Vec<u8>)>);

impl Batch {
    /// Moves the broadcasts among `outputs` into the batch. Returns whether they begin a new one.
    pub(super) fn collect(&mut self, outputs: &mut Vec<Output>) -> bool {
        let was_empty = self.0.is_empty();
        outputs.retain_mut(|output| {
            let Output::Send(peer, frame) = output else { return true };
            let id = wire::message_id(frame);
            self.0.extend(id.map(|id| (*peer, id, std::mem::take(frame))));
            id.is_none()
        });
        if self.0.len() >= MAX_FRAMES {
            outputs.extend(self.take());
        }
        was_empty && !self.0.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the frame for a neighbour that has the broadcast.
    pub(super) fn on_offer(&mut self, peer: PublicKey, content: MessageId) {
        self.0.retain(|(to, id, _)| (*id, *to) != (content, peer));
    }

    pub(super) fn take(&mut self) -> impl Iterator<Item = Output> + use<> {
        std::mem::take(&mut self.0).into_iter().map(|(peer, _, frame)| Output::Send(peer, frame))
    }
}
