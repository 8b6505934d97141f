//! Configures and starts a [`Discovery`].

use std::{sync::Arc, time::Duration};

use id_core::{AccessList, Role};
use id_proto::{
    HostPort, Network, Seed, TagError, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
    roster::RosterInvitation,
};
use iroh::Endpoint;

use super::{
    discovery::Discovery,
    invitation::{Invitation, Kind},
};
use crate::{
    bootstrap::DhtBootstrap,
    net::hubs::RelayCounts,
    runtime::{
        ClaimedHost, NodeConfig, NodeError,
        config::Running,
        node::{
            Launch, Prepared, SecretSettings,
            enrolment::{EnrolError, Search},
        },
    },
    store::data_dir::DataDir,
};

/// Default timeout for redeeming an invitation. Origin: `id-node join` has the same default.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum timeout for redeeming an invitation. Origin: the deadline is an `Instant`, which
/// overflows if it lies too far in the future.
const MAX_JOIN_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A builder for [`Discovery`], returned by [`Discovery::builder`], [`Discovery::invited`] and
/// [`Discovery::join`].
#[derive(Debug)]
#[must_use = "a builder does nothing until it is spawned"]
pub struct Builder {
    endpoint: Endpoint,
    /// Set if the endpoint is in another network already.
    host: Option<ClaimedHost>,
    config: NodeConfig,
    /// The secret settings. Their `network` field is ignored in favour of `config.network`.
    secrets: SecretSettings,
    /// An invitation to a roster, and the hosts that it names. If set, the node joins that roster's
    /// network instead of `config.network`.
    roster: Option<(RosterInvitation, Vec<Seed>)>,
    join_timeout: Duration,
    expected_topic: Option<String>,
    /// The fault of the last tags that were set.
    tag_error: Option<TagError>,
    relay_counts: Option<Arc<RelayCounts>>,
    members_only: Option<bool>,
    warns_of_hubs: bool,
}

impl Builder {
    pub(super) fn new(endpoint: Endpoint, host: Option<ClaimedHost>, network: Network) -> Self {
        let is_local = endpoint.bound_sockets().iter().all(|socket| socket.ip().is_loopback());
        // A private network contacts no third party by default.
        let wants_dht = cfg!(feature = "dht") && !network.is_private() && !is_local;
        let mut config = NodeConfig {
            dht: wants_dht.then_some(DhtBootstrap::Public),
            mdns: cfg!(feature = "mdns") && !is_local,
            ..NodeConfig::new(network)
        };
        config.membership.agent = format!("id-discovery/{}", id_core::VERSION);
        Self {
            endpoint,
            host,
            secrets: SecretSettings::of(config.network.clone()),
            config,
            roster: None,
            join_timeout: JOIN_TIMEOUT,
            expected_topic: None,
            tag_error: None,
            relay_counts: None,
            members_only: None,
            warns_of_hubs: true,
        }
    }

    pub(super) fn invited(
        endpoint: Endpoint,
        host: Option<ClaimedHost>,
        invitation: Invitation,
    ) -> Self {
        let unknown = || Network::derive("invited", "unknown").expect("the names are in bounds");
        let network = invitation.network().cloned().unwrap_or_else(unknown);
        let me = endpoint.id();
        let peers = invitation.peers().iter().filter(|peer| peer.id != me).cloned();
        let mut builder = Self::new(endpoint, host, network).dht(None).bootstrap(peers);
        match invitation.0 {
            Kind::Roster(invitation, hosts) => builder.roster = Some((invitation, hosts)),
            Kind::Secret { inviters, .. } => {
                builder.secrets.inviters.extend(inviters.iter().map(|peer| peer.id));
            }
        }
        builder
    }

    /// Sets the directory that keeps peers, secrets and the roster across restarts.
    ///
    /// Without one, a node that restarts after a change of the secret needs the new secret or a new
    /// invitation. Members know a node by its id, so the endpoint needs a stable key, too. Use a
    /// directory for each private network.
    ///
    /// ```no_run
    /// # use id_discovery::{DataDir, Discovery, Invitation, iroh::Endpoint};
    /// # async fn join(invitation: Invitation) -> Result<(), Box<dyn std::error::Error>> {
    /// let dir = DataDir::open("state")?;
    /// let endpoint = Endpoint::builder(&invitation).secret_key(dir.identity()?).bind().await?;
    /// let id = Discovery::invited(endpoint, invitation).data_dir(dir).spawn().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn data_dir(mut self, dir: impl Into<Arc<DataDir>>) -> Self {
        self.config.data_dir = Some(dir.into());
        self
    }

    /// Adds operators whose changes of the secret this node follows: the ids that
    /// `id-cli secret status` prints. An invited node learns them from the network.
    pub fn operators(mut self, operators: impl IntoIterator<Item = PublicKey>) -> Self {
        self.secrets.operators.extend(operators);
        self
    }

    /// Replaces the network, its further accepted secrets, and the trusted operators. See also
    /// [`Discovery::set_secrets`].
    pub fn secrets(mut self, secrets: SecretSettings) -> Self {
        (self.config.network, self.secrets) = (secrets.network.clone(), secrets);
        self
    }

    /// Sets how long [`spawn`](Self::spawn) tries to redeem an invitation to a roster. The default
    /// is 60 s.
    pub fn join_timeout(mut self, timeout: Duration) -> Self {
        self.join_timeout = timeout.min(MAX_JOIN_TIMEOUT);
        self
    }

    /// Makes [`spawn`](Self::spawn) fail unless the network has this name. An invitation to a
    /// roster does not contain the name, so it is redeemed even if the check then fails.
    pub fn expect_topic(mut self, topic: &str) -> Self {
        self.expected_topic = Some(topic.to_owned());
        self
    }

    /// Sets the allow and deny lists. See [`Discovery::set_access`].
    pub fn access(mut self, list: AccessList) -> Self {
        self.config.membership.access = list;
        self
    }

    /// Sets whether [`Discovery::accept`], [`Discovery::connect`] and [`Discovery::join_topic`] deal
    /// only with [members](Discovery::members_only). The default is `true` in a private network, and
    /// `false` in one without a secret.
    ///
    /// With `false`, **any node** can connect and take part in topics, with or without the secret,
    /// and whatever the access lists say.
    pub fn members_only(mut self, enabled: bool) -> Self {
        self.members_only = Some(enabled);
        self
    }

    /// Sets the relays of the endpoint, such as [`Relay::urls`](crate::Relay::urls). See
    /// [`NodeConfig::relays`].
    pub fn relays(mut self, relays: Vec<RelayUrl>) -> Self {
        self.config.relays = relays;
        self
    }

    /// Reports the counters of the node's own relay in its status.
    #[doc(hidden)]
    pub fn relay_counts(mut self, counts: Arc<RelayCounts>) -> Self {
        self.relay_counts = Some(counts);
        self
    }

    /// Suppresses the warning that the endpoint cannot use the network's hubs. That warning
    /// recommends an endpoint preset, which does not help users who can only change settings.
    #[doc(hidden)]
    pub fn without_preset_advice(mut self) -> Self {
        self.warns_of_hubs = false;
        self
    }

    /// Sets the name that the node announces: at most 64 bytes, and not necessarily unique. A name in
    /// the roster takes precedence.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.config.name = Some(name.into());
        self
    }

    /// Sets the program name and version that the node announces, such as `pipe/1.2`, in at most 32
    /// bytes. See [`Peer::agent`](crate::Peer::agent).
    pub fn agent(mut self, agent: impl Into<String>) -> Self {
        self.config.membership.agent = agent.into();
        self
    }

    /// Replaces the [`Tags`] that the node announces, such as `[("role", "worker")]`.
    pub fn tags<K: Into<String>, V: Into<String>>(
        mut self,
        tags: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.tag_error = Tags::new(tags).map(|tags| self.config.tags = tags).err();
        self
    }

    /// Adds peers to join through, besides those found by mDNS, DNS or the DHT.
    pub fn bootstrap(mut self, peers: impl IntoIterator<Item = impl Into<EndpointAddr>>) -> Self {
        self.config.bootstrap.extend(peers.into_iter().map(Into::into));
        self
    }

    /// Adds up to 64 peers to join through by `[ID@]HOST[:PORT]`. The port defaults to 4433.
    ///
    /// A name stands for all its A and AAAA records, and is resolved again while the node runs; it
    /// may include this node, or not exist yet. On a private network, a peer without an id must
    /// prove the secret before it is joined. For TXT and SRV records, see
    /// [`NodeConfig::bootstrap_dns`].
    ///
    /// ```no_run
    /// # async fn join(builder: id_discovery::Builder) -> Result<(), Box<dyn std::error::Error>> {
    /// let id = builder.seeds(["seed.example.org:4433".parse()?]).spawn().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = Seed>) -> Self {
        self.config.seeds.extend(seeds);
        self
    }

    /// Declares that the endpoint uses the system's name servers, as with the preset
    /// [`Relay`](crate::Relay). SRV records are then looked up for every name in
    /// [`NodeConfig::bootstrap_dns`].
    pub fn uses_system_dns(mut self) -> Self {
        self.config.uses_system_dns = true;
        self
    }

    /// Adds up to six addresses at which peers reach this endpoint, such as a published container
    /// port or a 1:1 NAT address.
    ///
    /// They come first in announcements regardless of [`AnnounceAddrs`](crate::AnnounceAddrs), and
    /// are part of tickets. The port defaults to the bound one. Names are resolved every 30 s;
    /// [`spawn`](Self::spawn) waits up to 2 s for the first result. The addresses apply to all
    /// networks of the endpoint, and can be set only for the first.
    pub fn advertise(mut self, hosts: impl IntoIterator<Item = HostPort>) -> Self {
        self.config.advertise.extend(hosts);
        self
    }

    /// Sets the DHT in which to look up peers, or disables it with `None`. The default is
    /// BitTorrent's DHT on a network without a secret, and none on a private network.
    ///
    /// BitTorrent's DHT lets members find each other anywhere without a server. Its nodes are third
    /// parties: they learn this machine's address and that it performs lookups, but only members
    /// can tell for which network. Each network costs about one lookup a minute, and one every few
    /// seconds until a peer is found.
    pub fn dht(mut self, dht: impl Into<Option<DhtBootstrap>>) -> Self {
        self.config.dht = dht.into();
        self
    }

    /// Enables or disables multicast DNS, which finds peers on the local network and announces this
    /// node there. Enabled by default.
    pub fn mdns(mut self, enabled: bool) -> Self {
        self.config.mdns = enabled;
        self
    }

    /// Sets how long [`Discovery::gone`] lists a peer. The default is 72 hours.
    pub fn remember_gone(mut self, time: Duration) -> Self {
        self.config.remember_gone = time;
        self
    }

    /// Sets about how long a node may be unresponsive before it is reported lost: from one second,
    /// for one rack, to ten minutes, for mobile links. The default is 5 s.
    ///
    /// The node announces its timeout, and each pair of nodes uses the longer of their two
    /// timeouts. Packet loss, delays and simultaneous failures extend the wait.
    pub fn failure_timeout(mut self, timeout: Duration) -> Self {
        self.config.failure_timeout = timeout;
        self
    }

    /// Makes the node an observer, which lists peers but does not announce itself, serves no
    /// requests and needs no router.
    pub fn observer(mut self) -> Self {
        self.config.role = Role::Observer;
        self
    }

    /// Changes settings that have no method of their own.
    pub fn configure(mut self, change: impl FnOnce(&mut NodeConfig)) -> Self {
        change(&mut self.config);
        self
    }

    /// Starts discovery. Peers can connect once [`Discovery::register`] or
    /// [`Discovery::accept`] has been called.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or the endpoint is closed or in use by another node.
    /// Unreachable bootstrap peers are not an error, unless an invitation to a roster has to be
    /// redeemed.
    pub async fn spawn(self) -> Result<Discovery, NodeError> {
        let config = self.config.clone();
        let (members_only, warns_of_hubs) = (self.members_only, self.warns_of_hubs);
        let mut node = self.prepare().await?.start().await?;
        if warns_of_hubs {
            node.warn_of_unused_hubs();
        }
        let running = Running::start(&node, config).await?;
        Ok(Discovery::new(node, running, members_only))
    }

    /// Redeems an invitation to a roster and saves the result in the [data directory](Self::data_dir),
    /// without starting discovery. Returns the network.
    ///
    /// # Errors
    ///
    /// Fails like [`spawn`](Self::spawn).
    pub async fn enrol(self) -> Result<Network, NodeError> {
        Ok(self.prepare().await?.network().clone())
    }

    async fn prepare(self) -> Result<Prepared, NodeError> {
        let Self { endpoint, host, config, secrets, roster, tag_error, relay_counts, .. } = self;
        config.check()?;
        if host.is_some() && !config.advertise.is_empty() {
            return Err(NodeError::AdvertiseOnJoin);
        }
        // The search also tries the bootstrap peers, because the members named in the invitation
        // may have moved since it was made.
        let mut search = Search {
            peers: config.bootstrap.clone(),
            hosts: config.hosts(),
            dns_names: config.bootstrap_dns.clone(),
            mdns: config.mdns,
            timeout: self.join_timeout,
            progress: |line| tracing::info!("{line}"),
        };
        search.hosts.seeds.extend(roster.iter().flat_map(|(_, hosts)| hosts.clone()));
        let secrets = SecretSettings { network: config.network.clone(), ..secrets };
        // Only an endpoint's first network is recorded there.
        if let (Some(dir), None, None) = (&config.data_dir, &roster, &host)
            && secrets.network.is_private()
        {
            let is_foreign = |it: &Network| {
                dir.has_foreign_belongings(it, &secrets.accepted).map_err(EnrolError::from)
            };
            if is_foreign(&secrets.network)? && is_foreign(&dir.network_in_use(&secrets).0)? {
                return Err(NodeError::DataDirShared);
            }
        }
        if let Some(error) = tag_error {
            return Err(error.into());
        }
        let launch = Launch { endpoint, host, config, relay_counts, secrets };
        let prepared = match roster {
            // Boxed, since unoptimised callers copy this large future on their stack.
            Some((invitation, hosts)) => {
                Box::pin(launch.redeem(&invitation, &hosts, &search)).await?
            }
            None => launch.configured(),
        };
        match prepared.network().topic() {
            topic if self.expected_topic.is_none_or(|expected| expected == topic) => Ok(prepared),
            topic => Err(NodeError::OtherTopic(topic.to_owned())),
        }
    }
}
