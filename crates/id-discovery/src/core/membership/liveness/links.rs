//! Handlers for the failure detector: polls of the links, silent neighbours and local faults.

use std::time::Duration;

use id_proto::{NetworkTag, iroh_base::PublicKey};

use crate::core::{
    failure_detector::{FailureTimeout, Findings, LinkCounters},
    interface::TopicOutput,
    membership::{
        Membership, Now, Output, TableStatus, neighbours::Silence, sync::digests::Coverage,
    },
};

/// How long a node may still list long-dead peers after a pause or an isolation, in steps. Origin:
/// this covers the hold in which the node removes no peer, plus the longest suspicion timeout.
pub(in crate::core::membership) const RECOVERY_STEPS: u32 = 40;

impl Membership {
    /// Returns the failure timeout that applies between this node and `peer`.
    pub(in crate::core::membership) fn timeout_of(&self, peer: &PublicKey) -> FailureTimeout {
        let own = self.detector.timeout();
        self.table.get(peer).map_or(own, |entry| own.max(entry.timeout()))
    }

    /// Returns the length of a step, the unit of all timers for `peer`. Packet loss and processor
    /// load extend it.
    pub(in crate::core::membership) fn step_of(&self, peer: &PublicKey) -> Duration {
        self.timeout_of(peer).step().mul_f64(self.detector.health().slowdown())
    }

    /// Returns the interval at which to call [`Self::on_links`], or `None` if the node has no peer
    /// to lose. A lone node then does not wake up for polls.
    pub(crate) fn poll_interval(&self) -> Option<Duration> {
        let has_peers = !self.neighbours().is_empty() || self.peers.has_reachable(&self.table);
        (self.is_in_topic() && has_peers).then(|| self.detector.timeout().poll_interval())
    }

    /// Records that this node has not run for `length`.
    pub(crate) fn on_stall(&mut self, length: Duration, now: Now) {
        self.detector.on_stall(length, now.mono);
        // An overloaded node does not announce itself after a stall, because nodes that share a
        // processor would stall each other again with these announcements. If peers have removed
        // it, the digests reveal that.
        if !self.detector.health().is_lagging() {
            self.announcer.on_stall(length, now);
        }
        if length >= self.detector.timeout().get() {
            self.begin_recovery(now.mono);
        }
        self.stall =
            now.mono.saturating_sub(length)..now.mono + self.detector.timeout().poll_interval();
    }

    fn begin_recovery(&mut self, now: Duration) {
        self.syncs.reset_timer(now);
        self.syncs.resumed_at = now;
        self.syncs.recovering_until = now + self.detector.timeout().step() * RECOVERY_STEPS;
    }

    /// Runs the failure detector on the counters of all links.
    pub(crate) fn on_links(&mut self, links: &[(PublicKey, LinkCounters)], now: Now) -> Findings {
        let links = links.iter().filter(|(peer, _)| self.neighbours.contains(peer));
        let samples: Vec<_> =
            links.map(|(peer, counters)| (*peer, *counters, self.timeout_of(peer))).collect();
        self.detector.on_poll(self.is_large(), now.mono);
        let findings = self.detector.poll(samples.into_iter(), now.mono);
        self.on_findings(&findings, now);
        findings
    }

    /// Returns the digests that are due, given the neighbours that are being `pinged`.
    pub(crate) fn due_digests(&mut self, pinged: &[PublicKey], now: Duration) -> Vec<Output> {
        let mut outputs = Vec::new();
        if self.config.verify_gap.is_none() || self.announcer.forwarder().is_some() {
            return outputs;
        }
        let step = self.detector.timeout().step().mul_f64(self.detector.health().slowdown());
        let is_recovering = now < self.syncs.recovering_until;
        for topic in &self.topics {
            let coverage = match () {
                () if topic.is_removed
                    || self.topics.len() > 1 && topic.n_peers < self.table.len() =>
                {
                    Coverage::Partial
                }
                () if !self.is_isolated() && self.peers.can_witness(self.syncs.resumed_at, now) => {
                    Coverage::Whole
                }
                () => Coverage::Unproven,
            };
            let Some(digests) = self.syncs.digests.get_mut(&topic.tag) else { continue };
            (digests.is_recovering, digests.coverage) = (is_recovering, coverage);
            // In the topic of a removed secret, digests go only to peers that have not moved to a
            // newer secret, since no other peer syncs there.
            let reads = |peer: &PublicKey| {
                !topic.is_removed || self.table.get(peer).is_none_or(|it| it.tag() == topic.tag)
            };
            for peer in
                self.neighbours.heard().filter(|it| topic.neighbours.contains(it) && reads(it))
            {
                let due = digests.take_due(peer, pinged.contains(&peer), step, now);
                let due = due.map(|it| Output::In(topic.tag, TopicOutput::SendDigest(peer, it)));
                outputs.extend(due);
            }
        }
        outputs
    }

    pub(crate) fn on_digest(
        &mut self,
        tag: NetworkTag,
        peer: PublicKey,
        digest: TableStatus,
        now: Duration,
    ) {
        if self.is_linked_in(tag, &peer) && self.config.verify_gap.is_some() {
            self.syncs.digests.entry(tag).or_default().on_digest(peer, digest, now);
            // Only a node whose own table has caught up challenges peers that are still on an old
            // secret. The digest may show that it has, so scan again.
            if self.topics[0].n_peers < self.table.len() && !self.is_filling() {
                self.challenges.on_change();
            }
            self.on_neighbour_table(digest.n_entries(), now);
            self.consult_neighbours(now);
            // A neighbour that had no outage shows that this node's isolation may have been a mass
            // failure of its peers, after which it needed many dials to find a live one.
            if self.is_large() && self.syncs.is_recovering(&peer) == Some(false) {
                self.detector.on_unaffected_neighbour(now);
            }
        }
    }

    pub(in crate::core::membership) fn on_findings(&mut self, findings: &Findings, now: Now) {
        let was_isolated = self.is_isolated();
        for peer in &findings.recovered {
            self.neighbours.on_heard(peer);
            self.on_sign_of_life(peer);
            // The link has outlasted a partition in which the peer was removed.
            if self.tombstones.fell_silent(peer) && !self.table.contains(peer) {
                self.syncs.want_from(*peer, now.mono);
            }
        }
        for peer in &findings.silent {
            if self.neighbours.on_silent(*peer, self.timeout_of(peer), now.mono)
                == Silence::DeadLink
            {
                self.out.push(Output::Disconnect(*peer));
            }
        }
        // A neighbour that responds to a new dial while its link stays silent has restarted, so the
        // link is closed. An isolated node receives no refutation from which it could learn that.
        for peer in self.neighbours.silent() {
            if self
                .neighbours
                .answered_at(peer)
                .is_some_and(|at| now.mono >= at + self.step_of(peer))
            {
                self.out.push(Output::Disconnect(*peer));
            }
        }
        if !findings.recovered.is_empty() || !findings.silent.is_empty() {
            self.challenges.on_change();
        }
        self.out.changed |= self.is_isolated() != was_isolated;
        self.observe_presence(now);
        findings.recovered.iter().for_each(|peer| self.retract(*peer, now));
        self.accuse_silent(now);
    }

    /// Handles a connection that ended without a `Disconnect`: the neighbour has exited or lost its
    /// path. After a fault of this node, the neighbour may instead have closed the connection
    /// because this node was silent.
    pub(crate) fn on_link_lost(&mut self, tag: NetworkTag, peer: PublicKey, now: Now) {
        let has_other_link =
            self.topics.iter().any(|it| it.tag != tag && it.neighbours.contains(&peer));
        let may_have_moved = !self.is_accepted(tag) && !self.is_judged_in(tag, &peer);
        if !has_other_link
            && !may_have_moved
            && self.neighbours.on_silent(peer, self.timeout_of(&peer), now.mono) == Silence::Suspect
        {
            self.suspect(peer, now);
        }
    }

    /// Suspects the silent neighbours, and closes the dead links of live neighbours.
    pub(in crate::core::membership) fn accuse_silent(&mut self, now: Now) {
        if !self.may_accuse(now) {
            return;
        }
        // A neighbour with enough accusers is reviewed as soon as one of them retracts.
        let open = self.neighbours.silent().filter(|peer| !self.suspicions.is_certain(peer));
        for peer in open.copied().collect::<Vec<_>>() {
            let Some(seq) = self.table.get(&peer).map(|it| it.announcement.seq) else { continue };
            match self.neighbours.review(&peer, seq, self.step_of(&peer), now.mono) {
                Some(Silence::Suspect) => self.suspect(peer, now),
                Some(Silence::DeadLink) => self.out.push(Output::Disconnect(peer)),
                None => {}
            }
        }
    }

    /// Returns whether this node, while isolated, should dial every peer in its table, because it
    /// may be able to reach only a few. It does not in a public network, where strangers can
    /// announce any address. Nor does it with a relay, which after an outage would have to carry
    /// the dials of all its clients at once.
    pub(crate) fn should_search_table(&self, now: Duration) -> bool {
        self.is_large()
            && self.is_private()
            && self.relays.is_empty()
            && now >= self.detector.health().overloaded_until()
    }

    /// Returns whether this node is fit to suspect a peer.
    pub(in crate::core::membership) fn may_accuse(&self, now: Now) -> bool {
        // While another node with the same key is active, peers would attribute this node's
        // suspicions to that one.
        self.neighbours.hears_any()
            && self.detector.health().is_healthy(now.mono)
            && !self.announcer.duplicates.yields_to_duplicate(now.mono)
    }

    /// Marks peers as out of reach while the node is isolated, and resyncs when that ends.
    pub(in crate::core::membership) fn observe_presence(&mut self, now: Now) {
        if self.is_isolated() && !self.announcer.is_leaving() {
            if self.table.len() > 0 {
                self.detector.on_isolated(now.mono);
            }
            return self.peers.on_isolated(&self.table, &self.detector, now, &mut self.out);
        }
        self.detector.on_connected(self.peers.has_out_of_reach(), now.mono);
        self.announcer.on_connected(now);
        if self.peers.end_isolation(now.mono) {
            // This node may have missed refutations while it was isolated, so it drops all
            // suspicions and challenges. A peer that is really dead is challenged again.
            let suspects: Vec<_> = self.suspicions.suspects().copied().collect();
            suspects.iter().for_each(|peer| self.acquit(peer, now));
            self.challenges.clear();
            self.syncs.digests.values_mut().for_each(|it| it.forget_coverage());
            self.announcer.overtake_stand_in(now);
            self.begin_recovery(now.mono);
            if !self.peers.has_synced() {
                self.syncs.want();
            }
        }
    }
}
