//! The task that fetches and saves keyrings, and joins and leaves networks accordingly.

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
    settings::{Settings, start_options},
};
use crate::{
    core::{
        KeyringHint, Role, View,
        keyring::{Refusal, Secrets},
        keyring_sync::KeyringSync,
    },
    net::KeyringHints,
    rpc::{ChangeRequest, KeyringResponse, SecretsHandle},
    runtime::{Command, Host, Instance},
    store::data_dir::{KeptKeyring, keyring::MAX_TRUSTED},
};

/// Timeout of a keyring request. Origin: a few satellite round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of formerly known peers to query. Origin: a guess; some may be gone, and one may lie.
const MAX_KNOWN_QUERIED: usize = 8;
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

/// A request to the task.
#[derive(Debug)]
pub(super) enum Request {
    /// Apply reloaded settings.
    Configure(Box<SecretSettings>, oneshot::Sender<()>),
    /// Stop and release all resources.
    Stop,
}

/// Returns the operators that may change the secrets: the configured ones, those named by inviters,
/// and the data directory's.
pub(super) fn trusted(
    settings: &SecretSettings,
    kept: &BTreeSet<PublicKey>,
    own_key: Option<&SecretKey>,
) -> BTreeSet<PublicKey> {
    let own = own_key.map(SecretKey::public);
    own.into_iter().chain(settings.operators.iter().chain(kept).copied()).collect()
}

/// Returns the state to save. `trusted` are the operators that inviters have named.
pub(super) fn kept(secrets: &Secrets, trusted: &BTreeSet<PublicKey>) -> KeptKeyring {
    KeptKeyring {
        keyring: secrets.keyring().cloned(),
        trusted: trusted.clone(),
        network: Some(secrets.wanted().used.tag()),
        history: secrets.history().clone(),
    }
}

/// The handles and settings of the task.
pub(super) struct Parts {
    pub(super) host: Arc<Host>,
    pub(super) live: Arc<Settings>,
    pub(super) handle: SecretsHandle,
    pub(super) networks: watch::Sender<Networks>,
    pub(super) notes: KeyringHints,
    /// The operator key of the data directory.
    pub(super) own_key: Option<SecretKey>,
    pub(super) settings: SecretSettings,
    /// The operators that inviters have named.
    pub(super) kept_trust: BTreeSet<PublicKey>,
}

pub(super) struct RotationTask {
    parts: Parts,
    sync: KeyringSync,
    in_flight: JoinSet<Response>,
    leaving: JoinSet<()>,
    /// The deadline for leaving old networks even if the new one is not joined.
    keep_until: Duration,
    /// The time of the next introduction, and the number made so far.
    introduce_at: Duration,
    n_introduced: u32,
    /// The time to retry a failed join.
    join_at: Option<Duration>,
    /// The keyring version and networks that were last logged.
    logged: (u64, Vec<NetworkTag>),
    /// The untrusted signers that were logged.
    warned_of: BTreeSet<PublicKey>,
}

/// The result of a keyring request, with the peer's id.
type Response = (PublicKey, Result<ToldKeyring, AskError>);

impl RotationTask {
    pub(super) fn new(parts: Parts) -> Self {
        let now = parts.host.clock.now().mono;
        let logged = {
            let secrets = parts.handle.lock();
            (secrets.version(), secrets.wanted().all().map(Network::tag).collect())
        };
        Self {
            parts,
            sync: KeyringSync::new(now),
            in_flight: JoinSet::new(),
            leaving: JoinSet::new(),
            keep_until: Duration::ZERO,
            introduce_at: now,
            n_introduced: 0,
            join_at: None,
            logged,
            warned_of: BTreeSet::new(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Request>,
        mut changes: mpsc::Receiver<ChangeRequest>,
        mut noted: mpsc::Receiver<KeyringHint>,
    ) {
        let mut views = self.parts.handle.view.clone();
        self.apply(false).await;
        loop {
            let due = self.due();
            let at = self.parts.host.clock.instant(due.unwrap_or_default());
            tokio::select! {
                request = requests.recv() => match request {
                    Some(Request::Stop) | None => break,
                    Some(Request::Configure(settings, done)) => {
                        self.configure(*settings).await;
                        let _ = done.send(());
                    }
                },
                Some(request) = changes.recv() => self.on_change(request).await,
                Some(note) = noted.recv() => self.on_hint(note),
                Some(Ok((peer, response))) = self.in_flight.join_next() => self.on_response(peer, response).await,
                Some(_) = self.leaving.join_next() => {}
                changed = views.changed() => match changed {
                    Ok(()) => drop(views.borrow_and_update()),
                    Err(_) => break,
                },
                () = sleep_until(at.into()), if due.is_some() => {}
            }
            self.run_due().await;
        }
        // These tasks hold the data directory.
        self.in_flight.shutdown().await;
        self.leaving.shutdown().await;
    }

    fn now(&self) -> Duration {
        self.parts.host.clock.now().mono
    }

    fn due(&self) -> Option<Duration> {
        let leave = (!self.unwanted().is_empty()).then_some(self.keep_until);
        let introduce = (!self.isolated().is_empty()).then_some(self.introduce_at);
        let request_keyring = self.sync.due().filter(|_| self.may_request());
        [request_keyring, leave, introduce, self.join_at].into_iter().flatten().min()
    }

    /// Returns whether the node requests keyrings: only a member of a private network does.
    fn may_request(&self) -> bool {
        self.parts.host.role == Role::Member && self.parts.handle.lock().wanted().used.is_private()
    }

    /// Returns the networks in which the node is isolated, if there is one in which it is not.
    fn isolated(&self) -> Vec<Arc<Instance>> {
        let networks = self.parts.networks.borrow();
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

    fn on_hint(&mut self, note: KeyringHint) {
        match note {
            KeyringHint::Has(peer, version) if version > self.parts.handle.lock().version() => {
                let n_peers = self.parts.handle.view.borrow().entries.len();
                self.sync.note(peer, version, n_peers, self.now(), rand::random());
            }
            KeyringHint::Has(..) => {}
            // No backoff is needed: the dial that produced this hint was rate limited.
            KeyringHint::Elsewhere(peer) => {
                if self.may_request() {
                    self.request_keyring(peer);
                }
            }
        }
    }

    async fn run_due(&mut self) {
        let (now, is_alone) = (self.now(), self.parts.handle.view.borrow().isolated);
        self.sync.observe(is_alone, now, rand::random());
        if self.may_request() {
            let view = self.parts.handle.view.borrow().clone();
            let neighbour = || view.neighbours.iter().copied().choose(&mut rand::rng());
            if let Some(peer) = self.sync.take_peer(now, rand::random(), neighbour) {
                self.request_keyring(peer.into());
            }
            if self.sync.take_due_poll(now) {
                self.known_before().await.into_iter().for_each(|peer| self.request_keyring(peer));
            }
        }
        if self.join_at.take_if(|at| now >= *at).is_some() {
            self.apply(false).await;
        }
        self.introduce(now).await;
        self.leave_unwanted().await;
    }

    fn request_keyring(&mut self, peer: EndpointAddr) {
        let secrets = self.parts.handle.lock();
        let networks: Vec<_> = secrets.wanted().all().cloned().collect();
        let version = secrets.version();
        drop(secrets);
        let client = Client::new(self.parts.host.endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
        self.in_flight.spawn(request_keyring(client, networks, peer, version));
    }

    /// Returns the bootstrap peers and a sample of formerly known peers.
    async fn known_before(&self) -> Vec<EndpointAddr> {
        let policy = self.policy(&self.parts.handle.lock().wanted().used);
        let mut known = self.parts.live.bootstrap().await;
        let remembered = self.parts.live.data_dir().await.map(|dir| dir.load_peers());
        let view = self.parts.handle.view.borrow().clone();
        let gone = view.gone().into_iter().map(|peer| peer.entry.announcement.clone());
        let others: Vec<_> = remembered.into_iter().flatten().chain(gone).collect();
        let free = MAX_KNOWN_QUERIED.saturating_sub(known.len());
        let chosen = others.into_iter().sample(&mut rand::rng(), free);
        known.extend(chosen.iter().map(|peer| policy.select(peer.endpoint_addr())));
        known.retain(|peer| peer.id != self.parts.host.endpoint.id());
        known.truncate(MAX_KNOWN_QUERIED);
        known
    }

    fn policy(&self, network: &Network) -> AddressPolicy {
        AddressPolicy::new(network).open(&self.parts.host.endpoint.addr())
    }

    async fn on_response(&mut self, peer: PublicKey, response: Result<ToldKeyring, AskError>) {
        let Ok(response) = response else {
            return self.sync.refused(&peer, self.now(), rand::random());
        };
        if self.parts.settings.inviters.contains(&peer) && self.parts.kept_trust.is_empty() {
            self.parts.kept_trust = response.operators.into_iter().take(MAX_TRUSTED).collect();
            self.trust();
            self.save().await;
        }
        let Some(keyring) = response.keyring else {
            return self.sync.refused(&peer, self.now(), rand::random());
        };
        let (operator, version) = (keyring.operator, keyring.version);
        if self.parts.handle.lock().offer(keyring) {
            return self.adopt(false).await;
        }
        self.sync.refused(&peer, self.now(), rand::random());
        let trusts = self.parts.handle.lock().trusted().contains(&operator);
        // The inviter may still name its operators.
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
                "ignoring a keyring signed by an untrusted operator: to trust it, pass its id to --secret-operator"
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
        let with_operators = |keyring| KeyringResponse { operators, keyring: Some(keyring) };
        // An error means that the caller has disconnected.
        let _ = response.send(changed.map(with_operators));
    }

    async fn configure(&mut self, settings: SecretSettings) {
        let configured = settings.wanted();
        self.parts.settings = settings;
        if !self.parts.handle.lock().configure(configured) {
            // This is a different network, whose inviter names its own operators.
            self.parts.kept_trust.clear();
            self.sync = KeyringSync::new(self.now());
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

    /// Applies a changed keyring. It is saved first, so that the node can rejoin after a crash at
    /// any point.
    async fn adopt(&mut self, is_news: bool) {
        self.save().await;
        let (version, wanted) = {
            let secrets = self.parts.handle.lock();
            (secrets.version(), secrets.wanted())
        };
        self.sync.adopted(version);
        let known = (version, wanted.all().map(Network::tag).collect());
        if std::mem::replace(&mut self.logged, known.clone()) != known {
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
            warn!(%error, "cannot save the secrets: after a restart, the node requests them from peers");
        }
    }

    /// Joins the missing networks. `is_news` is whether the keyring originates at this node.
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
            let options =
                start_options(&self.parts.handle.lock(), through, self.parts.notes.clone());
            let Parts { host, live, networks, .. } = &self.parts;
            if let Err(error) = live.join(host, network.clone(), options, networks).await {
                warn!(%error, "cannot join the network of another secret; retrying");
                self.join_at = Some(self.now() + JOIN_RETRY_DELAY);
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

    /// Returns the peers most likely to be in `network`: first those with the same keyring version.
    fn through(&self, network: &Network, version: Option<u64>) -> Vec<EndpointAddr> {
        let (policy, view) = (self.policy(network), self.parts.handle.view.borrow().clone());
        let has_keyring = |it: &SignedAnnouncement| version.is_some() && it.keyring() >= version;
        let mut peers: Vec<_> = view.entries.iter().map(|entry| &entry.announcement).collect();
        peers.sort_by_cached_key(|peer| (!has_keyring(peer), rand::random::<u32>()));
        let peers = peers.into_iter().take(MAX_THROUGH);
        peers.map(|peer| policy.select(peer.endpoint_addr())).collect()
    }

    /// Returns the peers of a view, with their state and the time since they went.
    fn known(&self, view: &View) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
        let (now, secrets) = (self.now(), self.parts.handle.lock());
        let here = view.entries.iter().map(|it| (it, PeerState::Here, Duration::ZERO));
        let gone = view.gone();
        let gone = gone.iter().map(|it| (&it.entry, it.state, it.since.age(now)));
        let credible = here.chain(gone).filter(|(it, ..)| secrets.is_credible(&it.node_id()));
        credible.map(|(it, state, age)| (it.announcement.clone(), state, age)).collect()
    }

    /// Returns the networks to leave.
    fn unwanted(&self) -> Vec<Arc<Instance>> {
        let wanted = self.parts.handle.lock().wanted();
        let networks = self.parts.networks.borrow();
        networks.iter().filter(|it| !wanted.has(it.network().tag())).cloned().collect()
    }

    /// Leaves old networks once the network in use is joined, or at the deadline.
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

/// Requests a peer's keyring, with the proof of each network in turn until one is accepted.
async fn request_keyring(
    client: Client,
    networks: Vec<Network>,
    peer: EndpointAddr,
    version: u64,
) -> Response {
    let (id, mut result) = (peer.id, Err(AskError::new(FailKind::NotMember, "no network")));
    for network in networks {
        let client = client.clone().with_network(network);
        let in_flight = async { client.connect(peer.clone()).await?.keyring(version).await };
        result = in_flight.await;
        if !result.as_ref().is_err_and(|error| error.kind == FailKind::NotMember) {
            break;
        }
    }
    (id, result)
}
