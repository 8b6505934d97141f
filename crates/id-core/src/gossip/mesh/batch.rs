//! Batches the announcements of new peers while many nodes join (a surge). A neighbour's batch is
//! held back until a packet is sent to that neighbour anyway, or the batch time expires.
//!
//! Sending a packet costs more than verifying the signatures in it. Batches go to all neighbours
//! instead of along Plumtree's tree, because concurrent broadcasts and changing links would keep
//! breaking the tree, and its paths are several times longer.
//!
//! The two ends of a link usually hold much the same batch. If its batch is long, the end that
//! sends first therefore sends only an `IHave`, and the other end's Plumtree requests the missing
//! broadcasts. The other end then responds with the part of its own batch that was not advertised.

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use super::{Notice, Output, Timer};
use crate::{
    gossip::wire::{self, MessageId},
    trust::links::RosterUpdate,
};

/// Number of items at which a batch is sent early. Origin: this is an eighth of the capacity of a
/// link's send queue.
const MAX_ITEMS: usize = 64;
/// Maximum number of broadcasts that a batch sends in full. A longer batch is only advertised with
/// an `IHave`. Origin: this many broadcasts fit into one packet.
const MAX_PUSHED: usize = 4;
/// Delay before responding to a neighbour's batch, so that the rest of that batch can arrive first.
/// Origin: this is a fifth of QUIC's acknowledgement delay, so the response can still share a
/// packet with the acknowledgement.
const RESPONSE_DELAY: Duration = Duration::from_millis(5);
/// A batch is sent in response to a neighbour only after it has waited for the batch time divided
/// by this number. Otherwise two neighbours would keep responding to each other. Origin: a guess.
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
    /// If set, the time at which the batch is sent in full instead of being advertised. It is set
    /// when the batch responds to the neighbour's batch, or must precede an unbatched broadcast.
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

    /// Returns the frames to send. If the batch has many broadcasts and need not be sent in full,
    /// one `IHave` with their ids replaces them.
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

    /// Removes a broadcast from the batch for `peer`, which has sent or advertised that broadcast.
    pub(super) fn on_offer(&mut self, peer: &PublicKey, content: MessageId) {
        if let Some(batch) = self.by_peer.get_mut(peer) {
            batch.items.retain(|it| it.id() != Some(content));
            if batch.items.is_empty() {
                self.by_peer.remove(peer);
            }
        }
    }

    /// Removes the roster records that `peer` has just sent from the batch for `peer`.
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

    /// Inserts the batches that are due at the front of `outputs`. A batch is due once it has
    /// waited for `time` or is full, or if it can share a packet with one of `outputs` or with the
    /// acknowledgement to `sender`.
    pub(super) fn release(
        &mut self,
        outputs: &mut Vec<Output>,
        sender: Option<PublicKey>,
        time: Duration,
        now: Duration,
    ) {
        let is_due = |peer: &PublicKey, batch: &mut Batch| {
            // Compare the bytes, because keys compare in constant time, which is too slow for code
            // that runs for each frame.
            let is_peer = |it: &PublicKey| it.as_bytes() == peer.as_bytes();
            let is_sender = sender.as_ref().is_some_and(is_peer);
            let has_waited = now >= batch.since + time / MIN_WAIT_DIVISOR;
            if is_sender && has_waited {
                batch.push_at.get_or_insert(now + RESPONSE_DELAY);
            }
            let mut has_packet = false;
            for output in outputs.iter() {
                let Output::Send(to, frame) = output else { continue };
                // A broadcast goes back to the sender only in response to its `Graft`, so it is a
                // repair too.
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
