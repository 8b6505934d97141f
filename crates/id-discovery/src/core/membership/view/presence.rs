//! The peer states that applications and operators see, and the time at which each gone peer
//! disappeared.
//!
//! An isolated node removes no peers, because their silence may be its own fault. It cannot reach
//! them either, so it marks them as out of reach until each shows a sign of life: a message, a
//! response, or an entry in a neighbour's table.
//!
//! Removed peers are shown as gone for a configurable time. Peers that have left or were revoked are
//! then *retired*: no list shows them, but the node still knows why they are absent.

mod known;
mod missed_leaves;
mod newcomers;
mod reunion;
mod snapshot;
mod witness;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{PeerState, SignedLeave, iroh_base::PublicKey};

pub(crate) use self::snapshot::PresenceSnapshot;
pub use self::snapshot::stated;
use self::{missed_leaves::MissedLeaves, newcomers::Newcomers, reunion::Reunion};
use crate::core::{
    AccessList, Peer, PeerEvent,
    failure_detector::{FailureDetector, FailureTimeout},
    make_room,
    membership::{Entry, Membership, Moment, Now, Outbox, Removal, Table},
    roster::ReservedNames,
};

/// How often an isolated node checks for further silent peers.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long an isolated node shows a peer as reachable after its response to a dial. Origin: such a
/// node dials its peers at least every 30 s.
const RESPONSE_VALID_FOR: Duration = Duration::from_secs(60);
/// Maximum number of remembered peers. Origin: a guess; they take 1 MiB.
const MAX_GONE: usize = 1024;
/// How long gone peers are remembered by default. Origin: this covers a long weekend.
pub(in crate::core::membership) const REMEMBER_GONE: Duration = Duration::from_secs(72 * 3600);
/// How long a refusal at the neighbour limit is shown. Origin: a refused node retries at least
/// every 30 s.
const LIMIT_SHOWN_FOR: Duration = Duration::from_secs(60);

/// A peer that is not present.
#[derive(Debug, Clone)]
pub(crate) struct GonePeer {
    pub(crate) entry: Arc<Entry>,
    pub(crate) state: PeerState,
    /// When this node noticed that the peer was gone.
    pub(crate) since: Moment,
    /// The peer's last sign of life.
    seen: Moment,
    /// The peer's leave, for nodes that have missed it.
    leave: Option<SignedLeave>,
}

impl GonePeer {
    fn new(entry: Arc<Entry>, state: PeerState, since: Moment) -> Self {
        let seen = if state.is_missing() { last_sign_of_life(&entry, since) } else { since };
        Self { entry, state, since, seen, leave: None }
    }

    /// Returns the peer as applications see it.
    pub(crate) fn shown(&self, now: Now) -> Peer {
        let since = now.unix.saturating_sub(self.since.age(now.mono));
        Peer::new(self.entry.clone()).in_state(self.state, Some(since))
    }
}

type GonePeers = BTreeMap<PublicKey, GonePeer>;

#[derive(Debug, Default)]
pub(in crate::core::membership) struct Presence {
    /// While isolated: since when, and when to check for unreachable peers next.
    isolated: Option<(Duration, Duration)>,
    /// The peers in the table that are out of reach, and since when.
    out_of_reach: BTreeMap<PublicKey, Moment>,
    /// Removed peers. Shared with views, and copied on write.
    gone: Arc<GonePeers>,
    /// Revoked peers, and members that left too long ago to be shown.
    retired: Arc<GonePeers>,
    missed_leaves: MissedLeaves,
    /// Peers of an earlier run whose state is not yet known.
    earlier: Arc<GonePeers>,
    reunion: Reunion,
    /// When the last two lost peers returned, the earlier one first.
    returns: [Duration; 2],
    /// The peers that may replace a gone peer of the same name. It stays empty in a public network,
    /// where a stranger can announce any name.
    newcomers: Newcomers,
    remember_for: Duration,
    /// The roster's reserved names, which identify its permanent members.
    pub(in crate::core::membership) members: ReservedNames,
    /// Whether the network has a secret. Only then are unverified peers remembered, since strangers
    /// cannot invent them.
    pub(in crate::core::membership) is_private: bool,
    /// Whether a neighbour's table was read since the last isolation.
    has_synced: bool,
    /// Whether a neighbour's table was read since the node started.
    has_ever_synced: bool,
    /// Whether the join still waits for other bootstrap candidates, because the first table may
    /// cover only one partition.
    is_join_pending: bool,
    /// The node that last refused a request at its neighbour limit, and when.
    neighbour_limit: Option<(PublicKey, Duration)>,
}

impl Presence {
    pub(in crate::core::membership) fn new() -> Self {
        Self { remember_for: REMEMBER_GONE, ..Self::default() }
    }

    /// Returns when [`Self::on_isolated`] next has work to do.
    pub(in crate::core::membership) fn due(&self) -> Option<Duration> {
        self.isolated.map(|(_, check_at)| check_at)
    }

    pub(in crate::core::membership) fn has_out_of_reach(&self) -> bool {
        !self.out_of_reach.is_empty()
    }

    pub(in crate::core::membership) fn has_reachable(&self, table: &Table) -> bool {
        table.len() > self.out_of_reach.len()
    }

    pub(in crate::core::membership) fn is_out_of_reach(&self, peer: &PublicKey) -> bool {
        self.out_of_reach.contains_key(peer)
    }

    pub(in crate::core::membership) fn is_gone(&self, peer: &PublicKey) -> bool {
        self.is_out_of_reach(peer) || self.gone.contains_key(peer)
    }

    /// Returns whether the peer was reported lost after `heard`.
    pub(in crate::core::membership) fn was_lost_after(
        &self,
        peer: &PublicKey,
        heard: Moment,
    ) -> bool {
        self.gone.get(peer).is_some_and(|it| it.state == PeerState::Lost && it.since > heard)
    }

    pub(in crate::core::membership) fn has_synced(&self) -> bool {
        self.has_synced
    }

    /// Returns whether a table has arrived, and no other is needed to complete the join.
    pub(in crate::core::membership) fn has_joined(&self) -> bool {
        self.has_synced && !self.is_join_pending
    }

    /// Returns the last entry of a removed peer, or of a peer of an earlier run.
    pub(in crate::core::membership) fn last_entry(&self, peer: &PublicKey) -> Option<&Entry> {
        self.gone.get(peer).or_else(|| self.earlier.get(peer)).map(|it| &*it.entry)
    }

    /// Returns the entries that are not out of reach.
    pub(in crate::core::membership) fn reachable<'a>(
        &self,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a Arc<Entry>> {
        table.iter().filter(|entry| !self.is_out_of_reach(&entry.announcement.node_id))
    }

    /// Returns how many of the reachable entries are unverified.
    pub(in crate::core::membership) fn n_unverified(&self, table: &Table) -> usize {
        match self.has_out_of_reach() {
            true => self.reachable(table).filter(|entry| entry.verified.is_none()).count(),
            false => table.n_unverified(),
        }
    }

    /// Records that the node is isolated, and marks silent peers as out of reach when that is due.
    /// The delay is the suspicion timeout that would apply if all peers were suspected at once.
    pub(in crate::core::membership) fn on_isolated(
        &mut self,
        table: &Table,
        detector: &FailureDetector,
        now: Now,
        out: &mut Outbox,
    ) {
        let (health, n_peers) = (detector.health(), table.len().max(self.earlier.len()));
        let grace = |timeout: FailureTimeout| {
            timeout.refutation().mul_f64(health.slowdown()) + timeout.for_many(n_peers, n_peers)
        };
        let (since, check_at) =
            self.isolated.get_or_insert_with(|| (now.mono, now.mono + grace(detector.timeout())));
        *check_at = health.held_until().max(*check_at);
        if now.mono < *check_at {
            return;
        }
        let since = *since;
        self.isolated = Some((since, now.mono + RECHECK_INTERVAL));
        self.has_synced = false;
        out.changed |= !self.earlier.is_empty();
        self.note_missing(PeerState::OutOfReach, now.mono);
        let may_be_silent_for = RESPONSE_VALID_FOR.min(now.mono - since);
        for entry in table.iter() {
            let (peer, silent_for) = (entry.node_id(), entry.heard.age(now.mono));
            // A failed dial cancels the peer's earlier response, as after a revocation of this node.
            let has_failed = entry.last_dial.is_some_and(|dial| {
                dial.end.result().is_err() && dial.at.age(now.mono) < silent_for
            });
            let is_due =
                entry.timeout() <= detector.timeout() || now.mono >= since + grace(entry.timeout());
            if (silent_for >= may_be_silent_for || has_failed)
                && !self.is_out_of_reach(&peer)
                && is_due
            {
                let since = Moment::before(now.mono, may_be_silent_for);
                self.out_of_reach.insert(peer, since);
                let gone = GonePeer::new(entry.clone(), PeerState::OutOfReach, since);
                out.emit([PeerEvent::Lost(gone.shown(now))]);
                out.changed = true;
            }
        }
    }

    /// Ends the isolation. Returns whether there was one.
    pub(in crate::core::membership) fn end_isolation(&mut self, now: Duration) -> bool {
        if self.isolated.take().is_none() {
            return false;
        }
        let gone = self.gone.iter().filter(|(_, it)| it.state == PeerState::OutOfReach);
        // The peers of the last run are awaited only soon after the start.
        let earlier = self.earlier.iter().filter(|_| now < reunion::DISPUTED_REUNION_TIME);
        let unheard = gone.chain(earlier).map(|(peer, _)| peer).chain(self.out_of_reach.keys());
        self.reunion.renew(unheard.copied(), now);
        true
    }

    /// Records an accepted announcement, which replaces `old` in the table.
    pub(in crate::core::membership) fn on_accepted(
        &mut self,
        entry: &Entry,
        old: Option<&Entry>,
        now: Duration,
    ) {
        let peer = entry.node_id();
        match old {
            Some(old) if old.announcement.name != entry.announcement.name => {
                self.newcomers.remove(old);
            }
            None if !self.gone.contains_key(&peer) && !self.earlier.contains_key(&peer) => {
                self.on_newcomer(entry, now);
            }
            _ => {}
        }
        if self.gone.get(&peer).is_some_and(|it| it.state.is_missing()) {
            self.returns = [self.returns[1], now];
        }
        self.missed_leaves.on_return(&peer, &self.gone);
        self.forget(&peer);
        self.on_alive(&peer);
    }

    /// Records that a neighbour lists the peer. Returns whether anything has changed.
    pub(in crate::core::membership) fn on_listed(&mut self, peer: &PublicKey) -> bool {
        self.reunion.on_listed(peer)
    }

    /// Records a new identity, which replaces the gone peers of its name.
    fn on_newcomer(&mut self, entry: &Entry, now: Duration) {
        let name = &entry.announcement.name;
        if !self.is_private || name.is_none() {
            return;
        }
        self.newcomers.insert(entry, self.has_ever_synced.then_some(now));
        let is_replaced =
            |it: &GonePeer| has_departed(it.state) && it.entry.announcement.name == *name;
        if self.gone.values().any(is_replaced) {
            let gone = Arc::make_mut(&mut self.gone).values_mut();
            gone.filter(|it| is_replaced(it)).for_each(|it| it.state = PeerState::Replaced);
        }
    }

    /// Records a sign of life.
    pub(in crate::core::membership) fn on_alive(&mut self, peer: &PublicKey) {
        self.out_of_reach.remove(peer);
        self.reunion.remove(peer);
    }

    /// Records the first suspicion of a peer.
    pub(in crate::core::membership) fn on_suspected(
        &mut self,
        entry: &Entry,
        timeout: FailureTimeout,
        now: Duration,
    ) {
        if !self.is_out_of_reach(&entry.node_id()) {
            // With a longer timeout, more time has passed since the peer fell silent.
            let longer = timeout.step().saturating_sub(FailureTimeout::default().step()) * 3;
            self.newcomers.on_suspected(entry, now.saturating_sub(longer));
        }
    }

    /// Reports and remembers a peer that was removed from the table.
    fn on_gone(&mut self, gone: GonePeer, why: Removal, table: &Table, now: Now, out: &mut Outbox) {
        let (entry, state) = (&gone.entry.clone(), gone.state);
        self.newcomers.remove(entry);
        self.reunion.remove(&entry.node_id());
        let out_of_reach = self.out_of_reach.remove(&entry.node_id());
        let has_left = state == PeerState::Left;
        let has_departed = has_left || why.is_silence();
        let successor =
            self.newcomers.successor(entry, has_left, now.mono).filter(|_| has_departed);
        if has_left || out_of_reach.is_none() {
            let event = if has_left { PeerEvent::Left } else { PeerEvent::Lost };
            out.emit([event(gone.shown(now))]);
            // The successor was reported when it joined. Report it as back, or the last event for
            // this name would be the departure of its predecessor.
            let shown =
                successor.filter(|it| !self.is_out_of_reach(it)).and_then(|it| table.get(&it));
            out.emit(shown.cloned().map(Peer::new).map(PeerEvent::Back));
        }
        if (has_departed || state != PeerState::Lost)
            && (self.is_private || entry.verified.is_some())
        {
            let state = if successor.is_some() { PeerState::Replaced } else { state };
            self.remember(GonePeer { state, ..gone }, now.mono);
        }
    }

    /// Records that a neighbour's table was read. Returns whether it is the first since isolation.
    pub(in crate::core::membership) fn on_synced(&mut self, now: Duration) -> bool {
        let is_first = !std::mem::replace(&mut self.has_synced, true);
        self.has_ever_synced = true;
        if is_first {
            self.note_missing(PeerState::Lost, now);
        }
        is_first
    }

    fn remember(&mut self, peer: GonePeer, now: Duration) {
        let id = peer.entry.node_id();
        let is_shown = match peer.state {
            PeerState::Revoked => false,
            PeerState::Left => peer.since.age(now) < self.remember_for,
            _ => !self.remember_for.is_zero(),
        };
        self.forget(&id);
        let peers = match peer.state {
            _ if is_shown => &mut self.gone,
            PeerState::Revoked => &mut self.retired,
            PeerState::Left if self.is_private => &mut self.retired,
            _ => return,
        };
        // Peers that left are dropped first, then replaced ones: neither is missing.
        let rank = |state| (state != PeerState::Left, state != PeerState::Replaced);
        let peers = Arc::make_mut(peers);
        make_room(peers, MAX_GONE, &id, |it| (rank(it.state), it.since));
        peers.insert(id, peer);
    }

    /// Applies the retention of gone peers, and expires the neighbour-limit notice. Returns whether
    /// anything has changed.
    pub(in crate::core::membership) fn expire(&mut self, now: Duration) -> bool {
        self.reunion.expire(now);
        let is_recent = |it: &GonePeer| it.since.age(now) < self.remember_for;
        // A missing permanent member stays listed, so that a monitoring alert for it does not end
        // by itself. This does not apply if the retention was shortened.
        let is_kept = |it: &GonePeer| {
            it.state.is_missing()
                && self.remember_for >= REMEMBER_GONE
                && self.members.is_permanent(&it.entry.node_id())
        };
        let old = self.gone.values().filter(|it| !is_recent(it) && !is_kept(it));
        // Retired peers are shown again if the retention has been extended.
        let recent =
            self.retired.values().filter(|it| it.state == PeerState::Left && is_recent(it));
        let misfiled: Vec<_> = old.chain(recent).cloned().collect();
        let has_changed = !misfiled.is_empty();
        for peer in misfiled {
            match peer.state {
                PeerState::Left => self.remember(peer, now),
                _ => self.forget(&peer.entry.node_id()),
            }
        }
        has_changed | self.neighbour_limit.take_if(|(_, at)| now >= *at + LIMIT_SHOWN_FOR).is_some()
    }

    /// Forgets a gone peer.
    pub(in crate::core::membership) fn forget(&mut self, peer: &PublicKey) {
        for peers in [&mut self.earlier, &mut self.gone, &mut self.retired] {
            if peers.contains_key(peer) {
                Arc::make_mut(peers).remove(peer);
            }
        }
    }

    /// Marks the peers of an earlier run that have not appeared: out of reach during isolation,
    /// lost or replaced once a neighbour's table lacks them.
    fn note_missing(&mut self, state: PeerState, now: Duration) {
        let out_of_reach = self.gone.values().filter(|it| it.state == PeerState::OutOfReach);
        let earlier = std::mem::take(&mut self.earlier);
        let missing: Vec<_> = out_of_reach.chain(earlier.values()).cloned().collect();
        for peer in missing {
            let is_replaced = state == PeerState::Lost && self.newcomers.has_namesake(&peer.entry);
            let state = if is_replaced { PeerState::Replaced } else { state };
            if state == PeerState::Lost {
                self.missed_leaves.want(peer.entry.node_id());
            }
            self.remember(GonePeer { state, ..peer }, now);
        }
    }

    /// Applies a change of the access lists to the peers that are not in the table.
    pub(in crate::core::membership) fn on_access_changed(
        &mut self,
        old: &AccessList,
        new: &AccessList,
        former: &BTreeSet<PublicKey>,
        now: Duration,
    ) {
        self.reunion.retain(|peer| new.admits(peer));
        let all = self.earlier.values().chain(self.gone.values()).chain(self.retired.values());
        let is_affected = |it: &&GonePeer| {
            let peer = it.entry.node_id();
            match it.state {
                PeerState::Revoked => {
                    new.admits(&peer) && !old.admits(&peer) && !former.contains(&peer)
                }
                _ => !new.admits(&peer),
            }
        };
        for peer in all.filter(is_affected).cloned().collect::<Vec<_>>() {
            let (state, since) = (PeerState::Revoked, Moment::at(now));
            match new.denies(&peer.entry.node_id()) {
                true => self.remember(GonePeer { state, since, leave: None, ..peer }, now),
                false => self.forget(&peer.entry.node_id()),
            }
        }
    }

    /// Returns the state that views show. Each suspect comes with the time since it is in doubt.
    pub(in crate::core::membership) fn snapshot(
        &self,
        table: &Table,
        suspects: impl Iterator<Item = (PublicKey, Moment)>,
    ) -> PresenceSnapshot {
        let out_of_reach = self.out_of_reach.iter().filter_map(|(peer, since)| {
            Some((*peer, GonePeer::new(table.get(peer)?.clone(), PeerState::OutOfReach, *since)))
        });
        let is_excused = |peer: &PublicKey| {
            let absent = self.gone.get(peer).or_else(|| self.retired.get(peer));
            absent.is_some_and(|it| !it.state.is_missing())
        };
        PresenceSnapshot {
            reunion: self.reunion.deadlines().filter(|(peer, _)| !is_excused(peer)).collect(),
            suspects: suspects.collect(),
            out_of_reach: out_of_reach.collect(),
            gone: self.gone.clone(),
            retired: self.retired.clone(),
            earlier: self.earlier.clone(),
            has_synced: self.has_joined(),
            has_ever_synced: self.has_ever_synced,
            neighbour_limit: self.neighbour_limit.map(|(node, _)| node),
        }
    }
}

impl Membership {
    /// Decides the state of a peer that was removed from the table, and reports it.
    pub(in crate::core::membership) fn report_removal(
        &mut self,
        entry: &Arc<Entry>,
        why: Removal,
        now: Now,
    ) {
        let peer = entry.node_id();
        let state = match why {
            Removal::Left { .. } => PeerState::Left,
            // Once this node is revoked, it denies all members. They have not failed, so they are
            // not shown as lost.
            Removal::Denied if self.is_revoked() => PeerState::OutOfReach,
            Removal::Denied if !self.access.admits(&peer) => PeerState::Revoked,
            _ => PeerState::Lost,
        };
        let out_of_reach = self.presence.out_of_reach.get(&peer).copied();
        let mut gone =
            GonePeer::new(entry.clone(), state, out_of_reach.unwrap_or(Moment::at(now.mono)));
        if why.is_silence() {
            let doubted_at = out_of_reach.or(self.suspicions.doubted_at(&peer));
            gone.seen = doubted_at.map_or(entry.heard, |at| last_sign_of_life(entry, at));
            if out_of_reach.is_some() {
                self.presence.missed_leaves.want(peer);
            } else if self.is_private() {
                self.presence.missed_leaves.want_if_few(peer);
            }
        }
        self.presence.on_gone(gone, why, &self.table, now, &mut self.out);
    }

    /// Returns whether this node knows that it was revoked.
    pub(in crate::core::membership) fn is_revoked(&self) -> bool {
        self.access.denies(&self.me)
    }

    /// Returns whether the node has never had a peer in this private network. Its saved peers, if
    /// any, are then those that its sponsor has listed.
    pub(crate) fn is_first_run(&self) -> bool {
        let Presence { earlier, gone, has_ever_synced, .. } = &self.presence;
        self.is_private() && earlier.is_empty() && gone.is_empty() && !has_ever_synced
    }

    /// Returns whether the network has a secret.
    pub(crate) fn is_private(&self) -> bool {
        self.presence.is_private
    }

    /// Records whether the join still waits for candidates from a bootstrap source.
    pub(crate) fn set_join_pending(&mut self, is_pending: bool) {
        self.out.changed |= self.presence.is_join_pending != is_pending;
        self.presence.is_join_pending = is_pending;
        if is_pending {
            self.syncs.skip_next_gap();
        }
    }

    /// Records that this node has refused a neighbour at its limit, or is isolated and was refused
    /// by `node`.
    pub(crate) fn note_neighbour_limit(&mut self, node: PublicKey, now: Duration) {
        if node == self.me || self.is_isolated() {
            self.out.changed |= self.presence.neighbour_limit.replace((node, now)).is_none();
        }
    }

    /// Returns whether `peer` has recently refused this node at its neighbour limit.
    pub(crate) fn was_refused_by(&self, peer: &PublicKey) -> bool {
        self.presence.neighbour_limit.is_some_and(|(node, _)| node == *peer)
    }

    /// Sets how long gone peers are remembered.
    pub(crate) fn remember_gone(&mut self, time: Duration, now: Now) {
        self.presence.remember_for = time;
        self.presence.expire(now.mono);
        self.out.changed = true;
    }
}

fn has_departed(state: PeerState) -> bool {
    matches!(state, PeerState::Lost | PeerState::Left)
}

/// Estimates the last sign of life of a peer that came into doubt at `doubted_at`. Its neighbours
/// have heard it until shortly before, which is later than its last announcement.
fn last_sign_of_life(entry: &Entry, doubted_at: Moment) -> Moment {
    let detection = entry.timeout().step() + entry.timeout().silence();
    entry.heard.max(Moment::before(doubted_at.mono(), detection))
}
