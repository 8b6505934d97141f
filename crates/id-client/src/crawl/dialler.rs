//! The endpoint or transport that a crawl uses.

use std::{fmt, sync::Arc};

use id_proto::Network;
use iroh::{Endpoint, EndpointAddr};

use crate::{
    AddressPolicy,
    client::Client,
    crawl::limits::Limits,
    endpoints::{Endpoints, RotatingTransport},
    transport::Transport,
};

pub(super) enum Dialler {
    Endpoint(Endpoint),
    Endpoints(Arc<Endpoints>),
    Transport(Arc<dyn Transport>),
}

impl Dialler {
    /// Returns the endpoint, or the first of several.
    pub(super) fn endpoint(&self) -> Option<&Endpoint> {
        match self {
            Self::Endpoint(endpoint) => Some(endpoint),
            Self::Endpoints(endpoints) => Some(endpoints.first()),
            Self::Transport(_) => None,
        }
    }

    /// Returns the default address policy.
    pub(super) fn policy(&self, network: &Network, seeds: &[EndpointAddr]) -> AddressPolicy {
        let Some(endpoint) = self.endpoint() else { return AddressPolicy::anything() };
        let policy = AddressPolicy::of_crawl(network, &endpoint.addr(), seeds);
        crate::Hubs::of(endpoint).iter().fold(policy, |policy, hubs| policy.through(&hubs.list()))
    }

    pub(super) fn into_transport(self, network: &Network, limits: &Limits) -> Arc<dyn Transport> {
        let (network, timeout) = (network.clone(), limits.ask_timeout);
        let client = |at| Client::new(at).with_network(network).with_timeout(timeout);
        match self {
            Self::Endpoint(endpoint) => Arc::new(client(endpoint)),
            Self::Endpoints(endpoints) => {
                let client = client(endpoints.first().clone());
                Arc::new(RotatingTransport { endpoints, client })
            }
            Self::Transport(transport) => transport,
        }
    }
}

impl fmt::Debug for Dialler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Endpoint(_) => "Endpoint",
            Self::Endpoints(_) => "Endpoints",
            Self::Transport(_) => "Transport",
        })
    }
}
