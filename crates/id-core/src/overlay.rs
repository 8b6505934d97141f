//! Overlay maintenance: which peers to join, when, and how.
//!
//! Sans-IO, like the [`Membership`] that it wraps. Bootstrap sources name peers by
//! [`Input::Found`], and actions come out as [`Output`]s. The time and the random seed are
//! arguments.
//!
//! - An isolated node joins its `Candidates`, a few at a time, and dials peers from its table
//!   with a [`Backoff`]. After a minute, most of these attempts are [brief](backoff::is_brief).
//! - A node with few neighbours requests more (`NeighbourSearch`). It does not rejoin, because
//!   each HyParView join changes the neighbours of up to ten other nodes.
//! - A peer that the node no longer hears is dialled at all of the node's relays, since the peer's
//!   last relay may be gone. After a change of its own relay, a node closes silent connections and
//!   restarts its dials.
//! - A connected node dials the candidates that it does not hear. One that answers is in another
//!   partition, and a single link merges the two. The membership redials lost peers itself.
//! - A node that yields to another node with its key does none of this: it is on `Standby`.

mod observed;
mod polls;
mod search;
mod standby;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use id_proto::{
    FailKind, Network, NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use self::{
    observed::{ObservedAddrs, Report},
    polls::Polls,
    search::NeighbourSearch,
    standby::Standby,
};
pub use super::{
    interface::{Input, Output, Priority, TopicOutput},
    reconnect::Source,
};
use crate::{
    Bucket, Now, Rate, View,
    backoff::{self, Backoff, QUICK_ATTEMPTS},
    failure_detector::LinkCounters,
    membership::{DialReason, Membership, PeerIps, ProbeResult, RemovalReason},
    reconnect::{Candidates, Connectivity},
    rotation::{Follow, Rotation},
    scale::MeshPolicy,
    timings::RECONNECT,
};

/// The size of HyParView's active view. Origin: iroh-gossip uses this value, from page 9 of the
/// HyParView paper.
pub(crate) const ACTIVE_VIEW: usize = 5;
/// Maximum number of known peers that an isolated node dials at once. Origin: half may be dead, and
/// one live peer is enough.
const MAX_DIALLED: usize = 16;
/// Maximum number of known peers that an isolated node dials at once while its silent connections
/// are still open. Origin: most outages end before the connections close, and every other node may
/// be dialling too.
const MAX_DIALLED_WITH_OPEN_LINKS: usize = 4;
/// The number of rounds in which an isolated node of a large private network dials its table
/// without backoff. Origin: eight rounds pass while the connections time out, and seven seconds
/// then remain until the peers are reported as gone.
const SEARCH_ROUNDS: u32 = 15;
/// The rate at which an isolated node joins through peers that have responded to a dial. Origin:
/// one join is enough, but that peer may vanish. Each join makes up to ten nodes replace a
/// neighbour.
const JOIN_RATE: Rate = Rate { burst: 3, gap: Duration::from_secs(1) };

/// The state machine of one node in one network: its membership, its overlay and its secrets.
#[derive(Debug)]
pub struct Core {
    membership: Membership,
    rotation: Rotation,
    rng: StdRng,
    candidates: Candidates,
    /// Paces the dials of known peers while the node is isolated.
    isolated: Backoff,
    /// Finds more neighbours while there are few.
    search: NeighbourSearch,
    observed: ObservedAddrs,
    polls: Polls,
    standby: Option<Standby>,
    /// The policy that was last sent to the mesh.
    policy: MeshPolicy,
    joins: Bucket,
    /// Until when a silent connection may lead through the previous relay.
    old_relay_until: Duration,
    /// The outputs of the current input.
    outputs: Vec<Output>,
}

impl Core {
    /// Creates the state machine. `seed` determines its random choices.
    pub fn new(membership: Membership, network: Network, seed: u64, now: Duration) -> Self {
        let mut candidates = Candidates::default();
        // The peers that the sponsor has just listed are alive, so one join is enough. Each further
        // join would disturb the overlay.
        if membership.is_sponsored() {
            candidates.join_singly(now);
        }
        let mut core = Self {
            policy: MeshPolicy::default(),
            rotation: Rotation::new(network, &membership),
            membership,
            rng: StdRng::seed_from_u64(seed),
            candidates,
            isolated: Backoff::new(now),
            search: NeighbourSearch::default(),
            observed: ObservedAddrs::default(),
            polls: Polls::default(),
            standby: None,
            joins: Bucket::default(),
            old_relay_until: Duration::ZERO,
            outputs: Vec::new(),
        };
        core.send_policy(now);
        core
    }

    /// Returns the membership, for queries.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the name to announce, given the configured one.
    pub fn name(&self, configured: Option<&str>) -> Option<String> {
        self.rotation.restrictions.name_of(&self.membership.me(), configured)
    }

    /// Returns the outer addresses to announce besides the endpoint's own.
    pub fn observed_addrs(&self) -> BTreeSet<SocketAddr> {
        self.observed.select()
    }

    /// Returns the current rules for the mesh.
    pub fn policy(&self) -> &MeshPolicy {
        &self.policy
    }

    /// Records the IP addresses at which this hub has reached its peers.
    pub fn note_ips(&mut self, ips: PeerIps) {
        self.membership.note_ips(ips);
    }

    /// Returns a snapshot for readers.
    pub fn view(&mut self) -> View {
        self.membership.view()
    }

    /// Handles one input. The caller must perform the outputs in order.
    pub fn handle(&mut self, input: Input<'_>, now: Now) -> Vec<Output> {
        self.handle_under(self.membership.tag(), input, now)
    }

    /// Like [`Self::handle`], for an input whose carrier has proved the secret with this tag.
    pub fn handle_under(&mut self, tag: NetworkTag, input: Input<'_>, now: Now) -> Vec<Output> {
        // Detect a stall first, so that the expired timers and closed connections that it caused
        // are not blamed on peers.
        let requested_at = if let Input::Links(at, _) = &input { Some(*at) } else { None };
        if let Some(length) = self.polls.stall(requested_at, now.mono) {
            self.membership.on_stall(length, now);
            self.outputs.push(Output::Stalled(length));
        }
        self.rotation.poll(&mut self.membership, now);
        self.on_input(tag, input, now);
        self.take_outputs(now.mono);
        self.review_standby(now);
        self.run_due(now.mono);
        self.take_outputs(now.mono);
        if self.polls.is_due(self.membership.poll_interval(), now.mono) {
            self.outputs.push(Output::PollLinks(now.mono));
        }
        while let Some(request) = self.membership.next_tag_request(now.mono) {
            self.outputs.push(Output::RequestTags(request));
        }
        std::mem::take(&mut self.outputs)
    }

    fn on_input(&mut self, tag: NetworkTag, input: Input<'_>, now: Now) {
        match input {
            Input::Gossip { .. }
            | Input::Told { .. }
            | Input::Handed { .. }
            | Input::Beacon { .. }
            | Input::Lagged
            | Input::OwnChanged(_)
            | Input::PolicyChanged(_)
            | Input::Tick
            | Input::Leaving => self.membership.take_under(tag, input, now),
            Input::Probed { peer, answer } => self.on_probed(tag, peer, answer, now),
            Input::NeighbourDown(peer) => {
                self.search.on_neighbour_down(peer, now.mono);
                self.membership.take_under(tag, input, now);
            }
            Input::BeaconSent { peer, ref result } => {
                self.standby.iter_mut().for_each(|it| it.on_polled(peer, result, now.mono));
                self.membership.take_under(tag, input, now);
            }
            // The event was queued before the topic was left.
            Input::NeighbourUp(_) if self.standby.is_some() => {}
            Input::NeighbourUp(_) | Input::Synced { .. } => self.on_link_or_sync(input, now),
            Input::AccessChanged(access) => {
                self.rotation.configure(access, &mut self.membership, now);
                self.membership.take(Input::Tick, now);
            }
            Input::Links(_, links) => self.on_links(&links, now),
            Input::Digest(peer, digest) => self.membership.on_digest(peer, digest, now.mono),
            Input::LinkLost(peer) => self.membership.on_link_lost(peer, now),
            Input::FailureTimeout(timeout) => self.membership.set_failure_timeout(timeout, now),
            Input::Found { peer, source } => self.on_found(peer, source, now.mono),
            Input::Gone { peer, source } => self.candidates.remove(&peer, source),
            Input::Configured(peers) => {
                self.candidates.set_configured(&peers, now.mono);
                self.membership.take(Input::Configured(peers), now);
            }
            Input::Matching { by, ranges } => self.membership.on_matching(tag, by, &ranges),
            Input::Tags(tags) => self.membership.set_tags(tags, now),
            Input::TagSets(id, sets) => self.membership.on_tag_sets(id, &sets, now),
            Input::TagRequestEnded(id, end) => self.membership.on_tag_request_ended(id, end, now),
            Input::Restrict(restrictions) => {
                self.rotation.restrict(*restrictions, &mut self.membership, now);
                self.membership.take(Input::Tick, now);
            }
            Input::Follow(follow) => self.follow(&follow, now),
            Input::Neighbourhood(it) => self.membership.on_neighbourhood(it, now),
            Input::Outdated(by) => self.membership.on_outdated(by, now),
            Input::RememberGone(time) => self.membership.remember_gone(time, now),
            Input::Forget(peer) => self.membership.forget(&peer, now),
            Input::Relays(relays) => self.membership.set_relays(relays),
            Input::RelayChanged => self.old_relay_until = now.mono + RECONNECT.old_relay_timeout,
            Input::AddressGained if self.membership.is_cut_off() => self.restart(now.mono),
            Input::AddressGained => {}
            Input::Online(is_online) => self.membership.set_online(is_online),
            Input::OwnAddrs(addrs) => self.observed.set_own(addrs),
            Input::Observed { by, addr, was_dialled } => self.on_observed(by, addr, was_dialled),
            Input::Referral(peers) => {
                peers.into_iter().for_each(|it| self.search.hint(it, now.mono))
            }
            // The node has joined several peers of its last run, and needs no further links.
            Input::Forwarded(_) if self.membership.is_resuming() => {}
            Input::Forwarded(by) => {
                self.membership.on_forwarded(by, now.mono);
                self.search.on_forwarded();
                self.send_policy(now.mono);
            }
            Input::LimitReached(by) => self.membership.note_neighbour_limit(by, now.mono),
        }
    }

    fn on_link_or_sync(&mut self, input: Input<'_>, now: Now) {
        self.membership.take(input, now);
        self.send_digests(&[], now.mono);
        // During a restart, the first link starts a surge, which changes the mesh policy.
        if self.policy.is_resuming {
            self.send_policy(now.mono);
        }
    }

    /// Applies a change of the secrets. An isolated node that gains a secret tries all its peers
    /// again, since they may have refused it only because of its old secret.
    fn follow(&mut self, follow: &Follow, now: Now) {
        let has_gained = self.rotation.follow(follow, &mut self.membership, now);
        self.membership.take(Input::Tick, now);
        self.take_outputs(now.mono);
        if has_gained && self.membership.is_isolated() {
            self.restart_search(now.mono);
        }
        if let Some(source) = follow.source.filter(|_| has_gained) {
            self.on_found(source.into(), Source::Remembered, now.mono);
        }
    }

    /// Returns when [`Input::Tick`] is due, unless another input comes first.
    pub fn next_deadline(&self) -> Duration {
        let is_in_use = self.membership.is_in_topic();
        let searches = [self.candidates.due(), self.isolated.due(), self.search.due()];
        let searches =
            searches.into_iter().flatten().map(|at| at.max(self.membership.searches_from()));
        let due = searches.chain(self.polls.due()).filter(|_| is_in_use);
        let due = due.chain(self.membership.tag_request_due());
        let due = due.chain(self.standby.as_ref().and_then(|it| it.due));
        let due = due.chain(self.rotation.due());
        due.fold(self.membership.next_deadline(), Duration::min)
    }

    /// Takes the membership's outputs, and acts on the ones that concern the overlay.
    fn take_outputs(&mut self, now: Duration) {
        for output in self.membership.take_outputs() {
            match output {
                // A lost peer has responded to a dial, or any peer has while this node is isolated.
                Output::Connect(peer) => self.connect(peer, now),
                Output::Forgotten { peer, reason: RemovalReason::ProbeFailed }
                    if self.membership.neighbours().contains(&peer) =>
                {
                    self.outputs.extend([output, Output::Disconnect(peer)]);
                }
                Output::Forgotten { peer, reason: RemovalReason::Left } => {
                    self.candidates.left(&peer, now);
                    self.outputs.push(output);
                }
                output => self.outputs.push(output),
            }
        }
    }

    fn on_links(&mut self, links: &[(PublicKey, LinkCounters)], now: Now) {
        let findings = self.membership.on_links(links, now);
        for (peers, is_silent) in [(findings.recovered, false), (findings.silent, true)] {
            self.outputs.extend(peers.into_iter().map(|peer| Output::Silence { peer, is_silent }));
        }
        self.send_digests(&findings.pings, now.mono);
        self.send_policy(now.mono);
        if !findings.pings.is_empty() {
            self.outputs.push(Output::Topic(TopicOutput::Ping(findings.pings)));
        }
    }

    fn send_digests(&mut self, pinged: &[PublicKey], now: Duration) {
        let digests = self.membership.due_digests(pinged, now);
        self.outputs.extend(digests);
    }

    fn send_policy(&mut self, now: Duration) {
        if std::mem::replace(&mut self.policy, self.membership.mesh_policy(now)) != self.policy {
            self.outputs.push(Output::Topic(TopicOutput::MeshPolicy(self.policy.clone())));
        }
    }

    fn join(&mut self, peer: PublicKey) {
        self.outputs.push(Output::Topic(TopicOutput::Join(peer)));
    }

    fn request_neighbour(&mut self, peer: PublicKey, priority: Priority) {
        self.outputs.push(Output::Topic(TopicOutput::RequestNeighbour(peer, priority)));
    }

    fn on_observed(&mut self, by: PublicKey, addr: SocketAddr, was_dialled: bool) {
        let is_trusted = self.membership.is_private() || self.membership.is_configured(&by);
        // A relay reports the outer address, so reports by strangers are not needed.
        if !is_trusted && self.membership.announces_relay() {
            return;
        }
        let before = self.observed.select();
        self.observed.record_observed_addr(Report { by, addr, was_dialled, is_trusted });
        if self.observed.select() != before {
            self.outputs.push(Output::ObservedAddrsChanged);
        }
    }

    fn on_found(&mut self, peer: EndpointAddr, source: Source, now: Duration) {
        // The DHT search has found that the peer is in another partition.
        if matches!(source, Source::Dht | Source::Remembered) && !self.membership.is_isolated() {
            self.request_neighbour(peer.id, Priority::High);
        } else {
            self.candidates.add(peer, source, now, self.rng.random());
        }
    }

    /// Handles a dial result. A candidate that answers but is not heard is in another partition,
    /// and one link merges the two.
    fn on_probed(&mut self, tag: NetworkTag, peer: PublicKey, answer: ProbeResult, now: Now) {
        let members = &mut self.membership;
        let is_elsewhere =
            members.is_dialled_for(&peer, DialReason::Named) && !members.hears(&peer, now.mono);
        let error = answer.as_ref().err().copied();
        members.take_under(tag, Input::Probed { peer, answer }, now);
        if !is_elsewhere || members.is_isolated() {
            return;
        }
        let priority = match error {
            None if members.was_answered(&peer, now.mono) => {
                members.on_other_partition(peer, now);
                Priority::High
            }
            // The peer speaks only gossip, so its partition is unknown.
            Some(FailKind::Refused | FailKind::Unsupported) => Priority::Low,
            _ => return,
        };
        self.take_outputs(now.mono);
        self.request_neighbour(peer, priority);
    }

    fn run_due(&mut self, now: Duration) {
        let members = &self.membership;
        if !members.is_in_topic() {
            return;
        }
        let is_isolated = members.n_heard() == 0;
        let connectivity =
            if is_isolated { Connectivity::Isolated } else { Connectivity::Connected };
        self.candidates.observe(connectivity, now);
        self.isolated.observe(is_isolated, now, Duration::ZERO);
        if is_isolated && now < self.old_relay_until {
            self.restart(now);
        }
        self.check_for_island(now);
        if now < self.membership.searches_from() {
            return;
        }
        self.try_candidates(connectivity, now);
        if self.isolated.due().is_some_and(|due| now >= due) {
            self.isolated.attempted(now, self.rng.random());
            self.dial_known_peers(now);
        }
        if self.isolated.n_attempts() < SEARCH_ROUNDS && self.membership.should_search_table(now) {
            let has_links = !self.membership.neighbours().is_empty();
            self.isolated.hurry(
                now + if has_links { 2 * RECONNECT.first_backoff } else { RECONNECT.first_backoff },
            );
        }
        for (peer, priority) in self.search.poll(&self.membership, &mut self.rng, now) {
            self.request_neighbour(peer, priority);
        }
    }

    /// Checks whether the node has joined only a part of the network, as nodes that start together
    /// may have met only each other. Once the first table has arrived, the candidates that are not
    /// in it are tried promptly, and the join stays pending until they are listed.
    fn check_for_island(&mut self, now: Duration) {
        let members = &mut self.membership;
        let n_nodes = members.has_synced().then(|| members.table_size() + 1);
        self.candidates.observe_table(n_nodes, now, || self.rng.random());
        let is_listed = |peer: &PublicKey| members.is_listed(peer, now);
        let is_pending = self.candidates.is_join_pending(is_listed, now);
        members.set_join_pending(is_pending);
    }

    /// Restarts all dials after a change of relay or address. Old connections are closed first,
    /// because iroh sends new dials along their paths.
    fn restart(&mut self, now: Duration) {
        self.old_relay_until = Duration::ZERO;
        let neighbours = self.membership.neighbours().iter();
        self.outputs.extend(neighbours.map(|peer| Output::Disconnect(*peer)));
        self.restart_search(now);
    }

    fn restart_search(&mut self, now: Duration) {
        self.membership.forget_dials();
        self.isolated = Backoff::default();
        self.isolated.observe(true, now, Duration::ZERO);
        self.candidates.restart(now);
    }

    fn try_candidates(&mut self, connectivity: Connectivity, now: Duration) {
        let is_heard = |peer: &PublicKey| self.membership.hears(peer, now);
        for peer in self.candidates.take_due(now, is_heard, || self.rng.random()) {
            let (id, n_named) = (peer.id, peer.addrs.len());
            let addr = self.membership.search_addr(peer);
            let n_tries = self.candidates.n_tries(&id);
            let is_brief = backoff::is_brief(n_tries);
            if connectivity == Connectivity::Connected {
                self.membership.redial(addr, DialReason::Named, is_brief, now);
                continue;
            }
            // A peer that has announced itself responds to a probe, which costs less than a join.
            if n_tries > QUICK_ATTEMPTS && self.membership.has_timed_out(&id) {
                // `dial_known_peers` already dials all peers of a small table in every round.
                let is_listed = self.membership.entry(&id).is_some();
                if !is_listed || self.membership.table_size() > MAX_DIALLED {
                    self.membership.redial(addr, DialReason::Isolated, is_brief, now);
                }
                continue;
            }
            // Join without a probe, since the peer may speak only gossip.
            self.join(id);
            // If the join fails, the peer may be in another network or at another relay.
            let may_be_elsewhere = self.membership.is_configured(&id) || addr.addrs.len() > n_named;
            if self.isolated.n_attempts() > 1 && may_be_elsewhere {
                self.membership.dial(addr, DialReason::Isolated, now);
            }
        }
    }

    /// Dials a sample of the table. Most peers may be gone, so only the ones that answer are
    /// joined.
    fn dial_known_peers(&mut self, now: Duration) {
        let has_links = !self.membership.neighbours().is_empty();
        let max = if has_links { MAX_DIALLED_WITH_OPEN_LINKS } else { MAX_DIALLED };
        let is_settled = self.isolated.n_attempts() > QUICK_ATTEMPTS;
        let mut sample = self.membership.rejoin_order();
        sample.retain(|entry| {
            let peer = entry.node_id();
            self.membership.entry(&peer).is_some()
                && !self.membership.is_dialled_for(&peer, DialReason::Isolated)
                && !(is_settled
                    && entry.refused_at().is_some_and(|at| now < at + RECONNECT.refused_for))
        });
        // Behind NAT, only the first few may be reachable.
        let others = sample.split_off(sample.len().min(max / 2));
        sample.extend(others.into_iter().sample(&mut self.rng, max / 2));
        let addrs = sample.into_iter().map(|entry| self.membership.dialable(&entry.announcement));
        let addrs: Vec<_> = addrs.map(|addr| self.membership.search_addr(addr)).collect();
        // Use the full timeout until the peers are reported as gone, because a late response still
        // prevents that report.
        let is_brief = backoff::is_brief(self.isolated.n_attempts())
            && addrs.iter().all(|it| self.membership.is_gone(&it.id));
        if is_brief {
            self.isolated.hurry(now + RECONNECT.max_brief_gap);
        }
        for addr in addrs {
            self.membership.redial(addr, DialReason::Isolated, is_brief, now);
        }
    }

    /// Links to a peer that is reachable and outside this partition.
    fn connect(&mut self, peer: PublicKey, now: Duration) {
        if !self.membership.is_isolated() {
            self.request_neighbour(peer, Priority::High);
        } else if !self.membership.was_refused_by(&peer) && self.joins.take(JOIN_RATE, now) {
            self.join(peer);
        }
    }
}
