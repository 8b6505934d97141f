//! Starts a [`Rotation`], from its settings, its data directory or an invitation.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, OnceLock},
};

use id_client::Hubs;
use id_proto::{
    Network, Seed, Tags,
    iroh_base::{PublicKey, SecretKey},
    roster::RosterInvitation,
};
use iroh::Endpoint;
use tokio::sync::mpsc;
use tracing::warn;

use super::{
    Rotation, Served,
    enrolment::{self, Enrolled, Search},
    storage::{self, Snapshot, Storage},
    task::{Parts, RotationTask},
};
use crate::{
    core::{
        Role,
        keyring::{ActiveNetworks, PersistedSecrets, Secrets, SigningKeys},
        membership::MembershipConfig,
    },
    gossip::AppTopics,
    net::{Advertiser, Clock, HostConfig, Supervisor},
    rpc::SecretsHandle,
    runtime::{
        ClaimedHost, EventSender, Instance, NodeConfig, NodeError, StartOptions, gate::Gate,
    },
    store::data_dir::{DataDir, KeptKeyring, keyring::SecretsClaim},
};

/// Capacity of the task's request queues. Origin: a guess; an operator makes one request at a time.
const MAX_REQUESTS: usize = 16;
/// Capacity of the queue of keyring hints. Origin: it holds one update from each neighbour of a
/// hub, which takes 2 MB.
const MAX_HINTS: usize = 512;

/// The configured secrets of a network, and the keys that may change them.
#[derive(Debug, Clone)]
pub struct SecretSettings {
    /// The network to join.
    pub network: Network,
    /// The networks of further accepted secrets.
    pub accepted: Vec<Network>,
    /// The operators that may change the secret, besides the operator key in the data directory.
    pub operators: BTreeSet<PublicKey>,
    /// The peers that invited the node. It trusts the operators that they name.
    pub inviters: BTreeSet<PublicKey>,
}

impl SecretSettings {
    /// Returns settings with a single secret and no further operator.
    pub fn of(network: Network) -> Self {
        let (operators, inviters) = (BTreeSet::new(), BTreeSet::new());
        Self { network, accepted: Vec::new(), operators, inviters }
    }

    /// Returns the network that a node with this data directory uses, and whether the configured
    /// secret was replaced.
    pub fn in_use(&self, dir: &DataDir) -> (Network, bool) {
        let me = dir.identity().unwrap_or_else(|_| SecretKey::generate()).public();
        let secrets = self.resume(me, self.load(dir).0);
        (secrets.wanted().used, secrets.is_configured_replaced())
    }

    pub(super) fn wanted(&self) -> ActiveNetworks {
        ActiveNetworks { used: self.network.clone(), accepted: self.accepted.clone() }
    }

    fn load(&self, dir: &DataDir) -> (PersistedSecrets, KeptKeyring) {
        dir.repair_keyring(&self.network);
        storage::load(dir, Clock::start().now().unix)
    }

    fn resume(&self, me: PublicKey, earlier: PersistedSecrets) -> Secrets {
        // No trusted operators are needed here, because the keyring's signer was validated when the
        // keyring was adopted.
        Secrets::new(me, self.wanted(), BTreeSet::new(), earlier)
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
    pub(crate) tags: Tags,
    pub(crate) hosts: HostConfig,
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
    pub(crate) async fn start(self) -> Result<Rotation, NodeError> {
        let Launch { endpoint, hosts, .. } = &self.launch;
        let supervisor = Supervisor::default();
        let advertiser = match self.launch.host {
            None => Advertiser::start(endpoint, &hosts.advertise, &supervisor).await,
            Some(_) => Ok(Advertiser::default()),
        };
        self.start_with(advertiser.map_err(NodeError::advertising)?, supervisor)
    }

    /// Starts the node. `advertiser` and `supervisor` are used only if this is the endpoint's first
    /// network.
    pub(crate) fn start_with(
        self,
        advertiser: Advertiser,
        supervisor: Supervisor,
    ) -> Result<Rotation, NodeError> {
        let Self { launch, claim, enrolled } = self;
        let Launch { endpoint, host, config, tags, mut hosts, secrets: settings } = launch;
        let (events, is_first) = (EventSender::default(), host.is_none());
        let claim_host = || {
            ClaimedHost::new(
                endpoint.clone(),
                &config,
                &events,
                (advertiser, hosts.relay.clone()),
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
        let (mut secrets, storage, saved_operators) =
            resume(&settings, endpoint.id(), dir.clone(), unsaved);
        if let Some(dir) = dir.filter(|_| secrets.roster().is_some()) {
            invited_hosts.extend(dir.load_hosts());
        }
        secrets
            .trust(&settings.operators | &saved_operators, own_key.as_ref().map(SecretKey::public));
        let keys = SigningKeys { identity: endpoint.secret_key().clone(), operator: own_key };

        let (hints, hint_queue) = mpsc::channel(MAX_HINTS);
        let policy = host.policy(&settings.network);
        let through = members.iter().map(|it| policy.select(it.endpoint_addr())).collect();
        let has_gossip = config.gossip && host.has_gossip;
        let restrictions = secrets.restrictions(&[], host.clock.now().unix.as_secs());
        let (data_dir, uses_mdns) = (config.data_dir.clone(), config.mdns);
        let (wanted, slot) = (secrets.wanted(), Arc::new(OnceLock::new()));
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
        let node = Arc::new(Instance::enter(host.clone(), config, tags, options)?);
        let (context, view, contexts) = (node.context.clone(), node.watch(), node.contexts.clone());
        sponsor.inspect(|(id, addr)| context.routes.reached_at(*id, *addr));

        let (changes, change_queue) = mpsc::channel(MAX_REQUESTS);
        let secrets = Arc::new(Mutex::new(secrets));
        let handle =
            SecretsHandle { secrets, view: view.clone(), clock: host.clock, changes, hints };
        slot.get_or_init(|| handle.clone());
        if context.role == Role::Member {
            host.networks.add_secrets(handle.clone());
        }
        let parts = Parts {
            host: host.clone(),
            node: node.clone(),
            handle: handle.clone(),
            data_dir,
            uses_mdns,
        };
        let task = RotationTask::new(parts, storage, keys, settings, saved_operators);
        let (requests, request_queue) = mpsc::channel(MAX_REQUESTS);
        let task =
            host.supervisor.spawn("secrets", task.run(request_queue, change_queue, hint_queue));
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
        Ok(Rotation {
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

/// Returns the secrets at startup, their storage, and the operators that inviters have named.
fn resume(
    settings: &SecretSettings,
    me: PublicKey,
    dir: Option<Arc<DataDir>>,
    unsaved: Option<Snapshot>,
) -> (Secrets, Storage, BTreeSet<PublicKey>) {
    let saved = || dir.as_ref().map(|dir| settings.load(dir));
    let (earlier, mut kept): (_, KeptKeyring) =
        unsaved.map(Snapshot::into_loaded).or_else(saved).unwrap_or_default();
    let secrets = settings.resume(me, earlier);
    // Operators that were saved for another network are not trusted in this one. The file that
    // lists them is kept, in case the new settings are a mistake.
    let is_same = kept.network.is_none_or(|network| secrets.knows(network));
    let saved_operators = if is_same { kept.trusted.clone() } else { BTreeSet::new() };
    let is_step = is_same || !settings.accepted.is_empty();
    if let Some(dir) = dir.as_ref().filter(|_| is_step && *secrets.history() != kept.history) {
        let current = Snapshot::of(&secrets, &saved_operators).kept;
        match dir.save_keyring(&current) {
            Ok(()) => kept = current,
            Err(error) => warn!(%error, "cannot save which secrets were replaced"),
        }
    }
    let storage = Storage::new(dir, secrets.roster(), kept);
    (secrets, storage, saved_operators)
}
