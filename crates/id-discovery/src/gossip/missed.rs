//! Contents that neighbours may lack: those that weren't sent because too much waited already, and what was said before
//! they became neighbours. Once a neighbour keeps up it is told of them, and asks for those that nobody else brings.
//! Time is an argument.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::wire::ContentId;

/// How long a content is kept for neighbours that ask for it. Origin: they ask within a second; three times as long, as
/// iroh-gossip keeps it, a flood fills three times the memory.
pub(super) const CONTENT_KEPT: Duration = Duration::from_secs(10);
/// How often to tell neighbours. Origin: with [`BATCH`] each time, two thousand contents a second, half of what a link
/// takes.
pub(super) const TELL_INTERVAL: Duration = Duration::from_millis(50);
/// How many a neighbour is told of at once. Origin: what fits into a frame.
const BATCH: usize = 100;
/// Most that are remembered, in all and for a neighbour; the oldest go first. Origin: as many as it can be told of
/// while they are kept.
const MAX_MISSED: usize = 20_000;

#[derive(Debug, Default)]
pub(super) struct Missed {
    /// What was said lately, and when.
    recent: VecDeque<(Duration, ContentId)>,
    of: BTreeMap<PublicKey, VecDeque<ContentId>>,
}

impl Missed {
    /// Notes what everybody in the topic shall hear.
    pub(super) fn on_said(&mut self, content: ContentId, now: Duration) {
        if self.recent.len() >= MAX_MISSED {
            self.recent.pop_front();
        }
        self.recent.push_back((now, content));
    }

    pub(super) fn on_neighbour_up(&mut self, peer: PublicKey, now: Duration) {
        self.expire(now);
        let missed: VecDeque<_> = self.recent.iter().map(|(_, content)| *content).collect();
        if !missed.is_empty() {
            self.of.insert(peer, missed);
        }
    }

    /// Notes that `peer` wasn't sent this.
    pub(super) fn on_missed(&mut self, peer: PublicKey, content: ContentId) {
        let missed = self.of.entry(peer).or_default();
        if missed.len() >= MAX_MISSED {
            missed.pop_front();
        }
        missed.push_back(content);
    }

    pub(super) fn on_neighbour_down(&mut self, peer: &PublicKey) {
        self.of.remove(peer);
    }

    /// Forgets what is kept no more.
    pub(super) fn expire(&mut self, now: Duration) {
        while self.recent.front().is_some_and(|(at, _)| now >= *at + CONTENT_KEPT) {
            self.recent.pop_front();
        }
    }

    /// Whether nobody lacks anything.
    pub(super) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// What to tell those of next who keep up.
    pub(super) fn next(
        &mut self,
        keeps_up: impl Fn(&PublicKey) -> bool,
    ) -> Vec<(PublicKey, Vec<ContentId>)> {
        let those = self.of.iter_mut().filter(|(peer, _)| keeps_up(peer));
        let next = |(peer, missed): (&PublicKey, &mut VecDeque<_>)| {
            (*peer, missed.drain(..missed.len().min(BATCH)).collect())
        };
        let told = those.map(next).collect();
        self.of.retain(|_, missed| !missed.is_empty());
        told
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

    fn content(n: usize) -> ContentId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&n.to_le_bytes());
        id
    }

    /// What `peer` is told until there is no more.
    fn told(missed: &mut Missed, peer: PublicKey) -> Vec<ContentId> {
        let next = || missed.next(|other| *other == peer).pop().map(|(_, contents)| contents);
        std::iter::from_fn(next).flatten().collect()
    }

    #[test]
    fn whoever_keeps_up_is_told_of_each_content_once() {
        let mut missed = Missed::default();
        (0..250).for_each(|n| missed.on_missed(peer(1), content(n)));
        missed.on_missed(peer(2), content(7));
        assert_eq!(told(&mut missed, peer(1)), (0..250).map(content).collect::<Vec<_>>());
        assert_eq!(told(&mut missed, peer(2)), [content(7)]);
        assert!(missed.is_empty());
    }

    #[test]
    fn a_new_neighbour_is_told_of_what_is_still_kept() {
        let mut missed = Missed::default();
        missed.on_said(content(0), START);
        missed.on_said(content(1), START + CONTENT_KEPT / 2);
        missed.on_neighbour_up(peer(1), START + CONTENT_KEPT);
        assert_eq!(told(&mut missed, peer(1)), [content(1)]);
        missed.on_neighbour_up(peer(1), START + CONTENT_KEPT);
        missed.on_neighbour_down(&peer(1));
        assert!(missed.is_empty(), "nothing is kept for somebody who isn't there");
        missed.on_neighbour_up(peer(1), START + CONTENT_KEPT * 2);
        assert!(missed.is_empty());
    }

    #[test]
    fn of_too_many_the_newest_are_remembered() {
        let mut missed = Missed::default();
        for n in 0..MAX_MISSED + 5 {
            missed.on_missed(peer(1), content(n));
            missed.on_said(content(n), START);
        }
        missed.on_neighbour_up(peer(2), START);
        for peer in [peer(1), peer(2)] {
            let told = told(&mut missed, peer);
            assert_eq!((told.len(), told[0]), (MAX_MISSED, content(5)));
        }
    }
}
