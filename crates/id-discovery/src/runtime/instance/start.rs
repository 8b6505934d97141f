//! Starts an [`Instance`], in the first or an additional network of an endpoint.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use id_client::{AddressPolicy, Client};
use id_proto::{
    Keyring, Network, NetworkTag, PeerState, SignedAnnouncement, Tags, iroh_base::EndpointAddr,
};
use iroh::Endpoint;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};
use tracing::info;

use super::Instance;
#[cfg(feature = "blobs")]
use crate::store::blobs::Blobs;
use crate::{
    bootstrap::{self, Channels},
    core::{
        Counts, Role,
        membership::{Effect, Membership, MembershipConfig, OwnFacts, floor_without_record},
        overlay::Core,
    },
    gossip::Topic,
    net::{
        AddressBook, Clock, Context, Evidence, HostConfig, KeyringHints, Routes,
        context::Addresses, hubs::HubConfig, relays,
    },
    rpc::{
        Responder, SecretsHandle,
        operator::{self, Reloads},
    },
    runtime::{
        EventSender, Host, NodeConfig, NodeError,
        actor::{Actor, FIRST_SAVE, Sources, by_id},
    },
};

/// Capacity of the actor's command queue. Origin: a guess; a command takes microseconds.
const MAX_COMMANDS: usize = 16;
/// Capacity of the queue of bootstrap results and tag sets. Origin: a guess; a result takes microseconds.
const MAX_FOUND: usize = 256;
/// Capacity of the queue of sync pages. Origin: a guess; sync tasks wait when it is full.
const MAX_PAGES: usize = 4;

/// Start parameters beyond [`NodeConfig`]: host names, and the links to networks whose secret this one replaces.
#[derive(Debug, Default)]
pub(crate) struct StartOptions {
    pub(crate) hosts: HostConfig,
    pub(crate) secrets: Arc<OnceLock<SecretsHandle>>,
    /// The hubs, which all secrets of a network share.
    pub(crate) hubs: HubConfig,
    /// The blob store to serve to this network.
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<Blobs>,
    /// The networks of replaced secrets, whose saved peers carry over to this one.
    pub(crate) former: Vec<NetworkTag>,
    /// The recipient of hints about newer keyrings.
    pub(crate) keyrings: Option<KeyringHints>,
    /// Whether a restart would lose this network's secret.
    pub(crate) is_unsaved: bool,
    /// Peers to join through, besides the saved ones.
    pub(crate) through: Vec<EndpointAddr>,
    /// The number of peers in the large network from which this one takes over. That network's
    /// peers are more recent than the saved ones, which are not loaded then.
    pub(crate) takes_over: Option<usize>,
}

impl StartOptions {
    /// Returns the networks whose saved peers are loaded, `network` first.
    fn tags(&self, network: &Network) -> Vec<NetworkTag> {
        [&[network.tag()][..], &self.former].concat()
    }
}

impl Instance {
    /// Joins the network of a validated `config`, in addition to the endpoint's other networks.
    pub(crate) fn enter(
        host: Arc<Host>,
        config: NodeConfig,
        tags: Tags,
        options: StartOptions,
    ) -> Result<Self, NodeError> {
        if host.networks.has(config.network.tag()) {
            return Err(NodeError::Joined);
        }
        // An endpoint without handlers is an observer in every network.
        let role = if host.role == Role::Observer { host.role } else { config.role };
        let mut config = NodeConfig { role, gossip: config.gossip && host.has_gossip, ..config };
        config.bootstrap = host.addresses.hubs.dialable(config.bootstrap);
        let (endpoint, clock) = (host.endpoint.clone(), host.clock);
        let policy = config.address_policy();
        let (hubs, own) = (options.hubs.clone(), options.hubs.own(endpoint.addr()));
        let here = hubs.restrict(policy.clone().open(&own));
        let remembered = remembered_peers(&config, &options);
        let addrs = remembered.iter().map(|peer| here.select(peer.endpoint_addr()));
        let remembered_addrs: Vec<_> = addrs.chain(options.through.iter().cloned()).collect();
        let addrs = config.announce_addrs.select(&own, config.network.is_private());
        let addrs = host.addresses.advertised.prepend_to(addrs);
        let facts = OwnFacts { name: config.name.clone(), blob_count: 0, addrs };
        let (mut membership, mut first) = membership(&endpoint, &config, here, &facts, clock);
        first.extend(membership.begin_with_tags(tags, clock.now()));
        if options.is_unsaved {
            first.extend(membership.begin_with_keyring(Keyring::UNSAVED, clock.now()));
        }
        let evidence = Evidence::default();
        evidence.set_bootstrap(config.bootstrap.iter().map(|peer| peer.id));
        evidence.set_seeds(&options.hosts.seeds);
        remembered.iter().for_each(|peer| evidence.note_listed(peer, &config.network));
        membership.remember(remembered, clock.now());
        let known = known_peers(&config, &options, clock.now().unix);
        membership.begin_with_known(known, config.network.is_private(), clock.now());

        let (view_sender, view) = watch::channel(Arc::new(membership.view()));
        let address_book = AddressBook::default();
        let lookup = host.addresses.lookups.add(address_book.clone());
        let known = by_id(config.bootstrap.iter().chain(&remembered_addrs)).into_values();
        known.filter(|peer| !peer.is_empty()).for_each(|peer| address_book.set(peer));
        let context = Context {
            network: config.network.clone(),
            role: config.role,
            announce_addrs: config.announce_addrs,
            clock,
            view,
            policy: watch::Sender::new(policy),
            access: host.networks.access().beside(config.membership.access.clone()),
            evidence,
            supervisor: host.supervisor.clone(),
            address_book,
            routes: Routes::default(),
            gossip: Counts::default(),
            addresses: Addresses { hubs: hubs.clone(), ..host.addresses.clone() },
            endpoint: endpoint.clone(),
        };
        let subscribe = || Topic::subscribe(&context, &host.topics);
        let (topic, topic_events) = config.gossip.then(subscribe).unzip();
        // Without gossip there is no topic to join, so bootstrap is pointless.
        let (finder, found) = mpsc::channel(MAX_FOUND);
        let (networks, input_sender) = (host.networks.clone(), finder.clone());
        let sources = bootstrap::Config {
            dht: config.dht.clone(),
            mdns: config.mdns,
            dns_names: config.bootstrap_dns.clone(),
            hosts: options.hosts.clone(),
            keyrings: options.keyrings.clone(),
            has_other_networks: Arc::new(move || networks.are_several()),
        };
        let channels = topic.is_some().then(|| Channels::open(sources, &context, finder));
        let channels = channels.unwrap_or_default();
        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (operator_queue, operator_requests) = operator::channel();
        let (subscriptions, subscription_queue) = mpsc::channel(MAX_COMMANDS);
        #[cfg(feature = "blobs")]
        let has_blobs = options.blobs.is_some();
        #[cfg(not(feature = "blobs"))]
        let has_blobs = false;
        let client = Client::new(endpoint.clone()).with_network(config.network.clone());
        let responder = Arc::new(Responder {
            me: endpoint.id(),
            network: context.network.clone(),
            role,
            agent: config.membership.agent.clone(),
            features: features(&config, &options.hosts, has_blobs),
            clock,
            view: context.view.clone(),
            is_merged: false,
            client: Some(client.clone()),
            channels: channels.reports(config.gossip.then(|| context.gossip.clone())),
            #[cfg(feature = "daemon")]
            endpoint: endpoint.metrics().clone(),
            gossip: context.gossip.clone(),
            access: context.access.clone(),
            evidence: context.evidence.clone(),
            busy: host.busy.clone(),
            reloads: Reloads::default(),
            secrets: options.secrets.clone(),
            operator_queue,
            routes: context.routes.clone(),
            hubs,
            max_entries: config.membership.max_entries,
            max_probes: config.membership.max_probes,
            #[cfg(feature = "blobs")]
            blobs: options.blobs.clone(),
            #[cfg(feature = "blobs")]
            passes: host.passes.clone(),
        });
        let (page_sender, pages) = mpsc::channel(MAX_PAGES);
        let actor = Actor {
            core: Core::new(membership, rand::random(), clock.now().mono),
            networks: host.networks.clone(),
            facts,
            client,
            topic,
            own_addrs: BTreeSet::new(),
            relays: Vec::new(),
            relay: None,
            configured: by_id(&config.bootstrap),
            view: view_sender,
            events: EventSender::default(),
            pending_events: Vec::new(),
            data_dir: config.data_dir,
            published_at: clock.now().mono,
            saves: JoinSet::new(),
            unreserved: None,
            save_at: clock.now().mono + FIRST_SAVE,
            tasks: JoinSet::new(),
            imports: JoinSet::new(),
            page_sender,
            paused_sync: None,
            input_sender,
            keyrings: options.keyrings,
            context: context.clone(),
        };
        let sources = Sources {
            commands: command_queue,
            subscriptions: subscription_queue,
            pages,
            operator_requests,
            found,
            topic: topic_events,
        };
        let acting = actor.run(first, remembered_addrs, options.takes_over, sources);
        info!(event = "serving", node_id = %endpoint.id(), network = %context.network.tag(), "serving");
        let (relays, configured_relays) = watch::channel(Vec::new());
        let (supervisor, view) = (&host.supervisor, context.view.clone());
        let failover = supervisor.spawn_restarting("relays", move || {
            relays::keep_connected(endpoint.clone(), clock, view.clone(), configured_relays.clone())
        });
        let tasks = [failover, supervisor.spawn("membership", acting)].into_iter();
        #[cfg(feature = "blobs")]
        let tasks = tasks.chain(
            options
                .blobs
                .map(|it| supervisor.spawn("blob count", count_blobs(it, commands.clone()))),
        );
        Ok(Self {
            joined: host.networks.add(responder.clone()),
            context,
            commands,
            subscriptions,
            responder,
            relays,
            channels,
            _lookup: lookup,
            tasks: tasks.collect(),
        })
    }
}

/// Forwards the blob count to the actor, whose announce schedule coalesces rapid changes.
#[cfg(feature = "blobs")]
async fn count_blobs(blobs: Blobs, commands: mpsc::Sender<crate::runtime::Command>) {
    let mut count = blobs.count();
    while count.changed().await.is_ok() {
        let now = *count.borrow_and_update();
        if commands.send(crate::runtime::Command::SetBlobCount(now)).await.is_err() {
            return;
        }
    }
}

/// Maximum number of saved peers to join through. Origin: HyParView's passive view.
const MAX_REMEMBERED: usize = 30;

/// Returns the saved peers of the last run, the most reliable first.
fn remembered_peers(config: &NodeConfig, options: &StartOptions) -> Vec<SignedAnnouncement> {
    let tags = options.tags(&config.network);
    let dir = config.data_dir.iter().filter(|_| options.takes_over.is_none());
    let remembered = dir.flat_map(|dir| dir.peers_of(&tags));
    let remembered = remembered.filter(|peer| config.membership.access.admits(&peer.node_id));
    remembered.take(MAX_REMEMBERED).collect()
}

/// Returns the saved peers of the last run, with their state and its age.
fn known_peers(
    config: &NodeConfig,
    options: &StartOptions,
    unix: Duration,
) -> Vec<(SignedAnnouncement, PeerState, Duration)> {
    let tags = options.tags(&config.network);
    let dir = config.data_dir.iter().filter(|_| options.takes_over.is_none());
    let known = dir.flat_map(|dir| dir.known_of(&tags));
    known.map(|(peer, state, since)| (peer, state, unix.saturating_sub(since))).collect()
}

fn membership(
    endpoint: &Endpoint,
    config: &NodeConfig,
    address_policy: AddressPolicy,
    facts: &OwnFacts,
    clock: Clock,
) -> (Membership, Vec<Effect>) {
    let lead = floor_without_record(clock.now().unix);
    // A node without a data directory has a new identity, so any sequence number is fresh.
    let seq_floor = config.data_dir.as_ref().map_or(0, |dir| dir.seq_floor().max(lead));
    let configured = config.bootstrap.iter().map(|peer| peer.id);
    let membership = MembershipConfig {
        gossip: config.gossip,
        // An observer makes no optional requests.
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
