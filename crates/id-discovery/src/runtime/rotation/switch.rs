//! Joins the networks of the accepted secrets, and leaves the others.

use std::{sync::Arc, time::Duration};

use id_proto::{
    Keyring, MembershipProof, Network, NetworkTag, PeerState, SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};
use tokio::{sync::watch, task::JoinSet};
use tracing::{info, warn};

use super::{merged_view::Networks, settings::start_options, task::Parts};
use crate::{
    core::{
        View,
        membership::Tenure,
        overlay::Input,
        rotation::{Switch, SwitchStep, inheritance, likely_members, opens_link, takeover_size},
    },
    gossip::Notice,
    runtime::{Command, Instance, StartOptions},
};

/// Delay before retrying a failed join. Origin: the timeout for leaving a network.
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(3);

const UNSAVED: Option<u64> = Some(Keyring::UNSAVED);

/// The peer from which a keyring came.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) addr: &'a EndpointAddr,
    /// Whether it is a neighbour that will prove the new secret by itself.
    pub(super) sends_proofs: bool,
}

pub(super) struct SwitchDriver {
    parts: Parts,
    pub(super) networks: watch::Sender<Networks>,
    pub(super) leaving: JoinSet<()>,
    switch: Switch,
    /// The time to retry a failed join.
    join_at: Option<Duration>,
}

impl SwitchDriver {
    pub(super) fn new(parts: Parts, networks: watch::Sender<Networks>) -> Self {
        Self { parts, networks, leaving: JoinSet::new(), switch: Switch::default(), join_at: None }
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.switch.due().into_iter().chain(self.join_at).min()
    }

    pub(super) async fn run_due(&mut self) {
        self.announce_saved().await;
        let now = self.parts.now().mono;
        match self.join_at.take_if(|at| now >= *at) {
            Some(_) => self.follow(None, false).await,
            None => self.perform_steps().await,
        }
    }

    /// Applies the revocations and reserved names to all networks.
    pub(super) async fn restrict(&mut self) {
        let joined: Vec<NetworkTag> =
            self.networks.borrow().iter().map(|it| it.network().tag()).collect();
        // First, so that an old network does not react to the revocation with a sync.
        let (wanted, networks) =
            (self.parts.handle.lock().wanted(), self.networks.borrow().clone());
        for network in networks.iter().filter(|it| !wanted.has(it.network().tag())) {
            network.send(Input::Tenure(Tenure::Superseded)).await;
        }
        let restrictions = self.parts.handle.lock().restrictions(&joined, self.parts.unix());
        self.parts.live.restrict(restrictions, &self.networks.subscribe()).await;
    }

    /// Follows a new keyring, which `source` has. `is_news` is whether it originates at this node.
    pub(super) async fn follow(&mut self, source: Option<Source<'_>>, is_news: bool) {
        self.switch.on_change(self.parts.now().mono);
        self.join(source, is_news).await;
        self.perform_steps().await;
    }

    /// Handles a neighbour's proof that it has entered another network.
    pub(super) async fn on_entered(&self, peer: PublicKey, proof: &MembershipProof) {
        let (me, networks) = (self.parts.host.endpoint.id(), self.networks.borrow().clone());
        let is_proved = |it: &&Arc<Instance>| {
            it.network().is_private() && it.network().admits(&peer, &me, Some(proof))
        };
        let Some(entered) = networks.iter().find(is_proved) else { return };
        entered.context.evidence.note_proof(peer);
        match opens_link(&me, &peer) {
            true => entered.send(Input::Link(peer)).await,
            false => self.prove(entered.network(), peer).await,
        }
    }

    /// Tells a neighbour in the other networks that this node has entered `network`.
    async fn prove(&self, network: &Network, peer: PublicKey) {
        let proof = network.prove(&self.parts.host.endpoint.id(), &peer);
        let networks = self.networks.borrow().clone();
        for other in networks.iter().filter(|it| it.network().tag() != network.tag()) {
            other.send(Command::Notify(peer, Notice::Entered(proof))).await;
        }
    }

    async fn perform_steps(&mut self) {
        let networks = self.networks.borrow().clone();
        let views: Vec<_> = networks.iter().map(|it| it.view()).collect();
        let steps =
            self.switch.poll(&self.parts.handle.lock(), &views, &mut rand::rng(), self.parts.now());
        for step in steps {
            match step {
                SwitchStep::Introduce(at, peers) => {
                    let policy = self.parts.policy(networks[at].network());
                    let peers = peers.into_iter().map(|peer| policy.select(peer)).collect();
                    networks[at].send(Command::Introduce(peers)).await;
                }
                SwitchStep::Announce(at) => networks[at].send(Input::Announce).await,
                SwitchStep::Leave(at, tenure) => {
                    networks[at].send(Input::Tenure(tenure)).await;
                    self.leave(networks[at].clone(), &networks[0]).await;
                }
            }
        }
    }

    /// Joins the missing networks.
    async fn join(&mut self, source: Option<Source<'_>>, is_news: bool) {
        let (wanted, version, is_confined) = {
            let secrets = self.parts.handle.lock();
            (secrets.wanted(), secrets.keyring().map(|it| it.version), secrets.was_compromised())
        };
        let networks = self.networks.subscribe();
        for network in wanted.all() {
            let is_joined = |it: &Arc<Instance>| it.network().tag() == network.tag();
            if networks.borrow().iter().any(is_joined) {
                continue;
            }
            // Other peers may not be in the network yet, or only in an island of it.
            let through =
                source.map_or_else(|| self.through(network, version), |it| vec![it.addr.clone()]);
            let view = self.parts.handle.view.borrow().clone();
            let takes_over = takeover_size(&view);
            let is_unsaved = self.announced_version(network) == UNSAVED;
            let options =
                start_options(&self.parts.handle.lock(), through, self.parts.handle.hints.clone());
            let options = StartOptions { takes_over, is_unsaved, ..options };
            let Parts { host, live, .. } = &self.parts;
            if let Err(error) = live.join(host, network.clone(), options, &self.networks).await {
                warn!(%error, "cannot join the network of another secret; retrying");
                self.join_at = Some(self.parts.now().mono + JOIN_RETRY_DELAY);
                continue;
            }
            let gone = self.known(&view);
            let gone = gone.into_iter().filter(|(_, state, _)| !state.is_present()).collect();
            let joined = self.networks.borrow().last().cloned();
            if let Some(joined) = joined {
                joined.send(Input::Inherited(gone, Box::default())).await;
                if let Some(source) = source.filter(|it| takes_over.is_some() && !it.sends_proofs) {
                    joined.send(Input::Link(source.addr.id)).await;
                }
            }
            let is_admitted = |peer: &&PublicKey| !self.parts.handle.lock().is_revoked(peer);
            for peer in view.neighbours.iter().filter(|_| takes_over.is_some()).filter(is_admitted)
            {
                self.prove(network, *peer).await;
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
        // After a revocation, old networks serve only members, which may need longer to follow.
        let retires = !is_confined && all[0].network().tag() == wanted.used.tag();
        for network in all {
            network.context.evidence.set_retired(retires && !wanted.has(network.network().tag()));
            if wanted.has(network.network().tag()) {
                network.send(Input::Tenure(Tenure::Wanted)).await;
            }
            network.send(Input::Keyring(self.announced_version(network.network()), is_news)).await;
        }
    }

    /// Announces the secrets that were saved only after the node had entered their networks.
    async fn announce_saved(&self) {
        let networks = self.networks.borrow().clone();
        for network in networks.iter().filter(|it| it.view().own.keyring() == UNSAVED) {
            let version = self.announced_version(network.network());
            if version != UNSAVED {
                network.send(Input::Keyring(version, false)).await;
            }
        }
    }

    fn announced_version(&self, network: &Network) -> Option<u64> {
        self.parts.handle.lock().announced_version(network.tag())
    }

    fn through(&self, network: &Network, version: Option<u64>) -> Vec<EndpointAddr> {
        let (policy, view) = (self.parts.policy(network), self.parts.handle.view.borrow().clone());
        let peers = likely_members(&view, version, &mut rand::rng());
        peers.into_iter().map(|peer| policy.select(peer)).collect()
    }

    fn known(&self, view: &View) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
        inheritance(view, &self.parts.handle.lock(), self.parts.now())
    }

    async fn leave(&mut self, network: Arc<Instance>, used: &Instance) {
        let dir = self.parts.live.data_dir().await;
        let (view, tag) = (network.view(), network.network().tag());
        used.send(Input::Inherited(self.known(&view), view.stats.clone().into())).await;
        self.networks.send_modify(|all| all.retain(|it| !Arc::ptr_eq(it, &network)));
        info!(event = "network_left", network = %tag, "left the network of an old secret");
        self.leaving.spawn(async move {
            network.leave().await;
            dir.iter().for_each(|dir| dir.forget_network(tag));
        });
    }
}
