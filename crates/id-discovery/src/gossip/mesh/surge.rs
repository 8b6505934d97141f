//! Decides which frames wait for a [batch](super::batch) in a surge.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{InboundFrame, Mesh, Output, Timer, batch::Item, wire};

/// How long after a suspicion or a recall an announcement may be the response, and must not wait.
/// Origin: the default failure timeout.
const RESPONSE_TIME: Duration = Duration::from_secs(5);

impl Mesh {
    pub(crate) fn is_in_handover(&self) -> bool {
        self.policy.is_in_handover
    }

    /// Handles a frame. `is_newcomer` is whether it is a statement whose author is not listed.
    pub(super) fn on_inbound(&mut self, peer: PublicKey, frame: InboundFrame, is_newcomer: bool) {
        let InboundFrame::Statement { is_announcement, .. } = frame else {
            return self.on_frame(peer, frame);
        };
        self.note_statement(is_announcement);
        let can_wait = is_newcomer || self.policy.is_filling && self.now >= self.urgent_until;
        match can_wait && self.policy.is_surging() {
            true => self.flood(peer, frame),
            false => self.on_frame(peer, frame),
        }
    }

    /// Records a statement that this node sends or receives.
    pub(super) fn note_statement(&mut self, is_announcement: bool) {
        if !is_announcement {
            self.urgent_until = self.now + RESPONSE_TIME;
        }
    }

    /// Makes all neighbours eager peers of Plumtree.
    pub(super) fn graft_all(&mut self) {
        let others = self.neighbours.iter().filter(|it| !self.grafted.contains(it));
        for peer in others.collect::<Vec<_>>() {
            self.inject(peer, &wire::GRAFT);
            self.grafted.insert(peer);
        }
    }

    /// Receives a broadcast, and passes it to all neighbours with their next batches.
    fn flood(&mut self, peer: PublicKey, frame: InboundFrame) {
        self.graft_all();
        self.on_frame(peer, frame);
        for output in std::mem::take(&mut self.outputs) {
            match output {
                Output::Send(peer, frame) => self.send_batched(peer, Item::of_frame(frame)),
                // A batched broadcast takes longer around a link under trial.
                Output::Schedule(_, timer @ Timer::TrialEnd) => {
                    self.outputs.push(Output::Schedule(self.policy.spread_time(), timer))
                }
                output => self.outputs.push(output),
            }
        }
    }

    /// Sends a message that can wait in a surge.
    pub(super) fn send_batched(&mut self, peer: PublicKey, item: Item) {
        match self.policy.is_surging() && self.neighbours.contains(&peer) {
            true => self.batches.push(peer, item, self.now),
            false => self.outputs.push(Output::Send(peer, item.into_frame())),
        }
    }
}
