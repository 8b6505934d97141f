//! Chooses the peers that a node with few neighbours asks for another link.
//!
//! The node first sends low-priority requests to random peers, which is enough where all nodes can
//! dial each other. Then it sends high-priority requests, to peers that are likely to be reachable
//! and to a growing random sample. In a private network each peer is tried once, so that the search
//! of a node behind NAT ends.
//!
//! A joining node sends the low-priority requests even if it has enough neighbours. HyParView links
//! nodes that join together mostly to each other, and the crash of their bootstrap peer would cut
//! them off.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::iroh_base::{PublicKey, TransportAddr};
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IteratorRandom, SliceRandom},
};

use super::{ACTIVE_VIEW, Backoff, Priority};
use crate::{
    membership::{Entry, Membership},
    scale::ENOUGH_NEIGHBOURS,
    timings::RECONNECT,
};

/// The number of low-priority requests that come first. Origin: a guess; three in four nodes have a
/// free slot.
const LOW_PRIORITY_REQUESTS: u32 = 3;
/// The number of tried peers that the random sample fills up to, in each round of high-priority
/// requests. Origin: if only one node is reachable, all the others then miss it with a probability
/// of e⁻¹⁶.
const SAMPLE_SIZES: [usize; 3] = [1, 6, 16];
/// Maximum number of peers that are tried, including the likely ones. Origin: it is four times the
/// largest sample.
const MAX_TRIED: usize = 64;
/// Maximum number of hints. Origin: it holds two neighbours, and three referrals from each of them.
const MAX_HINTS: usize = 8;
/// The number of likely peers (configured or hinted ones) that are tried in one round. Origin: a
/// connected node lacks two neighbours at most.
const LIKELY_PER_ROUND: usize = 2;

#[derive(Debug, Default)]
pub(super) struct NeighbourSearch {
    backoff: Backoff,
    /// How many rounds there were since the node was last isolated.
    n_rounds: u32,
    /// When each peer was tried, and which addresses it announced then.
    tried: BTreeMap<PublicKey, (Duration, Vec<TransportAddr>)>,
    /// Referred peers and former neighbours.
    hints: VecDeque<PublicKey>,
    /// Whether the node is joining a large network, and chooses its neighbours once it has the
    /// table.
    is_forwarded: bool,
}

impl NeighbourSearch {
    pub(super) fn due(&self) -> Option<Duration> {
        self.backoff.due()
    }

    /// Records a peer that is likely to be reachable.
    pub(super) fn hint(&mut self, peer: PublicKey, now: Duration) {
        if !self.hints.contains(&peer) {
            self.hints.truncate(MAX_HINTS - 1);
            self.hints.push_front(peer);
            self.backoff.hurry(now + RECONNECT.first_backoff);
        }
    }

    pub(super) fn on_neighbour_down(&mut self, peer: PublicKey, now: Duration) {
        self.tried.remove(&peer);
        self.hint(peer, now);
    }

    pub(super) fn on_forwarded(&mut self) {
        self.is_forwarded = true;
    }

    /// Returns the requests that are due.
    pub(super) fn poll(
        &mut self,
        members: &Membership,
        rng: &mut StdRng,
        now: Duration,
    ) -> Vec<(PublicKey, Priority)> {
        if members.is_isolated() {
            self.n_rounds = 0;
        }
        if members.has_synced() && std::mem::take(&mut self.is_forwarded) {
            self.backoff = Backoff::default();
            return choose_first(members, rng).map(|peer| (peer, Priority::High)).collect();
        }
        let n_wanted = if members.is_large() { ENOUGH_NEIGHBOURS } else { ACTIVE_VIEW };
        let has_slot = members.n_heard() < n_wanted.min(members.table_size());
        let is_mixing = has_slot && self.n_rounds < LOW_PRIORITY_REQUESTS;
        let is_needed = !members.is_isolated() && (is_mixing || members.wants_neighbours());
        // HyParView refills a slot from its passive view first.
        self.backoff.observe(is_needed, now, RECONNECT.first_backoff);
        if !is_needed {
            self.tried.clear();
        }
        if self.due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.n_rounds = self.n_rounds.saturating_add(1);
        self.backoff.attempted(now, rng.random());
        if members.is_private() {
            self.backoff.hurry(now + RECONNECT.search_round);
        }
        let others = members.entries().map(|entry| &**entry).filter(|entry| {
            !entry.is_overdue(now) && !members.neighbours().contains(&entry.node_id())
        });
        let others: Vec<_> = others.collect();
        let random = others.iter().choose(rng).map(|entry| entry.node_id());
        let Some(round) = self.backoff.n_attempts().checked_sub(LOW_PRIORITY_REQUESTS + 1) else {
            return random.map(|peer| (peer, Priority::Low)).into_iter().collect();
        };
        let mut chosen = self.choose_untried(&others, round as usize, members, rng, now);
        // Strangers could fill the table with unreachable peers to keep this node to themselves.
        if chosen.is_empty() && !members.is_private() {
            chosen.extend(random);
        }
        chosen.into_iter().map(|peer| (peer, Priority::High)).collect()
    }

    fn choose_untried(
        &mut self,
        others: &[&Entry],
        round: usize,
        members: &Membership,
        rng: &mut StdRng,
        now: Duration,
    ) -> Vec<PublicKey> {
        self.tried.retain(|peer, (at, addrs)| {
            let is_unchanged = |entry: &Entry| entry.announcement.addrs == *addrs;
            now < *at + RECONNECT.search_retry && members.entry(peer).is_some_and(is_unchanged)
        });
        let untried = others.iter().filter(|entry| !self.tried.contains_key(&entry.node_id()));
        let (likely, rest): (Vec<&Entry>, Vec<_>) = untried.partition(|entry| {
            members.is_configured(&entry.node_id()) || self.hints.contains(&entry.node_id())
        });
        if likely.len() > LIKELY_PER_ROUND && self.tried.len() < MAX_TRIED {
            self.backoff.hurry(now + RECONNECT.first_backoff);
        }
        let n_random =
            SAMPLE_SIZES[round.min(SAMPLE_SIZES.len() - 1)].saturating_sub(self.tried.len());
        let mut chosen = likely.into_iter().sample(rng, LIKELY_PER_ROUND);
        chosen.extend(rest.into_iter().sample(rng, n_random));
        chosen.truncate(MAX_TRIED - self.tried.len());
        for entry in &chosen {
            self.tried.insert(entry.node_id(), (now, entry.announcement.addrs.clone()));
        }
        chosen.into_iter().map(Entry::node_id).collect()
    }
}

/// Returns a joiner's first neighbours: the sampled peers that are named least often as watchers.
fn choose_first(members: &Membership, rng: &mut StdRng) -> impl Iterator<Item = PublicKey> {
    let peers = members.entries().map(|entry| entry.node_id());
    let mut sample =
        peers.filter(|it| !members.neighbours().contains(it)).sample(rng, 2 * ENOUGH_NEIGHBOURS);
    sample.shuffle(rng);
    members.sort_by_watched(&mut sample);
    sample.into_iter().take(ENOUGH_NEIGHBOURS - 1)
}
