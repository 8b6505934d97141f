//! Address lookups for the endpoint, and a record of the paths to peers.
//!
//! A table may hold tens of thousands of peers that are never dialled, so the address book shares
//! their addresses with the table instead of copying them. iroh's `MemoryLookup` would increase the
//! table's memory use by two thirds.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use id_client::{Route, default_route};
use id_core::membership::{ById, Entry};
use id_proto::{
    iroh_base::{EndpointAddr, PublicKey, RelayUrl, TransportAddr},
    limits::MAX_ADDRS,
};
use iroh::{
    address_lookup::{
        AddressLookup, EndpointData, EndpointInfo, Error, Item, memory::MemoryLookup,
    },
    endpoint::{Connection, WeakConnectionHandle},
};

/// The name of this lookup in iroh's logs.
const PROVENANCE: &str = "table";

/// The addresses of the peers in a table. Entries stay until removed. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct AddressBook {
    peers: Arc<RwLock<Peers>>,
}

/// Each peer is in at most one of the collections.
#[derive(Debug, Default)]
struct Peers {
    /// The peers that are dialled at exactly their announced addresses.
    announced: BTreeSet<ById>,
    others: BTreeMap<PublicKey, Box<[TransportAddr]>>,
}

impl AddressBook {
    /// Replaces the addresses of a peer.
    pub(crate) fn set(&self, addr: EndpointAddr) {
        let mut peers = self.write();
        peers.announced.remove(addr.id.as_bytes());
        peers.others.insert(addr.id, addr.addrs.into_iter().collect());
    }

    /// Like [`Self::set`], for the peer of `entry`.
    pub(crate) fn set_listed(&self, entry: &Arc<Entry>, addr: EndpointAddr) {
        if addr != entry.announcement.endpoint_addr() {
            return self.set(addr);
        }
        let mut peers = self.write();
        peers.others.remove(&addr.id);
        peers.announced.replace(ById::new(entry));
    }

    pub(crate) fn remove(&self, peer: &PublicKey) {
        let mut peers = self.write();
        peers.announced.remove(peer.as_bytes());
        peers.others.remove(peer);
    }

    /// Returns whether the book has an entry for `id`.
    pub(crate) fn has(&self, id: &[u8; 32]) -> bool {
        let peers = self.read();
        peers.announced.contains(id) || peers.others.contains_key(id)
    }

    pub(crate) fn get(&self, peer: &PublicKey) -> Option<Vec<TransportAddr>> {
        let peers = self.read();
        match peers.announced.get(peer.as_bytes()) {
            Some(listed) => Some(listed.entry().announcement.addrs.clone()),
            None => peers.others.get(peer).map(|addrs| addrs.to_vec()),
        }
    }

    /// Adds the relays of a known peer to its address. If the peer has no relay, adds the `likely`
    /// one. iroh runs no address lookup for a peer that has dialled this node, so without a relay,
    /// a connection to that peer would have no fallback path.
    pub(crate) fn with_relays(
        &self,
        mut peer: EndpointAddr,
        likely: Option<RelayUrl>,
    ) -> EndpointAddr {
        let Some(known) = self.get(&peer.id) else { return peer };
        peer.addrs.extend(known.into_iter().filter(TransportAddr::is_relay));
        let likely = likely.filter(|_| peer.relay_urls().next().is_none());
        peer.addrs.extend(likely.map(TransportAddr::Relay));
        peer
    }

    fn read(&self) -> RwLockReadGuard<'_, Peers> {
        self.peers.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Peers> {
        self.peers.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AddressLookup for AddressBook {
    fn resolve(&self, peer: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        let info = EndpointInfo::from_parts(peer, EndpointData::new(self.get(&peer)?));
        Some(stream::iter([Ok(Item::new(info, PROVENANCE, None))]).boxed())
    }
}

/// The lookups of all networks of an endpoint, combined because iroh cannot remove a lookup. Clones
/// share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lookups(Arc<RwLock<AllLookups>>);

#[derive(Debug, Default)]
struct AllLookups {
    n_added: u64,
    lookups: BTreeMap<u64, Box<dyn AddressLookup>>,
    /// The endpoint's latest data, for lookups that are added later.
    published: Option<EndpointData>,
}

/// A guard that removes its lookup when dropped.
#[derive(Debug)]
pub(crate) struct LookupGuard(Lookups, u64);

impl Lookups {
    pub(crate) fn add(&self, lookup: impl AddressLookup + 'static) -> LookupGuard {
        let mut all = self.write();
        if let Some(data) = &all.published {
            lookup.publish(data);
        }
        all.n_added += 1;
        let number = all.n_added;
        all.lookups.insert(number, Box::new(lookup));
        LookupGuard(self.clone(), number)
    }

    fn write(&self) -> RwLockWriteGuard<'_, AllLookups> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AddressLookup for Lookups {
    fn publish(&self, data: &EndpointData) {
        let mut all = self.write();
        all.lookups.values().for_each(|lookup| lookup.publish(data));
        all.published = Some(data.clone());
    }

    fn resolve(&self, peer: PublicKey) -> Option<BoxStream<'static, Result<Item, Error>>> {
        if peer == *super::canary::ID {
            return Some(stream::pending().boxed());
        }
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let found: Vec<_> = all.lookups.values().filter_map(|it| it.resolve(peer)).collect();
        (!found.is_empty()).then(|| stream::select_all(found).map_ok(routed).boxed())
    }
}

/// Removes the addresses that must not be dialled by the default route. The books keep them, because
/// routes change, and because most of their peers are never dialled.
fn routed(item: Item) -> Item {
    let addr = item.to_endpoint_addr();
    let n_addrs = addr.addrs.len();
    let addr = default_route::select(addr);
    if addr.addrs.len() == n_addrs {
        return item;
    }
    Item::new(addr.into(), item.provenance(), item.last_updated())
}

impl Drop for LookupGuard {
    fn drop(&mut self) {
        self.0.write().lookups.remove(&self.1);
    }
}

/// Maximum number of peers in a [`CandidateBook`]. Origin: this is four times the number of results
/// of one bootstrap channel.
const MAX_PEERS: usize = 256;

/// The unauthenticated addresses that bootstrap channels have found, with eviction of the oldest.
/// Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct CandidateBook {
    lookup: MemoryLookup,
    /// The peers in the book, oldest first.
    order: Arc<Mutex<VecDeque<PublicKey>>>,
}

impl Default for CandidateBook {
    fn default() -> Self {
        let lookup = MemoryLookup::with_provenance("bootstrap");
        Self { lookup, order: Arc::default() }
    }
}

impl CandidateBook {
    /// Returns the lookup to add to the endpoint.
    pub(crate) fn lookup(&self) -> MemoryLookup {
        self.lookup.clone()
    }

    /// Adds addresses for a peer. They replace the known ones if there would be too many.
    pub(crate) fn note(&self, addr: EndpointAddr) {
        let id = addr.id;
        let n_known = self.lookup.get_endpoint_info(id).map_or(0, |info| info.addrs().count());
        match n_known + addr.addrs.len() > 2 * MAX_ADDRS {
            true => drop(self.lookup.set_endpoint_info(addr)),
            false => self.lookup.add_endpoint_info(addr),
        }
        let mut order = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        order.retain(|peer| *peer != id);
        order.push_back(id);
        while order.len() > MAX_PEERS {
            order.pop_front().map(|oldest| self.lookup.remove_endpoint_info(oldest));
        }
    }
}

/// Maximum number of peers per map of [`Routes`]; beyond it, an arbitrary one is evicted. Origin:
/// the default table size.
const MAX_DIALLED: usize = 65_536;

/// The paths to peers, from open gossip connections and the last successful probe or sync. Clones
/// share their state.
#[derive(Debug, Clone, Default)]
pub struct Routes(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// The gossip connections. Closed ones are pruned when the next one opens.
    open: BTreeMap<PublicKey, WeakConnectionHandle>,
    dialled: BTreeMap<PublicKey, Route>,
    /// The source IP address of each peer's last direct response.
    places: BTreeMap<PublicKey, IpAddr>,
    /// The address of the last direct connection, which the peer may not announce.
    worked: BTreeMap<PublicKey, SocketAddr>,
}

impl Routes {
    /// Records a gossip connection.
    pub(crate) fn opened(&self, connection: &Connection) {
        let mut known = self.lock();
        known.open.retain(|_, connection| connection.upgrade().is_some());
        known.open.insert(connection.remote_id(), connection.weak_handle());
        drop(known);
        if let Some(addr) = remote_addr(connection) {
            self.reached_at(connection.remote_id(), addr);
        }
    }

    /// Records the address at which a handshake with `peer` has succeeded.
    #[doc(hidden)]
    pub fn reached_at(&self, peer: PublicKey, addr: SocketAddr) {
        self.answered_from(peer, addr.ip());
        let mut known = self.lock();
        if known.worked.len() >= MAX_DIALLED {
            known.worked.pop_first();
        }
        known.worked.insert(peer, addr);
    }

    /// Returns the address of the last direct handshake with `peer`.
    pub(crate) fn last_addr(&self, peer: &PublicKey) -> Option<SocketAddr> {
        self.lock().worked.get(peer).copied()
    }

    /// Adds the address of the last direct handshake to `peer`. An empty `peer` is left unchanged,
    /// so that the dial runs an address lookup, which may find newer addresses.
    pub(crate) fn with_last_addr(&self, mut peer: EndpointAddr) -> EndpointAddr {
        let worked = self.last_addr(&peer.id).filter(|_| !peer.is_empty());
        peer.addrs.extend(worked.map(TransportAddr::Ip));
        peer
    }

    /// Records the result of an outgoing dial: `None` if it failed.
    pub(crate) fn dialled(&self, peer: PublicKey, route: Option<Route>) {
        let mut known = self.lock();
        known.dialled.remove(&peer);
        if let Some(route) = route {
            if known.dialled.len() >= MAX_DIALLED {
                known.dialled.pop_first();
            }
            known.dialled.insert(peer, route);
        }
    }

    /// Records the IP address from which a peer responded to a dial.
    pub(crate) fn answered_from(&self, peer: PublicKey, ip: IpAddr) {
        default_route::note_sender(ip);
        let mut known = self.lock();
        if known.places.len() >= MAX_DIALLED {
            known.places.pop_first();
        }
        known.places.insert(peer, ip);
    }

    /// Returns the IP address of each peer's last direct response.
    pub fn places(&self) -> BTreeMap<PublicKey, IpAddr> {
        let known = self.lock();
        let mut places = known.places.clone();
        let ip = |it: &WeakConnectionHandle| Some(remote_addr(&it.upgrade()?)?.ip());
        places.extend(known.open.iter().filter_map(|(peer, it)| Some((*peer, ip(it)?))));
        places
    }

    /// Returns the address of the current or last direct connection with each peer.
    pub fn direct(&self) -> BTreeMap<PublicKey, SocketAddr> {
        let known = self.lock();
        let open =
            known.open.iter().filter_map(|(peer, it)| Some((*peer, remote_addr(&it.upgrade()?)?)));
        known.worked.clone().into_iter().chain(open).collect()
    }

    /// Returns the route of the open gossip connection with `peer`.
    pub(crate) fn of_neighbour(&self, peer: &PublicKey) -> Option<Route> {
        Route::of(&self.lock().open.get(peer)?.upgrade().filter(|it| it.close_reason().is_none())?)
    }

    /// Returns the route to each peer, preferring an open connection to an earlier dial.
    pub fn all(&self) -> BTreeMap<PublicKey, Route> {
        let known = self.lock();
        let mut routes = known.dialled.clone();
        let open = known
            .open
            .iter()
            .filter_map(|(peer, connection)| Some((*peer, Route::of(&connection.upgrade()?)?)));
        routes.extend(open);
        routes
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the remote address of a connection's direct path, the selected one if there are several.
pub(crate) fn remote_addr(connection: &Connection) -> Option<SocketAddr> {
    let paths = connection.paths();
    let best = paths.iter().filter(|path| path.is_ip()).min_by_key(|path| !path.is_selected())?;
    socket_of(best.remote_addr())
}

/// Returns the socket address of a direct path.
pub(crate) fn socket_of(addr: &TransportAddr) -> Option<SocketAddr> {
    match addr {
        TransportAddr::Ip(addr) => Some(*addr),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use id_core::membership::Moment;
    use id_proto::{SignedAnnouncement, Source, iroh_base::SecretKey};

    use super::*;

    fn found(book: &AddressBook, peer: PublicKey) -> Option<EndpointAddr> {
        let mut items = book.resolve(peer)?;
        let item = items.next().now_or_never().expect("a book answers at once");
        Some(item.unwrap().unwrap().into_endpoint_addr())
    }

    #[test]
    fn set_replaces_and_remove_deletes() {
        let peer = SecretKey::from_bytes(&[1; 32]).public();
        let at = |port| EndpointAddr::new(peer).with_ip_addr(([192, 0, 2, 1], port).into());
        let book = AddressBook::default();
        assert_eq!(found(&book, peer), None);
        assert!(!book.has(&peer));
        book.set(at(1));
        assert!(book.has(&peer));
        book.clone().set(at(2).with_ip_addr(([192, 0, 2, 1], 3).into()));
        assert_eq!(found(&book, peer), Some(at(3).with_ip_addr(([192, 0, 2, 1], 2).into())));
        book.remove(&peer);
        assert_eq!(found(&book, peer), None);
    }

    #[test]
    fn session_is_dialled_with_the_peers_relay() {
        let (book, peer) = (AddressBook::default(), EndpointAddr::new(crate::testing::id(1)));
        let [own, theirs] =
            ["https://a.example", "https://b.example"].map(|it| it.parse::<RelayUrl>().unwrap());
        let dialled = || book.with_relays(peer.clone(), Some(own.clone()));
        assert_eq!(dialled(), peer);
        let direct = peer.clone().with_ip_addr(([192, 0, 2, 1], 1).into());
        book.set(direct.clone());
        assert_eq!(dialled(), peer.clone().with_relay_url(own.clone()));
        book.set(direct.with_relay_url(theirs.clone()));
        assert_eq!(dialled(), peer.clone().with_relay_url(theirs));
    }

    #[test]
    fn listed_peer_is_dialled_only_at_the_given_addresses() {
        let key = SecretKey::from_bytes(&[1; 32]);
        let at = |port| EndpointAddr::new(key.public()).with_ip_addr(([192, 0, 2, 1], port).into());
        let mut draft = crate::testing::announcement(&key).statement().clone();
        draft.addrs = at(1).addrs.into_iter().collect();
        let (signed, heard) = (SignedAnnouncement::sign(draft, &key).unwrap(), Duration::ZERO);
        let entry = Entry::new(signed, Source::Gossip, key.public(), Moment::before(heard, heard));
        let (book, entry) = (AddressBook::default(), Arc::new(entry));
        for addr in [at(1), at(2), at(1), key.public().into(), at(1)] {
            book.set_listed(&entry, addr.clone());
            assert_eq!(found(&book, addr.id), Some(addr));
            assert!(book.has(&key.public()));
        }
        book.remove(&key.public());
        assert_eq!(found(&book, key.public()), None);
    }
}

#[cfg(test)]
mod book_tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn id(seed: usize) -> PublicKey {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(seed as u64).to_le_bytes());
        SecretKey::from_bytes(&bytes).public()
    }

    fn at(id: PublicKey, port: u16) -> EndpointAddr {
        EndpointAddr::new(id).with_ip_addr(([192, 0, 2, 1], port).into())
    }

    fn n_addrs(book: &CandidateBook, id: PublicKey) -> usize {
        book.lookup.get_endpoint_info(id).map_or(0, |info| info.addrs().count())
    }

    #[test]
    fn addresses_of_one_peer_are_merged() {
        let book = CandidateBook::default();
        book.note(at(id(1), 1));
        book.note(at(id(1), 2));
        assert_eq!(n_addrs(&book, id(1)), 2);
    }

    #[test]
    fn flood_of_addresses_for_one_peer_is_bounded() {
        let book = CandidateBook::default();
        (1..1000).for_each(|port| book.note(at(id(1), port)));
        assert!((1..=2 * MAX_ADDRS).contains(&n_addrs(&book, id(1))));
    }

    #[test]
    fn overflow_evicts_the_oldest_peer() {
        let book = CandidateBook::default();
        (0..MAX_PEERS + 1).for_each(|seed| book.note(at(id(seed), 1)));
        assert_eq!(n_addrs(&book, id(0)), 0);
        assert_eq!(n_addrs(&book, id(1)), 1);
        assert_eq!(n_addrs(&book, id(MAX_PEERS)), 1);
        assert_eq!(book.order.lock().unwrap().len(), MAX_PEERS);
    }
}
