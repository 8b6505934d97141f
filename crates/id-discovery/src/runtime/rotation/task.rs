//! The task that has a node take over the secrets of its network: it asks for them, saves them, joins networks and leaves them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_client::{AddressPolicy, AskError, Client, FailKind, ToldKeyring};
use id_proto::{
    Network, NetworkTag, PeerState, SecretChange, SignedAnnouncement, SignedKeyring,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
};
use rand::seq::IteratorRandom;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep_until,
};
use tracing::{info, warn};

use super::{
    SecretSettings,
    merged_view::Networks,
    settings::{Live, ties},
};
use crate::{
    core::{
        Role,
        keyring::{Refusal, Secrets},
        keyring_sync::{Asking, KeyringNote},
        membership::View,
    },
    net::context::KeyringNotes,
    rpc::{ChangeRequest, SecretsHandle, ToldSecrets},
    runtime::{actor::Command, host::Host, instance::Instance},
    store::data_dir::{KeptKeyring, keyring::MAX_TRUSTED},
};

/// How long a peer may take to tell its keyring. Origin: a few round trips by satellite.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many are asked of those that were known before. Origin: a guess; some may be gone, and one may lie.
const KNOWN_ASKED: usize = 8;
/// Through how many peers a network is joined. Origin: HyParView's passive view.
const MAX_THROUGH: usize = 30;
/// When a network in which nobody is met is told who is in the others, at first and at last. Origin: a join takes less.
const INTRODUCE: Duration = Duration::from_secs(1);
const LONGEST_INTRODUCE: Duration = Duration::from_secs(60);
/// When a network is joined that couldn't be joined before. Origin: leaving it takes at most as long.
const JOIN_AGAIN: Duration = Duration::from_secs(3);
/// How long an old network is kept at most if nobody is met in the new one. Origin: joining takes a second or two, and a few more
/// if others come later.
const LEAVE_AFTER: Duration = Duration::from_secs(10);

/// What others want of the keeper.
#[derive(Debug)]
pub(super) enum Wish {
    /// Take over what the settings say.
    Configure(Box<SecretSettings>, oneshot::Sender<()>),
    /// End, and hold nothing any more.
    Stop,
}

/// Those who may change the secrets: who is configured, whom the inviters named, and who may read the data directory.
pub(super) fn trusted(
    settings: &SecretSettings,
    kept: &BTreeSet<PublicKey>,
    own_key: Option<&SecretKey>,
) -> BTreeSet<PublicKey> {
    let own = own_key.map(SecretKey::public);
    own.into_iter().chain(settings.operators.iter().chain(kept).copied()).collect()
}

/// What the next run has to know. `trusted` are the operators that inviters have named.
pub(super) fn kept(secrets: &Secrets, trusted: &BTreeSet<PublicKey>) -> KeptKeyring {
    KeptKeyring {
        keyring: secrets.keyring().cloned(),
        trusted: trusted.clone(),
        network: Some(secrets.wanted().used.tag()),
        history: secrets.history().clone(),
    }
}

/// What a keeper is made of.
pub(super) struct Parts {
    pub(super) host: Arc<Host>,
    pub(super) live: Arc<Live>,
    pub(super) handle: SecretsHandle,
    pub(super) networks: watch::Sender<Networks>,
    pub(super) notes: KeyringNotes,
    /// The key of who may read the data directory.
    pub(super) own_key: Option<SecretKey>,
    pub(super) settings: SecretSettings,
    /// The operators that inviters have named.
    pub(super) kept_trust: BTreeSet<PublicKey>,
}

pub(super) struct Keeper {
    parts: Parts,
    asking: Asking,
    asked: JoinSet<Asked>,
    leaving: JoinSet<()>,
    /// Until when networks are kept that are to be left, unless the node is connected in the new one.
    keep_until: Duration,
    /// When to tell the networks in which nobody is met who is in the others, and how often that was done.
    introduce_at: Duration,
    n_introduced: u32,
    /// When to join a network again that couldn't be joined.
    join_at: Option<Duration>,
    /// What the log has been told: the version of the keyring, and the networks.
    said: (u64, Vec<NetworkTag>),
    /// Operators who sign, and whom this node doesn't trust.
    warned_of: BTreeSet<PublicKey>,
}

/// Who was asked, and what it told.
type Asked = (PublicKey, Result<ToldKeyring, AskError>);

impl Keeper {
    pub(super) fn new(parts: Parts) -> Self {
        let now = parts.host.clock.now().mono;
        let said = {
            let secrets = parts.handle.lock();
            (secrets.version(), secrets.wanted().all().map(Network::tag).collect())
        };
        Self {
            parts,
            asking: Asking::new(now),
            asked: JoinSet::new(),
            leaving: JoinSet::new(),
            keep_until: Duration::ZERO,
            introduce_at: now,
            n_introduced: 0,
            join_at: None,
            said,
            warned_of: BTreeSet::new(),
        }
    }

    /// Runs until the node is gone.
    pub(super) async fn run(
        mut self,
        mut wishes: mpsc::Receiver<Wish>,
        mut changes: mpsc::Receiver<ChangeRequest>,
        mut noted: mpsc::Receiver<KeyringNote>,
    ) {
        let mut views = self.parts.handle.view.clone();
        self.apply(false).await;
        loop {
            let due = self.due();
            let at = self.parts.host.clock.instant(due.unwrap_or_default());
            tokio::select! {
                wish = wishes.recv() => match wish {
                    Some(Wish::Stop) | None => break,
                    Some(Wish::Configure(settings, done)) => {
                        self.configure(*settings).await;
                        let _ = done.send(());
                    }
                },
                Some(request) = changes.recv() => self.on_change(request).await,
                Some(note) = noted.recv() => self.on_noted(note),
                Some(Ok((peer, told))) = self.asked.join_next() => self.on_told(peer, told).await,
                Some(_) = self.leaving.join_next() => {}
                changed = views.changed() => match changed {
                    Ok(()) => drop(views.borrow_and_update()),
                    Err(_) => break,
                },
                () = sleep_until(at.into()), if due.is_some() => {}
            }
            self.do_what_is_due().await;
        }
        // They hold the data directory.
        self.asked.shutdown().await;
        self.leaving.shutdown().await;
    }

    fn now(&self) -> Duration {
        self.parts.host.clock.now().mono
    }

    fn due(&self) -> Option<Duration> {
        let leave = (!self.unwanted().is_empty()).then_some(self.keep_until);
        let introduce = (!self.unmet().is_empty()).then_some(self.introduce_at);
        let ask = self.asking.due().filter(|_| self.may_ask());
        [ask, leave, introduce, self.join_at].into_iter().flatten().min()
    }

    /// Only a private network has secrets to ask for, and an observer asks nobody.
    fn may_ask(&self) -> bool {
        self.parts.host.role == Role::Member && self.parts.handle.lock().wanted().used.is_private()
    }

    /// The networks in which nobody is met, although somebody is in another.
    fn unmet(&self) -> Vec<Arc<Instance>> {
        let networks = self.parts.networks.borrow();
        let (unmet, met): (Vec<_>, Vec<_>) =
            networks.iter().cloned().partition(|it| it.view().isolated);
        if met.is_empty() { Vec::new() } else { unmet }
    }

    /// Who is restarted while the secret is being changed knows nobody in the new network.
    async fn introduce(&mut self, now: Duration) {
        let unmet = self.unmet();
        if unmet.is_empty() {
            (self.introduce_at, self.n_introduced) = (now + INTRODUCE, 0);
        } else if now >= self.introduce_at {
            let wait = INTRODUCE.saturating_mul(1 << self.n_introduced.min(16));
            self.introduce_at = now + wait.min(LONGEST_INTRODUCE);
            self.n_introduced = self.n_introduced.saturating_add(1);
            let version = self.parts.handle.lock().keyring().map(|it| it.version);
            for network in unmet {
                network.send(Command::Introduce(self.through(network.network(), version))).await;
            }
        }
    }

    fn on_noted(&mut self, note: KeyringNote) {
        match note {
            KeyringNote::Has(peer, version) if version > self.parts.handle.lock().version() => {
                let n_peers = self.parts.handle.view.borrow().entries.len();
                self.asking.note(peer, version, n_peers, self.now(), rand::random());
            }
            KeyringNote::Has(..) => {}
            // The dial that found it out was one of few.
            KeyringNote::Elsewhere(peer) => {
                if self.may_ask() {
                    self.ask(peer);
                }
            }
        }
    }

    async fn do_what_is_due(&mut self) {
        let (now, is_alone) = (self.now(), self.parts.handle.view.borrow().isolated);
        self.asking.observe(is_alone, now, rand::random());
        if self.may_ask() {
            let view = self.parts.handle.view.borrow().clone();
            let neighbour = || view.neighbours.iter().copied().choose(&mut rand::rng());
            if let Some(peer) = self.asking.take_peer(now, rand::random(), neighbour) {
                self.ask(peer.into());
            }
            if self.asking.is_time_for_known(now) {
                self.known_before().await.into_iter().for_each(|peer| self.ask(peer));
            }
        }
        if self.join_at.take_if(|at| now >= *at).is_some() {
            self.apply(false).await;
        }
        self.introduce(now).await;
        self.leave_unwanted().await;
    }

    fn ask(&mut self, peer: EndpointAddr) {
        let secrets = self.parts.handle.lock();
        let networks: Vec<_> = secrets.wanted().all().cloned().collect();
        let version = secrets.version();
        drop(secrets);
        let client = Client::new(self.parts.host.endpoint.clone()).with_timeout(ANSWER_TIMEOUT);
        self.asked.spawn(ask(client, networks, peer, version));
    }

    /// Some of those whom the node knew before, and those through whom its operator wants it to join.
    async fn known_before(&self) -> Vec<EndpointAddr> {
        let policy = self.policy(&self.parts.handle.lock().wanted().used);
        let mut known = self.parts.live.bootstrap().await;
        let remembered = self.parts.live.data_dir().await.map(|dir| dir.load_peers());
        let view = self.parts.handle.view.borrow().clone();
        let gone = view.gone().into_iter().map(|peer| peer.entry.announcement.clone());
        let others: Vec<_> = remembered.into_iter().flatten().chain(gone).collect();
        let free = KNOWN_ASKED.saturating_sub(known.len());
        let chosen = others.into_iter().sample(&mut rand::rng(), free);
        known.extend(chosen.iter().map(|peer| policy.select(peer.endpoint_addr())));
        known.retain(|peer| peer.id != self.parts.host.endpoint.id());
        known.truncate(KNOWN_ASKED);
        known
    }

    fn policy(&self, network: &Network) -> AddressPolicy {
        AddressPolicy::new(network).open(&self.parts.host.endpoint.addr())
    }

    async fn on_told(&mut self, peer: PublicKey, told: Result<ToldKeyring, AskError>) {
        let told = match told {
            Ok(told) => told,
            Err(_) => return self.asking.refused(&peer, self.now(), rand::random()),
        };
        if self.parts.settings.inviters.contains(&peer) && self.parts.kept_trust.is_empty() {
            self.parts.kept_trust = told.operators.into_iter().take(MAX_TRUSTED).collect();
            self.trust();
            self.save().await;
        }
        let Some(keyring) = told.keyring else {
            return self.asking.refused(&peer, self.now(), rand::random());
        };
        let (operator, version) = (keyring.operator, keyring.version);
        if self.parts.handle.lock().offer(keyring) {
            return self.adopt(false).await;
        }
        self.asking.refused(&peer, self.now(), rand::random());
        let trusts = self.parts.handle.lock().trusted().contains(&operator);
        // Our inviter may still name its operators.
        let is_learning =
            self.parts.kept_trust.is_empty() && !self.parts.settings.inviters.is_empty();
        if !trusts
            && !is_learning
            && self.warned_of.insert(operator)
            && self.warned_of.len() <= MAX_TRUSTED
        {
            warn!(
                event = "secret_refused",
                %operator,
                version,
                "a peer tells of a new secret, signed by an operator whom this node doesn't trust: --secret-operator says whom to trust"
            );
        }
    }

    async fn on_change(&mut self, (change, response): ChangeRequest) {
        // Without a key there is no way to sign the keyring.
        let Some(key) = self.parts.own_key.clone() else { return };
        let changed = self.change(change, key);
        if let Ok(keyring) = &changed {
            self.parts.handle.lock().offer(keyring.clone());
            self.adopt(true).await;
        }
        let operators = self.parts.handle.lock().trusted().clone();
        let told = |keyring| ToldSecrets { operators, keyring: Some(keyring) };
        // An error means that the caller has disconnected.
        let _ = response.send(changed.map(told));
    }

    async fn configure(&mut self, settings: SecretSettings) {
        let configured = settings.wanted();
        self.parts.settings = settings;
        if !self.parts.handle.lock().configure(configured) {
            // This is a different network, whose inviter names its own operators.
            self.parts.kept_trust.clear();
            self.asking = Asking::new(self.now());
        }
        self.trust();
        self.adopt(false).await;
    }

    fn trust(&self) {
        let Parts { settings, kept_trust, own_key, .. } = &self.parts;
        self.parts.handle.lock().trust(trusted(settings, kept_trust, own_key.as_ref()));
    }

    fn change(&self, change: SecretChange, key: SecretKey) -> Result<SignedKeyring, Refusal> {
        let networks = self.parts.networks.borrow().clone();
        let known = |network: &Network| {
            let views = networks.iter().filter(|it| it.network().tag() == network.tag());
            let ids = views.flat_map(|it| {
                let view = it.view();
                let gone = view.gone().into_iter().map(|peer| peer.entry.node_id());
                view.entries.iter().map(|entry| entry.node_id()).chain(gone).collect::<Vec<_>>()
            });
            ids.collect()
        };
        let fresh: [u8; 32] = rand::random();
        let fresh = fresh.iter().map(|byte| format!("{byte:02x}")).collect();
        let unix = self.parts.host.clock.now().unix;
        self.parts.handle.lock().changed(change, &key, known, fresh, unix)
    }

    /// Takes over what has changed: on disk first, so that a restart at any moment finds the way.
    async fn adopt(&mut self, is_news: bool) {
        self.save().await;
        let (version, wanted) = {
            let secrets = self.parts.handle.lock();
            (secrets.version(), secrets.wanted())
        };
        self.asking.adopted(version);
        let known = (version, wanted.all().map(Network::tag).collect());
        if std::mem::replace(&mut self.said, known.clone()) != known {
            let (n_accepted, network) = (wanted.accepted.len(), wanted.used.tag());
            info!(event = "secrets_changed", version, %network, n_accepted, "secrets changed");
        }
        self.keep_until = self.now() + LEAVE_AFTER;
        self.apply(is_news).await;
        self.leave_unwanted().await;
    }

    async fn save(&self) {
        let Some(dir) = self.parts.live.data_dir().await else { return };
        let (kept, used) = {
            let secrets = self.parts.handle.lock();
            (kept(&secrets, &self.parts.kept_trust), secrets.wanted().used)
        };
        if let Err(error) = dir.save_keyring(&kept).and_then(|()| dir.save_network(&used)) {
            warn!(%error, "can't save the secrets: after a restart, the node asks others for them");
        }
    }

    /// Joins what is to be joined. `is_news`, if this node is the first to know the keyring.
    async fn apply(&mut self, is_news: bool) {
        let (wanted, version, excluded) = {
            let secrets = self.parts.handle.lock();
            let excluded: BTreeSet<_> = secrets.excluded().copied().collect();
            (secrets.wanted(), secrets.keyring().map(|it| it.version), excluded)
        };
        let networks = self.parts.networks.subscribe();
        self.parts.live.set_excluded(excluded, &networks).await;
        for network in wanted.all() {
            let is_joined = |it: &Arc<Instance>| it.network().tag() == network.tag();
            if networks.borrow().iter().any(is_joined) {
                continue;
            }
            let through = self.through(network, version);
            let ties = ties(&self.parts.handle.lock(), through, self.parts.notes.clone());
            let Parts { host, live, networks, .. } = &self.parts;
            if let Err(error) = live.join(host, network.clone(), ties, networks).await {
                warn!(%error, "can't join the network of another secret yet");
                self.join_at = Some(self.now() + JOIN_AGAIN);
                continue;
            }
            let gone = self.known(&self.parts.handle.view.borrow().clone());
            let gone = gone.into_iter().filter(|(_, state, _)| !state.is_present()).collect();
            let joined = self.parts.networks.borrow().last().cloned();
            if let Some(joined) = joined {
                joined.send(Command::Inherit(gone, Box::default())).await;
            }
        }
        self.parts.networks.send_if_modified(|networks| {
            let used = networks.iter().position(|it| it.network().tag() == wanted.used.tag());
            let is_modified = used.is_some_and(|used| used > 0);
            used.into_iter().for_each(|used| networks[..=used].rotate_right(1));
            is_modified
        });
        let all = networks.borrow().clone();
        for network in all {
            network.send(Command::SetKeyring(version, is_news)).await;
        }
    }

    /// Those of whom it is most likely that they are in `network`: first who has the same keyring.
    fn through(&self, network: &Network, version: Option<u64>) -> Vec<EndpointAddr> {
        let (policy, view) = (self.policy(network), self.parts.handle.view.borrow().clone());
        let has_keyring = |it: &SignedAnnouncement| version.is_some() && it.keyring() >= version;
        let mut peers: Vec<_> = view.entries.iter().map(|entry| &entry.announcement).collect();
        peers.sort_by_cached_key(|peer| (!has_keyring(peer), rand::random::<u32>()));
        let peers = peers.into_iter().take(MAX_THROUGH);
        peers.map(|peer| policy.select(peer.endpoint_addr())).collect()
    }

    /// Whom a view knows, their states, and how long they are gone.
    fn known(&self, view: &View) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
        let (now, secrets) = (self.now(), self.parts.handle.lock());
        let here = view.entries.iter().map(|it| (it, PeerState::Here, Duration::ZERO));
        let gone = view.gone();
        let gone = gone.iter().map(|it| (&it.entry, it.state, it.since.age(now)));
        let credible = here.chain(gone).filter(|(it, ..)| secrets.is_credible(&it.node_id()));
        credible.map(|(it, state, age)| (it.announcement.clone(), state, age)).collect()
    }

    /// The networks to be left.
    fn unwanted(&self) -> Vec<Arc<Instance>> {
        let wanted = self.parts.handle.lock().wanted();
        let networks = self.parts.networks.borrow();
        networks.iter().filter(|it| !wanted.has(it.network().tag())).cloned().collect()
    }

    /// Leaves them, if the node is connected in the network that it prefers, or waits in vain.
    async fn leave_unwanted(&mut self) {
        let unwanted = self.unwanted();
        if unwanted.is_empty() {
            return;
        }
        let used = self.parts.networks.borrow()[0].clone();
        if !used.view().has_joined() && self.now() < self.keep_until {
            return;
        }
        let dir = self.parts.live.data_dir().await;
        for network in unwanted {
            let view = network.view();
            used.send(Command::Inherit(self.known(&view), view.stats.clone().into())).await;
            let tag = network.network().tag();
            self.parts.networks.send_modify(|all| all.retain(|it| !Arc::ptr_eq(it, &network)));
            info!(event = "network_left", network = %tag, "left the network of an old secret");
            let dir = dir.clone();
            self.leaving.spawn(async move {
                network.leave().await;
                dir.iter().for_each(|dir| dir.forget_network(tag));
            });
        }
    }
}

/// Asks a peer as a member of each of `networks`, until it takes us for one.
async fn ask(client: Client, networks: Vec<Network>, peer: EndpointAddr, version: u64) -> Asked {
    let (id, mut answer) = (peer.id, Err(AskError::new(FailKind::NotMember, "no network")));
    for network in networks {
        let client = client.clone().with_network(network);
        let asked = async { client.connect(peer.clone()).await?.keyring(version).await };
        answer = asked.await;
        if !answer.as_ref().is_err_and(|error| error.kind == FailKind::NotMember) {
            break;
        }
    }
    (id, answer)
}
