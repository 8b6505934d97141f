//! The address lookup that locates every peer at all hubs.

use std::{
    ptr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures::{StreamExt, future::ready, stream};
use id_proto::{
    hub::{self, Hub},
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use iroh::{
    Endpoint, RelayConfig, RelayMap,
    address_lookup::{
        AddressLookup, AddressLookupBuilder, AddressLookupBuilderError, EndpointData, EndpointInfo,
        Error, Item,
    },
};
use n0_future::boxed::BoxStream;

use super::Hubs;

/// The endpoints that have this lookup. iroh offers no way to ask an endpoint for its services.
static BOUND: Mutex<Vec<Locator>> = Mutex::new(Vec::new());

/// Identifies an endpoint among others with the same key: its id, and its address in memory.
type Mark = (PublicKey, usize);

#[derive(Debug)]
pub(super) struct LookupBuilder {
    pub(super) hubs: Hubs,
    /// The endpoint's relay map, from which iroh takes the tokens.
    pub(super) relays: RelayMap,
}

/// The hubs of one endpoint.
#[derive(Debug, Clone)]
struct Locator {
    hubs: Hubs,
    relays: RelayMap,
    mark: Mark,
}

/// Keeps its locator in [`BOUND`].
#[derive(Debug)]
struct Lookup(Locator);

impl AddressLookupBuilder for LookupBuilder {
    fn into_address_lookup(
        self,
        endpoint: &Endpoint,
    ) -> Result<impl AddressLookup, AddressLookupBuilderError> {
        let locator = Locator { hubs: self.hubs, relays: self.relays, mark: mark(endpoint) };
        bound().push(locator.clone());
        Ok(Lookup(locator))
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let mut bound = bound();
        let first = bound.iter().position(|it| it.mark == self.0.mark);
        first.map(|at| bound.remove(at));
    }
}

fn bound() -> MutexGuard<'static, Vec<Locator>> {
    BOUND.lock().unwrap_or_else(PoisonError::into_inner)
}

fn mark(endpoint: &Endpoint) -> Mark {
    (endpoint.id(), ptr::from_ref(endpoint.secret_key()).addr())
}

impl Locator {
    fn of(endpoint: &Endpoint) -> Option<Self> {
        let mark = mark(endpoint);
        bound().iter().rfind(|it| it.mark == mark).cloned()
    }

    /// Returns the hubs through which `peer` is dialled, and gives the endpoint their tokens.
    fn locate(&self, peer: &PublicKey) -> Vec<TransportAddr> {
        let is_local = self.hubs.lock().local == Some(*peer);
        let mut urls = Vec::new();
        for config in self.hubs.configs(&self.mark.0).into_iter().filter(|_| !is_local) {
            urls.push(TransportAddr::Relay(config.url.clone()));
            self.relays.insert(config.url.clone(), config);
        }
        urls
    }
}

impl AddressLookup for Lookup {
    fn resolve(&self, peer: PublicKey) -> Option<BoxStream<Result<Item, Error>>> {
        let urls = Some(self.0.locate(&peer)).filter(|it| !it.is_empty())?;
        let item = Item::new(EndpointInfo::from_parts(peer, EndpointData::new(urls)), "hubs", None);
        let head_start = self.0.hubs.lock().head_starts.of(&peer);
        let released = async move {
            if let Some(mut is_needed) = head_start {
                is_needed.wait_for(|it| *it).await.ok()?;
            }
            Some(Ok(item))
        };
        Some(stream::once(released).filter_map(ready).boxed())
    }
}

/// Adds the endpoint's hubs to the address of a peer. iroh runs no lookup for a peer that is
/// connected, so a further connection would have no path to fall back on.
pub(crate) fn with_hubs(endpoint: &Endpoint, mut peer: EndpointAddr) -> EndpointAddr {
    peer.addrs.extend(Locator::of(endpoint).into_iter().flat_map(|it| it.locate(&peer.id)));
    peer
}

impl Hubs {
    /// Returns the preset of `endpoint`, if it was bound with one.
    pub fn of(endpoint: &Endpoint) -> Option<Self> {
        Locator::of(endpoint).map(|it| it.hubs)
    }

    /// Has `endpoint` connect to the nearest hub now, so that peers can dial it. It stops using the
    /// hubs of `before` that are no longer listed.
    #[doc(hidden)]
    pub async fn connect(&self, endpoint: &Endpoint, before: &[Hub]) {
        let hubs = self.list();
        for hub in before.iter().filter(|it| !hubs.contains(it)) {
            endpoint.remove_relay(&hub.url()).await;
        }
        for config in self.configs(&endpoint.id()) {
            endpoint.insert_relay(config.url.clone(), config).await;
        }
    }

    fn configs(&self, me: &PublicKey) -> Vec<Arc<RelayConfig>> {
        let state = self.lock();
        let Some(network) = &state.network else { return Vec::new() };
        let config = |it: &Hub| RelayConfig::new(it.url(), None);
        state
            .hubs
            .iter()
            .map(|it| config(it).with_auth_token(hub::token(network, me)).into())
            .collect()
    }
}
