//! Reconnect candidates: the peers that bootstrap sources name, and when to try each.
//!
//! The sources are the configuration, DNS, the last run, mDNS and the DHT. An isolated node joins
//! through the candidates. A connected node dials the ones that it does not hear, since they may be
//! in another partition. Time and randomness are arguments.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::{EndpointAddr, PublicKey};

use crate::{Bucket, Rate, timings::RECONNECT, with_jitter};

/// Maximum number of candidates besides the configured ones. Origin: one neighbour is enough, and
/// 64 dials a minute are no burden even if all candidates are fake.
const MAX_FOUND: usize = 64;
/// The rate at which an isolated node joins through candidates. Origin: one join is enough, and
/// each makes up to ten nodes replace a neighbour. But remembered peers may be gone, and their
/// dials take 10 s to fail.
const ISOLATED_JOIN_RATE: Rate = Rate { burst: 4, gap: Duration::from_millis(500) };
/// The rate at which a connected node dials candidates from the configuration or DNS. Origin: it
/// allows six absent candidates to be tried in every round, which costs 1.5 kB/s.
const TRUSTED_DIAL_RATE: Rate = Rate { burst: 6, gap: Duration::from_secs(4) };
/// The rate at which a connected node dials other candidates, which strangers may have invented.
/// Origin: it is two thirds of the rate for configured ones.
const UNTRUSTED_DIAL_RATE: Rate = Rate { burst: 4, gap: Duration::from_secs(6) };

/// The bootstrap source that named a peer, from the most to the least trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A flag, a ticket or the configuration file.
    Configured,
    /// A configured DNS name.
    Dns,
    /// The peers stored by the last run.
    Remembered,
    /// The local network.
    Mdns,
    /// A DHT record. The DHT search has already decided from the record whether the peer is in this
    /// node's partition.
    Dht,
}

/// Whether a node has neighbours.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connectivity {
    /// It has none, and tries all candidates.
    #[default]
    Isolated,
    /// It has some, and links only to candidates in another partition.
    Connected,
}

/// The bounded set of candidates.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    connectivity: Connectivity,
    peers: BTreeMap<PublicKey, Candidate>,
    joins: Bucket,
    named: Bucket,
    strangers: Bucket,
    /// The size of the network, once a neighbour's table has arrived.
    n_nodes: Option<usize>,
    /// While the join is pending: when to check it next, and when it ends at the latest.
    pending_join: Option<(Duration, Duration)>,
}

#[derive(Debug)]
struct Candidate {
    addr: EndpointAddr,
    source: Source,
    n_tries: u32,
    /// When to consider it next.
    due: Duration,
    /// When the peer sent a leave, unless the node has heard it or a source has reported it since.
    left_at: Option<Duration>,
}

impl Candidate {
    fn new(addr: EndpointAddr, source: Source, due: Duration) -> Self {
        Self { addr, source, n_tries: 0, due, left_at: None }
    }
}

impl Candidates {
    /// Adds a candidate or updates its addresses. `spread` in 0..1 keeps nodes that found the same
    /// peer at the same time out of step.
    pub(crate) fn add(&mut self, addr: EndpointAddr, source: Source, now: Duration, spread: f64) {
        if let Some(known) = self.peers.get_mut(&addr.id) {
            // A source may still name a peer that has just left.
            known.left_at.take_if(|at| now >= *at + RECONNECT.wait_after_leave);
            // A less trusted source does not override a more trusted one.
            if source <= known.source {
                // Retry at once if the configuration or DNS gives a new address. With other
                // sources, strangers could abuse this to trigger dials.
                if source <= Source::Dns && known.addr != addr {
                    (known.n_tries, known.due) = (0, known.due.min(now));
                }
                (known.addr, known.source) = (addr, source);
            }
            return;
        }
        let delay = match self.connectivity {
            Connectivity::Isolated => Duration::ZERO,
            Connectivity::Connected => gossip_wait(self.n_nodes, spread),
        };
        let id = addr.id;
        self.peers.insert(id, Candidate::new(addr, source, now + delay));
        let n_found = self.peers.values().filter(|it| it.source != Source::Configured).count();
        if n_found > MAX_FOUND {
            self.evict_other_than(id);
        }
    }

    /// Removes a candidate that its source no longer names.
    pub(crate) fn remove(&mut self, peer: &PublicKey, source: Source) {
        if self.peers.get(peer).is_some_and(|it| it.source == source) {
            self.peers.remove(peer);
        }
    }

    /// Records that a peer has sent a leave.
    pub(crate) fn left(&mut self, peer: &PublicKey, now: Duration) {
        self.peers.get_mut(peer).into_iter().for_each(|it| it.left_at = Some(now));
    }

    /// Replaces the configured candidates. New ones are due at once.
    pub(crate) fn set_configured(
        &mut self,
        peers: &BTreeMap<PublicKey, EndpointAddr>,
        now: Duration,
    ) {
        self.peers.retain(|id, it| it.source != Source::Configured || peers.contains_key(id));
        for (id, addr) in peers {
            let source = Source::Configured;
            let is_known = self.peers.get(id).is_some_and(|known| known.addr == *addr);
            let new = Candidate::new(addr.clone(), source, now);
            match self.peers.get_mut(id) {
                Some(known) if is_known => known.source = source,
                _ => drop(self.peers.insert(*id, new)),
            }
        }
    }

    /// Records whether the node has neighbours. Losing the last one restarts all attempts.
    pub(crate) fn observe(&mut self, connectivity: Connectivity, now: Duration) {
        let before = std::mem::replace(&mut self.connectivity, connectivity);
        if (before, connectivity) == (Connectivity::Connected, Connectivity::Isolated) {
            self.restart(now);
        }
        if (before, connectivity) == (Connectivity::Isolated, Connectivity::Connected) {
            self.peers.values_mut().for_each(|it| it.due = it.due.max(now + RECONNECT.gossip_wait));
        }
    }

    /// Records the size of the network. When the first table arrives, the candidates become due
    /// soon, so that the ones that it lacks are dialled.
    pub(crate) fn observe_table(
        &mut self,
        n_nodes: Option<usize>,
        now: Duration,
        mut spread: impl FnMut() -> f64,
    ) {
        if std::mem::replace(&mut self.n_nodes, n_nodes).is_none() && n_nodes.is_some() {
            self.pending_join = Some((now, now + RECONNECT.join_grace));
            for it in self.peers.values_mut().filter(|it| it.left_at.is_none()) {
                it.due = it.due.min(now + gossip_wait(n_nodes, spread()));
            }
        }
    }

    /// Returns whether the node has just joined, and a bootstrap source may still lead to peers
    /// that its table lacks.
    pub(crate) fn is_join_pending(
        &mut self,
        is_listed: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) -> bool {
        let Some((_, until)) = self.pending_join.take().filter(|(_, until)| now < *until) else {
            return false;
        };
        let mut wanted = self.peers.iter().filter(|(_, it)| it.is_wanted(self.connectivity));
        // If there is no candidate, another node has found this one first, perhaps by mDNS.
        let source = wanted.clone().map(|(_, it)| it.source).max();
        if now < RECONNECT.mdns_response_time && source.is_none_or(|source| source == Source::Mdns)
        {
            self.pending_join = Some((RECONNECT.mdns_response_time, until));
        } else if wanted.any(|(peer, _)| !is_listed(peer)) {
            self.pending_join = Some((until, until));
        }
        self.pending_join.is_some()
    }

    /// Lets an isolated node begin with one join instead of a burst.
    pub(crate) fn join_singly(&mut self, now: Duration) {
        (1..ISOLATED_JOIN_RATE.burst).for_each(|_| _ = self.joins.take(ISOLATED_JOIN_RATE, now));
    }

    /// Resets the backoff of all candidates, which makes them due.
    pub(crate) fn restart(&mut self, now: Duration) {
        for candidate in self.peers.values_mut() {
            let delay = candidate.left_at.map_or(Duration::ZERO, |_| RECONNECT.wait_after_leave);
            (candidate.n_tries, candidate.due) = (0, now + delay);
        }
    }

    /// Returns how often a candidate was tried in a row.
    pub(crate) fn n_tries(&self, peer: &PublicKey) -> u32 {
        self.peers.get(peer).map_or(0, |it| it.n_tries)
    }

    /// Returns when [`Self::take_due`] should be called next, if at all.
    pub(crate) fn due(&self) -> Option<Duration> {
        let wanted = self.peers.values().filter(|it| it.is_wanted(self.connectivity));
        wanted.map(|it| it.due).chain(self.pending_join.map(|(due, _)| due)).min()
    }

    /// Returns the candidates to join now, or to dial if the node is connected. A connected node
    /// skips the ones for which `is_heard` holds.
    pub(crate) fn take_due(
        &mut self,
        now: Duration,
        is_heard: impl Fn(&PublicKey) -> bool,
        mut spread: impl FnMut() -> f64,
    ) -> Vec<EndpointAddr> {
        let connectivity = self.connectivity;
        let due = self.peers.iter_mut().filter(|(_, it)| it.due <= now);
        let mut due: Vec<_> = due.filter(|(_, it)| it.is_wanted(connectivity)).collect();
        due.sort_by_key(|(_, it)| (it.n_tries, it.source, it.due));
        let mut tried = Vec::new();
        for (id, candidate) in due {
            if connectivity == Connectivity::Connected && is_heard(id) {
                (candidate.n_tries, candidate.left_at) = (0, None);
                candidate.due = now + with_jitter(RECONNECT.candidate_interval, spread());
                continue;
            }
            let (bucket, rate) = match (connectivity, candidate.source) {
                (Connectivity::Isolated, _) => (&mut self.joins, ISOLATED_JOIN_RATE),
                (_, Source::Configured | Source::Dns) => (&mut self.named, TRUSTED_DIAL_RATE),
                _ => (&mut self.strangers, UNTRUSTED_DIAL_RATE),
            };
            if bucket.take(rate, now) {
                candidate.n_tries = candidate.n_tries.saturating_add(1);
                candidate.due = now + with_jitter(candidate.wait(connectivity), spread());
                tried.push(candidate.addr.clone());
            } else {
                candidate.due = now + bucket.next_in(rate, now).max(Duration::from_millis(1));
            }
        }
        tried
    }

    /// Evicts a candidate other than `newest`: from the least trusted source, with the most
    /// attempts, and due last.
    fn evict_other_than(&mut self, newest: PublicKey) {
        let others = self.peers.iter();
        let others = others.filter(|(id, it)| **id != newest && it.source != Source::Configured);
        let worst = others.max_by_key(|(_, it)| (it.source, it.n_tries, it.due)).map(|(id, _)| *id);
        worst.map(|id| self.peers.remove(&id));
    }
}

/// Returns how long a connected node waits to hear a candidate by gossip before it dials that
/// candidate.
fn gossip_wait(n_nodes: Option<usize>, spread: f64) -> Duration {
    let longest = with_jitter(RECONNECT.gossip_wait, spread);
    n_nodes.map_or(longest, |n| {
        RECONNECT.gossip_wait_per_node.mul_f64(1.0 + n as f64 * spread).min(longest)
    })
}

impl Candidate {
    /// Returns whether to try the candidate. Once the node is connected, the partition healer
    /// covers the peers of the last run, and the DHT search decides itself which of its results are
    /// in another partition.
    fn is_wanted(&self, connectivity: Connectivity) -> bool {
        // A peer that returns is named again or dials this node. Configured and DNS peers are still
        // retried.
        if self.left_at.is_some() && self.source > Source::Dns {
            return false;
        }
        let is_for_isolated = matches!(self.source, Source::Remembered | Source::Dht);
        connectivity == Connectivity::Isolated || !is_for_isolated
    }

    fn wait(&self, connectivity: Connectivity) -> Duration {
        match connectivity {
            Connectivity::Isolated => {
                let doubled = RECONNECT.first_candidate_wait
                    * 2u32.saturating_pow(self.n_tries.saturating_sub(1));
                doubled.min(RECONNECT.max_candidate_wait)
            }
            Connectivity::Connected => RECONNECT.candidate_interval,
        }
    }
}
