//! Configures and starts a [`Discovery`].

use std::{sync::Arc, time::Duration};

use id_proto::{
    HostPort, Network, Seed, TagError, Tags, iroh_base::EndpointAddr,
    limits::DEFAULT_FAILURE_TIMEOUT,
};
use iroh::Endpoint;

use super::discovery::Discovery;
use crate::{
    bootstrap::DhtBootstrap,
    core::{Role, membership::REMEMBER_GONE},
    net::{HostConfig, hosts::MAX_SEEDS},
    runtime::{Change, EventSender, Host, Instance, NodeConfig, NodeError, StartOptions},
};

/// A builder for [`Discovery`], returned by [`Discovery::builder`] and [`Discovery::join`].
#[derive(Debug)]
#[must_use = "a builder does nothing until it is spawned"]
pub struct Builder {
    endpoint: Endpoint,
    /// Set if the endpoint is in another network already.
    host: Option<Arc<Host>>,
    hosts: HostConfig,
    config: NodeConfig,
    tags: Result<Tags, TagError>,
    remember_gone: Duration,
    failure_timeout: Duration,
}

impl Builder {
    pub(super) fn new(endpoint: Endpoint, host: Option<Arc<Host>>, network: Network) -> Self {
        let is_local = endpoint.bound_sockets().iter().all(|socket| socket.ip().is_loopback());
        // A private network contacts no third party by default.
        let wants_dht = cfg!(feature = "dht") && !network.is_private() && !is_local;
        let mut config = NodeConfig {
            dht: wants_dht.then_some(DhtBootstrap::Public),
            mdns: cfg!(feature = "mdns") && !is_local,
            ..NodeConfig::new(network)
        };
        config.membership.agent = concat!("id-discovery/", env!("ID_VERSION")).to_owned();
        let (hosts, tags) = (HostConfig::default(), Ok(Tags::default()));
        Self {
            endpoint,
            host,
            hosts,
            config,
            tags,
            remember_gone: REMEMBER_GONE,
            failure_timeout: DEFAULT_FAILURE_TIMEOUT,
        }
    }

    /// Sets the name that the node announces: at most 64 bytes, and not necessarily unique.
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
        self.tags = Tags::new(tags);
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
        self.hosts.seeds.extend(seeds);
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
        self.hosts.advertise.extend(hosts);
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
        self.remember_gone = time;
        self
    }

    /// Sets about how long a node may be unresponsive before it is reported lost: from one second,
    /// for one rack, to ten minutes, for mobile links. The default is 5 s.
    ///
    /// The node announces its value, and two nodes treat each other by the longer of theirs. Packet
    /// loss, delays and simultaneous failures extend the wait.
    pub fn failure_timeout(mut self, timeout: Duration) -> Self {
        self.failure_timeout = timeout;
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

    /// Starts discovery. Peers can connect once [`Discovery::register`] or [`Discovery::accept`] has
    /// been called.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or the endpoint is closed or in use by another node.
    /// Unreachable bootstrap peers are not an error.
    pub async fn spawn(self) -> Result<Discovery, NodeError> {
        self.config.check()?;
        if self.hosts.seeds.len() > MAX_SEEDS {
            return Err(NodeError::OutOfBounds("seeds"));
        }
        let failure_timeout = Change::failure_timeout(self.failure_timeout)?;
        let (tags, options) =
            (self.tags?, StartOptions { hosts: self.hosts, ..StartOptions::default() });
        let discovery = Discovery(match self.host {
            None => Instance::start_advertised(self.endpoint, self.config, tags, options).await?,
            Some(_) if !options.hosts.advertise.is_empty() => {
                return Err(NodeError::AdvertiseOnJoin);
            }
            Some(host) => {
                Instance::enter(host, self.config, tags, EventSender::default(), options)?
            }
        });
        discovery.0.apply(failure_timeout).await;
        discovery.remember_gone(self.remember_gone).await;
        Ok(discovery)
    }
}
