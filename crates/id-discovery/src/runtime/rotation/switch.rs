//! Joins the networks of the accepted secrets, and leaves the others.

use std::{sync::Arc, time::Duration};

use id_proto::{Network, NetworkTag, PeerState, SignedAnnouncement, iroh_base::EndpointAddr};
use rand::random;
use tokio::{sync::watch, task::JoinSet};
use tracing::{info, warn};

use super::{merged_view::Networks, settings::start_options, task::Parts};
use crate::{
    core::View,
    runtime::{Command, Instance},
};

/// Number of peers through which a network is joined. Origin: HyParView's passive view.
const MAX_THROUGH: usize = 30;
/// First and longest interval for introducing the peers of other networks to an isolated one.
/// Origin: a join takes less.
const INTRODUCE: Duration = Duration::from_secs(1);
const LONGEST_INTRODUCE: Duration = Duration::from_secs(60);
/// Delay before retrying a failed join. Origin: the timeout for leaving a network.
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(3);
/// Maximum time to stay in an old network while the new one is not joined. Origin: a join takes two
/// seconds, and more if peers switch later.
const LEAVE_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Switch {
    parts: Parts,
    pub(super) networks: watch::Sender<Networks>,
    pub(super) leaving: JoinSet<()>,
    /// The deadline for leaving old networks even if the new one is not joined.
    keep_until: Duration,
    /// Whether the last change left old networks that serve only members. They are kept until
    /// their members have followed, since no earlier step has prepared the new network.
    is_confined: bool,
    /// The time of the next introduction, and the number made so far.
    introduce_at: Duration,
    n_introduced: u32,
    /// The time to retry a failed join.
    join_at: Option<Duration>,
}

impl Switch {
    pub(super) fn new(parts: Parts, networks: watch::Sender<Networks>) -> Self {
        Self {
            introduce_at: parts.now().mono,
            parts,
            networks,
            leaving: JoinSet::new(),
            keep_until: Duration::ZERO,
            is_confined: false,
            n_introduced: 0,
            join_at: None,
        }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        let leave = (!self.unwanted().is_empty()).then_some(self.keep_until);
        let introduce = (!self.isolated().is_empty()).then_some(self.introduce_at);
        [leave, introduce, self.join_at].into_iter().flatten().min()
    }

    pub(super) async fn run_due(&mut self) {
        let now = self.parts.now().mono;
        if self.join_at.take_if(|at| now >= *at).is_some() {
            self.follow(None, false).await;
        }
        self.introduce(now).await;
        self.leave_unwanted().await;
    }

    /// Applies the revocations and reserved names to all networks.
    pub(super) async fn restrict(&mut self) {
        let joined: Vec<NetworkTag> =
            self.networks.borrow().iter().map(|it| it.network().tag()).collect();
        let restrictions = self.parts.handle.lock().restrictions(&joined, self.parts.unix());
        self.is_confined = !restrictions.confined.is_empty();
        self.parts.live.restrict(restrictions, &self.networks.subscribe()).await;
    }

    /// Follows a new keyring, which `source` has. `is_news` is whether it originates at this node.
    pub(super) async fn follow(&mut self, source: Option<&EndpointAddr>, is_news: bool) {
        self.keep_until = self.parts.now().mono + LEAVE_AFTER;
        self.join(source, is_news).await;
        self.leave_unwanted().await;
    }

    /// Returns the networks in which the node is isolated, if there is one in which it is not.
    fn isolated(&self) -> Vec<Arc<Instance>> {
        let networks = self.networks.borrow();
        let (isolated, connected): (Vec<_>, Vec<_>) =
            networks.iter().cloned().partition(|it| it.view().isolated);
        if connected.is_empty() { Vec::new() } else { isolated }
    }

    /// Introduces peers to isolated networks. A node that restarts during a change knows no peer in
    /// the new one.
    async fn introduce(&mut self, now: Duration) {
        let isolated = self.isolated();
        if isolated.is_empty() {
            (self.introduce_at, self.n_introduced) = (now + INTRODUCE, 0);
        } else if now >= self.introduce_at {
            let wait = INTRODUCE.saturating_mul(1 << self.n_introduced.min(16));
            self.introduce_at = now + wait.min(LONGEST_INTRODUCE);
            self.n_introduced = self.n_introduced.saturating_add(1);
            let version = self.parts.handle.lock().keyring().map(|it| it.version);
            for network in isolated {
                network.send(Command::Introduce(self.through(network.network(), version))).await;
            }
        }
    }

    /// Joins the missing networks.
    async fn join(&mut self, source: Option<&EndpointAddr>, is_news: bool) {
        let (wanted, version) = {
            let secrets = self.parts.handle.lock();
            (secrets.wanted(), secrets.keyring().map(|it| it.version))
        };
        let networks = self.networks.subscribe();
        for network in wanted.all() {
            let is_joined = |it: &Arc<Instance>| it.network().tag() == network.tag();
            if networks.borrow().iter().any(is_joined) {
                continue;
            }
            // Other peers may not be in the network yet, or only in an island of it.
            let through =
                source.map_or_else(|| self.through(network, version), |it| vec![it.clone()]);
            let options =
                start_options(&self.parts.handle.lock(), through, self.parts.handle.hints.clone());
            let Parts { host, live, .. } = &self.parts;
            if let Err(error) = live.join(host, network.clone(), options, &self.networks).await {
                warn!(%error, "cannot join the network of another secret; retrying");
                self.join_at = Some(self.parts.now().mono + JOIN_RETRY_DELAY);
                continue;
            }
            let gone = self.known(&self.parts.handle.view.borrow().clone());
            let gone = gone.into_iter().filter(|(_, state, _)| !state.is_present()).collect();
            let joined = self.networks.borrow().last().cloned();
            if let Some(joined) = joined {
                joined.send(Command::Inherit(gone, Box::default())).await;
            }
        }
        self.networks.send_if_modified(|networks| {
            let used = networks.iter().position(|it| it.network().tag() == wanted.used.tag());
            let is_modified = used.is_some_and(|used| used > 0);
            used.into_iter().for_each(|used| networks[..=used].rotate_right(1));
            is_modified
        });
        let all = networks.borrow().clone();
        self.parts.live.use_access_of(all[0].network().tag()).await;
        for network in all {
            network.send(Command::SetKeyring(version, is_news)).await;
        }
    }

    /// Returns the peers most likely to be in `network`: first peers with the same keyring version.
    fn through(&self, network: &Network, version: Option<u64>) -> Vec<EndpointAddr> {
        let (policy, view) = (self.parts.policy(network), self.parts.handle.view.borrow().clone());
        let has_keyring = |it: &SignedAnnouncement| version.is_some() && it.keyring() >= version;
        let mut peers: Vec<_> = view.entries.iter().map(|entry| &entry.announcement).collect();
        peers.sort_by_cached_key(|peer| (!has_keyring(peer), random::<u32>()));
        let peers = peers.into_iter().take(MAX_THROUGH);
        peers.map(|peer| policy.select(peer.endpoint_addr())).collect()
    }

    /// Returns the peers of a view, with their state and the time since they went.
    fn known(&self, view: &View) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
        let (now, unix, secrets) =
            (self.parts.now().mono, self.parts.unix(), self.parts.handle.lock());
        let here = view.entries.iter().map(|it| (it, PeerState::Here, Duration::ZERO));
        let gone = view.gone();
        let gone = gone.iter().map(|it| (&it.entry, it.state, it.since.age(now)));
        let credible = here.chain(gone).filter(|(it, ..)| secrets.is_credible(&it.node_id(), unix));
        credible.map(|(it, state, age)| (it.announcement.clone(), state, age)).collect()
    }

    /// Returns the networks to leave. They are kept until the network in use has started.
    fn unwanted(&self) -> Vec<Arc<Instance>> {
        let wanted = self.parts.handle.lock().wanted();
        let networks = self.networks.borrow();
        if networks[0].network().tag() != wanted.used.tag() {
            return Vec::new();
        }
        networks.iter().filter(|it| !wanted.has(it.network().tag())).cloned().collect()
    }

    /// Leaves old networks once the network in use is joined, or at the deadline.
    async fn leave_unwanted(&mut self) {
        let unwanted = self.unwanted();
        if unwanted.is_empty() {
            return;
        }
        let used = self.networks.borrow()[0].clone();
        let new = used.view();
        let have_followed = |old: &Arc<Instance>| {
            old.view().entries.iter().all(|it| new.entry(&it.node_id()).is_some())
        };
        let is_ready =
            new.has_joined() && (!self.is_confined || unwanted.iter().all(have_followed));
        if !is_ready && self.parts.now().mono < self.keep_until {
            return;
        }
        let dir = self.parts.live.data_dir().await;
        for network in unwanted {
            let view = network.view();
            used.send(Command::Inherit(self.known(&view), view.stats.clone().into())).await;
            let tag = network.network().tag();
            self.networks.send_modify(|all| all.retain(|it| !Arc::ptr_eq(it, &network)));
            info!(event = "network_left", network = %tag, "left the network of an old secret");
            let dir = dir.clone();
            self.leaving.spawn(async move {
                network.leave().await;
                dir.iter().for_each(|dir| dir.forget_network(tag));
            });
        }
    }
}
