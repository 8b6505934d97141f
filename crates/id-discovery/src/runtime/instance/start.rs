//! Starts an [`Instance`], in the first or an additional network of an endpoint.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use id_client::{AddressPolicy, default_route};
use id_core::{
    Counts, Role, Served,
    keyring::Restrictions,
    membership::{
        Checkpoints, Membership, MembershipConfig, OwnFacts, PeerIps, floor_without_record,
    },
    overlay::{Core, Input},
};
use id_proto::{NetworkTag, iroh_base::EndpointAddr};
use iroh::Endpoint;
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
};
use tokio_util::task::AbortOnDropHandle;

use super::Instance;
#[cfg(feature = "blobs")]
use crate::store::blobs::Blobs;
use crate::{
    bootstrap,
    net::{
        AddressBook, Clock, Context, Evidence, HostConfig, KeyringHints, Routes, Supervisor,
        context::Addresses, relays,
    },
    rpc::{
        Responder, SecretsHandle,
        operator::{self, Reloads},
    },
    runtime::{
        EventSender, Host, NodeConfig, NodeError,
        actor::{Actor, FIRST_SAVE_DELAY, Published, ServedSecrets, Sources, by_id, warn_if_taken},
    },
    store::data_dir::SavedPeers,
};

/// Capacity of the actor's command queue. Origin: a guess; a command takes microseconds.
const MAX_COMMANDS: usize = 16;
/// Maximum number of subscriptions that wait to start; further ones start when they are first read.
/// Origin: a guess; each takes a pointer.
const MAX_SUBSCRIBING: usize = 4096;
/// Capacity of the queue of bootstrap results and tag sets. Origin: a guess; a result takes microseconds.
const MAX_FOUND: usize = 256;
/// Capacity of the queue of sync pages. Origin: a guess; sync tasks wait when it is full.
const MAX_PAGES: usize = 4;

/// Start parameters beyond [`NodeConfig`]: host names, and the state of the network's secrets.
#[derive(Debug)]
pub(crate) struct StartOptions {
    pub(crate) hosts: HostConfig,
    pub(crate) secrets: Arc<OnceLock<SecretsHandle>>,
    pub(crate) restrictions: Restrictions,
    /// The blob store to serve to this network.
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<Blobs>,
    /// The tags under which the last run may have saved its peers, that of the secret in use first.
    pub(crate) tags: Vec<NetworkTag>,
    /// The recipient of hints about newer keyrings.
    pub(crate) keyrings: KeyringHints,
    /// Peers to join through, besides the saved ones.
    pub(crate) through: Vec<EndpointAddr>,
    pub(crate) events: EventSender,
}

impl Instance {
    /// Joins the network of a validated `config`, in addition to the endpoint's other networks.
    pub(crate) fn enter(
        host: Arc<Host>,
        config: NodeConfig,
        options: StartOptions,
    ) -> Result<Self, NodeError> {
        if host.networks.has(config.network.tag()) {
            return Err(NodeError::Joined);
        }
        // An endpoint without handlers is an observer in every network.
        let role = host.role_for(config.role);
        let mut config = NodeConfig { role, gossip: config.gossip && host.has_gossip, ..config };
        let bootstrap = watch::Sender::new(config.bootstrap.clone());
        config.bootstrap = host.addresses.hubs.dialable(config.bootstrap);
        let configured_access = Arc::new(config.membership.access.clone());
        config.membership.access =
            options.restrictions.narrow(&configured_access, config.network.tag());
        let (endpoint, clock) = (host.endpoint.clone(), host.clock);
        let policy = config.address_policy();
        let hubs = host.addresses.hubs.for_network();
        let own = hubs.own(endpoint.addr());
        let here = hubs.restrict(policy.clone().open(&own));
        let SavedPeers { remembered, holders, known, ips } = saved_peers(&config, &options);
        let addrs = remembered.iter().map(|peer| here.select(peer.endpoint_addr()));
        let remembered_addrs: Vec<_> = addrs.chain(options.through.iter().cloned()).collect();
        let addrs = config.announce_addrs.select(&own, config.network.is_private());
        let addrs = host.addresses.advertised.prepend_to(addrs);
        let name = options.restrictions.name_of(&endpoint.id(), config.name.as_deref());
        warn_if_taken(config.name.as_deref(), name.as_deref());
        let facts = OwnFacts { name, blob_count: 0, addrs };
        let mut membership = membership(&endpoint, &config, here, &facts, clock);
        membership.begin_with_tags(config.tags.clone(), clock.now());
        let mut first = membership.take_outputs();
        membership.remember(remembered.clone(), clock.now());
        let with_age = |(peer, state, since)| (peer, state, clock.now().unix.saturating_sub(since));
        let known = known.into_iter().map(with_age).collect();
        membership.begin_with_known(known, config.network.is_private(), clock.now());
        set_up_exemptions(&config, &ips, &remembered_addrs);
        membership.note_ips(ips);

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
            evidence: Evidence::default(),
            supervisor: host.supervisor.clone(),
            address_book,
            routes: Routes::default(),
            gossip: Counts::default(),
            standby: watch::Sender::new(false),
            addresses: Addresses { hubs: hubs.clone(), ..host.addresses.clone() },
            endpoint: endpoint.clone(),
        };
        let (input_sender, found) = mpsc::channel(MAX_FOUND);
        let networks = host.networks.clone();
        let sources = bootstrap::Config {
            dht: config.dht.clone(),
            mdns: config.mdns,
            dns_names: config.bootstrap_dns.clone(),
            hosts: options.hosts.clone(),
            keyrings: Some(options.keyrings.clone()),
            has_other_networks: Arc::new(move || networks.are_several()),
        };
        let (seeds, seed_changes) = watch::channel(options.hosts.seeds.clone());

        let (commands, command_queue) = mpsc::channel(MAX_COMMANDS);
        let (operator_queue, operator_requests) = operator::channel();
        let (subscriptions, subscription_queue) = mpsc::channel(MAX_SUBSCRIBING);
        #[cfg(feature = "blobs")]
        let has_blobs = options.blobs.is_some();
        #[cfg(not(feature = "blobs"))]
        let has_blobs = false;
        let responder = Responder {
            me: endpoint.id(),
            network: context.network.clone(),
            role,
            agent: config.membership.agent.clone(),
            features: features(&config, &options.hosts, has_blobs),
            clock,
            view: context.view.clone(),
            standby: context.standby.subscribe(),
            client: None,
            channels: Default::default(),
            #[cfg(feature = "daemon")]
            endpoint: endpoint.metrics().clone(),
            gossip: context.gossip.clone(),
            access: context.access.clone(),
            evidence: context.evidence.clone(),
            busy: host.busy.clone(),
            reloads: Reloads::default(),
            secrets: options.secrets.clone(),
            operator_queue,
            subscriptions: subscriptions.clone(),
            routes: context.routes.clone(),
            hubs,
            max_entries: config.membership.max_entries,
            max_probes: config.membership.max_probes,
            #[cfg(feature = "blobs")]
            blobs: options.blobs.clone(),
            #[cfg(feature = "blobs")]
            passes: host.passes.clone(),
        };
        let (page_sender, pages) = mpsc::channel(MAX_PAGES);
        let published = Published::default();
        let (served, contexts) = (published.served.subscribe(), published.contexts.subscribe());
        let secrets = Served::only(config.network.clone(), context.access.list());
        let mut actor = Actor {
            core: Core::new(membership, config.network.clone(), rand::random(), clock.now().mono),
            host: host.clone(),
            facts,
            name: config.name.clone(),
            served: secrets.clone(),
            secrets: Vec::new(),
            topic: Default::default(),
            published,
            responder,
            bootstrap: sources,
            seeds: seed_changes,
            has_gossip: config.gossip,
            saved_as: config.network.tag(),
            own_addrs: BTreeSet::new(),
            relays: Vec::new(),
            relay: None,
            configured: by_id(&config.bootstrap),
            view: view_sender,
            events: options.events,
            pending_events: Vec::new(),
            data_dir: config.data_dir,
            published_at: clock.now().mono,
            checkpoints: Checkpoints::default(),
            saves: JoinSet::new(),
            unreserved: None,
            save_at: clock.now().mono + FIRST_SAVE_DELAY,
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
        };
        actor.serve(secrets);
        actor.subscribe();
        holders.iter().for_each(|peer| actor.note_listed(peer));
        // Apply the restrictions before the configured access list, so that the effective list
        // never admits a restricted peer in between.
        for input in
            [Input::Restrict(options.restrictions.into()), Input::AccessChanged(configured_access)]
        {
            first.extend(actor.core.handle(input, clock.now()));
        }
        let acting = actor.run(first, remembered_addrs, sources);
        let (relays, configured_relays) = watch::channel(Vec::new());
        let (supervisor, view) = (&host.supervisor, context.view.clone());
        let failover = supervisor.spawn_restarting("relays", move || {
            relays::keep_connected(endpoint.clone(), clock, view.clone(), configured_relays.clone())
        });
        let acting = supervisor.spawn("membership", acting);
        let watchdog = stop_at_failure(supervisor.clone(), acting.abort_handle(), served.clone());
        let tasks =
            [failover, acting, AbortOnDropHandle::new(tokio::spawn(supervisor.track(watchdog)))]
                .into_iter();
        #[cfg(feature = "blobs")]
        let tasks = tasks.chain(
            options
                .blobs
                .map(|it| supervisor.spawn("blob count", count_blobs(it, commands.clone()))),
        );
        Ok(Self {
            context,
            commands,
            subscriptions,
            served,
            contexts,
            name: watch::Sender::new(config.name),
            bootstrap,
            relays,
            seeds,
            _lookup: lookup,
            tasks: tasks.collect(),
        })
    }
}

/// Names the private addresses that may be dialled by a public default route from the start. `ips`
/// are those from which peers have responded in the last run.
fn set_up_exemptions(config: &NodeConfig, ips: &PeerIps, remembered: &[EndpointAddr]) {
    if config.dial_private {
        default_route::lift();
    }
    config.bootstrap.iter().for_each(default_route::note_configured);
    ips.values().copied().for_each(default_route::note_sender);
    // These peers were reached somehow. Without a record of where, the node would stay isolated.
    let has_way = |peer: &EndpointAddr| !default_route::select(peer.clone()).is_empty();
    if ips.is_empty() && !remembered.iter().chain(&config.bootstrap).any(has_way) {
        remembered.iter().for_each(default_route::note_configured);
    }
}

/// Stops the node when a critical task fails. Otherwise the node would keep serving a table that is
/// no longer maintained.
async fn stop_at_failure(
    supervisor: Supervisor,
    actor: AbortHandle,
    served: watch::Receiver<ServedSecrets>,
) {
    supervisor.failed().await;
    served.borrow().iter().for_each(|it| it.joined.leave());
    actor.abort();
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

/// Maximum number of saved peers to join through. Origin: this is the size of HyParView's passive
/// view.
const MAX_REMEMBERED: usize = 30;

/// Returns the saved peers of the last run.
fn saved_peers(config: &NodeConfig, options: &StartOptions) -> SavedPeers {
    let mut saved =
        config.data_dir.as_ref().map(|dir| dir.saved_peers_of(&options.tags)).unwrap_or_default();
    saved.remembered.retain(|peer| config.membership.access.admits(&peer.node_id));
    saved.remembered.truncate(MAX_REMEMBERED);
    saved.holders.retain(|peer| saved.remembered.iter().any(|it| it.node_id == peer.node_id));
    saved
}

fn membership(
    endpoint: &Endpoint,
    config: &NodeConfig,
    address_policy: AddressPolicy,
    facts: &OwnFacts,
    clock: Clock,
) -> Membership {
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
    Membership::start(key, membership, facts.clone(), seq_floor, clock.now())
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
