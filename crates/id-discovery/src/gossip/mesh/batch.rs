//! Holds back the announcements of newcomers in a surge, until a packet goes to the neighbour anyway.
//!
//! A packet costs more than the signatures in it. Batches go to all neighbours: concurrent broadcasts
//! and changing links would keep breaking Plumtree's tree, and its paths are several times longer.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{Output, Timer};
use crate::gossip::wire::{self, MessageId};

/// Number of frames at which a batch is sent early. Origin: an eighth of a link's send queue, and
/// about QUIC's initial window.
const MAX_FRAMES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Batches {
    by_peer: BTreeMap<PublicKey, Batch>,
    is_scheduled: bool,
}

#[derive(Debug)]
struct Batch {
    since: Duration,
    frames: Vec<(Option<MessageId>, Vec<u8>)>,
}

impl Batches {
    pub(super) fn push(&mut self, peer: PublicKey, frame: Vec<u8>, now: Duration) {
        let batch = self.by_peer.entry(peer).or_insert(Batch { since: now, frames: Vec::new() });
        batch.frames.push((wire::message_id(&frame), frame));
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.by_peer.contains_key(peer)
    }

    /// Drops the frame for a neighbour that has the broadcast.
    pub(super) fn on_offer(&mut self, peer: &PublicKey, content: MessageId) {
        if let Some(batch) = self.by_peer.get_mut(peer) {
            batch.frames.retain(|(id, _)| *id != Some(content));
            if batch.frames.is_empty() {
                self.by_peer.remove(peer);
            }
        }
    }

    pub(super) fn on_timer(&mut self) {
        self.is_scheduled = false;
    }

    pub(super) fn take(&mut self, peer: PublicKey) -> impl Iterator<Item = Output> + use<> {
        let frames = self.by_peer.remove(&peer).into_iter().flat_map(|batch| batch.frames);
        frames.map(move |(_, frame)| Output::Send(peer, frame))
    }

    /// Puts the batches that are due before `outputs`: those that have waited for `time`, and those
    /// that can share a packet with an output, or with the acknowledgement to `sender`.
    pub(super) fn release(
        &mut self,
        outputs: &mut Vec<Output>,
        sender: Option<PublicKey>,
        time: Duration,
        now: Duration,
    ) {
        let is_due = |peer: &PublicKey, batch: &Batch| {
            // Keys compare in constant time, which is slow, and this runs for each frame.
            let is_peer = |it: &PublicKey| it.as_bytes() == peer.as_bytes();
            // Without any wait, two neighbours would keep responding to each other.
            let wait = if sender.as_ref().is_some_and(is_peer) { time / 8 } else { time };
            now >= batch.since + wait
                || batch.frames.len() >= MAX_FRAMES
                || outputs.iter().any(|it| matches!(it, Output::Send(to, _) if is_peer(to)))
        };
        let due = self.by_peer.iter().filter(|(peer, batch)| is_due(peer, batch));
        let due: Vec<_> = due.map(|(peer, _)| *peer).collect();
        outputs.splice(..0, due.into_iter().flat_map(|peer| self.take(peer)));
        if let Some(since) = self.by_peer.values().map(|batch| batch.since).min()
            && !std::mem::replace(&mut self.is_scheduled, true)
        {
            outputs.push(Output::Schedule(since + time - now, Timer::Batch));
        }
    }
}
