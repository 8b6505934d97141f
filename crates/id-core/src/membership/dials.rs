//! The dial queue, and the dials in flight.
//!
//! Challenges, sweeps, verification, audits and redials queue `(reason, peer)` with a due time.
//! Only the queue decides when a dial starts and which budget is charged. An unverified peer may
//! have announced a third party's address, so the dial is charged to its introducer's
//! [`Budget::Dial`], and refunded if the peer responds. Redials of lost peers share one rate limit,
//! and those of long-lost ephemeral members share a lower one. If another reason to dial a peer
//! arises while a dial is in flight, that dial's result serves both.
//!
//! `verifier` chooses the unverified peers to dial, and `configured` holds the bootstrap peers.
//! `results` handles the end of a dial.

pub(super) mod configured;
mod results;
pub(super) mod verifier;

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use id_proto::{
    FailKind,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{
    Budget, Entry, Membership, Now, Output, Removal, RetryPriority,
    announce::jitter,
    liveness::lanes::Lanes,
    neighbours::FEW_NEIGHBOURS,
    peers::{DueRedial, Records, Redial},
};

/// A request without a result is abandoned after this time, so that a lost result does not leak its
/// slot. Origin: far longer than any dial may take (10 s).
pub(super) const ABANDON_AFTER: Duration = Duration::from_secs(60);
/// A stale, unverified peer whose probe has been queued for this long is removed without a probe.
/// Origin: a peer with the default interval becomes stale after the same time.
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(120);

/// The reason for a dial, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DialReason {
    /// The peer is challenged. A failed dial is ignored, since the challenge has its own deadline.
    Challenged,
    /// The peer has not announced itself for four intervals, and is removed unless it responds.
    Stale,
    /// A neighbour has cut this node off for its secret. The peer is removed if it refuses the node.
    Outdated,
    /// Only its introducer vouches for the peer.
    Unverified,
    /// The peer was lost and may have returned.
    Lost,
    /// A bootstrap source has reported the peer, but gossip does not deliver its announcements. The
    /// overlay, not the queue, paces these dials and those of an isolated node.
    Named,
    /// This node is isolated and needs any neighbour.
    Isolated,
}

/// The limit for which a queued dial waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    /// A probe slot, and the budget of this introducer.
    Probe(DialReason, Option<PublicKey>),
    Redial(Reverse<RetryPriority>),
    /// The rate for ephemeral members that are presumed gone.
    SlowRedial,
}

/// A dial in flight.
#[derive(Debug, Default)]
pub(crate) struct Dial {
    since: Duration,
    pub(super) reasons: Vec<DialReason>,
    pub(super) payer: Option<PublicKey>,
    /// Whether the dial has a short timeout, because the peer will be dialled again.
    is_brief: bool,
}

impl Dial {
    /// Returns whether the dial takes a probe slot.
    pub(super) fn is_probe(&self) -> bool {
        self.reasons.iter().any(|reason| *reason < DialReason::Lost)
    }
}

#[derive(Debug, Default)]
pub(super) struct Dials {
    pub(super) in_flight: BTreeMap<PublicKey, Dial>,
    queue: Lanes<Limit, (DialReason, PublicKey)>,
    next_redial: Duration,
    next_slow_redial: Duration,
}

impl Dials {
    /// Queues the next redial that the peer's record has.
    pub(super) fn queue_redial(&mut self, peer: PublicKey, records: &Records) {
        if let Some(&Redial { priority, dial_at, .. }) = records.redial_of(&peer) {
            self.queue.insert((DialReason::Lost, peer), Limit::Redial(Reverse(priority)), dial_at);
        }
    }
}

impl Membership {
    /// Queues a probe of a peer in the table, unless it is queued for this reason.
    pub(super) fn queue_probe(&mut self, peer: PublicKey, reason: DialReason, due: Duration) {
        let Some(entry) = self.table.get(&peer) else { return };
        let key = (reason, peer);
        // In a private network, a challenge's dial is not charged: if it had to wait for a budget,
        // the challenge would fail. Challenges have their own rate limit.
        let is_real = self.is_certain(entry)
            || self.access.vouches_for(&peer)
            || matches!(reason, DialReason::Challenged | DialReason::Outdated) && self.is_private();
        let payer = (!is_real || reason == DialReason::Unverified).then_some(entry.introducer);
        if !self.dials.queue.places().contains_key(&key) {
            self.dials.queue.insert(key, Limit::Probe(reason, payer), due);
        }
    }

    /// Returns the next dial that the limits allow, and its time. Among introducers, the one with
    /// the fewest pending and failed dials goes first.
    pub(super) fn next_dial(&self, now: Duration) -> Option<(Duration, (DialReason, PublicKey))> {
        let probes = self.dials.in_flight.values().filter(|dial| dial.is_probe());
        let has_slot = probes.count() < self.config.max_probes;
        let [redial_at, slow_redial_at] = [self.dials.next_redial, self.dials.next_slow_redial]
            .map(|at| at.max(self.liveness.health().overloaded_until()));
        let allowed = self.dials.queue.heads().filter_map(|(due, limit, key)| {
            let (due, tokens) = match limit {
                Limit::Probe(..) if !has_slot => return None,
                Limit::Probe(_, Some(by)) => (due, self.budgets.left(&by, Budget::Dial, now)),
                Limit::Probe(_, None) => (due, u32::MAX),
                Limit::Redial(_) => (due.max(redial_at), u32::MAX),
                Limit::SlowRedial => (due.max(slow_redial_at), u32::MAX),
            };
            (tokens > 0).then_some((due.max(now), Reverse(tokens), limit, key))
        });
        allowed.min().map(|(due, .., key)| (due, key))
    }

    /// Dials an unverified peer, if one is due.
    pub(super) fn verify(&mut self, now: Now) {
        let can_pay = |by: &PublicKey| self.budgets.has(by, Budget::Dial, now.mono);
        if !self.is_isolated()
            && let Some(entry) = self.verifier.poll(&mut self.table, can_pay, now.mono)
        {
            self.liveness.detector.on_optional_dial(now.mono);
            self.queue_probe(entry.node_id(), DialReason::Unverified, now.mono);
        }
    }

    /// Starts the dials that are due.
    pub(super) fn run_dials(&mut self, now: Duration) {
        self.dials.in_flight.retain(|_, dial| now < dial.since + ABANDON_AFTER);
        while let Some((_, key @ (reason, peer))) = self.next_dial(now).filter(|it| it.0 <= now) {
            let (limit, _) = self.dials.queue.places()[&key];
            self.dials.queue.remove(&key);
            let Some(entry) = self.dial_target(key, now) else { continue };
            let addr = self.dialable(&entry.announcement);
            match limit {
                Limit::Redial(_) if self.peers.is_presumed_gone(&peer, &self.names, now) => {
                    self.dials.queue.insert(key, Limit::SlowRedial, now);
                }
                Limit::Redial(_) | Limit::SlowRedial => {
                    let Some(redial) = self.on_redial_due(peer, now) else { continue };
                    match limit {
                        Limit::SlowRedial => self.dials.next_slow_redial = now + redial.gap,
                        _ => self.dials.next_redial = now + redial.gap,
                    }
                    self.redial(self.search_addr(addr), reason, redial.is_brief, now);
                }
                // The dial in flight has a short timeout, and may have sent its last packet before
                // the peer returned. Wait for it to end, and then dial again.
                _ if self.dial_timeout(&peer).is_some() => {
                    self.dials.queue.insert(
                        key,
                        limit,
                        now + self.liveness.step_of(&peer, &self.table) / 4,
                    );
                }
                Limit::Probe(_, payer) => {
                    self.out.stats.verifications += u64::from(reason == DialReason::Unverified);
                    let dial = self.dial(addr, reason, now);
                    if let (None, Some(payer)) = (dial.payer, payer) {
                        dial.payer = Some(payer);
                        self.budgets.charge(payer, Budget::Dial, now);
                    }
                }
            }
        }
    }

    /// Schedules the peer's next redial. Returns the parameters of the redial that is due now, or
    /// `None` if that one is not needed.
    fn on_redial_due(&mut self, peer: PublicKey, now: Duration) -> Option<DueRedial> {
        let is_needed = match self.peers.is_sought(&peer) {
            // An isolated node dials the peers in its table anyway.
            true => !(self.is_isolated() && self.table.contains(&peer)),
            false => self.peers.needs_left_peers(self.n_heard() < FEW_NEIGHBOURS, now),
        };
        let pace = (self.table.len() + 1, jitter::of_pair(&self.me, &peer, now));
        let due = self.peers.on_redial_due(&peer, is_needed, &self.names, pace, now);
        self.dials.queue_redial(peer, &self.peers);
        due
    }

    /// Postpones the redial of a lost peer, because the overlay is dialling that peer repeatedly.
    /// Returns the addresses that the redial would have tried, which the overlay's dial must include.
    fn take_over_redial(&mut self, peer: PublicKey, now: Duration) -> Option<EndpointAddr> {
        self.peers.postpone_redial(&peer, now);
        self.dials.queue_redial(peer, &self.peers);
        Some(self.search_addr(self.dialable(&self.peers.entry_to_redial(&peer)?.announcement)))
    }

    /// Returns the entry to dial, if the reason still holds. An isolated node probes no peer, unless
    /// it was cut off for its secret.
    fn dial_target(
        &self,
        (reason, peer): (DialReason, PublicKey),
        now: Duration,
    ) -> Option<&Entry> {
        let entry = self.entry(&peer).filter(|_| !self.is_isolated());
        match reason {
            DialReason::Challenged => entry.filter(|_| self.liveness.awaits(&peer)),
            DialReason::Stale => entry.filter(|it| it.is_stale(now)),
            DialReason::Outdated => self.entry(&peer).filter(|_| self.outdated.is_pending(now)),
            // Without a dialable address, the dial would need an address lookup, which is too
            // costly for a peer that may be invented.
            DialReason::Unverified => {
                entry.filter(|it| !self.dialable(&it.announcement).is_empty())
            }
            _ => self.peers.entry_to_redial(&peer).filter(|_| self.is_in_topic()),
        }
    }

    /// Drops the queued dials that are needless or overdue, which bounds the queue.
    pub(super) fn prune_dials(&mut self, now: Now) {
        for (key, (limit, due)) in self.dials.queue.places().clone() {
            if self.dial_target(key, now.mono).is_none() {
                self.dials.queue.remove(&key);
            } else if matches!(limit, Limit::Probe(DialReason::Stale, Some(_)))
                && now.mono >= due + QUEUE_TIMEOUT
            {
                self.dials.queue.remove(&key);
                self.remove(key.1, Removal::Unasked, now);
            }
        }
    }

    /// Dials a peer now. If a dial is in flight, its result serves this reason too.
    pub(crate) fn dial(
        &mut self,
        addr: EndpointAddr,
        reason: DialReason,
        now: Duration,
    ) -> &mut Dial {
        let dial = self.dials.in_flight.entry(addr.id).or_insert_with(|| {
            self.out.push(Output::Probe(addr));
            Dial { since: now, ..Dial::default() }
        });
        if !dial.reasons.contains(&reason) {
            dial.reasons.push(reason);
        }
        dial
    }

    /// Like [`Self::dial`], for a peer that will be dialled again. If `is_brief`, a new dial gets a
    /// short timeout.
    pub(crate) fn redial(
        &mut self,
        mut addr: EndpointAddr,
        reason: DialReason,
        is_brief: bool,
        now: Duration,
    ) {
        if is_brief && reason != DialReason::Lost {
            addr.addrs
                .extend(self.take_over_redial(addr.id, now).into_iter().flat_map(|it| it.addrs));
        }
        // A busy node needs longer for a handshake.
        let is_brief =
            is_brief && !self.dials.in_flight.contains_key(&addr.id) && !self.is_overloaded(now);
        self.dial(addr, reason, now).is_brief |= is_brief;
    }

    /// Returns whether this node, while isolated, should dial every peer in its table, because it
    /// may be able to reach only a few. It does not in a public network, where strangers can
    /// announce any address. Nor does it with a relay, which after an outage would have to carry
    /// the dials of all its clients at once.
    pub(crate) fn should_search_table(&self, now: Duration) -> bool {
        self.is_large()
            && self.is_private()
            && self.relays.is_empty()
            && now >= self.liveness.health().overloaded_until()
    }

    /// Returns whether the peer has announced itself, and its last dial has had no response.
    pub(crate) fn has_timed_out(&self, peer: &PublicKey) -> bool {
        let last = self
            .entry(peer)
            .map_or_else(|| self.peers.redial_of(peer)?.last_dial, |it| it.last_dial);
        last.is_some_and(|it| it.end.result() == Err(FailKind::Timeout))
    }

    /// Returns whether a dial of `peer` is in flight for this reason.
    pub fn is_dialled_for(&self, peer: &PublicKey, reason: DialReason) -> bool {
        self.dials.in_flight.get(peer).is_some_and(|dial| dial.reasons.contains(&reason))
    }

    /// Returns the timeout of the dial in flight, if it is shorter than usual.
    pub fn dial_timeout(&self, peer: &PublicKey) -> Option<Duration> {
        let Dial { reasons, is_brief, .. } = self.dials.in_flight.get(peer)?;
        (*is_brief || reasons[0] == DialReason::Challenged)
            .then(|| self.liveness.step_of(peer, &self.table) * 3)
    }

    /// Abandons the dials in flight after a change of path, so that peers can be dialled anew.
    pub(crate) fn forget_dials(&mut self) {
        self.dials.in_flight.clear();
    }
}
