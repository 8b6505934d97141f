//! Decides when to leave the network of an old secret, and how to find peers in a new one.

use std::{sync::Arc, time::Duration};

use id_proto::{
    PeerState, SignedAnnouncement, Watchers,
    iroh_base::{EndpointAddr, PublicKey},
};
use rand::{Rng, RngExt};

use crate::core::{
    Now, View,
    backoff::{Backoff, FIRST},
    keyring::Secrets,
    membership::{Entry, LINK_TIME, Tenure},
    scale::LARGE,
};

/// Number of peers through which a network is joined. Origin: HyParView's passive view.
const MAX_THROUGH: usize = 30;

/// Maximum time to stay in an old network. Origin: a join takes two seconds, and more if peers
/// switch later.
const LEAVE_AFTER: Duration = Duration::from_secs(10);

/// How long a node stays after all members have followed. Origin: they need its announcement in the
/// new network, and a request for its tags, with a lost packet.
const LINGER: Duration = Duration::from_secs(3);

/// Maximum time to wait for live members in an old network that serves no other node. Origin: after
/// a revocation they fetch the secret hop by hop, perhaps under loss.
const CONFINED_FOR: Duration = Duration::from_secs(40);

/// How long a large network is given for the next member to follow. Origin: a surge delays a sync
/// by up to 15 s.
const PATIENCE_IF_LARGE: Duration = Duration::from_secs(20);

/// How long the node's own overload counts as progress. The bound exists because a large old network
/// is not repaired, and may list a peer that has died meanwhile. Origin: a guess.
const MAX_OVERLOAD: Duration = Duration::from_secs(300);

/// An action on the network at this index.
#[derive(Debug)]
pub(crate) enum SwitchStep {
    /// Link it to these peers from the node's other networks.
    Introduce(usize, Vec<EndpointAddr>),
    /// Announce this node, for the members that joined later.
    Announce(usize),
    /// Pass its [`inheritance`] to the network in use, and leave it with this tenure.
    Leave(usize, Tenure),
}

#[derive(Debug, Default)]
pub(crate) struct Switch {
    changed_at: Duration,
    leave_at: Option<Duration>,
    /// Since when the network in use lists all members of the old ones.
    ready_since: Option<Duration>,
    introductions: Backoff,
    /// The fewest members so far that were only in an old network, and that were not in the new one.
    fewest: Option<[usize; 2]>,
    /// When one of these numbers last fell.
    progressed_at: Option<Duration>,
}

impl Switch {
    /// Records that the wanted networks may have changed.
    pub(crate) fn on_change(&mut self, now: Duration) {
        *self = Self { changed_at: now, ..Self::default() };
    }

    /// Returns when to poll, unless a view changes first.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.leave_at.into_iter().chain(self.introductions.due()).min()
    }

    /// Returns the due steps for the networks with these `views`, the one in use first.
    pub(crate) fn poll(
        &mut self,
        secrets: &Secrets,
        views: &[Arc<View>],
        rng: &mut impl Rng,
        now: Now,
    ) -> Vec<SwitchStep> {
        let wanted = secrets.wanted();
        let kept = views.iter().enumerate().filter(|(_, it)| wanted.has(it.own.network_tag));
        let lacks_links = |view: &View| {
            others(view, views).any(|it| {
                view.isolated && !it.entries.is_empty()
                    || unlisted(view, it, secrets, now).next().is_some()
            })
        };
        let missing: Vec<_> = kept.filter(|(_, view)| lacks_links(view)).collect();
        let is_large = views.iter().any(|it| it.entries.len() > LARGE);
        let delay = if is_large { LINK_TIME } else { FIRST };
        self.introductions.observe(!missing.is_empty(), now.mono, delay);
        let mut steps = Vec::new();
        if self.introductions.due().is_some_and(|due| now.mono >= due) {
            self.introductions.attempted(now.mono, rng.random());
            steps.extend(missing.into_iter().map(|(at, view)| {
                SwitchStep::Introduce(at, introductions(view, views, secrets, rng, now))
            }));
        }
        let was_ready = self.ready_since.is_some();
        for at in self.take_unwanted(secrets, views, is_large, now) {
            let is_vacated = is_large && behind(&views[at], &views[0]).next().is_none();
            steps.push(SwitchStep::Leave(
                at,
                if is_vacated { Tenure::Vacated } else { Tenure::Superseded },
            ));
        }
        // In a large network, digests repair the gaps at less cost.
        let is_newly_ready = self.ready_since.is_some() && !was_ready;
        steps.extend((is_newly_ready && !is_large).then_some(SwitchStep::Announce(0)));
        steps
    }

    /// Returns the networks to leave now. They are kept until the network in use has started, and
    /// while members keep following it, or the node is overloaded.
    fn take_unwanted(
        &mut self,
        secrets: &Secrets,
        views: &[Arc<View>],
        is_large: bool,
        now: Now,
    ) -> Vec<usize> {
        let (wanted, new) = (secrets.wanted(), &views[0]);
        let unwanted = (1..views.len()).filter(|at| !wanted.has(views[*at].own.network_tag));
        let unwanted: Vec<_> = unwanted.collect();
        if unwanted.is_empty() || new.own.network_tag != wanted.used.tag() {
            self.leave_at = None;
            return Vec::new();
        }
        let is_listed = |peer: &PublicKey| secrets.is_listed(peer, now.unix.as_secs());
        let (mut n_behind, mut n_in_transit, mut n_unreached) = (0, 0, 0);
        for old in unwanted.iter().map(|at| &views[*at]) {
            // An isolated node would keep its suspects for as long as it stays.
            let peers = behind(old, new).filter(|peer| !(old.isolated && old.is_suspected(peer)));
            n_behind += peers.filter(is_listed).count();
            let gone = old
                .gone_unsorted()
                .filter(|it| it.since.age(now.mono) + self.changed_at <= now.mono);
            let gone = gone.map(|it| (it.entry.node_id(), it.state));
            for (_, state) in gone.filter(|(it, _)| old.is_in_transit(it, new) && is_listed(it)) {
                n_in_transit += 1;
                // A large old network is not repaired, so a peer falls out of reach even if it is
                // dead. That must not count as progress.
                n_unreached += usize::from(is_large && state == PeerState::OutOfReach);
            }
        }
        self.note_progress([n_behind + n_unreached, n_behind + n_in_transit], now.mono);
        let is_waiting = n_behind > 0;
        let is_ready = new.has_joined() && !is_waiting && n_in_transit == 0;
        self.ready_since = is_ready.then(|| self.ready_since.unwrap_or(now.mono));
        // After a revocation, every unwanted network is confined to members.
        let may_wait = secrets.was_compromised() && (is_waiting || is_ready);
        let deadline = self.changed_at + if may_wait { CONFINED_FOR } else { LEAVE_AFTER };
        let lagged_at = unwanted.iter().filter_map(|at| views[*at].knowledge.lagged_at).max();
        let lagged_at = lagged_at.map(|at| at.min(self.changed_at + MAX_OVERLOAD));
        let patience = if is_large { PATIENCE_IF_LARGE } else { LEAVE_AFTER };
        let active_at = self.progressed_at.max(lagged_at);
        let deadline = active_at.map_or(deadline, |at| deadline.max(at + patience));
        let leave_at = self.ready_since.map_or(deadline, |since| deadline.min(since + LINGER));
        self.leave_at = (now.mono < leave_at).then_some(leave_at);
        if self.leave_at.is_some() { Vec::new() } else { unwanted }
    }

    fn note_progress(&mut self, counts: [usize; 2], now: Duration) {
        for (fewest, count) in self.fewest.get_or_insert(counts).iter_mut().zip(counts) {
            if count < *fewest {
                (*fewest, self.progressed_at) = (count, Some(now));
            }
        }
    }
}

/// Returns the number of peers from which a new network takes over, if the [rules for
/// that](crate::core::membership) apply.
pub(crate) fn takeover_size(view: &View) -> Option<usize> {
    Some(view.entries.len()).filter(|n| *n > LARGE && view.has_joined())
}

/// Returns whether `me` opens the link to a neighbour that has proved a new secret. Otherwise it
/// responds with its own proof, which the neighbour may have been unable to verify before.
pub(crate) fn opens_link(me: &PublicKey, neighbour: &PublicKey) -> bool {
    me < neighbour
}

/// Returns the peers of `old` that broadcasts in the `new` network may not reach. They answer dials
/// sooner. A suspect may have died before it forwarded this node's announcement, which must then be repeated.
fn behind<'a>(old: &'a View, new: &'a View) -> impl Iterator<Item = PublicKey> + 'a {
    let mut entries = new.entries.iter().peekable();
    // This runs for each view, and both tables are sorted. Keys compare in constant time, which is slow.
    old.entries.iter().map(|it| it.node_id()).filter(move |peer| {
        while entries.next_if(|it| it.node_id() < *peer).is_some() {}
        entries.next_if(|it| it.node_id().as_bytes() == peer.as_bytes()).is_none_or(|it| {
            it.is_held() || new.is_suspected(peer) || it.watchers == Some(Watchers::default())
        })
    })
}

/// Returns the peers of other networks to which that of `view` should link. Its first links may lead
/// to an island, and behind NAT the neighbours in another network may be the only way out.
fn introductions(
    view: &View,
    all: &[Arc<View>],
    secrets: &Secrets,
    rng: &mut impl Rng,
    now: Now,
) -> Vec<EndpointAddr> {
    let mut peers = Vec::new();
    for other in others(view, all) {
        peers.extend(unlisted(view, other, secrets, now).map(|it| it.announcement.endpoint_addr()));
        if view.isolated {
            peers.extend(likely_members(other, secrets.keyring().map(|it| it.version), rng));
        }
    }
    peers.truncate(MAX_THROUGH);
    peers
}

/// Returns the other networks in which the node has neighbours.
fn others<'a>(view: &View, all: &'a [Arc<View>]) -> impl Iterator<Item = &'a Arc<View>> {
    all.iter().filter(|it| !it.isolated && it.own.network_tag != view.own.network_tag)
}

/// Returns the members that are neighbours in the `other` network, and missing from `view`.
fn unlisted<'a>(
    view: &View,
    other: &'a View,
    secrets: &Secrets,
    now: Now,
) -> impl Iterator<Item = &'a Arc<Entry>> {
    let is_missing =
        move |peer: &&_| view.entry(peer).is_none() && secrets.is_listed(peer, now.unix.as_secs());
    other.neighbours.iter().filter(is_missing).filter_map(|it| other.entry(it))
}

/// Returns the peers through which to join a network, first the ones with the keyring `version`.
pub(crate) fn likely_members(
    view: &View,
    version: Option<u64>,
    rng: &mut impl Rng,
) -> Vec<EndpointAddr> {
    let has_keyring = |it: &SignedAnnouncement| version.is_some() && it.keyring() >= version;
    let mut peers: Vec<_> = view.entries.iter().map(|entry| &entry.announcement).collect();
    peers.sort_by_cached_key(|peer| (!has_keyring(peer), rng.random::<u32>()));
    peers.into_iter().take(MAX_THROUGH).map(|peer| peer.endpoint_addr()).collect()
}

/// Returns the peers that a newer network takes over, with their state and the time since they went.
pub(crate) fn inheritance(
    view: &View,
    secrets: &Secrets,
    now: Now,
) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
    let here = view.entries.iter().map(|it| (it, PeerState::Here, Duration::ZERO));
    let gone = view.gone();
    let gone =
        gone.iter().chain(view.retired()).map(|it| (&it.entry, it.state, it.since.age(now.mono)));
    let credible = here.chain(gone).filter(|(it, state, _)| match state {
        PeerState::Revoked => secrets.was_removed(&it.node_id()),
        _ => secrets.is_credible(&it.node_id(), now.unix.as_secs()),
    });
    credible.map(|(it, state, age)| (it.announcement.clone(), state, age)).collect()
}
