//! The state that gossip, bootstrap and the runtime share for one network.

use std::sync::Arc;

use futures::{Stream, StreamExt, stream::select_all};
use id_client::AddressPolicy;
use id_core::{Counts, KeyringHint, Role, View};
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, TransportAddr},
};
use iroh::{Endpoint, Watcher};
use tokio::sync::{mpsc, watch};

use super::{
    Evidence, Supervisor,
    access::Access,
    address_book::{AddressBook, CandidateBook, Lookups, Routes},
    advertise::Advertised,
    announce::AnnounceAddrs,
    clock::Clock,
    hubs::{HubConfig, RelayCounts},
    knock::Knocks,
    status::GossipCount,
};

/// A sender of hints that a peer may have a newer keyring.
pub(crate) type KeyringHints = mpsc::Sender<KeyringHint>;

/// Handles to the state of a node under one secret. Only `network`, `access` and `evidence` differ
/// between its secrets. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) endpoint: Endpoint,
    pub(crate) network: Network,
    pub(crate) role: Role,
    pub(crate) announce_addrs: AnnounceAddrs,
    pub(crate) clock: Clock,
    /// The latest snapshot of the membership.
    pub(crate) view: watch::Receiver<Arc<View>>,
    /// The announced addresses that may be dialled, besides those on the local networks.
    pub(crate) policy: watch::Sender<AddressPolicy>,
    pub(crate) access: Access,
    pub(crate) evidence: Evidence,
    pub(crate) supervisor: Supervisor,
    /// The addresses of the peers in the table.
    pub(crate) address_book: AddressBook,
    pub(crate) routes: Routes,
    pub(crate) gossip: Counts<GossipCount>,
    /// Whether the node is on standby for another node with its key.
    pub(crate) standby: watch::Sender<bool>,
    pub(crate) addresses: Addresses,
}

impl Context {
    /// Selects the addresses to announce from `own`, advertised addresses first.
    pub(crate) fn announced(&self, own: &EndpointAddr) -> Vec<TransportAddr> {
        let selected = self.announce_addrs.select(own, self.network.is_private());
        self.addresses.advertised.prepend_to(selected)
    }

    /// Returns the endpoint's addresses, now and at each change.
    pub(crate) fn own_addrs(&self) -> impl Stream<Item = EndpointAddr> + Unpin + use<> {
        // Polling iroh's stream is costly. Wrapped in `select_all`, it is polled only after it has
        // signalled a change.
        let hubs = self.addresses.hubs.clone();
        select_all([self.endpoint.watch_addr().stream()]).map(move |addr| hubs.own(addr))
    }

    /// Returns the endpoint's addresses, without the relay and the outer address that the hubs have
    /// added.
    pub(crate) fn own_addr(&self) -> EndpointAddr {
        self.addresses.hubs.own(self.endpoint.addr())
    }

    /// Returns the dial policy of a node with the addresses `own`.
    pub(crate) fn policy_at(&self, own: &EndpointAddr) -> AddressPolicy {
        self.addresses.hubs.restrict(self.policy.borrow().clone().open(own))
    }
}

/// The address state that all networks of an endpoint share. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Addresses {
    /// The address lookups of the networks.
    pub(crate) lookups: Lookups,
    /// The addresses of bootstrap candidates, which are not in a table yet.
    pub(crate) found: CandidateBook,
    pub(crate) advertised: Advertised,
    pub(crate) knocks: Knocks,
    pub(crate) hubs: HubConfig,
}

impl Addresses {
    /// Creates the state and adds it to the endpoint's address lookup services.
    pub(crate) fn register(
        endpoint: &Endpoint,
        advertised: Advertised,
        relay: Option<Arc<RelayCounts>>,
    ) -> Self {
        let hubs = HubConfig::new(endpoint, relay);
        let addresses = Self { advertised, hubs, ..Self::default() };
        // A closed endpoint needs no addresses.
        if let Ok(services) = endpoint.address_lookup() {
            services.add(addresses.lookups.clone());
            services.add(addresses.found.lookup());
        }
        addresses
    }
}
