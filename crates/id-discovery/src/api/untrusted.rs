//! Ways in for bytes that no public function takes, for tests that feed arbitrary ones, and for tables that nobody
//! filled.
//!
//! Nothing here decides anything: each function is the one that a node calls with what it has read
//! from the disk, the DNS, the local network or the DHT, or serves its table with.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use id_client::{FailKind, Route};
use id_proto::{
    Network, PeerState, SignedAnnouncement, Source,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
    version::META_ALPN,
};
use iroh::{
    Endpoint,
    protocol::{Router, RouterBuilder},
};

use crate::{
    bootstrap::{
        self,
        dht::record::{self, Records, Slot, SlotId, SlotKind},
    },
    core::membership::{Entry, Moment},
    rpc::{Answerer, Service, made_up},
    store::data_dir::{KeptKeyring, files, keyring, known},
};

/// Answers on `endpoint`, as a node of the public network would that has heard of `peers` and announces `own`.
pub fn serve_table(
    endpoint: Endpoint,
    own: SignedAnnouncement,
    peers: Vec<SignedAnnouncement>,
) -> RouterBuilder {
    let service = Service::of(made_up::answerer(own, peers));
    let router = Router::builder(endpoint).incoming_filter(service.incoming_filter());
    router.accept(META_ALPN, service)
}

/// A peer in a table that nobody filled.
#[derive(Debug, Clone)]
pub struct MadeUp {
    /// What it says of itself.
    pub announcement: SignedAnnouncement,
    /// Who brought it.
    pub introducer: PublicKey,
    /// How long ago it was heard.
    pub age: Duration,
    /// How the last dial of it has ended, if there was one.
    pub last_dial: Option<Result<Route, FailKind>>,
}

/// What answers are made of, as a node of the public network has it that knows `peers` and announces `own`.
pub fn answerer(own: SignedAnnouncement, mut peers: Vec<MadeUp>) -> Answerer {
    peers.sort_by_key(|peer| peer.announcement.node_id);
    let routes =
        peers.iter().map(|it| (it.announcement.node_id, it.last_dial.and_then(Result::ok)));
    let routes: Vec<_> = routes.collect();
    let answerer = made_up::answerer_of(own, peers.into_iter().map(entry).collect());
    routes.into_iter().for_each(|(peer, route)| answerer.routes.dialled(peer, route));
    answerer
}

fn entry(peer: MadeUp) -> Arc<Entry> {
    let heard = Moment::before(Duration::ZERO, peer.age);
    let entry = Entry::new(peer.announcement, Source::Gossip, peer.introducer, heard);
    Arc::new(match peer.last_dial {
        Some(end) => entry.dialled(end.map(|_| ())),
        None => entry,
    })
}

/// Most peers that a node remembers.
pub const MAX_REMEMBERED: usize = files::MAX_PEERS;

/// Most neighbours that a record in the DHT names.
pub const MAX_NEIGHBOURS: usize = record::MAX_NEIGHBOURS;

/// The peers that the file `peers` remembers; `None` if it is damaged.
pub fn remembered_peers(file: &[u8]) -> Option<Vec<SignedAnnouncement>> {
    files::decode(file)
}

/// The file that remembers these peers.
pub fn remembered_peers_file(peers: &[SignedAnnouncement]) -> Vec<u8> {
    files::encode(peers)
}

/// The peers that the file `known` remembers, the state of each, and since when; `None` if it is damaged.
pub fn known_peers(file: &[u8]) -> Option<Vec<(SignedAnnouncement, PeerState, Duration)>> {
    known::decode(file)
}

/// The file that remembers these.
pub fn known_peers_file(peers: &[(SignedAnnouncement, PeerState, Duration)]) -> Vec<u8> {
    known::encode(peers.iter().map(|(peer, state, since)| (peer, *state, *since)))
}

/// The secrets that the file `keyring` remembers, and whose signature counts; `None` if it is damaged.
pub fn kept_keyring(file: &[u8]) -> Option<KeptKeyring> {
    keyring::decode(file)
}

/// The file that remembers these.
pub fn kept_keyring_file(kept: &KeptKeyring) -> Vec<u8> {
    keyring::encode(kept)
}

/// The peers that a TXT record names, if its strings, of at most 255 bytes each, are these bytes.
pub fn dns_record(bytes: &[u8], network: &Network) -> Vec<EndpointAddr> {
    bootstrap::dns::peers_in(bytes.chunks(255), network)
}

/// Whom a packet of multicast DNS from `from` names, and where to dial them; `None` if it isn't about this network.
pub fn mdns_packet(bytes: &[u8], network: &Network, from: SocketAddr) -> Option<Vec<EndpointAddr>> {
    bootstrap::mdns::peers_in(bytes, network.tag(), from)
}

/// The packet by which a member with these addresses answers on the local network.
pub fn mdns_answer(network: &Network, me: &PublicKey, addrs: &[SocketAddr]) -> Option<Vec<u8>> {
    bootstrap::mdns::answer(network.tag(), me, addrs)
}

/// The longest packet of multicast DNS that is read.
pub const MAX_MDNS_LEN: usize = bootstrap::mdns::MAX_LEN;

/// The slot of one minute in the DHT.
pub struct DhtSlot {
    records: Records,
    slot: Slot,
}

impl DhtSlot {
    /// The slot of a network, as the member with this key sees it.
    pub fn new(network: &Network, key: &SecretKey, minute: u64) -> Self {
        let records = Records::new(network, key);
        Self { slot: records.slot(SlotId::new(SlotKind::Tracker, minute)), records }
    }

    /// The value that the member would leave.
    pub fn seal(&self, neighbours: &[PublicKey]) -> Option<Vec<u8>> {
        self.records.seal(&self.slot, neighbours)
    }

    /// The value that holds these bytes in place of a record, as whoever knows the secret can leave it.
    pub fn seal_bytes(&self, record: &[u8]) -> Option<Vec<u8>> {
        self.slot.seal_bytes(record)
    }

    /// The value that holds these bytes in a record that the member has signed.
    pub fn seal_content(&self, content: &[u8]) -> Option<Vec<u8>> {
        self.records.seal_content(&self.slot, content)
    }

    /// Author and neighbours of the record in `value`, if it is one.
    pub fn open(&self, value: &[u8]) -> Option<(PublicKey, Vec<PublicKey>)> {
        let record = self.records.open(&self.slot, value)?;
        Some((record.author, record.neighbours))
    }
}
