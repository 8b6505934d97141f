//! Decides which frames wait for a [batch](super::batch) in a surge.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{InboundFrame, Mesh, Output, Timer, batch::Item, wire};

/// How long after a suspicion, retraction or leave the announcements of known peers bypass the
/// batches, because one of them may be the response to it. Origin: this is the default failure
/// timeout.
const REFUTATION_WINDOW: Duration = Duration::from_secs(5);

impl Mesh {
    /// Returns whether all nodes may be restarting together.
    pub fn is_resuming(&self) -> bool {
        self.policy.is_resuming
    }

    /// Handles a received frame. `is_newcomer` is whether the frame is a membership broadcast whose
    /// author is not in the peer table.
    pub(super) fn on_inbound(&mut self, peer: PublicKey, frame: InboundFrame, is_newcomer: bool) {
        let InboundFrame::Statement { is_announcement, .. } = frame else {
            return self.on_frame(peer, frame);
        };
        self.note_statement(is_announcement);
        match is_newcomer && self.policy.is_surging() {
            true => self.flood(peer, frame),
            false => self.on_frame(peer, frame),
        }
    }

    /// Records a membership broadcast that this node sends or receives. Any broadcast other than an
    /// announcement may provoke a refutation, which must not wait in a batch.
    pub(super) fn note_statement(&mut self, is_announcement: bool) {
        if !is_announcement {
            self.urgent_until = self.now + REFUTATION_WINDOW;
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
                // A batched broadcast takes longer to reach a neighbour under trial by another
                // path, so extend the trial.
                Output::Schedule(_, timer @ Timer::TrialEnd) => {
                    self.outputs.push(Output::Schedule(self.policy.spread_time(), timer))
                }
                output => self.outputs.push(output),
            }
        }
    }

    /// Adds `item` to the neighbour's batch during a surge, and otherwise sends it at once.
    pub(super) fn send_batched(&mut self, peer: PublicKey, item: Item) {
        match self.policy.is_surging() && self.neighbours.contains(&peer) {
            true => self.batches.push(peer, item, self.now),
            false => self.outputs.push(Output::Send(peer, item.into_frame())),
        }
    }
}
