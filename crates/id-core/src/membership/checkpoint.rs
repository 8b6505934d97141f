//! Decides when the peers are saved for the next run.
//!
//! A periodic announcement that repeats its predecessor is no reason to write, so the disk of an idle
//! node can sleep.

use std::{
    hash::{BuildHasher, Hash, Hasher, RandomState},
    time::Duration,
};

use id_proto::SignedAnnouncement;

use super::{Membership, Now, PeerIps, SavedPeer, SavedState, dials::verifier::ENOUGH_VERIFIED};

/// How long a checkpoint stays in use while nothing changes. Origin: an idle node then makes 32
/// fsyncs a day, and the saved times err by at most 4 % of the time for which gone peers are
/// remembered.
const VALID_FOR: Duration = Duration::from_secs(3 * 3600);
/// Maximum size of the saved tag sets in a public network, where strangers can cause a write each
/// minute. Origin: that adds a quarter to the largest file without them.
const MAX_PUBLIC_TAGS_LEN: usize = 256 * 1024;

/// The peers that the next run starts with.
#[derive(Debug)]
pub struct Checkpoint {
    /// The peers to rejoin through, the most reliable first.
    pub peers: Vec<SignedAnnouncement>,
    /// Each peer with its state and a Unix time: for an absent peer, when it disappeared; for a
    /// present one, until when it is assumed to be present.
    pub known: Vec<SavedPeer>,
    /// The IP addresses at which this node, as a hub, has reached the peers.
    pub ips: PeerIps,
}

impl Checkpoint {
    /// Returns the checkpoint of a run that ends `now`.
    pub fn last(members: &Membership, now: Now) -> Self {
        Self::new(members, Duration::ZERO, now)
    }

    /// Creates a checkpoint for a run that may end at any time within `valid_for`. Present peers
    /// are dated at the end of that period. Otherwise the next run would date the loss of a missing
    /// peer too early, and forget the peer too soon.
    fn new(members: &Membership, valid_for: Duration, now: Now) -> Self {
        let mut room = if members.is_private() { usize::MAX } else { MAX_PUBLIC_TAGS_LEN };
        let known = members.known(now.mono).map(|(peer, state, age)| {
            let is_present = state == SavedState::Present;
            let at = if is_present { now.unix + valid_for } else { now.unix.saturating_sub(age) };
            let set_len = peer.tag_set().map_or(0, |it| it.bytes().len());
            let fits = room.checked_sub(set_len).map(|left| room = left).is_some();
            (if fits { peer.clone() } else { peer.without_tag_set() }, state, at)
        });
        Self {
            peers: members.peers_to_save(),
            known: known.collect(),
            ips: members.peers.ips().clone(),
        }
    }
}

/// The record of the last checkpoint.
#[derive(Debug, Default)]
pub struct Checkpoints {
    /// Its fingerprint and its Unix time.
    last: Option<(u64, Duration)>,
    /// The hash keys. They are random, so that a peer cannot craft a change that leaves the
    /// fingerprint the same.
    keys: RandomState,
}

impl Checkpoints {
    /// Returns a checkpoint to save, if the last one is outdated.
    pub fn take_due(&mut self, members: &Membership, now: Now) -> Option<Checkpoint> {
        let new = self.fingerprint(members, now.mono);
        if self.last.is_some_and(|(old, at)| old == new && (at..at + VALID_FOR).contains(&now.unix))
        {
            return None;
        }
        self.last = Some((new, now.unix));
        Some(Checkpoint::new(members, VALID_FOR, now))
    }

    /// Records that the last checkpoint was not saved.
    pub fn on_failed(&mut self) {
        self.last = None;
    }

    /// Hashes what the next run shows of each peer, and what it needs to rejoin.
    fn fingerprint(&self, members: &Membership, now: Duration) -> u64 {
        let hasher = &mut self.keys.build_hasher();
        let known = members.known(now).map(|(peer, state, _)| (peer, Some(state.name())));
        for (peer, state) in known.chain(members.lost().map(|peer| (peer, None))) {
            (peer.node_id, state, peer.network_tag, &peer.addrs, peer.failure_timeout())
                .hash(hasher);
            (&peer.name, &peer.agent, peer.blob_count, peer.tags()).hash(hasher);
        }
        // The count is capped, because a node in a large network keeps verifying peers for days,
        // and each would cause a write.
        let n_verified = (members.table.len() - members.table.n_unverified()).min(ENOUGH_VERIFIED);
        (members.tag(), members.neighbours(), n_verified, members.peers.ips()).hash(hasher);
        hasher.finish()
    }
}
