//! An address lookup in the DHT for programs that do not run the channel, such as `id-cli`.

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use id_client::AddressPolicy;
use id_proto::iroh_base::PublicKey;
use iroh::address_lookup::{AddressLookup, Error, Item};
use tokio::time::sleep;

use super::{Dht, lookup::addresses};
use crate::{bootstrap::DhtBootstrap, net::Supervisor};

/// Timeout of a lookup. Origin: nine of ten succeed within 3 s, and a dial without an address must
/// fail before the 5 s after which `id-cli` reports a timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);

/// A lookup of the addresses that nodes have published in the DHT. It publishes nothing.
/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct IdLookup(Arc<Mutex<Option<Search>>>);

#[derive(Debug)]
struct Search {
    dht: Dht,
    policy: AddressPolicy,
    ids: Vec<PublicKey>,
}

impl IdLookup {
    /// Joins the DHT. From now on, resolves only `ids`, to the addresses that `policy` allows.
    pub fn search(&self, bootstrap: DhtBootstrap, policy: AddressPolicy, ids: Vec<PublicKey>) {
        let dht = Dht::new(bootstrap, Ipv4Addr::UNSPECIFIED, &Supervisor::default());
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Search { dht, policy, ids });
    }
}

impl AddressLookup for IdLookup {
    fn resolve(&self, id: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        let search = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let search = search.as_ref().filter(|it| it.ids.contains(&id))?;
        let policy = search.policy.clone();
        let client = search.dht.client().map(stream::iter).flatten_stream();
        let found = client.flat_map(move |client| addresses(&client, id, policy.clone()));
        Some(found.take_until(sleep(LOOKUP_TIMEOUT)).boxed())
    }
}
