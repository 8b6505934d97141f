//! Who is there, and since when the others are gone: what programs and people are told of each peer.
//!
//! A node that hears nobody removes nobody, because its own silence says nothing about others. It can't reach them
//! either, so after a while they are out of reach, until there is a sign of life of each: a message, an answer, or a
//! neighbour that lists them.
//!
//! Peers that were removed are remembered, by name and for as long as the operator wants. Nothing is decided by that.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use id_proto::{PeerState, SignedAnnouncement, Source, StatedPeer, iroh_base::PublicKey};

use super::{
    CHECK_TIMEOUT, Entry, Membership, Moment, Now, Removal, Stats, View, anti_entropy::Cause,
};
use crate::core::{
    event::{Peer, PeerEvent},
    rate_limit::make_room,
};

/// How long a node hears nobody before its peers are out of reach. Origin: it dials them at once, and this is how long the
/// dial of a silent peer may take.
const PATIENCE: Duration = CHECK_TIMEOUT;
/// How often such a node looks which peers fell silent since.
const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How long an answer counts for it. Origin: it dials them every 30 s at least.
const ANSWER_COUNTS: Duration = Duration::from_secs(60);
/// Most peers that are remembered. Origin: a guess; 1 MiB.
const MAX_GONE: usize = 1024;
/// For how long, unless the operator says otherwise. Origin: a long weekend.
pub(crate) const REMEMBER_GONE: Duration = Duration::from_secs(72 * 3600);

/// How long a refusal at the neighbour limit is shown. Origin: a refused node retries every 30 s at least.
const LIMIT_SHOWN_FOR: Duration = Duration::from_secs(60);

/// A peer that is gone.
#[derive(Debug, Clone)]
pub(crate) struct GonePeer {
    pub(crate) entry: Arc<Entry>,
    pub(crate) state: PeerState,
    pub(crate) since: Moment,
}

/// Peers by their ids.
pub(super) type GonePeers = BTreeMap<PublicKey, GonePeer>;

#[derive(Debug)]
pub(super) struct Presence {
    /// Since when nobody is heard, and when to look who is out of reach.
    isolated: Option<(Duration, Duration)>,
    /// Those of the table who are.
    out_of_reach: BTreeMap<PublicKey, Moment>,
    /// Suspects of before, whom nobody could confirm or acquit since.
    doubted: BTreeSet<PublicKey>,
    /// Those who aren't in the table any more. Shared with views; a change copies it if one is held.
    gone: Arc<GonePeers>,
    /// Whom an earlier run knew, until it is clear whether they are there.
    earlier: GonePeers,
    remember_for: Duration,
    /// Whether those are remembered who never answered a dial of ours: not where strangers could make them up.
    trusts_claims: bool,
    /// Whether a neighbour's table was read since anybody is heard.
    has_synced: bool,
    /// Whether that table may be an island's.
    is_join_pending: bool,
    /// The node that last refused a request at its neighbour limit, and when.
    neighbour_limit: Option<(PublicKey, Duration)>,
}

impl Presence {
    pub(super) fn new() -> Self {
        Self {
            isolated: None,
            out_of_reach: BTreeMap::new(),
            doubted: BTreeSet::new(),
            gone: Arc::default(),
            earlier: GonePeers::new(),
            remember_for: REMEMBER_GONE,
            trusts_claims: false,
            has_synced: false,
            is_join_pending: false,
            neighbour_limit: None,
        }
    }

    /// When to look next who is out of reach.
    pub(super) fn due(&self) -> Option<Duration> {
        self.isolated.map(|(_, look_at)| look_at)
    }

    pub(super) fn is_anybody_out_of_reach(&self) -> bool {
        !self.out_of_reach.is_empty()
    }

    pub(super) fn is_out_of_reach(&self, peer: &PublicKey) -> bool {
        self.out_of_reach.contains_key(peer)
    }

    fn remember(&mut self, peer: GonePeer) {
        if !self.remember_for.is_zero() {
            let (id, gone) = (peer.entry.node_id(), Arc::make_mut(&mut self.gone));
            // A goodbye surprises nobody, so it is forgotten first.
            make_room(gone, MAX_GONE, &id, |it| (it.state != PeerState::Left, it.since));
            gone.insert(id, peer);
        }
    }

    /// Forgets those who are gone for too long. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Duration) -> bool {
        let is_kept = |it: &GonePeer| it.since.age(now) < self.remember_for;
        let is_any_old = !self.gone.values().all(is_kept);
        if is_any_old {
            Arc::make_mut(&mut self.gone).retain(|_, it| is_kept(it));
        }
        is_any_old | self.neighbour_limit.take_if(|(_, at)| now >= *at + LIMIT_SHOWN_FOR).is_some()
    }

    /// Forgets a peer that is there, or that nobody wants to see any more. Returns whether it was remembered.
    fn forget(&mut self, peer: &PublicKey) -> bool {
        self.earlier.remove(peer);
        self.gone.contains_key(peer) && Arc::make_mut(&mut self.gone).remove(peer).is_some()
    }

    /// Whom an earlier run knew, and who didn't come, is gone: out of reach, or lost if somebody is there who would know.
    fn note_missing(&mut self, state: PeerState) {
        if self.gone.values().any(|it| it.state == PeerState::OutOfReach) {
            Arc::make_mut(&mut self.gone)
                .values_mut()
                .filter(|it| it.state == PeerState::OutOfReach)
                .for_each(|it| it.state = state);
        }
        for peer in std::mem::take(&mut self.earlier).into_values() {
            self.remember(GonePeer { state, ..peer });
        }
    }

    /// Forgets whom `admits` doesn't.
    pub(super) fn keep(&mut self, admits: impl Fn(&PublicKey) -> bool) {
        self.earlier.retain(|peer, _| admits(peer));
        if !self.gone.keys().all(&admits) {
            Arc::make_mut(&mut self.gone).retain(|peer, _| admits(peer));
        }
    }
}

impl Membership {
    /// Notes whether anybody is heard, and who is out of reach if nobody is.
    pub(super) fn observe_presence(&mut self, now: Now) {
        if !self.is_isolated() || self.leaving {
            let doubted = std::mem::take(&mut self.presence.doubted);
            doubted.iter().for_each(|peer| self.acquit(peer));
            if self.presence.isolated.take().is_some() && self.presence.is_anybody_out_of_reach() {
                self.syncs.begin(Cause::Deaths, now.mono);
                self.syncs.read_all();
            }
            return;
        }
        let Some((since, look_at)) = self.presence.isolated else {
            self.presence.isolated = Some((now.mono, now.mono + PATIENCE));
            return;
        };
        if now.mono < look_at {
            return;
        }
        self.presence.isolated = Some((since, now.mono + LOOK_AGAIN));
        self.presence.has_synced = false;
        self.changed |= !self.presence.earlier.is_empty();
        self.presence.note_missing(PeerState::OutOfReach);
        let may_be_silent_for = ANSWER_COUNTS.min(now.mono - since);
        for entry in self.table.iter() {
            let (peer, silent_for) = (entry.node_id(), entry.heard.age(now.mono));
            if silent_for >= may_be_silent_for && !self.presence.is_out_of_reach(&peer) {
                let since = Moment::before(now.mono, may_be_silent_for);
                self.presence.out_of_reach.insert(peer, since);
                self.presence.doubted.remove(&peer);
                let gone = GonePeer { entry: entry.clone(), state: PeerState::OutOfReach, since };
                self.events.push(PeerEvent::Lost(gone.shown(now)));
                self.changed = true;
            }
        }
    }

    /// Whether there are peers out of reach, since this node hears nobody.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_isolated() && self.presence.is_anybody_out_of_reach()
    }

    /// Notes a sign of life of a peer. Returns whether it was out of reach.
    pub(super) fn note_alive(&mut self, peer: &PublicKey) -> bool {
        let was_out_of_reach = self.presence.out_of_reach.remove(peer).is_some();
        self.changed |= was_out_of_reach;
        was_out_of_reach
    }

    /// The same, and tells programs of it.
    pub(super) fn welcome_back(&mut self, peer: &PublicKey) {
        if self.note_alive(peer) {
            self.events.extend(self.table.get(peer).cloned().map(Peer::new).map(PeerEvent::Back));
        }
    }

    /// Nobody confirms that the peer is dead.
    pub(super) fn acquit(&mut self, peer: &PublicKey) {
        self.suspicions.clear(peer);
        self.changed = true;
        if self.is_isolated() {
            self.presence.doubted.insert(*peer);
        } else if !self.presence.is_out_of_reach(peer) {
            self.events.extend(self.table.get(peer).cloned().map(Peer::new).map(PeerEvent::Back));
        }
    }

    /// Remembers a peer that was just removed, and tells programs of it.
    pub(super) fn note_removed(&mut self, entry: &Arc<Entry>, why: Removal, now: Now) {
        self.presence.doubted.remove(&entry.node_id());
        let out_of_reach = self.presence.out_of_reach.remove(&entry.node_id());
        let since = out_of_reach.unwrap_or(Moment::before(now.mono, Duration::ZERO));
        let state = match why {
            Removal::Left { .. } => PeerState::Left,
            _ => PeerState::Lost,
        };
        let gone = GonePeer { entry: entry.clone(), state, since };
        match state {
            PeerState::Left => self.events.push(PeerEvent::Left(gone.shown(now))),
            _ if out_of_reach.is_none() => self.events.push(PeerEvent::Lost(gone.shown(now))),
            _ => {}
        }
        let has_gone = why.is_silence() || state == PeerState::Left;
        if has_gone && (self.presence.trusts_claims || entry.verified.is_some()) {
            self.presence.remember(gone);
        }
    }

    /// Notes that a peer is in the table.
    pub(super) fn note_present(&mut self, peer: &PublicKey) {
        self.changed |= self.presence.forget(peer);
    }

    /// Notes that a neighbour's table was read to its end.
    pub(super) fn note_synced(&mut self) {
        if !std::mem::replace(&mut self.presence.has_synced, true) {
            self.presence.note_missing(PeerState::Lost);
            self.changed = true;
        }
    }

    /// Returns whether a neighbour is heard, and a table has arrived.
    pub(crate) fn has_synced(&self) -> bool {
        self.presence.has_synced && !self.is_isolated()
    }

    /// Records whether the join still waits for peers that a source has named.
    pub(crate) fn set_join_pending(&mut self, is_pending: bool) {
        self.changed |=
            std::mem::replace(&mut self.presence.is_join_pending, is_pending) != is_pending;
        if is_pending {
            self.syncs.hurry();
        }
    }

    /// Returns whether the network has a secret.
    pub(crate) fn is_private(&self) -> bool {
        self.presence.trusts_claims
    }

    /// Records that this node has refused a neighbour at its limit, or is alone and was refused by `node`.
    pub(crate) fn note_neighbour_limit(&mut self, node: PublicKey, now: Duration) {
        if node == self.me || self.is_isolated() {
            self.changed |= self.presence.neighbour_limit.replace((node, now)).is_none();
        }
    }

    /// Returns whether `peer` has recently refused this node at its neighbour limit.
    pub(crate) fn was_refused_by(&self, peer: &PublicKey) -> bool {
        self.presence.neighbour_limit.is_some_and(|(node, _)| node == *peer)
    }

    /// Whether the peer is gone and remembered.
    pub(crate) fn is_gone(&self, peer: &PublicKey) -> bool {
        self.presence.is_out_of_reach(peer) || self.presence.gone.contains_key(peer)
    }

    /// Forgets a peer that is gone, and looks for it no more.
    pub(crate) fn forget(&mut self, peer: &PublicKey, now: Now) {
        if self.presence.is_out_of_reach(peer) {
            self.remove(*peer, Removal::Denied, now);
        }
        if self.presence.forget(peer) {
            self.healer.found(peer);
            self.changed = true;
        }
    }

    /// Remembers peers that are gone for so long.
    pub(crate) fn remember_gone(&mut self, time: Duration, now: Now) {
        self.presence.remember_for = time;
        self.presence.expire(now.mono);
        self.changed = true;
    }

    /// Takes in whom an earlier run knew, and how long ago each went. Nobody expires yet: the operator may want another time.
    pub(crate) fn begin_with_known(
        &mut self,
        known: Vec<(SignedAnnouncement, PeerState, Duration)>,
        trusts_claims: bool,
        now: Now,
    ) {
        self.presence.trusts_claims = trusts_claims;
        for (announcement, state, age) in known {
            let (id, since) = (announcement.node_id, Moment::before(now.mono, age));
            if id != self.me && self.access.admits(&id) {
                let entry = Arc::new(Entry::new(announcement, Source::Gossip, id, since));
                let peer = GonePeer { entry, state, since };
                match state {
                    PeerState::Lost | PeerState::Left => self.presence.remember(peer),
                    _ => drop(self.presence.earlier.insert(id, peer)),
                }
            }
        }
    }

    /// Takes in whom the network knew whose secret was replaced: those who haven't come here are gone.
    pub(crate) fn inherit(
        &mut self,
        known: Vec<(SignedAnnouncement, PeerState, Duration)>,
        counted: &Stats,
        now: Now,
    ) {
        self.stats = std::mem::take(&mut self.stats).plus(counted);
        for (announcement, state, age) in known {
            let id = announcement.node_id;
            let is_known = self.table.get(&id).is_some() || self.presence.gone.contains_key(&id);
            if id != self.me && !is_known && self.access.admits(&id) {
                let since = Moment::before(now.mono, age);
                let entry = Arc::new(Entry::new(announcement, Source::Gossip, id, since));
                let state = if state.is_present() { PeerState::Lost } else { state };
                self.presence.remember(GonePeer { entry, state, since });
                self.changed = true;
            }
        }
    }

    /// Whom a later run shall know, their states, and how long they are gone.
    pub(crate) fn known(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = (&SignedAnnouncement, PeerState, Duration)> {
        let gone = self.presence.gone.values().chain(self.presence.earlier.values());
        let gone = gone.map(move |it| (&it.entry.announcement, it.state, it.since.age(now)));
        let is_known =
            |entry: &&Arc<Entry>| self.presence.trusts_claims || entry.verified.is_some();
        let here = self.table.iter().filter(is_known).map(move |entry| {
            let out_of_reach = self.presence.out_of_reach.get(&entry.node_id());
            let state = out_of_reach.map_or(PeerState::Here, |_| PeerState::OutOfReach);
            (&entry.announcement, state, out_of_reach.map_or(Duration::ZERO, |at| at.age(now)))
        });
        gone.chain(here)
    }

    /// What views show of all this.
    pub(super) fn shown_presence(&self) -> ShownPresence {
        let out_of_reach = self.presence.out_of_reach.iter().filter_map(|(peer, since)| {
            let entry = self.table.get(peer)?.clone();
            Some((*peer, GonePeer { entry, state: PeerState::OutOfReach, since: *since }))
        });
        ShownPresence {
            suspects: self.suspicions.suspects().chain(&self.presence.doubted).copied().collect(),
            out_of_reach: out_of_reach.collect(),
            gone: self.presence.gone.clone(),
            has_synced: self.presence.has_synced && !self.presence.is_join_pending,
            neighbour_limit: self.presence.neighbour_limit.map(|(node, _)| node),
        }
    }
}

/// Who is gone or may be, as a view has it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ShownPresence {
    suspects: BTreeSet<PublicKey>,
    /// In the membership's table, and not in the view's.
    out_of_reach: GonePeers,
    gone: Arc<GonePeers>,
    has_synced: bool,
    neighbour_limit: Option<PublicKey>,
}

impl ShownPresence {
    /// What several networks know of peers that aren't among `entries`; and which of these are suspected.
    pub(super) fn united(
        all: &[&Self],
        entries: &[Arc<Entry>],
        is_suspected: impl Fn(&PublicKey) -> bool,
    ) -> Self {
        let is_gone =
            |peer: &PublicKey| entries.binary_search_by_key(peer, |it| it.node_id()).is_err();
        let suspects = all.iter().flat_map(|it| &it.suspects);
        let mut gone = GonePeers::new();
        for (peer, it) in all.iter().flat_map(|it| it.out_of_reach.iter().chain(&*it.gone)) {
            if is_gone(peer) {
                gone.entry(*peer).or_insert_with(|| it.clone());
            }
        }
        Self {
            suspects: suspects.filter(|peer| is_suspected(peer)).copied().collect(),
            out_of_reach: GonePeers::new(),
            gone: Arc::new(gone),
            has_synced: all.iter().any(|it| it.has_synced),
            neighbour_limit: all.iter().find_map(|it| it.neighbour_limit),
        }
    }
}

/// The peers of a view that are suspected or gone, as others are told of them at `now`. For [`crate::daemon`].
#[doc(hidden)]
pub fn stated(view: &View, now: Duration) -> impl Iterator<Item = StatedPeer<SignedAnnouncement>> {
    view.stated(now)
}

impl View {
    /// The peers that are gone, by node id.
    pub(crate) fn gone(&self) -> Vec<GonePeer> {
        let presence = &self.knowledge.presence;
        let gone = presence.gone.values().chain(presence.out_of_reach.values());
        let mut all: Vec<_> = gone.cloned().collect();
        all.sort_by_key(|it| it.entry.node_id());
        all
    }

    /// The peers that are suspected or gone, as others are told of them at `now`.
    pub(crate) fn stated(
        &self,
        now: Duration,
    ) -> impl Iterator<Item = StatedPeer<SignedAnnouncement>> {
        let suspects = self.knowledge.presence.suspects.iter().filter_map(|peer| self.entry(peer));
        let suspects = suspects.map(move |entry| StatedPeer {
            entry: entry.to_wire(now),
            state: PeerState::Suspected,
            gone_for: Duration::ZERO,
        });
        let gone = self.gone().into_iter().map(move |it| StatedPeer {
            entry: it.entry.to_wire(now),
            state: it.state,
            gone_for: it.since.age(now),
        });
        suspects.chain(gone)
    }

    /// A peer that is there, as programs see it.
    pub(crate) fn peer(&self, entry: &Arc<Entry>) -> Peer {
        let peer = Peer::new(entry.clone());
        if self.is_suspected(&peer.id) { peer.in_state(PeerState::Suspected, None) } else { peer }
    }

    /// Whether the node hears others, and has read whom they know.
    pub(crate) fn has_joined(&self) -> bool {
        self.knowledge.presence.has_synced && !self.isolated
    }

    /// Describes a recent refusal at a neighbour limit, for operators.
    pub(crate) fn neighbour_limit(&self) -> Option<String> {
        match self.knowledge.presence.neighbour_limit? {
            node if node == self.own.node_id => Some("neighbour limit reached".to_owned()),
            node => {
                self.isolated.then(|| format!("neighbour limit reached at {}", node.fmt_short()))
            }
        }
    }

    /// What is known of a peer that is gone.
    pub(crate) fn gone_entry(&self, peer: &PublicKey) -> Option<&Arc<Entry>> {
        let presence = &self.knowledge.presence;
        let gone = presence.out_of_reach.get(peer).or_else(|| presence.gone.get(peer));
        gone.map(|it| &it.entry)
    }

    /// Whether the peer has said goodbye, and wasn't heard since.
    pub(crate) fn has_left(&self, peer: &PublicKey) -> bool {
        let gone = self.knowledge.presence.gone.get(peer);
        gone.is_some_and(|gone| gone.state == PeerState::Left)
    }

    /// Whether a peer that is there is suspected to be gone.
    pub(crate) fn is_suspected(&self, peer: &PublicKey) -> bool {
        self.knowledge.presence.suspects.contains(peer)
    }
}

impl GonePeer {
    /// As programs see it.
    pub(crate) fn shown(&self, now: Now) -> Peer {
        let since = now.unix.saturating_sub(self.since.age(now.mono));
        Peer::new(self.entry.clone()).in_state(self.state, Some(since))
    }
}
