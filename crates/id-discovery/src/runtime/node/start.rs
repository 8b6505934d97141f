//! Starts a [`Node`], from its settings, its data directory or an invitation.

use std::sync::{Arc, OnceLock};

use id_client::Hubs;
use id_core::{
    Role,
    keyring::SigningKeys,
    membership::MembershipConfig,
    trust::{Files, Setup, Trust},
};
use id_proto::{Network, Seed, iroh_base::SecretKey, roster::RosterInvitation};
use iroh::Endpoint;
use tokio::sync::{mpsc, watch};
use tracing::warn;

use super::{
    Node, SecretSettings, Served,
    enrolment::{self, Enrolled, Search},
    fresh_secret,
    roll_call::RollCallTask,
    storage,
    task::{Parts, TrustTask},
};
use crate::{
    gossip::AppTopics,
    net::{Advertiser, Clock, Supervisor, hubs::RelayCounts},
    rpc::{RollCallHandle, SecretsHandle},
    runtime::{
        ClaimedHost, EventSender, Instance, NodeConfig, NodeError, StartOptions, gate::Gate,
    },
    store::data_dir::{DataDir, keyring::SecretsClaim},
};

/// Capacity of the task's request queues. Origin: a guess; an operator makes one request at a time.
const MAX_REQUESTS: usize = 16;
/// Capacity of the queue of keyring hints. Origin: it holds one update from each neighbour of a
/// hub, which takes 2 MB.
const MAX_HINTS: usize = 512;

impl DataDir {
    /// Returns the network that a node with this data directory uses, and whether the configured
    /// secret was replaced.
    pub(crate) fn network_in_use(&self, settings: &SecretSettings) -> (Network, bool) {
        let me = self.identity().unwrap_or_else(|_| SecretKey::generate()).public();
        let secrets = self.load_trust(settings).resume(me, settings);
        (secrets.wanted().used, secrets.is_configured_replaced())
    }

    fn load_trust(&self, settings: &SecretSettings) -> Files {
        self.repair_keyring(&settings.network);
        storage::load(self, Clock::start().now().unix)
    }
}

/// Everything that starts a node in a network.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) endpoint: Endpoint,
    /// Set if the endpoint is in another network already.
    pub(crate) host: Option<ClaimedHost>,
    /// A validated configuration, whose network is ignored.
    pub(crate) config: NodeConfig,
    /// The counters of the node's own relay, if it is a hub.
    pub(crate) relay_counts: Option<Arc<RelayCounts>>,
    pub(crate) secrets: SecretSettings,
}

/// A `Launch` whose secrets are known, with its claim on the data directory that stores them.
#[derive(Debug)]
pub(crate) struct Prepared {
    launch: Launch,
    claim: Option<SecretsClaim>,
    enrolled: Option<Enrolled>,
}

impl Launch {
    /// Uses the configured secrets.
    pub(crate) fn configured(self) -> Prepared {
        let dir = self.config.data_dir.as_ref().filter(|_| self.secrets.network.is_private());
        let claim = dir.and_then(DataDir::claim_secrets);
        if dir.is_some() && claim.is_none() {
            warn!(
                event = "secrets_unsaved",
                "another private network uses the data directory: new secrets are not saved"
            );
        }
        Prepared { launch: self, claim, enrolled: None }
    }

    /// Gets the secrets with an invitation to a roster.
    pub(crate) async fn redeem(
        mut self,
        invitation: &RosterInvitation,
        hosts: &[Seed],
        search: &Search,
    ) -> Result<Prepared, NodeError> {
        let (dir, name) = (self.config.data_dir.as_ref(), self.config.name.clone());
        let claim = dir.map(|dir| dir.claim_secrets().ok_or(NodeError::DataDirShared));
        let claim = claim.transpose()?;
        let (endpoint, invitation) = (&self.endpoint, (invitation, hosts));
        let enrolled =
            enrolment::redeem_before_start(endpoint, dir, invitation, name, search).await?;
        self.secrets.network = enrolled.network.clone();
        Ok(Prepared { launch: self, claim, enrolled: Some(enrolled) })
    }
}

impl Prepared {
    pub(crate) fn network(&self) -> &Network {
        &self.launch.secrets.network
    }

    /// Resolves the advertised hosts, and starts the node.
    pub(crate) async fn start(self) -> Result<Node, NodeError> {
        let Launch { endpoint, config, .. } = &self.launch;
        let supervisor = Supervisor::inheriting();
        let advertiser = match self.launch.host {
            None => Advertiser::start(endpoint, &config.advertise, &supervisor).await,
            Some(_) => Ok(Advertiser::default()),
        };
        self.start_with(advertiser.map_err(NodeError::advertising)?, supervisor)
    }

    /// Starts the node. `advertiser` and `supervisor` are used only if this is the endpoint's first
    /// network.
    fn start_with(self, advertiser: Advertiser, supervisor: Supervisor) -> Result<Node, NodeError> {
        let Self { launch, claim, enrolled } = self;
        let Launch { endpoint, host, config, relay_counts, secrets: settings } = launch;
        let (events, is_first) = (EventSender::default(), host.is_none());
        let claim_host = || {
            ClaimedHost::new(
                endpoint.clone(),
                &config,
                &events,
                (advertiser, relay_counts),
                supervisor,
            )
        };
        let claimed = host.map_or_else(claim_host, Ok)?;
        let host = claimed.host.clone();

        let (unsaved, members, mut invited_hosts, sponsor, first_hub) = enrolled
            .map(|it| (it.unsaved, it.peers, it.hosts, it.sponsor, it.hub))
            .unwrap_or_default();
        let dir = claim.as_ref().map(|claim| claim.0.clone());
        let is_private = settings.network.is_private();
        let hub_dir = dir.clone();
        let own_key = config.data_dir.as_ref().and_then(|dir| dir.make_operator_key().ok());
        let keys = SigningKeys { identity: endpoint.secret_key().clone(), operator: own_key };
        let policy = host.policy(&settings.network);
        let files =
            unsaved.or_else(|| Some(dir.as_ref()?.load_trust(&settings))).unwrap_or_default();
        let setup = Setup {
            keys,
            role: host.role_for(config.role),
            settings,
            fresh_secret: Box::new(fresh_secret),
        };
        let mut trust = Trust::new(setup, files);
        if let Err(error) = trust.save_history(|it| storage::write(dir.as_deref(), it)) {
            warn!(%error, "cannot save which secrets were replaced");
        }
        let secrets = Arc::new(trust.secrets().clone());
        if let Some(dir) = dir.as_ref().filter(|_| secrets.roster().is_some()) {
            invited_hosts.extend(dir.load_hosts());
        }

        let (hints, hint_queue) = mpsc::channel(MAX_HINTS);
        let through = members.iter().map(|it| policy.select(it.endpoint_addr())).collect();
        let has_gossip = config.gossip && host.has_gossip;
        let restrictions = secrets.restrictions(&[], host.clock.now().unix.as_secs());
        let (data_dir, uses_mdns) = (config.data_dir.clone(), config.mdns);
        let (wanted, slot) = (secrets.wanted(), Arc::new(OnceLock::new()));
        let mut hosts = config.hosts();
        hosts.seeds.extend(invited_hosts.iter().cloned());
        let options = StartOptions {
            hosts,
            secrets: slot.clone(),
            restrictions,
            // Only the endpoint's first network serves the blob store.
            #[cfg(feature = "blobs")]
            blobs: host.blobs().filter(|_| is_first),
            tags: wanted.all().map(Network::tag).chain(secrets.history().removed()).collect(),
            keyrings: hints.clone(),
            through,
            events,
        };
        let MembershipConfig { network_tag, address_policy, .. } =
            MembershipConfig::new(&wanted.used);
        let membership =
            MembershipConfig { network_tag, address_policy, ..config.membership.clone() };
        let config = NodeConfig { network: wanted.used, membership, ..config };
        let node = Arc::new(Instance::enter(host.clone(), config, options)?);
        let (context, view, contexts) = (node.context.clone(), node.watch(), node.contexts.clone());
        sponsor.inspect(|(id, addr)| context.routes.reached_at(*id, *addr));

        let (changes, change_queue) = mpsc::channel(MAX_REQUESTS);
        let (published, secrets) = watch::channel(secrets);
        let (roll_call, roll_call_queues) = RollCallHandle::new(endpoint.secret_key().clone());
        let roll_calls = RollCallTask::new(host.clone(), node.clone(), secrets.clone());
        let clock = host.clock;
        let handle =
            SecretsHandle { secrets, view: view.clone(), clock, changes, hints, roll_call };
        slot.get_or_init(|| handle.clone());
        if context.role == Role::Member {
            host.networks.add_secrets(handle.clone());
        }
        let parts = Parts {
            host: host.clone(),
            node: node.clone(),
            published,
            data_dir,
            secrets_dir: dir,
            uses_mdns,
        };
        let task = TrustTask::new(parts, trust);
        let (requests, request_queue) = mpsc::channel(MAX_REQUESTS);
        let task = host.supervisor.spawn("secrets", async move {
            tokio::select! {
                () = task.run(request_queue, change_queue, hint_queue) => {}
                never = roll_calls.run(roll_call_queues) => match never {},
            }
        });
        let hubs = context.addresses.hubs.hubs.clone().filter(|_| is_private).map(|hubs| {
            let task = crate::runtime::hubs::HubTask {
                hubs,
                networks: contexts.clone(),
                secrets: handle.clone(),
                dir: hub_dir,
            };
            // Include the hubs that were set on the endpoint before the start, as `id-cli` does for
            // its listening node.
            let given = host.addresses.hubs.hubs.iter().filter(|_| is_first).flat_map(Hubs::own);
            task.restore(given.chain(first_hub));
            host.supervisor.spawn_restarting("hubs", move || task.clone().run())
        });
        let first = context.network.clone();
        Ok(Node {
            _token: host.supervisor.token(),
            first,
            topics: AppTopics::new(context, contexts.clone(), has_gossip.then_some(&host.topics)),
            gate: Gate::new(contexts, view),
            served: Served { claimed, node, handle, _secrets_claim: claim },
            invited_hosts,
            requests,
            task,
            hubs,
        })
    }
}
