//! Changes the secret of a node's network without a moment apart.
//!
//! For a while the node is in the networks of both secrets, which are shown as one. An operator adds a secret, has it used, and
//! removes the old one; each step makes a new [`keyring`], which travels from node to node:
//!
//! 1. Announcements say which version their author has. Who has an older one asks one of them ([`asking`]).
//! 2. [`keyring`] decides whether what it is told counts, and who else is told.
//! 3. The [`Keeper`] saves it, joins networks and leaves them: an old one only once it is connected in the new one.
//! 4. [`shown`] makes one view and one stream of events of all networks.

mod merged_view;
mod settings;
mod task;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use id_proto::{
    Network, NetworkTag, PeerEntry, Seed, SignedAnnouncement, Tags, Ticket,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl, SecretKey},
};
use iroh::Endpoint;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use self::{
    merged_view::{Networks, Presenter},
    settings::Live,
    task::{Keeper, Wish},
};
use super::{
    acceptor::Acceptor,
    actor::Command,
    config::{NodeConfig, check_name},
    error::{NobodyMet, NodeError},
    events::{PeerEvents, Subscribe},
    host::Host,
    instance::{self, Change, Instance},
};
use crate::{
    core::{
        access::AccessList,
        event::{Peer, RegisterError},
        keyring::{Earlier, Secrets, Wanted},
        membership::View,
    },
    net::hosts::HostConfig,
    rpc::{Answerer, SecretsHandle, operator::ReloadEnd},
    store::data_dir::{DataDir, KeptKeyring, last_network},
};

/// Most wishes that wait for the keeper. Origin: a guess; an operator has one at a time.
const MAX_WISHES: usize = 16;
/// Most notes of others' versions that wait. Origin: a guess; one is enough.
const MAX_NOTES: usize = 64;

/// What the settings say of the secrets of a node's network.
#[derive(Debug, Clone)]
pub struct SecretSettings {
    /// The network to join.
    pub network: Network,
    /// Those of other secrets that are accepted, too.
    pub accepted: Vec<Network>,
    /// The operators who may change the secret, besides those who may read the data directory.
    pub operators: BTreeSet<PublicKey>,
    /// Those who invited the node: it trusts the operators that they name.
    pub inviters: BTreeSet<PublicKey>,
}

impl SecretSettings {
    /// Only this network, and no other operator.
    pub fn of(network: Network) -> Self {
        let (operators, inviters) = (BTreeSet::new(), BTreeSet::new());
        Self { network, accepted: Vec::new(), operators, inviters }
    }
}

impl SecretSettings {
    /// The network whose secret a node with this data directory uses, and whether the one that the settings name was replaced.
    pub fn in_use(&self, dir: &DataDir) -> (Network, bool) {
        let me = dir.identity().unwrap_or_else(|_| SecretKey::generate()).public();
        let (secrets, _) = self.resume(me, Some(dir));
        (secrets.wanted().used, secrets.is_configured_replaced())
    }

    fn wanted(&self) -> Wanted {
        Wanted { used: self.network.clone(), accepted: self.accepted.clone() }
    }

    /// The secrets at a start, and what was kept of them.
    fn resume(&self, me: PublicKey, dir: Option<&DataDir>) -> (Secrets, KeptKeyring) {
        let kept = dir.map(DataDir::load_keyring).unwrap_or_default();
        let used = dir.and_then(|dir| last_network(dir.path()).ok()??.network().ok());
        let earlier =
            Earlier { keyring: kept.keyring.clone(), history: kept.history.clone(), used };
        // Whose signature counts was decided when the keyring was taken over.
        (Secrets::new(me, self.wanted(), BTreeSet::new(), earlier), kept)
    }
}

/// A node, in as many networks as the change of its secret takes.
#[derive(Debug)]
pub struct Rotation {
    host: Arc<Host>,
    /// The network that it was started in.
    first: Network,
    networks: watch::Receiver<Networks>,
    live: Arc<Live>,
    handle: SecretsHandle,
    view: watch::Receiver<Arc<View>>,
    /// Of who sends the events of all networks.
    wishes: mpsc::Sender<Wish>,
    subscriptions: mpsc::Sender<Subscribe>,
    keeper: AbortOnDropHandle<()>,
    presenter: AbortOnDropHandle<()>,
}

#[expect(missing_docs, reason = "what has none is as the same of `Discovery`")]
impl Rotation {
    /// Starts a node as [`Discovery::start`] does, in the networks that `settings` and an earlier run name. That of `config` counts
    /// for nothing.
    pub async fn start(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        settings: SecretSettings,
        hosts: HostConfig,
    ) -> Result<Self, NodeError> {
        let dir = config.data_dir.as_deref();
        let own_key = dir.and_then(|dir| dir.make_operator_key().ok());
        let (mut secrets, kept) = settings.resume(endpoint.id(), dir);
        // Who was trusted in another network has no say in this one. Its file stays for now: the settings may be a mistake.
        let is_same = kept.network.is_none_or(|network| secrets.knows(network));
        let kept_trust = if is_same { kept.trusted } else { BTreeSet::new() };
        let is_step = is_same || !settings.accepted.is_empty();
        if let Some(dir) = dir.filter(|_| is_step && settings.network.is_private())
            && *secrets.history() != kept.history
            && let Err(error) = dir.save_keyring(&task::kept(&secrets, &kept_trust))
        {
            warn!(%error, "can't save which secrets were replaced");
        }
        secrets.trust(task::trusted(&settings, &kept_trust, own_key.as_ref()));
        let live = Live::new(config, hosts, tags);
        let (notes, noted) = mpsc::channel(MAX_NOTES);
        let first = live.start_first(endpoint, &secrets, notes.clone()).await?;
        let host = first.host.clone();
        let (wishes, wish_queue) = mpsc::channel(MAX_WISHES);
        let (networks_sender, networks) = watch::channel(vec![Arc::new(first)]);
        let (presenter, view) = Presenter::new(host.clock, networks.clone());
        let (subscriptions, subscription_queue) = mpsc::channel(MAX_WISHES);
        let (changes, change_queue) = mpsc::channel(MAX_WISHES);
        let handle = SecretsHandle::new(secrets, view.clone(), changes);
        host.networks.set_secrets(handle.clone());
        let live = Arc::new(live);
        let keeper = Keeper::new(task::Parts {
            host: host.clone(),
            live: live.clone(),
            handle: handle.clone(),
            networks: networks_sender,
            notes,
            own_key,
            settings,
            kept_trust,
        });
        let first = networks.borrow()[0].network().clone();
        let presenter = tokio::spawn(presenter.run(subscription_queue));
        let keeper = tokio::spawn(keeper.run(wish_queue, change_queue, noted));
        Ok(Self {
            first,
            host,
            networks,
            live,
            handle,
            view,
            wishes,
            subscriptions,
            keeper: AbortOnDropHandle::new(keeper),
            presenter: AbortOnDropHandle::new(presenter),
        })
    }

    /// The network whose secret is used, and those whose secrets are accepted.
    pub fn networks(&self) -> Vec<Network> {
        self.networks.borrow().iter().map(|it| it.network().clone()).collect()
    }

    /// The same as it changes. Cancel safe.
    pub fn watch_networks(&self) -> NetworkChanges {
        let seen = self.networks().iter().map(Network::tag).collect();
        NetworkChanges { networks: self.networks.clone(), seen }
    }

    /// The one in which it was started.
    pub fn first_network(&self) -> &Network {
        &self.first
    }

    /// Takes over what the settings say by now.
    pub async fn set_secrets(&self, settings: SecretSettings) {
        let (done, is_done) = oneshot::channel();
        let _ = self.wishes.send(Wish::Configure(settings.into(), done)).await;
        let _ = is_done.await;
    }

    /// Whether the secret of this network is accepted, or was.
    pub fn knows(&self, network: &Network) -> bool {
        self.handle.lock().knows(network.tag())
    }

    /// Whether the settings name a secret that was replaced.
    pub fn is_configured_replaced(&self) -> bool {
        self.handle.lock().is_configured_replaced()
    }

    fn all(&self) -> Networks {
        self.networks.borrow().clone()
    }

    fn current(&self) -> Arc<Instance> {
        self.networks.borrow()[0].clone()
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.host.endpoint
    }

    /// As [`Discovery::serve_alone`].
    pub fn serve_alone(&self, has_hooks: bool) -> Result<Acceptor, RegisterError> {
        self.host.serve_alone(has_hooks)
    }

    /// What is known in all networks.
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// The same, as it changes.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    pub fn events(&self) -> PeerEvents {
        PeerEvents::new(self.subscriptions.clone())
    }

    pub fn entries(&self) -> Vec<PeerEntry<SignedAnnouncement>> {
        self.view().to_wire(self.host.clock.now().mono).collect()
    }

    pub fn gone(&self) -> impl Iterator<Item = Peer> + use<> {
        let now = self.host.clock.now();
        self.view().gone().into_iter().map(move |peer| peer.shown(now))
    }

    pub async fn forget(&self, peer: PublicKey) -> bool {
        let mut was_known = false;
        for network in self.all() {
            was_known |= network.forget(peer).await;
        }
        was_known
    }

    pub async fn joined(&self, within: Duration) -> Result<(), NobodyMet> {
        instance::joined(self.watch(), within).await
    }

    pub fn ticket(&self) -> Ticket {
        self.current().ticket()
    }

    pub async fn set_name(&self, name: Option<String>) -> Result<(), NodeError> {
        name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
        self.live.set(Change::Name(name), &self.networks).await;
        Ok(())
    }

    pub async fn set_tags(&self, tags: Tags) {
        self.live.set(Change::Tags(tags), &self.networks).await;
    }

    pub async fn set_blob_count(&self, count: u64) {
        for network in self.all() {
            network.send(Command::SetBlobCount(count)).await;
        }
    }

    pub async fn set_access(&self, list: AccessList) {
        self.live.set(Change::Access(list), &self.networks).await;
    }

    pub async fn set_bootstrap(&self, peers: Vec<EndpointAddr>) {
        self.live.set(Change::Bootstrap(peers), &self.networks).await;
    }

    pub async fn set_seeds(&self, seeds: Vec<Seed>) {
        self.live.set(Change::Seeds(seeds), &self.networks).await;
    }

    pub async fn set_relays(&self, relays: Vec<RelayUrl>) {
        self.live.set(Change::Relays(relays), &self.networks).await;
    }

    pub async fn remember_gone(&self, time: Duration) {
        self.live.set(Change::RememberGone(time), &self.networks).await;
    }

    pub fn note_reload(&self, end: ReloadEnd) {
        self.all().iter().for_each(|network| network.note_reload(end));
    }

    /// What reads the same, for who outlives this.
    pub fn reader(&self) -> Reader {
        Reader(ReadFrom::Node { networks: self.networks.clone(), view: self.view.clone() })
    }

    /// Whether all tasks still take turns that decide something. Cancel safe.
    pub async fn turn(&self) -> bool {
        self.reader().turn().await
    }

    /// Says goodbye to all networks.
    pub async fn say_goodbye(&self) {
        let all = self.all();
        join_all(all.iter().map(|network| network.leave())).await;
    }

    /// Closes what it holds, such as the data directory.
    pub async fn close(self) {
        let _ = self.wishes.send(Wish::Stop).await;
        let _ = self.keeper.await;
        self.presenter.abort();
        let _ = self.presenter.await;
        #[cfg(feature = "blobs")]
        self.host.close_blobs().await;
    }
}

/// Tells when the node is in other networks than before.
#[derive(Debug)]
pub struct NetworkChanges {
    networks: watch::Receiver<Networks>,
    seen: Vec<NetworkTag>,
}

impl NetworkChanges {
    /// The networks after the next change, the one first whose secret is used; `None` if the node is gone. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<Network>> {
        let tags = |networks: &Networks| -> Vec<_> {
            networks.iter().map(|it| it.network().tag()).collect()
        };
        let seen = &self.seen;
        let changed = self.networks.wait_for(|now| tags(now) != *seen).await.ok()?.clone();
        self.seen = tags(&changed);
        Some(changed.iter().map(|it| it.network().clone()).collect())
    }
}

/// Reads what a node knows, in however many networks it is.
#[derive(Debug, Clone)]
pub struct Reader(ReadFrom);

#[derive(Debug, Clone)]
enum ReadFrom {
    Node {
        networks: watch::Receiver<Networks>,
        view: watch::Receiver<Arc<View>>,
    },
    /// A table that nobody fills.
    #[cfg(feature = "test-util")]
    Table(Arc<Answerer>),
}

impl Reader {
    /// Reads a table that nobody fills.
    #[cfg(feature = "test-util")]
    pub fn of_table(answerer: Answerer) -> Self {
        Self(ReadFrom::Table(answerer.into()))
    }

    /// What answers are made of: for the network whose secret is used, with the view of all.
    pub fn answerer(&self) -> Arc<Answerer> {
        match &self.0 {
            ReadFrom::Node { networks, view } => {
                let current = networks.borrow()[0].answerer.clone();
                Arc::new(Answerer { view: view.clone(), ..(*current).clone() })
            }
            #[cfg(feature = "test-util")]
            ReadFrom::Table(answerer) => answerer.clone(),
        }
    }

    /// Whether all tasks still take turns that decide something. Cancel safe.
    pub async fn turn(&self) -> bool {
        let all = match &self.0 {
            ReadFrom::Node { networks, .. } => networks.borrow().clone(),
            #[cfg(feature = "test-util")]
            ReadFrom::Table(_) => return false,
        };
        join_all(all.iter().map(|it| it.is_responsive()))
            .await
            .into_iter()
            .all(|has_turned| has_turned)
    }
}
