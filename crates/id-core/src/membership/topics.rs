//! The gossip topics of a node, one for each secret.
//!
//! A secret determines a topic, and the network tag in the statements that are sent there. All
//! topics share the table, the failure detector, and the set of neighbours, which is the union of
//! their links. Topics are ranked: the best is that of the secret in use, followed by those of the
//! other accepted secrets, and then those of the removed secrets.
//!
//! - A node announces itself in each topic. A statement about a peer is sent in all topics in which
//!   that peer may be. It is ignored in topics that rank below the best one in which the peer has
//!   announced itself.
//! - A peer that has announced itself only under removed secrets *lags*. It stays in the table
//!   until it *follows*, by announcing itself under an accepted secret, or until the failure
//!   detector removes it.
//! - A new topic is *filling* while the known peers are announcing themselves there for the first
//!   time.
//! - Digests and syncs cover the announcements of one topic.
//!
//! [`crate::rotation::Switch`] decides when a topic is entered and left.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{Network, NetworkTag, SignedLeave, iroh_base::PublicKey};

use super::{
    Entry, Membership, Now, Output, Participation, neighbours::FEW_NEIGHBOURS,
    sync::digests::TableDigest,
};
use crate::{
    AccessList,
    failure_detector::LinkCounters,
    timings::{HANDOVER, SURGE},
};

/// The packet counters of the links to neighbours.
pub type Links = Vec<(PublicKey, LinkCounters)>;

/// The configuration of a topic that the node is in, which both the membership and its driver
/// apply.
#[derive(Debug, Clone)]
pub struct TopicPlan {
    /// The network of the topic's secret.
    pub network: Network,
    /// The peers that the topic admits.
    pub access: Arc<AccessList>,
    /// Whether a revoked node may hold the secret, so that `access` admits only members.
    pub is_confined: bool,
    /// Whether the secret was removed, and the node stays only for the peers that lag.
    pub is_removed: bool,
}

/// Whether a peer is added to the sizes and digests of its topics, or subtracted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Count {
    In,
    Out,
}

/// The state of one topic.
#[derive(Debug)]
pub(super) struct Topic {
    pub(super) tag: NetworkTag,
    pub(super) access: Arc<AccessList>,
    pub(super) is_removed: bool,
    pub(super) neighbours: BTreeSet<PublicKey>,
    /// The announcements here of the peers whose entry in the table is from another topic.
    pub(super) copies: BTreeMap<PublicKey, Arc<Entry>>,
    /// The leaves received from peers that lag. Each such peer has either stopped, or moved to a
    /// newer topic.
    pub(super) leaves: BTreeMap<PublicKey, SignedLeave>,
    /// The number of peers that have an announcement here, and the digest of the unsuspected ones.
    pub(super) n_peers: usize,
    pub(super) digest: TableDigest,
    /// Until when the first announcements of known peers are expected.
    pub(super) filling_until: Option<Duration>,
    /// When this node entered the topic, or a known peer last did.
    arrived_at: Duration,
    /// When the node first entered a newer topic.
    pub(super) superseded_at: Option<Duration>,
    /// The last response to a poll of the links, and the time of that poll.
    polled: Option<(Duration, Links)>,
}

impl Topic {
    pub(super) fn new(tag: NetworkTag, access: Arc<AccessList>) -> Self {
        let (neighbours, copies, leaves, digest) = Default::default();
        let (is_removed, n_peers, filling_until, superseded_at, polled) = Default::default();
        Self {
            tag,
            access,
            is_removed,
            neighbours,
            copies,
            leaves,
            n_peers,
            digest,
            filling_until,
            arrived_at: Duration::ZERO,
            superseded_at,
            polled,
        }
    }
}

impl Membership {
    /// Returns the tag of the secret in use.
    pub fn tag(&self) -> NetworkTag {
        self.topics[0].tag
    }

    pub(super) fn topic(&self, tag: NetworkTag) -> Option<&Topic> {
        self.topics.iter().find(|it| it.tag == tag)
    }

    pub(super) fn topic_mut(&mut self, tag: NetworkTag) -> Option<&mut Topic> {
        self.topics.iter_mut().find(|it| it.tag == tag)
    }

    /// Returns the position of a topic, the best first. One that was left comes last.
    pub(super) fn rank(&self, tag: NetworkTag) -> usize {
        self.topics.iter().position(|it| it.tag == tag).unwrap_or(usize::MAX)
    }

    /// Returns whether the node uses or accepts the secret with this tag.
    pub(super) fn is_accepted(&self, tag: NetworkTag) -> bool {
        self.topic(tag).is_some_and(|it| !it.is_removed)
    }

    /// Returns whether the node is in this topic, and admits `peer` there.
    pub(crate) fn admits_in(&self, tag: NetworkTag, peer: &PublicKey) -> bool {
        self.topic(tag).is_some_and(|it| it.access.admits(peer))
    }

    /// Returns whether `peer` is a neighbour in this topic.
    pub(crate) fn is_linked_in(&self, tag: NetworkTag, peer: &PublicKey) -> bool {
        self.topic(tag).is_some_and(|it| it.neighbours.contains(peer))
    }

    /// Returns the best topic in which `peer` is a neighbour. Pings use the link in that topic.
    pub(crate) fn link_to(&self, peer: &PublicKey) -> Option<NetworkTag> {
        self.topics.iter().find(|it| it.neighbours.contains(peer)).map(|it| it.tag)
    }

    /// Returns the responsive neighbours in a topic.
    pub(crate) fn heard_in(&self, tag: NetworkTag) -> impl Iterator<Item = PublicKey> {
        self.neighbours.heard().filter(move |peer| self.is_linked_in(tag, peer))
    }

    /// Returns whether a statement about `peer` is accepted in this topic. It is not if the topic
    /// ranks below that of the peer's entry: the peer may have left it, and could then not refute
    /// the statement.
    pub(super) fn is_judged_in(&self, tag: NetworkTag, peer: &PublicKey) -> bool {
        self.table.get(peer).is_none_or(|it| self.rank(tag) <= self.rank(it.tag()))
    }

    /// Returns the topics in which `peer` may be, the most likely first: the ones in which it has
    /// announced itself, and all accepted ones unless it is known to have followed.
    pub(crate) fn topics_of(&self, peer: &PublicKey) -> Vec<NetworkTag> {
        let last = self.entry(peer).or_else(|| self.peers.last_entry(peer)).map(Entry::tag);
        let has_followed = self.entry(peer).is_some_and(|it| self.is_accepted(it.tag()));
        let topics = self.topics.iter().filter(|it| {
            Some(it.tag) == last || it.copies.contains_key(peer) || !it.is_removed && !has_followed
        });
        let mut tags: Vec<_> = topics.map(|it| it.tag).collect();
        tags.sort_by_key(|tag| Some(*tag) != last);
        tags
    }

    /// Returns the topics in which to request a link to `peer`. Once they are linked, the two nodes
    /// exchange proofs of their other secrets, and link in those topics too.
    pub(crate) fn topics_to_link(&self, peer: &PublicKey) -> Vec<NetworkTag> {
        let followed = self.entry(peer).map(Entry::tag).filter(|tag| self.is_accepted(*tag));
        followed.map_or_else(|| self.topics_of(peer), |tag| vec![tag])
    }

    /// Returns the secrets with which to dial `peer`, in order.
    pub fn topics_to_dial(&self, peer: &PublicKey) -> Vec<NetworkTag> {
        let mut tags = self.topics_of(peer);
        let others = self.topics.iter().filter(|it| !it.is_removed && !tags.contains(&it.tag));
        tags.extend(others.map(|it| it.tag).collect::<Vec<_>>());
        tags
    }

    /// Returns where to send a statement about the announcement `seq` of `peer`, and the sequence
    /// number that it has in each of these topics.
    pub(super) fn subjects(&self, peer: &PublicKey, seq: u64) -> Vec<(NetworkTag, u64)> {
        let seq_in = |tag| self.entry_in(tag, peer).map_or(seq, |it| it.announcement.seq);
        self.topics_of(peer).into_iter().map(|tag| (tag, seq_in(tag))).collect()
    }

    /// Updates the size and the digest of each topic in which the peer has announced itself.
    pub(super) fn count_in_topics(&mut self, peer: &PublicKey, count: Count) {
        let Some(entry) = self.table.get(peer) else { return };
        for topic in &mut self.topics {
            let held = if entry.tag() == topic.tag { Some(entry) } else { topic.copies.get(peer) };
            let Some(held) = held else { continue };
            let seq = (!self.peers.is_suspect(peer)).then_some(held.announcement.seq);
            (topic.n_peers, topic.digest) = match count {
                Count::In => (topic.n_peers + 1, topic.digest.replace(peer, None, seq)),
                Count::Out => (topic.n_peers - 1, topic.digest.replace(peer, seq, None)),
            };
        }
    }

    /// Returns whether a peer must respond to a probe to stay listed. That includes a peer that
    /// cannot be challenged, once this node has left its topic: only announcements show that such a
    /// peer is alive, and they no longer arrive.
    pub(super) fn is_stale(&self, entry: &Entry, now: Duration) -> bool {
        entry.is_stale(now)
            || entry.participation == Participation::Announcing && self.topic(entry.tag()).is_none()
    }

    /// Returns whether a present peer has announced itself in no better topic than this one.
    pub(crate) fn is_needed_by_a_peer(&self, tag: NetworkTag) -> bool {
        self.peers.reachable(&self.table).any(|it| it.tag() == tag)
    }

    /// Returns whether the node has a link in the topic in use, and has announced itself there.
    /// Also returns `true` if the node is isolated or gossip is off.
    pub(crate) fn has_moved(&self) -> bool {
        let has_link = self.heard_in(self.tag()).next().is_some();
        self.is_isolated()
            || !self.config.gossip
            || has_link && !self.announcer.is_entering(self.tag())
    }

    /// Returns whether known peers are still announcing themselves in a topic for the first time.
    pub(crate) fn is_filling(&self) -> bool {
        self.topics.iter().any(|it| it.filling_until.is_some())
    }

    /// Returns when this node or a known peer last entered the topic of an accepted secret.
    pub(crate) fn last_arrival(&self) -> Duration {
        let accepted = self.topics.iter().filter(|it| !it.is_removed);
        accepted.map(|it| it.arrived_at).max().unwrap_or_default()
    }

    /// Replaces the topics, the best first. `former` are the nodes that an operator has removed.
    pub(crate) fn set_topics(
        &mut self,
        plans: Vec<TopicPlan>,
        former: &BTreeSet<PublicKey>,
        now: Now,
    ) {
        self.out.push(Output::Topics(plans.clone()));
        let is_same =
            plans.iter().map(|it| it.network.tag()).eq(self.topics.iter().map(|it| it.tag));
        let is_planned = |tag: &NetworkTag| plans.iter().any(|it| it.network.tag() == *tag);
        for plan in &plans {
            let tag = plan.network.tag();
            let mut topic = match self.topics.iter().position(|it| it.tag == tag) {
                Some(at) => self.topics.remove(at),
                None => self.enter_topic(tag, now),
            };
            (topic.access, topic.is_removed) = (plan.access.clone(), plan.is_removed);
            self.topics.push(topic);
        }
        self.topics.sort_by_key(|it| !is_planned(&it.tag));
        self.announcer.order_by(&self.topics);
        self.promote_copies(now);
        while self.topics.len() > plans.len() {
            self.drop_last_topic(now);
        }
        self.consult_neighbours(now.mono);
        if !is_same {
            self.peers.is_private = plans.iter().all(|it| it.network.is_private());
        }
        let widest = plans.iter().find(|it| !it.is_confined).unwrap_or(&plans[0]);
        if self.apply_access(widest.access.clone(), former, now) && is_same {
            self.syncs.want();
        }
        self.out.changed = true;
        self.liveness.on_change();
    }

    fn enter_topic(&mut self, tag: NetworkTag, now: Now) -> Topic {
        self.topics.iter_mut().for_each(|it| _ = it.superseded_at.get_or_insert(now.mono));
        self.syncs.enter_topic(tag);
        self.announcer.enter_topic(tag, &self.table, now, &mut self.out);
        let filling_until = Some(now.mono + HANDOVER.fill);
        Topic { filling_until, arrived_at: now.mono, ..Topic::new(tag, self.access.clone()) }
    }

    /// Drops the state of the worst topic. Entries with its tag stay in the table.
    fn drop_last_topic(&mut self, now: Now) {
        let Some(topic) = self.topics.last() else { return };
        let tag = topic.tag;
        topic
            .neighbours
            .clone()
            .into_iter()
            .for_each(|peer| self.on_neighbour_down(tag, peer, now));
        self.topics.pop();
        self.next_sweep = now.mono;
        self.syncs.leave_topic(tag);
        self.announcer.order_by(&self.topics);
    }

    /// Broadcasts a leave in one topic.
    pub(crate) fn leave_topic(&mut self, tag: NetworkTag, now: Now) {
        self.announcer.send_leave(&[tag], now, &mut self.out);
    }

    /// Handles a new link of a node that is in several topics. Once a new topic has enough links,
    /// the node announces itself in that topic only.
    pub(super) fn on_topic_link(&mut self, tag: NetworkTag, peer: PublicKey, now: Duration) {
        let mut linked: Vec<_> =
            self.heard_in(tag).filter(|it| *it != peer).chain([peer]).collect();
        let (is_large, n_peers) = (self.is_large(), self.table.len());

        let [longest, shortest] = match is_large {
            true => [SURGE.join, HANDOVER.announce_delay],
            false => [HANDOVER.announce_delay, Duration::ZERO],
        };
        if linked.len() == 1 && self.neighbours.hears_any() {
            self.announcer.announce_in(tag, now + longest);
            if is_large {
                self.syncs.surge.expect(n_peers, now + SURGE.join);
            }
        }
        if self.announcer.is_entering(tag) {
            if linked.len() >= FEW_NEIGHBOURS.min(self.neighbours.n_heard()) {
                self.announcer.announce_in(tag, now + shortest);
            }
            linked.sort_by_key(|it| !self.announcer.has_named(it));
            self.announcer.set_watchers(tag, linked.iter().take(2).map(Into::into).collect());
            self.on_topic_progress(tag, now);
        }
        if self.table.contains(&peer) {
            self.syncs.await_catch_up(tag, peer);
        }
        // The peer's first digest has not arrived, and may never do so.
        if self.syncs.is_recovering(&peer).is_none() {
            self.syncs.expect(tag, peer, now + 2 * SURGE.join);
        }
        self.liveness.on_change();
        self.out.changed = true;
    }

    /// Records one of a topic's first links, or a known peer's first announcement there. That
    /// extends the time for which the topic is filling.
    pub(super) fn on_topic_progress(&mut self, tag: NetworkTag, now: Duration) {
        if let Some(topic) = self.topic_mut(tag) {
            topic.arrived_at = now;
            topic.filling_until = topic.filling_until.map(|_| now + HANDOVER.fill);
        }
    }

    /// Ends the filling of each topic in which all peers have announced themselves, or first
    /// announcements have stopped arriving.
    pub(super) fn review_topics(&mut self, now: Duration) {
        let is_calm = now >= self.syncs.surge.until();
        for topic in &mut self.topics {
            let is_full =
                is_calm && topic.n_peers >= self.table.len() && !topic.neighbours.is_empty();
            if topic.filling_until.take_if(|until| now >= *until || is_full).is_some() {
                self.out.changed = true;
                self.liveness.on_change();
            }
        }
    }

    /// Returns a predicate that selects the topics whose peers must be challenged even if they name
    /// live watchers.
    ///
    /// The watchers of a peer that lags must be in that peer's topic. If this node's neighbours
    /// have left the topic, they have probably removed the peer, and no digest would reveal that.
    /// Without such evidence the peer is not challenged, because that would add to the load of a
    /// peer that is already slow.
    pub(super) fn abandoned_topics(&self, now: Duration) -> impl Fn(NetworkTag) -> bool + use<> {
        let followed: Vec<_> = self.heard_in(self.tag()).collect();
        let is_abandoned = |topic: &Topic| {
            let n_gone = followed.iter().filter(|it| !topic.neighbours.contains(*it)).count();
            n_gone > 0 && (2 * n_gone >= followed.len() || self.syncs.is_in_recovery(now))
        };
        let kept = self.topics.iter().filter(|it| !it.is_removed || !is_abandoned(it));
        let kept: Vec<_> = kept.map(|it| it.tag).collect();
        let is_current = !self.is_filling() && !self.syncs.is_behind(self.tag());
        move |tag| is_current && !kept.contains(&tag)
    }

    /// Records a topic's response to the poll of its links at time `at`. Once all topics have
    /// responded, returns the time of the oldest poll and the counters of each neighbour's best
    /// link.
    pub(crate) fn collect_links(
        &mut self,
        tag: NetworkTag,
        at: Duration,
        links: Links,
    ) -> Option<(Duration, Links)> {
        self.topic_mut(tag)?.polled = Some((at, links));
        self.topics.iter().all(|it| it.polled.is_some()).then_some(())?;
        let (mut oldest, mut all) = (at, Links::new());
        for index in 0..self.topics.len() {
            let (tag, (at, links)) = (self.topics[index].tag, self.topics[index].polled.take()?);
            oldest = oldest.min(at);
            all.extend(links.into_iter().filter(|(peer, _)| self.link_to(peer) == Some(tag)));
        }
        Some((oldest, all))
    }
}
