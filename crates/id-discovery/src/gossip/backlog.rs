//! Broadcasts that a neighbour may lack, because its send queue was full or it connected later.
//!
//! Once the neighbour keeps up, they are advertised in `IHave` messages, and it grafts the ones
//! that no other peer delivers. Sans-IO.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_core::gossip::{mesh::CACHE_RETENTION, wire::MessageId};
use id_proto::iroh_base::PublicKey;

/// Interval between `IHave` batches. Origin: with [`BATCH`], 2,000 ids a second, half of a link's
/// rate limit.
pub(super) const IHAVE_INTERVAL: Duration = Duration::from_millis(50);
/// Number of ids per `IHave`. Origin: they fit into one frame.
const BATCH: usize = 100;
/// Maximum number of recent ids, and of ids per neighbour; the oldest are dropped. Origin: as many
/// as can be advertised within [`CACHE_RETENTION`].
const MAX_IDS: usize = 20_000;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Recent broadcasts and their times.
    recent: VecDeque<(Duration, MessageId)>,
    by_peer: BTreeMap<PublicKey, VecDeque<MessageId>>,
}

impl Backlog {
    /// Records a broadcast that was sent or received.
    pub(super) fn on_broadcast(&mut self, content: MessageId, now: Duration) {
        if self.recent.len() >= MAX_IDS {
            self.recent.pop_front();
        }
        self.recent.push_back((now, content));
    }

    pub(super) fn on_neighbour_up(&mut self, peer: PublicKey, now: Duration) {
        self.expire(now);
        let backlog: VecDeque<_> = self.recent.iter().map(|(_, content)| *content).collect();
        if !backlog.is_empty() {
            self.by_peer.insert(peer, backlog);
        }
    }

    /// Records that a message for `peer` was dropped.
    pub(super) fn on_dropped(&mut self, peer: PublicKey, content: MessageId) {
        let backlog = self.by_peer.entry(peer).or_default();
        if backlog.len() >= MAX_IDS {
            backlog.pop_front();
        }
        backlog.push_back(content);
    }

    pub(super) fn on_neighbour_down(&mut self, peer: &PublicKey) {
        self.by_peer.remove(peer);
    }

    /// Removes the ids of messages that have left the cache.
    pub(super) fn expire(&mut self, now: Duration) {
        while self.recent.front().is_some_and(|(at, _)| now >= *at + CACHE_RETENTION) {
            self.recent.pop_front();
        }
    }

    /// Returns whether no neighbour has a backlog.
    pub(super) fn is_empty(&self) -> bool {
        self.by_peer.is_empty()
    }

    /// Takes the next batch of ids for each neighbour that keeps up.
    pub(super) fn next_batches(
        &mut self,
        keeps_up: impl Fn(&PublicKey) -> bool,
    ) -> Vec<(PublicKey, Vec<MessageId>)> {
        let ready = self.by_peer.iter_mut().filter(|(peer, _)| keeps_up(peer));
        let next = |(peer, backlog): (&PublicKey, &mut VecDeque<_>)| {
            (*peer, backlog.drain(..backlog.len().min(BATCH)).collect())
        };
        let advertised = ready.map(next).collect();
        self.by_peer.retain(|_, backlog| !backlog.is_empty());
        advertised
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const START: Duration = Duration::from_secs(1000);

    fn peer(n: u8) -> PublicKey {
        SecretKey::from_bytes(&[n; 32]).public()
    }

    fn content(n: usize) -> MessageId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&n.to_le_bytes());
        id
    }

    /// Drains the backlog of `peer`.
    fn advertised(backlog: &mut Backlog, peer: PublicKey) -> Vec<MessageId> {
        let next =
            || backlog.next_batches(|other| *other == peer).pop().map(|(_, contents)| contents);
        std::iter::from_fn(next).flatten().collect()
    }

    #[test]
    fn advertises_each_dropped_message_once() {
        let mut backlog = Backlog::default();
        (0..250).for_each(|n| backlog.on_dropped(peer(1), content(n)));
        backlog.on_dropped(peer(2), content(7));
        assert_eq!(advertised(&mut backlog, peer(1)), (0..250).map(content).collect::<Vec<_>>());
        assert_eq!(advertised(&mut backlog, peer(2)), [content(7)]);
        assert!(backlog.is_empty());
    }

    #[test]
    fn advertises_cached_messages_to_new_neighbour() {
        let mut backlog = Backlog::default();
        backlog.on_broadcast(content(0), START);
        backlog.on_broadcast(content(1), START + CACHE_RETENTION / 2);
        backlog.on_neighbour_up(peer(1), START + CACHE_RETENTION);
        assert_eq!(advertised(&mut backlog, peer(1)), [content(1)]);
        backlog.on_neighbour_up(peer(1), START + CACHE_RETENTION);
        backlog.on_neighbour_down(&peer(1));
        assert!(backlog.is_empty(), "the backlog ends with the neighbour");
        backlog.on_neighbour_up(peer(1), START + CACHE_RETENTION * 2);
        assert!(backlog.is_empty());
    }

    #[test]
    fn overflow_drops_oldest_ids() {
        let mut backlog = Backlog::default();
        for n in 0..MAX_IDS + 5 {
            backlog.on_dropped(peer(1), content(n));
            backlog.on_broadcast(content(n), START);
        }
        backlog.on_neighbour_up(peer(2), START);
        for peer in [peer(1), peer(2)] {
            let advertised = advertised(&mut backlog, peer);
            assert_eq!((advertised.len(), advertised[0]), (MAX_IDS, content(5)));
        }
    }
}
