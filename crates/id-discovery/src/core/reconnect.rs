//! Whom this node looks for, and when each is tried next. Time and chance are arguments.
//!
//! - [`Candidates`] are named by sources: an operator, the DNS, the last run, the local network, the DHT. A node without
//!   neighbours joins them; one with neighbours asks those that it doesn't hear, who may be in another part of the network.
//! - [`PartitionHealer`] has those who went without a goodbye. After a cut each half has neighbours of its own, and gossip
//!   would never look for the other half again. So peers that fell silent, and were neighbours or have answered us before,
//!   are asked now and then, by a dial of our own: gossip's dial of a peer that isn't there takes half a minute, and holds
//!   back every later one. The cost doesn't grow with the network: every node that misses a peer waits for a turn that is as
//!   long as the network is large, so that all together ask the peer once in [`EACH`], and a single node asks at most once
//!   in [`GAP`].

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::core::{
    backoff::spread_out,
    membership::{Dialled, Entry, Now, bits, spread},
    overlay::{Connectivity, Source},
    rate_limit::{Bucket, Rate, make_room},
};
use id_proto::iroh_base::{EndpointAddr, PublicKey};

/// Most peers that are kept of those whom our operator doesn't name. Origin: one neighbour is enough, and
/// 64 dials a minute are no burden if all of them are somebody's inventions.
const MAX_FOUND: usize = 64;
/// How many an isolated node joins. Origin: one is enough, and each join costs up to ten others a
/// neighbour; but those that were remembered may be gone, and their dials last 10 s.
const ISOLATED: Rate = Rate { burst: 4, gap: Duration::from_millis(500) };
/// How many a node with neighbours asks of those whom its operator names. Origin: six that are gone are
/// tried at every turn, for 1.5 kB a second.
const NAMED: Rate = Rate { burst: 6, gap: Duration::from_secs(4) };
/// The same of others, whom strangers may have made up. Origin: two thirds of that.
const STRANGERS: Rate = Rate { burst: 4, gap: Duration::from_secs(6) };
/// How long an isolated node waits before it tries the same peer again, the first time. Origin: a node
/// that is found a moment before it accepts connections.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The longest such wait. Origin: a seed that comes back is joined within half a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(20);
/// How often a node with neighbours tries the same peer. Origin: parts of a network meet within a minute
/// after whatever kept them apart, with a dial's time-out to spare.
const TURN: Duration = Duration::from_secs(25);
/// How long a node with neighbours lets the topic tell it of a peer before it dials. Origin: a join and a
/// sync take a second or two.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same once the node has a table, at least, and at most for each node in it. Origin: all nodes together
/// then dial a newcomer ten times a second until it is heard.
const PATIENCE_PER_NODE: Duration = Duration::from_millis(100);
/// When the responses to the first mDNS query have arrived. Origin: RFC 6762 delays each by up to 120 ms.
const MDNS_ANSWERED: Duration = Duration::from_millis(350);
/// How long after the first table a join waits for candidates that may be dead. Origin: a dial, a link and a
/// table take six round trips.
const JOIN_GRACE: Duration = Duration::from_millis(1500);
/// How long one that our operator names has after its goodbye. Origin: a restart takes as long, and who closes an endpoint
/// would wait for the dial.
const PATIENCE_AFTER_GOODBYE: Duration = Duration::from_secs(2);

/// The peers that were named, bounded.
#[derive(Debug)]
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
    /// When to decide about it.
    due: Duration,
    /// When it said goodbye, if it wasn't heard or named since.
    left_at: Option<Duration>,
}

impl Candidate {
    fn new(addr: EndpointAddr, source: Source, due: Duration) -> Self {
        Self { addr, source, n_tries: 0, due, left_at: None }
    }
}

impl Default for Candidates {
    fn default() -> Self {
        Self {
            connectivity: Connectivity::Isolated,
            peers: BTreeMap::new(),
            joins: Bucket::default(),
            named: Bucket::default(),
            strangers: Bucket::default(),
            n_nodes: None,
            pending_join: None,
        }
    }
}

impl Candidates {
    /// Notes that a peer is named, or has new addresses. `spread` within 0..1 keeps those that found the
    /// same peer at the same time out of step.
    pub(crate) fn add(&mut self, addr: EndpointAddr, source: Source, now: Duration, spread: f64) {
        if let Some(known) = self.peers.get_mut(&addr.id) {
            // A source may still name who has just gone.
            known.left_at.take_if(|at| now >= *at + PATIENCE_AFTER_GOODBYE);
            // What our operator says of a peer stays true whoever else names it.
            if source <= known.source {
                // Where an operator says that it is now, it may answer. Strangers could say so all the time.
                if source <= Source::Dns && known.addr != addr {
                    (known.n_tries, known.due) = (0, known.due.min(now));
                }
                (known.addr, known.source) = (addr, source);
            }
            return;
        }
        let patience = match self.connectivity {
            Connectivity::Isolated => Duration::ZERO,
            Connectivity::Connected => patience(self.n_nodes, spread),
        };
        let id = addr.id;
        self.peers.insert(id, Candidate::new(addr, source, now + patience));
        let n_found = self.peers.values().filter(|it| it.source != Source::Configured).count();
        if n_found > MAX_FOUND {
            self.give_up_another_than(id);
        }
    }

    /// Forgets a peer that its source doesn't name any more.
    pub(crate) fn remove(&mut self, peer: &PublicKey, source: Source) {
        if self.peers.get(peer).is_some_and(|it| it.source == source) {
            self.peers.remove(peer);
        }
    }

    /// Notes that a peer has said goodbye.
    pub(crate) fn left(&mut self, peer: &PublicKey, now: Duration) {
        self.peers.get_mut(peer).into_iter().for_each(|it| it.left_at = Some(now));
    }

    /// Replaces those whom our operator names. New ones are tried at once.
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

    /// Notes whether there are neighbours. When the last one goes, everybody is tried anew.
    pub(crate) fn observe(&mut self, connectivity: Connectivity, now: Duration) {
        let before = std::mem::replace(&mut self.connectivity, connectivity);
        if (before, connectivity) == (Connectivity::Connected, Connectivity::Isolated) {
            self.begin_anew(now);
        }
        if (before, connectivity) == (Connectivity::Isolated, Connectivity::Connected) {
            self.peers.values_mut().for_each(|it| it.due = it.due.max(now + PATIENCE));
        }
    }

    /// Records the size of the network. With the first table, the candidates are checked against it.
    pub(crate) fn observe_table(
        &mut self,
        n_nodes: Option<usize>,
        now: Duration,
        mut spread: impl FnMut() -> f64,
    ) {
        if std::mem::replace(&mut self.n_nodes, n_nodes).is_none() && n_nodes.is_some() {
            self.pending_join = Some((now, now + JOIN_GRACE));
            for it in self.peers.values_mut().filter(|it| it.left_at.is_none()) {
                it.due = it.due.min(now + patience(n_nodes, spread()));
            }
        }
    }

    /// Returns whether the node has just joined, and a source may yet lead to more of the network.
    pub(crate) fn is_join_pending(
        &mut self,
        is_listed: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) -> bool {
        let Some((_, until)) = self.pending_join.take().filter(|(_, until)| now < *until) else {
            return false;
        };
        let mut wanted = self.peers.iter().filter(|(_, it)| it.is_wanted(self.connectivity));
        // Without a candidate, another node has found this one first, perhaps by mDNS.
        let source = wanted.clone().map(|(_, it)| it.source).max();
        if now < MDNS_ANSWERED && source.is_none_or(|source| source == Source::Mdns) {
            self.pending_join = Some((MDNS_ANSWERED, until));
        } else if wanted.any(|(peer, _)| !is_listed(peer)) {
            self.pending_join = Some((until, until));
        }
        self.pending_join.is_some()
    }

    /// Has everybody tried at once, as if for the first time.
    pub(crate) fn begin_anew(&mut self, now: Duration) {
        for candidate in self.peers.values_mut() {
            let patience = candidate.left_at.map_or(Duration::ZERO, |_| PATIENCE_AFTER_GOODBYE);
            (candidate.n_tries, candidate.due) = (0, now + patience);
        }
    }

    /// When to ask again whom to try; `None` if nobody is to be.
    pub(crate) fn due(&self) -> Option<Duration> {
        let wanted = self.peers.values().filter(|it| it.is_wanted(self.connectivity));
        wanted.map(|it| it.due).chain(self.pending_join.map(|(due, _)| due)).min()
    }

    /// Whom to try now: to join, or to ask if there are neighbours. Who `is_heard` is in reach already, if
    /// there are neighbours.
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
                candidate.due = now + spread_out(TURN, spread());
                continue;
            }
            let (bucket, rate) = match (connectivity, candidate.source) {
                (Connectivity::Isolated, _) => (&mut self.joins, ISOLATED),
                (_, Source::Configured | Source::Dns) => (&mut self.named, NAMED),
                _ => (&mut self.strangers, STRANGERS),
            };
            if bucket.take(rate, now) {
                candidate.n_tries = candidate.n_tries.saturating_add(1);
                candidate.due = now + spread_out(candidate.wait(connectivity), spread());
                tried.push(candidate.addr.clone());
            } else {
                candidate.due = now + bucket.next_in(rate, now).max(Duration::from_millis(1));
            }
        }
        tried
    }

    /// Of those whose source is the least certain, whoever was tried in vain most often goes, else whoever is
    /// next: nobody knows who is real.
    fn give_up_another_than(&mut self, newest: PublicKey) {
        let others = self.peers.iter();
        let others = others.filter(|(id, it)| **id != newest && it.source != Source::Configured);
        let worst = others.max_by_key(|(_, it)| (it.source, it.n_tries, it.due)).map(|(id, _)| *id);
        worst.map(|id| self.peers.remove(&id));
    }
}

/// Returns how long a node with neighbours waits for news of a candidate before it dials.
fn patience(n_nodes: Option<usize>, spread: f64) -> Duration {
    let longest = spread_out(PATIENCE, spread);
    n_nodes.map_or(longest, |n| PATIENCE_PER_NODE.mul_f64(1.0 + n as f64 * spread).min(longest))
}

impl Candidate {
    /// Once there are neighbours, those of the last run are looked for as lost ones, and the search in the DHT
    /// says which of its finds are in another part of the network.
    fn is_wanted(&self, connectivity: Connectivity) -> bool {
        // Who comes back is named again, or looks for us. Whom our operator names is waited for.
        if self.left_at.is_some() && self.source > Source::Dns {
            return false;
        }
        let is_for_isolated = matches!(self.source, Source::Remembered | Source::Dht);
        connectivity == Connectivity::Isolated || !is_for_isolated
    }

    fn wait(&self, connectivity: Connectivity) -> Duration {
        match connectivity {
            Connectivity::Isolated => {
                let doubled = FIRST_WAIT * 2u32.saturating_pow(self.n_tries.saturating_sub(1));
                doubled.min(LONGEST_WAIT)
            }
            Connectivity::Connected => TURN,
        }
    }
}

// Whom we lost without a goodbye, and when to ask whether they are there again.
//
// After a cut each half has neighbours of its own, and nothing of gossip's would ever look for the
// other half again. So whoever fell silent, and was a neighbour or has answered us before, is asked
// now and then, by a dial of our own: gossip's dial of a peer that isn't there takes half a minute,
// and holds back every later one.
//
// The cost doesn't grow with the network. Every node that misses a peer waits for a turn that is as
// long as the network is large, so that all together ask the peer once in [`EACH`], and a single
// node asks at most once in [`GAP`], whomever it misses.

/// How long a lost peer is looked for. Origin: a guess; a machine that was off for a month is set up anew.
pub(crate) const LOST_FOR: Duration = Duration::from_secs(30 * 24 * 3600);
/// Shortest time between two dials of this node. Origin: a dial of a dead peer takes as long.
pub(crate) const GAP: Duration = Duration::from_secs(10);
/// How often all nodes together ask a peer that they have just lost. Origin: two halves of three
/// shall meet within half a minute after a minute's cut.
const EACH: Duration = Duration::from_secs(10);
/// How often, when it was lost long ago. Origin: whoever was away for weeks can wait for ten minutes.
const EACH_AT_LAST: Duration = Duration::from_secs(600);
/// For how long it must have been lost for each second by which that grows. Origin: after a day's cut, parts
/// of a few nodes shall meet within a minute, too.
const EACH_GROWS: u32 = 4320;
/// Most lost peers. Origin: more than are asked within [`LOST_FOR`] by a node of a large network.
pub(crate) const MAX_LOST: usize = 256;
/// How long after a lost peer has answered its table counts as another part's. Origin: gossip
/// connects and the table comes within seconds.
const RETURNED_FOR: Duration = Duration::from_secs(60);
/// Most lost peers that have just returned. Origin: as many as answer within [`RETURNED_FOR`],
/// several times.
const MAX_RETURNED: usize = 32;
/// Most announcements of another part that are passed on to our own because of one link. Origin: a
/// larger part is heard by itself within its interval; 64 of 300 bytes are 20 kB.
const MAX_PASSED_ON: u32 = 64;

/// How we know that a lost peer was ever there. Keys and addresses are free: whoever makes them up
/// mustn't push out those who were neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RetryPriority {
    /// It answered a dial of ours.
    Answered,
    /// It was our neighbour.
    Neighbour,
}

#[derive(Debug, Clone)]
pub(crate) struct Missing {
    pub(crate) entry: Arc<Entry>,
    priority: RetryPriority,
    pub(crate) since: Duration,
    /// Until then the topic may bring news of it.
    ask_from: Duration,
    n_asked: u64,
    pub(crate) ask_at: Duration,
    /// How the last dial ended, if there was one since.
    pub(crate) last_dial: Option<Dialled>,
}

#[derive(Debug)]
struct Returned {
    until: Duration,
    may_pass_on: u32,
}

#[derive(Debug)]
pub(crate) struct PartitionHealer {
    me: PublicKey,
    missing: BTreeMap<PublicKey, Missing>,
    next_dial: Duration,
    returned: BTreeMap<PublicKey, Returned>,
}

impl PartitionHealer {
    pub(crate) fn new(me: PublicKey) -> Self {
        Self { me, missing: BTreeMap::new(), next_dial: Duration::ZERO, returned: BTreeMap::new() }
    }

    /// Notes that a peer may be lost, in a network of `n_nodes`. It is looked for from `ask_from` on.
    pub(crate) fn lose(
        &mut self,
        entry: &Arc<Entry>,
        priority: RetryPriority,
        ask_from: Duration,
        n_nodes: usize,
        now: Duration,
    ) {
        let peer = entry.node_id();
        let old = self.missing.remove(&peer);
        let mut missing = Missing {
            entry: entry.clone(),
            priority: old.as_ref().map_or(priority, |old| old.priority.max(priority)),
            since: old.as_ref().map_or(now, |old| old.since),
            ask_from: old.as_ref().map_or(ask_from, |old| old.ask_from.min(ask_from)),
            n_asked: old.as_ref().map_or(0, |old| old.n_asked),
            ask_at: Duration::ZERO,
            last_dial: old.as_ref().and_then(|old| old.last_dial),
        };
        let first = ask_from + self.turn(&missing, n_nodes, now);
        missing.ask_at = old.map_or(first, |old| old.ask_at.min(first));
        make_room(&mut self.missing, MAX_LOST, &peer, |missing| (missing.priority, missing.since));
        self.missing.insert(peer, missing);
    }

    /// Notes that there is no need to look for the peer: it was heard, or said goodbye.
    pub(crate) fn found(&mut self, peer: &PublicKey) {
        self.missing.remove(peer);
    }

    /// Looks no more for those whom `admits` doesn't.
    pub(crate) fn keep(&mut self, admits: impl Fn(&PublicKey) -> bool) {
        self.missing.retain(|peer, _| admits(peer));
        self.returned.retain(|peer, _| admits(peer));
    }

    /// When somebody is to be asked next.
    pub(crate) fn due(&self) -> Option<Duration> {
        let first = self.missing.values().map(|missing| missing.ask_at).min()?;
        Some(first.max(self.next_dial))
    }

    /// Whom to ask now, in a network of `n_nodes`. Notes that it is asked.
    pub(crate) fn start(&mut self, n_nodes: usize, now: Now) -> Option<Arc<Entry>> {
        if self.due().is_none_or(|due| now.mono < due) {
            return None;
        }
        self.missing.retain(|_, missing| now.mono < missing.since + LOST_FOR);
        let due = self.missing.iter().min_by_key(|(_, missing)| missing.ask_at);
        let (&peer, _) = due.filter(|(_, missing)| missing.ask_at <= now.mono)?;
        let mut missing = self.missing.remove(&peer)?;
        missing.n_asked += 1;
        missing.ask_at = now.mono + EACH / 2 + self.turn(&missing, n_nodes, now.mono);
        let entry = missing.entry.clone();
        self.missing.insert(peer, missing);
        self.next_dial = now.mono + GAP;
        Some(entry)
    }

    /// Whether the peer may only have other neighbours than us now: it isn't overdue in the topic.
    pub(crate) fn expects(&self, peer: &PublicKey, now: Duration) -> bool {
        self.missing.get(peer).is_some_and(|missing| now < missing.ask_from)
    }

    /// Notes that the peer has answered a dial. Returns whether it was lost.
    pub(crate) fn answered(&mut self, peer: &PublicKey, now: Duration) -> bool {
        let is_back = self.missing.remove(peer).is_some();
        if is_back {
            self.returned(*peer, now);
        }
        is_back
    }

    /// Notes how a dial of the peer ended, if it is lost.
    pub(crate) fn note_dial(&mut self, peer: &PublicKey, dialled: Dialled) {
        if let Some(missing) = self.missing.get_mut(peer) {
            missing.last_dial = Some(dialled);
        }
    }

    /// Those who are missing, and what is known of each.
    pub(crate) fn missing(&self) -> &BTreeMap<PublicKey, Missing> {
        &self.missing
    }

    /// Notes that a peer is a neighbour. Returns whether it comes from a part that we had lost.
    pub(crate) fn neighbour_up(&mut self, peer: &PublicKey, overdue: bool, now: Duration) -> bool {
        self.missing.remove(peer);
        if overdue {
            self.returned(*peer, now);
        }
        self.returned.get(peer).is_some_and(|returned| now < returned.until)
    }

    /// Notes that the peer's table has come, or will not come.
    pub(crate) fn told_all(&mut self, peer: &PublicKey) {
        self.returned.remove(peer);
    }

    /// Whether what `by` tells is to be passed on, because our part may have lost its author, too.
    pub(crate) fn passes_on(&mut self, by: &PublicKey, now: Duration) -> bool {
        match self.returned.get_mut(by) {
            Some(returned) if now < returned.until && returned.may_pass_on > 0 => {
                returned.may_pass_on -= 1;
                true
            }
            _ => false,
        }
    }

    /// What was last heard of each.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.missing.values().map(|missing| &missing.entry)
    }

    /// Notes that a peer of another part of the network is about to be a neighbour.
    pub(crate) fn returned(&mut self, peer: PublicKey, now: Duration) {
        self.returned.retain(|_, returned| now < returned.until);
        if self.returned.len() < MAX_RETURNED {
            let returned = Returned { until: now + RETURNED_FOR, may_pass_on: MAX_PASSED_ON };
            self.returned.insert(peer, returned);
        }
    }

    /// The wait for a node's turn: on average as long as it takes if all `n_nodes` ask in turns.
    fn turn(&self, missing: &Missing, n_nodes: usize, now: Duration) -> Duration {
        let lost_for = now.saturating_sub(missing.since);
        let each = (lost_for / EACH_GROWS).clamp(EACH, EACH_AT_LAST);
        let n_nodes = u32::try_from(n_nodes).unwrap_or(u32::MAX);
        let longest = each.saturating_mul(n_nodes).min(LOST_FOR) * 2;
        longest.mul_f64(self.spread(missing))
    }

    /// Within 0..1, and different at every node, for every peer and every time.
    fn spread(&self, missing: &Missing) -> f64 {
        let peer = bits(&missing.entry.node_id()).rotate_left(32);
        (spread(bits(&self.me) ^ peer ^ missing.n_asked) >> 40) as f64 / (1_u64 << 24) as f64
    }

    /// What must hold after every event.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        assert!(self.missing.len() <= MAX_LOST && self.returned.len() <= MAX_RETURNED);
    }
}
