//! Tracks the known peers that have not appeared since a restart, or since the end of an isolation.
//!
//! The first table may come from a node that has had the same fault. That table then proves neither
//! that a missing peer is gone, nor that a listed peer is alive. This node's peer list counts as
//! incomplete while it awaits such a peer. A [witness](super::witness) can shorten the wait.

use std::{collections::BTreeMap, time::Duration};

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};

use crate::core::timings::RECONNECT;

/// How long a peer is awaited. Origin: a dial times out after the same time.
pub(super) const REUNION_TIME: Duration = Duration::from_secs(10);
/// How long a peer is awaited if a neighbour still lists it, with an announcement that is too old
/// to accept, or may list it under a removed secret. Origin: this is the guaranteed time for detecting a
/// failure, within which that neighbour has heard or removed the peer.
pub(super) const DISPUTED_REUNION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Reunion {
    peers: BTreeMap<PublicKey, Awaited>,
    /// When the last isolation ended, or zero for the node's start.
    since: Duration,
}

#[derive(Debug)]
struct Awaited {
    until: Duration,
    /// Whether a neighbour lists the peer.
    is_listed: bool,
    /// The announcement of an unverified peer, which the node holds nowhere else.
    unverified: Option<SignedAnnouncement>,
}

impl Awaited {
    fn new(since: Duration, unverified: Option<SignedAnnouncement>) -> Self {
        Self { until: since + REUNION_TIME, is_listed: false, unverified }
    }
}

/// What a neighbour's table shows about an awaited peer that it lacks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Testimony {
    /// The neighbour may list the peer under a removed secret.
    MayLag,
    /// The neighbour does not reach the peer, but this node may.
    Unreached,
    /// The peer is gone.
    Gone,
}

impl Reunion {
    pub(super) fn insert(&mut self, peer: PublicKey, unverified: Option<SignedAnnouncement>) {
        self.peers.insert(peer, Awaited::new(Duration::ZERO, unverified));
    }

    /// Applies a testimony to a peer that is still awaited, and that no neighbour lists. Returns
    /// whether the end of the wait has moved.
    pub(super) fn on_testimony(
        &mut self,
        peer: &PublicKey,
        testimony: Testimony,
        now: Duration,
    ) -> bool {
        let awaited = self.peers.get_mut(peer).filter(|it| now < it.until && !it.is_listed);
        let Some(Awaited { until, .. }) = awaited else { return false };
        let new = match testimony {
            Testimony::MayLag => self.since + DISPUTED_REUNION_TIME,
            Testimony::Unreached => (self.since + REUNION_TIME).min(*until),
            // This node's own dials, and the recall of a missed leave, get a few round trips.
            Testimony::Gone => {
                (now + RECONNECT.join_grace).min(self.since + REUNION_TIME).min(*until)
            }
        };
        std::mem::replace(until, new) != new
    }

    /// Begins the wait for `peers` again, at the end of an isolation.
    pub(super) fn renew(&mut self, peers: impl Iterator<Item = PublicKey>, now: Duration) {
        for peer in peers {
            self.since = now;
            self.peers.insert(peer, Awaited::new(now, None));
        }
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.peers.remove(peer);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&PublicKey) -> bool) {
        self.peers.retain(|peer, _| keeps(peer));
    }

    /// Records that a neighbour lists `peer`. Returns whether that prolongs the wait.
    pub(super) fn on_listed(&mut self, peer: &PublicKey) -> bool {
        let until = self.since + DISPUTED_REUNION_TIME;
        let awaited = self.peers.get_mut(peer).filter(|it| !it.is_listed);
        awaited.map(|it| (it.until, it.is_listed) = (until, true)).is_some()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        if now >= self.since + DISPUTED_REUNION_TIME {
            self.peers.clear();
        }
    }

    pub(super) fn awaits(&self, peer: &PublicKey, now: Duration) -> bool {
        self.peers.get(peer).is_some_and(|it| now < it.until)
    }

    /// Returns each peer and the end of the wait for it, which may have passed.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (PublicKey, Duration)> {
        self.peers.iter().map(|(peer, it)| (*peer, it.until))
    }

    /// Returns the unverified peers that are still awaited.
    pub(super) fn unverified(&self, now: Duration) -> impl Iterator<Item = &SignedAnnouncement> {
        self.peers.values().filter(move |it| now < it.until).flat_map(|it| &it.unverified)
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    #[test]
    fn testimony_moves_the_end_of_a_running_wait() {
        use Testimony::{Gone, MayLag, Unreached};
        let (peer, secs) = (SecretKey::from_bytes(&[1; 32]).public(), Duration::from_secs);
        for (is_listed, testimonies, millis) in [
            (false, &[][..], 15_000),
            (false, &[(6, Gone), (7, Gone)], 7_500),
            (false, &[(6, Unreached)], 15_000),
            (false, &[(6, MayLag)], 35_000),
            (false, &[(6, MayLag), (8, Unreached)], 15_000),
            (false, &[(20, MayLag)], 15_000),
            (true, &[(6, Gone)], 35_000),
        ] {
            let mut reunion = Reunion::default();
            reunion.renew([peer].into_iter(), secs(5));
            assert!(!is_listed || reunion.on_listed(&peer));
            testimonies.iter().for_each(|(at, it)| _ = reunion.on_testimony(&peer, *it, secs(*at)));
            let until = reunion.deadlines().next().unwrap().1;
            assert_eq!(until, Duration::from_millis(millis), "{testimonies:?}");
        }
    }
}
