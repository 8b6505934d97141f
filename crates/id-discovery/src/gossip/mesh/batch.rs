//! Holds back the announcements of newcomers in a surge, until a packet goes to the neighbour anyway.
//!
//! A packet costs more than the signatures in it. Batches go to all neighbours: concurrent broadcasts
//! and changing links would keep breaking Plumtree's tree, and its paths are several times longer.
//!
//! The two ends of a link usually hold much the same batch. The first to send only advertises a long
//! one, and Plumtree requests what is missing. The other end responds with the rest of its own.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{Notice, Output, Timer};
use crate::{
    core::roster_links::RosterUpdate,
    gossip::wire::{self, MessageId},
};

/// Number of items at which a batch is sent early. Origin: an eighth of a link's send queue.
const MAX_ITEMS: usize = 64;
/// A batch with more broadcasts is advertised. Origin: that many share one packet.
const MAX_PUSHED: usize = 4;
/// The delay of a response, in which the rest of the neighbour's batch arrives. Origin: a fifth of
/// the time for which QUIC delays the acknowledgement, whose packet the response shares.
const RESPONSE_DELAY: Duration = Duration::from_millis(5);
/// A batch waits for at least this fraction of its time, or two neighbours would keep responding to
/// each other. Origin: a guess.
const MIN_WAIT_DIVISOR: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct Batches {
    by_peer: BTreeMap<PublicKey, Batch>,
    /// The time of the next timer.
    scheduled_at: Option<Duration>,
}

#[derive(Debug)]
struct Batch {
    since: Duration,
    /// When to send the batch in full: as the response to the neighbour's, or ahead of a broadcast.
    push_at: Option<Duration>,
    items: Vec<Item>,
}

/// A message that waits in a batch.
#[derive(Debug)]
pub(super) enum Item {
    Broadcast(MessageId, Vec<u8>),
    Roster(RosterUpdate),
    Other(Vec<u8>),
}

impl Item {
    pub(super) fn of_frame(frame: Vec<u8>) -> Self {
        match wire::message_id(&frame) {
            Some(id) => Self::Broadcast(id, frame),
            None => Self::Other(frame),
        }
    }

    pub(super) fn into_frame(self) -> Vec<u8> {
        match self {
            Self::Broadcast(_, frame) | Self::Other(frame) => frame,
            Self::Roster(update) => Notice::Roster(update).to_frame(),
        }
    }

    fn id(&self) -> Option<MessageId> {
        if let Self::Broadcast(id, _) = self { Some(*id) } else { None }
    }
}

impl Batch {
    fn due(&self, time: Duration) -> Duration {
        self.push_at.unwrap_or(Duration::MAX).min(self.since + time)
    }

    /// Returns the frames, with only the ids of the broadcasts if there are many.
    fn advertised(mut self) -> impl Iterator<Item = Vec<u8>> {
        let ids: Vec<_> = self.items.iter().filter_map(Item::id).collect();
        let is_long = self.push_at.is_none() && ids.len() > MAX_PUSHED;
        let ihave = is_long.then(|| wire::ihave(&ids)).flatten();
        self.items.retain(|it| ihave.is_none() || it.id().is_none());
        ihave.into_iter().chain(self.items.into_iter().map(Item::into_frame))
    }
}

impl Batches {
    pub(super) fn push(&mut self, peer: PublicKey, item: Item, now: Duration) {
        let empty = Batch { since: now, push_at: None, items: Vec::new() };
        self.by_peer.entry(peer).or_insert(empty).items.push(item);
    }

    pub(super) fn contains(&self, peer: &PublicKey) -> bool {
        self.by_peer.contains_key(peer)
    }

    /// Drops the frame for a neighbour that has the broadcast.
    pub(super) fn on_offer(&mut self, peer: &PublicKey, content: MessageId) {
        if let Some(batch) = self.by_peer.get_mut(peer) {
            batch.items.retain(|it| it.id() != Some(content));
            if batch.items.is_empty() {
                self.by_peer.remove(peer);
            }
        }
    }

    /// Drops the roster's records for a neighbour that has sent them.
    pub(super) fn on_update(&mut self, peer: &PublicKey, theirs: &RosterUpdate) {
        for item in self.by_peer.get_mut(peer).into_iter().flat_map(|it| &mut it.items) {
            if let Item::Roster(update) = item {
                update.records.retain(|it| !theirs.records.contains(it));
            }
        }
    }

    pub(super) fn on_timer(&mut self, now: Duration) {
        self.scheduled_at.take_if(|at| now >= *at);
    }

    /// Returns the whole batch, for a link that is about to close.
    pub(super) fn take(&mut self, peer: PublicKey) -> impl Iterator<Item = Output> + use<> {
        let items = self.by_peer.remove(&peer).into_iter().flat_map(|batch| batch.items);
        items.map(move |it| Output::Send(peer, it.into_frame()))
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
        let is_due = |peer: &PublicKey, batch: &mut Batch| {
            // Keys compare in constant time, which is slow, and this runs for each frame.
            let is_peer = |it: &PublicKey| it.as_bytes() == peer.as_bytes();
            let is_sender = sender.as_ref().is_some_and(is_peer);
            let has_waited = now >= batch.since + time / MIN_WAIT_DIVISOR;
            if is_sender && has_waited {
                batch.push_at.get_or_insert(now + RESPONSE_DELAY);
            }
            let mut has_packet = false;
            for output in outputs.iter() {
                let Output::Send(to, frame) = output else { continue };
                // The sender gets a broadcast only in response to its `Graft`.
                let is_repair = wire::is_graft(frame) || is_sender && wire::is_broadcast(frame);
                has_packet |= is_peer(to) && (has_waited || !is_repair);
                // A suspicion must not overtake the announcement that it refers to.
                if is_peer(to) && !is_sender && wire::is_broadcast(frame) {
                    batch.push_at = Some(now);
                }
            }
            has_packet || now >= batch.due(time) || batch.items.len() >= MAX_ITEMS
        };
        let due: Vec<_> = self.by_peer.extract_if(.., is_due).collect();
        let send =
            |(peer, batch): (_, Batch)| batch.advertised().map(move |it| Output::Send(peer, it));
        outputs.splice(..0, due.into_iter().flat_map(send));
        let next = self.by_peer.values().map(|batch| batch.due(time)).min();
        if let Some(at) = next.filter(|at| self.scheduled_at.is_none_or(|it| *at < it)) {
            self.scheduled_at = Some(at);
            outputs.push(Output::Schedule(at - now, Timer::Batch));
        }
    }
}
