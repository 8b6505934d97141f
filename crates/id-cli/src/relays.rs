//! The relays or hubs through which a command reaches nodes behind NAT.

use std::path::Path;

use id_client::{
    id_proto::{Network, hub::Hub, iroh_base::PublicKey},
    iroh::{Endpoint, endpoint::BindError},
};
use id_discovery::{
    Hubs, Relay,
    daemon::{
        data_dir,
        endpoint::{self, EndpointOptions},
    },
};
use id_settings::Settings;

#[derive(Debug, Clone)]
pub(crate) struct Relays {
    pub(crate) servers: Relay,
    /// Set in a private network without relay servers, unless the user has forbidden relays.
    pub(crate) hubs: Option<KnownHubs>,
}

#[derive(Debug, Clone)]
pub(crate) struct KnownHubs {
    pub(crate) network: Network,
    pub(crate) hubs: Vec<Hub>,
    /// This machine's node.
    pub(crate) local: Option<PublicKey>,
}

impl Relays {
    pub(crate) const NONE: Self = Self::only(Relay::Disabled);

    pub(crate) const fn only(servers: Relay) -> Self {
        Self { servers, hubs: None }
    }

    /// Returns those of a node with these settings.
    pub(crate) fn of_node(settings: &Settings) -> Self {
        let known = || KnownHubs::saved(settings.data_dir.as_deref(), &settings.network);
        Self { servers: settings.relay.clone(), hubs: settings.uses_hubs().then(known) }
    }

    /// Returns the same relays for another secret of the network.
    pub(crate) fn in_network(&self, network: &Network) -> Self {
        let hubs = self.hubs.clone().map(|it| KnownHubs { network: network.clone(), ..it });
        Self { servers: self.servers.clone(), hubs }
    }

    /// Returns whether an endpoint for `other` serves as well. Its tokens depend on the secret.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let tag = |it: &Self| it.hubs.as_ref().map(|it| it.network.tag());
        self.servers == other.servers && tag(self) == tag(other)
    }

    /// Binds an endpoint with these relays in place of those in `options`.
    pub(crate) async fn bind(&self, options: EndpointOptions) -> Result<Endpoint, BindError> {
        let options = EndpointOptions { relay: self.servers.clone(), ..options };
        let hubs = self.hubs.as_ref().map(|_| Hubs::default());
        endpoint::bind_with_hubs(options, hubs).await.inspect(|endpoint| self.apply(endpoint))
    }

    /// Passes the known hubs to an endpoint, which may have found others.
    pub(crate) fn apply(&self, endpoint: &Endpoint) {
        if let Some((known, hubs)) = self.hubs.as_ref().zip(Hubs::of(endpoint)) {
            hubs.set(&known.network, known.hubs.iter().copied().chain(hubs.list()));
            known.local.inspect(|node| hubs.set_local(*node));
        }
    }
}

impl KnownHubs {
    /// Returns the hubs that the node in `dir` has reached in `network`.
    pub(crate) fn saved(dir: Option<&Path>, network: &Network) -> Self {
        let hubs = dir.map(|dir| data_dir::hubs(dir, network.topic())).unwrap_or_default();
        let runtime = dir.and_then(|dir| data_dir::RuntimeFile::read(dir).ok()?);
        Self { network: network.clone(), hubs, local: runtime.map(|it| it.node_id) }
    }
}
