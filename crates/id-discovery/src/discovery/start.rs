//! Starts discovery: on an endpoint of its own, or in one more network of an endpoint that it uses already.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_client::{AddressPolicy, Client};
use id_proto::{
    HostPort, Network, NetworkTag, PeerState, Seed, SignedAnnouncement, TagError, Tags,
    iroh_base::EndpointAddr,
};
use iroh::Endpoint;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::info;

use super::{Discovery, NodeError};
#[cfg(feature = "blobs")]
use crate::blobs::Blobs;
use crate::{
    actor::{Actor, FIRST_SAVE, Sources, by_id},
    address_book::{AddressBook, Routes},
    advertise::{Advertised, Advertiser},
    bootstrap::Channels,
    config::{DhtBootstrap, NodeConfig, Role, check_name},
    counts::Counts,
    events::EventSender,
    handover::{self, Reloads},
    host::Host,
    hosts::{HostConfig, MAX_SEEDS},
    membership::{
        Effect, Membership, MembershipConfig, OwnFacts, REMEMBER_GONE, floor_without_record,
    },
    overlay::Core,
    relays,
    rotation::Notes,
    service::Answerer,
    shared::{Clock, Shared},
    topic::{ProgramTopics, Topic},
};

/// Most commands that wait for the actor. Origin: a guess; it takes them within microseconds.
const MAX_COMMANDS: usize = 16;
/// Most found peers that wait for the actor. Origin: a guess; it takes them within microseconds.
const MAX_FOUND: usize = 256;
/// Most pages of tables that wait for the actor. Origin: a guess; whoever reads them waits for it.
const MAX_PAGES: usize = 4;

/// Start parameters beyond [`NodeConfig`]: host names, and the links to networks whose secret this one replaces.
#[derive(Debug, Default)]
pub(crate) struct Ties {
    pub(crate) hosts: HostConfig,
    /// The blobs that its members see, too.
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<Blobs>,
    /// The networks of the secrets that were replaced: whom the last run knew there is remembered here.
    pub(crate) former: Vec<NetworkTag>,
    /// Who wants to know where there may be a newer keyring.
    pub(crate) keyrings: Option<Notes>,
    /// Through whom to join besides those whom the last run knew.
    pub(crate) through: Vec<EndpointAddr>,
}

impl Ties {
    /// The networks whose peers are remembered, that of `network` first.
    fn tags(&self, network: &Network) -> Vec<NetworkTag> {
        [&[network.tag()][..], &self.former].concat()
    }
}

impl Discovery {
    /// Starts at once. For [`crate::daemon`].
    #[doc(hidden)]
    pub fn start(endpoint: Endpoint, config: NodeConfig, tags: Tags) -> Result<Self, NodeError> {
        Self::start_tied(endpoint, config, tags, Ties::default(), Advertiser::default())
    }

    pub(crate) fn start_tied(
        endpoint: Endpoint,
        config: NodeConfig,
        tags: Tags,
        ties: Ties,
        advertiser: Advertiser,
    ) -> Result<Self, NodeError> {
        check(&config)?;
        let events = EventSender::default();
        let host = Arc::new(Host::new(endpoint, &config, &events, advertiser)?);
        #[cfg(feature = "blobs")]
        let ties = Ties { blobs: host.blobs(), ..ties };
        Self::enter(host, config, tags, events, ties)
    }

    /// Joins the network of `config`, which was checked, beside those that the endpoint is in.
    pub(crate) fn enter(
        host: Arc<Host>,
        config: NodeConfig,
        tags: Tags,
        events: EventSender,
        ties: Ties,
    ) -> Result<Self, NodeError> {
        if host.networks.has(config.network.tag()) {
            return Err(NodeError::Joined);
        }
        // Who serves nobody can only watch other networks, too.
        let role = if host.role == Role::Observer { host.role } else { config.role };
        let config = NodeConfig { role, gossip: config.gossip && host.has_gossip, ..config };
        let (endpoint, clock) = (host.endpoint.clone(), host.clock);
        let policy = config.address_policy();
        let here = policy.clone().open(&endpoint.addr());
        let remembered = remembered_peers(&config, &ties);
        let addrs = remembered.iter().map(|peer| here.select(peer.endpoint_addr()));
        let remembered_addrs: Vec<_> = addrs.chain(ties.through.iter().cloned()).collect();
        let facts = own_facts(&endpoint, &config, host.networks.advertised());
        let (mut membership, mut first) = membership(&endpoint, &config, here, &facts, clock);
        first.extend(membership.begin_with_tags(tags, clock.now()));
        membership.remember(remembered, clock.now());
        let known = known_peers(&config, &ties, clock.now().unix);
        membership.begin_with_known(known, config.network.is_private(), clock.now());

        let (view_sender, view) = watch::channel(Arc::new(membership.view()));
        let address_book = AddressBook::default();
        let lookup = host.networks.lookups().add(address_book.clone());
        let known = by_id(config.bootstrap.iter().chain(&remembered_addrs)).into_values();
        known.filter(|peer| !peer.is_empty()).for_each(|peer| address_book.set(peer));
        let shared = Shared {
            network: config.network.clone(),
            role: config.role,
            announce_addrs: config.announce_addrs,
            clock,
            view,
            policy: watch::Sender::new(policy),
            access: host.networks.access_by(config.membership.access.clone()),
            address_book,
            routes: Routes::default(),
            gossip: Counts::default(),
            networks: host.networks.clone(),
            endpoint: endpoint.clone(),
        };
        let (topic, topic_events) = match config.gossip.then(|| Topic::subscribe(&shared)) {
            Some((topic, events)) => (Some(topic), Some(events)),
            None => (None, None),
        };
        // Without gossip there is no topic to find others in.
        let (finder, found) = mpsc::channel(MAX_FOUND);
        let channels = topic.is_some().then(|| Channels::open(&config, &ties, &shared, finder));
        let channels = channels.unwrap_or_default();
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (handover, handed) = handover::channel();
        #[cfg(feature = "blobs")]
        let has_blobs = ties.blobs.is_some();
        #[cfg(not(feature = "blobs"))]
        let has_blobs = false;
        let answerer = Arc::new(Answerer {
            me: endpoint.id(),
            network: shared.network.clone(),
            role,
            agent: config.membership.agent.clone(),
            features: features(&config, &ties.hosts, has_blobs),
            clock,
            view: shared.view.clone(),
            channels: channels.reports(config.gossip.then(|| shared.gossip.clone())),
            #[cfg(feature = "daemon")]
            endpoint: endpoint.metrics().clone(),
            gossip: shared.gossip.clone(),
            access: shared.access.clone(),
            busy: host.busy.clone(),
            reloads: Reloads::default(),
            handover,
            commands: commands.downgrade(),
            routes: shared.routes.clone(),
            max_entries: config.membership.max_entries,
            max_probes: config.membership.max_probes,
            #[cfg(feature = "blobs")]
            blobs: ties.blobs.clone(),
            #[cfg(feature = "blobs")]
            passes: host.passes.clone(),
        });
        let programs =
            ProgramTopics::new(shared.clone(), topic.is_some().then(|| host.networks.topics()));
        let (told, pages) = mpsc::channel(MAX_PAGES);
        let actor = Actor {
            core: Core::new(membership, rand::random(), clock.now().mono),
            facts,
            client: Client::new(endpoint.clone()).with_network(config.network),
            topic,
            own_addrs: BTreeSet::new(),
            relays: Vec::new(),
            relay: None,
            configured: by_id(&config.bootstrap),
            view: view_sender,
            events,
            untold: Vec::new(),
            data_dir: config.data_dir,
            shown_at: clock.now().mono,
            save_at: clock.now().mono + FIRST_SAVE,
            tasks: JoinSet::new(),
            told,
            keyrings: ties.keyrings,
            shared: shared.clone(),
        };
        let sources =
            Sources { commands: command_queue, pages, handed, found, topic: topic_events };
        let acting = actor.run(first, remembered_addrs, sources);
        info!(event = "serving", node_id = %endpoint.id(), network = %shared.network.tag(), "serving");
        let (relays, told_relays) = watch::channel(Vec::new());
        let keeper = relays::keep_connected(endpoint, clock, shared.view.clone(), told_relays);
        let tasks = [tokio::spawn(keeper), tokio::spawn(acting)].into_iter();
        #[cfg(feature = "blobs")]
        let tasks =
            tasks.chain(ties.blobs.map(|blobs| tokio::spawn(count_blobs(blobs, commands.clone()))));
        Ok(Self {
            joined: host.networks.add(answerer.clone()),
            host,
            shared,
            commands,
            answerer,
            programs,
            relays,
            channels,
            _lookup: lookup,
            _tasks: tasks.map(AbortOnDropHandle::new).collect(),
        })
    }
}

/// Has the number of blobs announced. The schedule of announcements gathers what changes quickly.
#[cfg(feature = "blobs")]
async fn count_blobs(blobs: Blobs, commands: mpsc::Sender<crate::actor::Command>) {
    let mut count = blobs.count();
    while count.changed().await.is_ok() {
        let now = *count.borrow_and_update();
        if commands.send(crate::actor::Command::SetBlobCount(now)).await.is_err() {
            return;
        }
    }
}

// What discovery is to be like.

/// Makes a [`Discovery`].
#[derive(Debug)]
#[must_use = "it does nothing until it is spawned"]
pub struct Builder {
    place: Place,
    hosts: HostConfig,
    config: NodeConfig,
    tags: Result<Tags, TagError>,
    remember_gone: Duration,
}

/// Where discovery runs.
#[derive(Debug)]
enum Place {
    /// On an endpoint that is in no network yet.
    Endpoint(Endpoint),
    /// Beside other networks.
    Host(Arc<Host>),
}

impl Builder {
    /// Others are looked for on the local network, and in the DHT unless the network is private: a private one contacts
    /// no third party unless it is told to.
    pub(super) fn new(endpoint: Endpoint, network: Network) -> Self {
        let config = default_config(&endpoint, network);
        Self {
            place: Place::Endpoint(endpoint),
            hosts: HostConfig::default(),
            config,
            tags: Ok(Tags::default()),
            remember_gone: REMEMBER_GONE,
        }
    }

    /// The same on an endpoint that discovery uses already.
    pub(super) fn beside(host: Arc<Host>, network: Network) -> Self {
        let config = default_config(&host.endpoint, network);
        Self {
            place: Place::Host(host),
            hosts: HostConfig::default(),
            config,
            tags: Ok(Tags::default()),
            remember_gone: REMEMBER_GONE,
        }
    }

    /// What others shall call this node.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.config.name = Some(name.into());
        self
    }

    /// Which program this is, in at most 32 bytes: `pipe/1.2`. See [`Peer::agent`](crate::Peer::agent).
    pub fn agent(mut self, agent: impl Into<String>) -> Self {
        self.config.membership.agent = agent.into();
        self
    }

    /// What it says of itself, such as `[("role", "worker")]`, in place of what was given before: see [`Tags`].
    pub fn tags<K: Into<String>, V: Into<String>>(
        mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.tags = Tags::new(tags);
        self
    }

    /// Peers to join through, besides those that are found.
    pub fn bootstrap(mut self, peers: impl IntoIterator<Item = impl Into<EndpointAddr>>) -> Self {
        self.config.bootstrap.extend(peers.into_iter().map(Into::into));
        self
    }

    /// Adds up to 64 peers to join through by `[ID@]HOST[:PORT]`. The port defaults to 4433.
    ///
    /// A name stands for all its A and AAAA records, and is resolved again while the node runs; it may include this node, or
    /// not exist yet. On a private network, a peer without an id must prove the secret before it is joined. For TXT and SRV
    /// records, see [`NodeConfig::bootstrap_dns`].
    ///
    /// ```no_run
    /// # async fn join(builder: id_discovery::Builder) -> Result<(), Box<dyn std::error::Error>> {
    /// let id = builder.seeds(["seed.example.org:4433".parse()?]).spawn().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = Seed>) -> Self {
        self.hosts.seeds.extend(seeds);
        self
    }

    /// Adds up to six addresses at which peers reach this endpoint, such as a published container port or a 1:1 NAT address.
    ///
    /// They come first in announcements regardless of [`AnnounceAddrs`](crate::AnnounceAddrs), and are part of tickets. The port
    /// defaults to the bound one. Names are resolved every 30 s; [`spawn`](Self::spawn) waits up to 2 s for the first result.
    /// The addresses apply to all networks of the endpoint, and can be set only for the first.
    pub fn advertise(mut self, hosts: impl IntoIterator<Item = HostPort>) -> Self {
        self.hosts.advertise.extend(hosts);
        self
    }

    /// In which DHT to look for others, if in any. If nothing is said, in BitTorrent's on a network without a secret, and in
    /// none on a private one.
    ///
    /// In BitTorrent's, members find each other wherever they are, without a server. Its nodes are strangers': they learn this
    /// machine's address, and that it looks for something. For what, only members can tell. Each of its networks costs a search
    /// every minute, and one every few seconds while nobody is found.
    pub fn dht(mut self, dht: impl Into<Option<DhtBootstrap>>) -> Self {
        self.config.dht = dht.into();
        self
    }

    /// Whether to look for others on the local network, and to be found there.
    pub fn mdns(mut self, is_wanted: bool) -> Self {
        self.config.mdns = is_wanted;
        self
    }

    /// For how long peers are remembered that are gone; 72 hours, if nothing is said. See [`Discovery::gone`].
    pub fn remember_gone(mut self, time: Duration) -> Self {
        self.remember_gone = time;
        self
    }

    /// Only looks others up: announces nothing, answers nobody, and needs no router.
    pub fn observer(mut self) -> Self {
        self.config.role = Role::Observer;
        self
    }

    /// Changes anything else.
    pub fn configure(mut self, change: impl FnOnce(&mut NodeConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Starts to find others. To be found, [register](Discovery::register) it at the endpoint's router.
    ///
    /// # Errors
    ///
    /// If something that was asked for can't be. Not if nobody can be reached.
    pub async fn spawn(self) -> Result<Discovery, NodeError> {
        check(&self.config)?;
        if self.hosts.seeds.len() > MAX_SEEDS {
            return Err(NodeError::OutOfBounds("seeds"));
        }
        let (tags, ties) = (self.tags?, Ties { hosts: self.hosts, ..Ties::default() });
        let discovery = match self.place {
            Place::Endpoint(endpoint) => {
                let advertiser = Advertiser::start(&endpoint, &ties.hosts.advertise).await?;
                Discovery::start_tied(endpoint, self.config, tags, ties, advertiser)?
            }
            Place::Host(_) if !ties.hosts.advertise.is_empty() => {
                return Err(NodeError::AdvertiseOnJoin);
            }
            Place::Host(host) => {
                Discovery::enter(host, self.config, tags, EventSender::default(), ties)?
            }
        };
        discovery.remember_gone(self.remember_gone).await;
        Ok(discovery)
    }
}

fn default_config(endpoint: &Endpoint, network: Network) -> NodeConfig {
    let is_local = endpoint.bound_sockets().iter().all(|socket| socket.ip().is_loopback());
    let mut config = NodeConfig {
        dht: (cfg!(feature = "dht") && !network.is_private() && !is_local)
            .then_some(DhtBootstrap::Public),
        mdns: cfg!(feature = "mdns") && !is_local,
        ..NodeConfig::new(network)
    };
    config.membership.agent = concat!("id-discovery/", env!("ID_VERSION")).to_owned();
    config
}

// What a configuration amounts to.

/// Most remembered peers that a node joins through. Origin: HyParView's passive view.
const MAX_REMEMBERED: usize = 30;

fn check(config: &NodeConfig) -> Result<(), NodeError> {
    config.name.as_deref().map_or(Ok(()), check_name).map_err(NodeError::Name)?;
    config.membership.check().map_err(NodeError::OutOfBounds)?;
    if config.dht.is_some() && cfg!(not(feature = "dht")) {
        return Err(NodeError::Lacks("dht"));
    }
    if config.mdns && cfg!(not(feature = "mdns")) {
        return Err(NodeError::Lacks("mdns"));
    }
    Ok(())
}

/// Whom the last run knew, the most certain first.
fn remembered_peers(config: &NodeConfig, ties: &Ties) -> Vec<SignedAnnouncement> {
    let tags = ties.tags(&config.network);
    let remembered = config.data_dir.iter().flat_map(|dir| dir.peers_of(&tags));
    let remembered = remembered.filter(|peer| config.membership.access.admits(&peer.node_id));
    remembered.take(MAX_REMEMBERED).collect()
}

/// Whom the last run knew, the state of each, and how long ago that was.
fn known_peers(
    config: &NodeConfig,
    ties: &Ties,
    unix: Duration,
) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
    let tags = ties.tags(&config.network);
    let known = config.data_dir.iter().flat_map(|dir| dir.known_of(&tags));
    known.map(|(peer, state, since)| (peer, state, unix.saturating_sub(since))).collect()
}

fn own_facts(endpoint: &Endpoint, config: &NodeConfig, advertised: &Advertised) -> OwnFacts {
    let addrs = config.announce_addrs.select(&endpoint.addr(), config.network.is_private());
    OwnFacts { name: config.name.clone(), blob_count: 0, addrs: advertised.prepend_to(addrs) }
}

fn membership(
    endpoint: &Endpoint,
    config: &NodeConfig,
    address_policy: AddressPolicy,
    facts: &OwnFacts,
    clock: Clock,
) -> (Membership, Vec<Effect>) {
    let lead = floor_without_record(clock.now().unix);
    // Whoever keeps nothing has a new identity, of which nobody has heard.
    let seq_floor = config.data_dir.as_ref().map_or(0, |dir| dir.seq_floor().max(lead));
    let configured = config.bootstrap.iter().map(|peer| peer.id);
    let membership = MembershipConfig {
        gossip: config.gossip,
        // An observer asks nobody anything that it needn't.
        verify_gap: config.membership.verify_gap.filter(|_| config.role == Role::Member),
        configured: config.membership.configured.iter().copied().chain(configured).collect(),
        address_policy,
        ..config.membership.clone()
    };
    let key = endpoint.secret_key().clone();
    Membership::new(key, membership, facts.clone(), seq_floor, clock.now())
}

fn features(config: &NodeConfig, hosts: &HostConfig, has_blobs: bool) -> Vec<String> {
    let features = [
        ("gossip", config.gossip),
        ("dht", config.gossip && config.dht.is_some()),
        ("mdns", config.gossip && config.mdns),
        ("dns", config.gossip && !(config.bootstrap_dns.is_empty() && hosts.seeds.is_empty())),
        ("blobs", has_blobs),
    ];
    features.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name.to_owned()).collect()
}
