//! An address lookup by mDNS, for programs that do not run the channel, such as `id-cli`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::address_lookup::{AddressLookup, Error, Item};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// How long a search listens for responses. Origin: the first query is repeated after one second,
/// and a response may be delayed by another second.
const LISTEN_TIME: Duration = Duration::from_secs(3);
/// Maximum number of nodes that are remembered. Origin: this covers the hosts of a large local
/// network.
const MAX_NODES: usize = 1024;

type Search = (watch::Receiver<BTreeMap<PublicKey, EndpointAddr>>, AbortOnDropHandle<()>);

/// A lookup that resolves the nodes which its last search has found. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct LanLookup(Arc<Mutex<Option<Search>>>);

impl LanLookup {
    /// Starts a search for the nodes of `network`. A dial then waits until the search finds the
    /// dialled node or ends.
    pub fn search(&self, network: &Network) {
        let ((sender, found), tag) = (watch::channel(BTreeMap::new()), network.tag());
        let on_found = move |peer: &EndpointAddr| {
            sender.send_modify(|all| {
                if all.len() < MAX_NODES {
                    all.insert(peer.id, peer.clone());
                }
            });
        };
        let task = tokio::spawn(async move {
            super::listen(tag, None, LISTEN_TIME, on_found).await;
        });
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            Some((found, AbortOnDropHandle::new(task)));
    }
}

impl AddressLookup for LanLookup {
    fn resolve(&self, peer: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.0.clone();
        let item = async move {
            let addr = found.wait_for(|all| all.contains_key(&peer)).await.ok()?[&peer].clone();
            Some(Ok(Item::new(addr.into(), "mdns", None)))
        };
        Some(stream::once(item).filter_map(std::future::ready).boxed())
    }
}
