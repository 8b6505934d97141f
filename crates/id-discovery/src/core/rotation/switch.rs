//! Decides when to leave the network of an old secret, and how to find peers in a new one.

use std::{sync::Arc, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, iroh_base::EndpointAddr};
use rand::{Rng, RngExt};

use crate::core::{
    Now, View,
    backoff::{Backoff, FIRST},
    keyring::Secrets,
};

/// Number of peers through which a network is joined. Origin: HyParView's passive view.
const MAX_THROUGH: usize = 30;

/// Maximum time to stay in an old network. Origin: a join takes two seconds, and more if peers
/// switch later.
const LEAVE_AFTER: Duration = Duration::from_secs(10);

/// An action on the network at this index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SwitchStep {
    /// Give it [`likely_members`]. A node that restarts during a change knows no peer there.
    Introduce(usize),
    /// Pass its [`inheritance`] to the network in use, and leave it.
    Leave(usize),
}

#[derive(Debug, Default)]
pub(crate) struct Switch {
    changed_at: Duration,
    leave_at: Option<Duration>,
    introductions: Backoff,
}

impl Switch {
    /// Records that the wanted networks may have changed.
    pub(crate) fn on_change(&mut self, now: Duration) {
        self.changed_at = now;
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
        now: Now,
    ) -> Vec<SwitchStep> {
        let isolated: Vec<_> = (0..views.len()).filter(|at| views[*at].isolated).collect();
        self.introductions.observe((1..views.len()).contains(&isolated.len()), now.mono, FIRST);
        let mut steps = Vec::new();
        if self.introductions.due().is_some_and(|due| now.mono >= due) {
            self.introductions.attempted(now.mono, 0.5);
            steps.extend(isolated.into_iter().map(SwitchStep::Introduce));
        }
        steps.extend(self.take_unwanted(secrets, views, now).into_iter().map(SwitchStep::Leave));
        steps
    }

    /// Returns the networks to leave now. They are kept until the network in use has started.
    fn take_unwanted(&mut self, secrets: &Secrets, views: &[Arc<View>], now: Now) -> Vec<usize> {
        let (wanted, new) = (secrets.wanted(), &views[0]);
        let unwanted = (1..views.len()).filter(|at| !wanted.has(views[*at].own.network_tag));
        let unwanted: Vec<_> = unwanted.collect();
        if unwanted.is_empty() || new.own.network_tag != wanted.used.tag() {
            self.leave_at = None;
            return Vec::new();
        }
        let tags: Vec<_> = views.iter().map(|it| it.own.network_tag).collect();
        let is_confined = !secrets.restrictions(&tags, now.unix.as_secs()).confined.is_empty();
        let mut peers = unwanted.iter().flat_map(|at| &views[*at].entries);
        let is_ready = new.has_joined()
            && (!is_confined || peers.all(|it| new.entry(&it.node_id()).is_some()));
        let leave_at = if is_ready { now.mono } else { self.changed_at + LEAVE_AFTER };
        self.leave_at = (now.mono < leave_at).then_some(leave_at);
        if self.leave_at.is_some() { Vec::new() } else { unwanted }
    }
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
    let gone = gone.iter().map(|it| (&it.entry, it.state, it.since.age(now.mono)));
    let credible =
        here.chain(gone).filter(|(it, ..)| secrets.is_credible(&it.node_id(), now.unix.as_secs()));
    credible.map(|(it, state, age)| (it.announcement.clone(), state, age)).collect()
}
