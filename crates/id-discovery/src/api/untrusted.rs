//! Entry points for fuzzers and benchmarks: private parsers, and synthetic peer tables.
//!
//! Each function only forwards to the code that a node runs on input from disk, DNS, mDNS or the
//! DHT, or uses to serve its peer table.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use id_client::{FailKind, Route};
use id_core::membership::{Entry, Moment, SavedState};
use id_proto::{
    Network, PeerState, SignedAnnouncement, Source,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
    roster::{BucketDigests, SignedRecord},
};

pub use id_core::{
    membership::fuzz::membership_script,
    roster::{Roster, name_key},
};

pub use crate::gossip::fuzz::gossip_frame;
use crate::{
    bootstrap::{
        self,
        dht::record::{Records, Slot, SlotId, SlotKind},
    },
    rpc::{Responder, synthetic},
    store::data_dir::{self, KeptKeyring, files, keyring, known},
};

/// An entry of a synthetic peer table.
#[derive(Debug, Clone)]
pub struct MadeUp {
    /// The peer's announcement.
    pub announcement: SignedAnnouncement,
    /// The peer that delivered the announcement.
    pub introducer: PublicKey,
    /// The time since the announcement was received.
    pub age: Duration,
    /// The result of the last dial, if any.
    pub last_dial: Option<Result<Route, FailKind>>,
}

/// Returns the request handler of a public-network node that announces `own` and lists `peers`.
pub fn answerer(own: SignedAnnouncement, mut peers: Vec<MadeUp>) -> Responder {
    peers.sort_by_key(|peer| peer.announcement.node_id);
    let routes =
        peers.iter().map(|it| (it.announcement.node_id, it.last_dial.and_then(Result::ok)));
    let routes: Vec<_> = routes.collect();
    let responder = synthetic::responder_of(own, peers.into_iter().map(entry).collect());
    routes.into_iter().for_each(|(peer, route)| responder.routes.dialled(peer, route));
    responder
}

fn entry(peer: MadeUp) -> Arc<Entry> {
    let heard = Moment::before(Duration::ZERO, peer.age);
    let entry = Entry::new(peer.announcement, Source::Gossip, peer.introducer, heard);
    Arc::new(match peer.last_dial {
        Some(end) => entry.dialled(end.map(|_| ())),
        None => entry,
    })
}

/// Maximum number of peers in the `peers` file.
pub const MAX_REMEMBERED: usize = files::MAX_PEERS;

/// Maximum number of neighbours in a DHT record.
pub const MAX_NEIGHBOURS: usize = distributed_topic_tracker::MAX_RECORD_PEERS;

/// Decodes the `peers` file. Returns `None` if it is corrupt.
pub fn remembered_peers(file: &[u8]) -> Option<Vec<SignedAnnouncement>> {
    files::decode(file)
}

/// Encodes the `peers` file.
pub fn remembered_peers_file(peers: &[SignedAnnouncement]) -> Vec<u8> {
    files::encode(peers)
}

/// Decodes the `known` file into each peer, its state and the Unix time at which that state began.
/// An unverified peer has the state `Suspected`. Returns `None` if the file is corrupt.
pub fn known_peers(file: &[u8]) -> Option<Vec<(SignedAnnouncement, PeerState, Duration)>> {
    let state = |state| match state {
        SavedState::Present => PeerState::Here,
        SavedState::Unverified => PeerState::Suspected,
        SavedState::Gone(state) => state,
    };
    Some(known::decode(file)?.into_iter().map(|it| (it.0, state(it.1), it.2)).collect())
}

/// Encodes the `known` file.
pub fn known_peers_file(peers: &[(SignedAnnouncement, PeerState, Duration)]) -> Vec<u8> {
    let state = |state| match state {
        PeerState::Suspected => SavedState::Unverified,
        state => SavedState::from(state),
    };
    known::encode(peers.iter().map(|it| (&it.0, state(it.1), it.2)))
}

/// Decodes the `keyring` file. Returns `None` if it is corrupt.
pub fn kept_keyring(file: &[u8]) -> Option<KeptKeyring> {
    keyring::decode(file)
}

/// Encodes the `keyring` file.
pub fn kept_keyring_file(kept: &KeptKeyring) -> Vec<u8> {
    keyring::encode(kept)
}

/// Decodes the `roster` file at the Unix time `now`. Returns `None` if it is corrupt.
pub fn roster(file: &[u8], now: u64) -> Option<Roster> {
    data_dir::roster::decode(file, now)
}

/// Decodes the `admission` file, and encodes it again. Returns `None` if it is corrupt.
pub fn admission_file(file: &[u8]) -> Option<Vec<u8>> {
    data_dir::admission::decode(file).as_ref().map(data_dir::admission::encode)
}

/// Encodes the `roster` file.
pub fn roster_file(roster: &Roster) -> Vec<u8> {
    data_dir::roster::encode(roster)
}

/// Adds a peer's records to `roster`, and drops those that have expired by `now`.
pub fn merge_records(roster: &mut Roster, records: Vec<SignedRecord>, now: u64) {
    roster.receive(records, id_core::roster::Via::Import, now);
    while roster.expire(now) {}
}

/// Returns the records that a node sends to a caller with these digests.
pub fn missing_records(roster: &Roster, theirs: &BucketDigests) -> Vec<SignedRecord> {
    roster.missing_from(theirs)
}

/// Decodes the `targets` file. Returns `None` if it is corrupt.
#[cfg(feature = "daemon")]
pub fn targets(file: &[u8]) -> Option<Vec<(PublicKey, SocketAddr)>> {
    data_dir::targets::decode(file)
}

/// Encodes the `targets` file.
#[cfg(feature = "daemon")]
pub fn targets_file(targets: &[(PublicKey, SocketAddr)]) -> Vec<u8> {
    data_dir::targets::encode(targets)
}

/// Parses the peers in a TXT record. `bytes` is split into strings of 255 bytes.
pub fn dns_record(bytes: &[u8], network: &Network) -> Vec<EndpointAddr> {
    bootstrap::dns::peers_in(bytes.chunks(255), network)
}

/// Parses the peers and their dialable addresses in an mDNS packet received from `from`. Returns
/// `None` if the packet does not concern `network`.
pub fn mdns_packet(bytes: &[u8], network: &Network, from: SocketAddr) -> Option<Vec<EndpointAddr>> {
    bootstrap::mdns::peers_in(bytes, network.tag(), from)
}

/// Encodes the mDNS response of a member with these addresses.
pub fn mdns_answer(network: &Network, me: &PublicKey, addrs: &[SocketAddr]) -> Option<Vec<u8>> {
    bootstrap::mdns::answer(network.tag(), me, addrs)
}

/// Maximum length of an accepted mDNS packet, in bytes.
pub const MAX_MDNS_LEN: usize = bootstrap::mdns::MAX_LEN;

/// Maximum length of a DHT node's message that is decoded, in bytes.
pub const MAX_DHT_MESSAGE_LEN: usize = bootstrap::dht::krpc::MAX_MESSAGE_LEN;

/// Decodes a DHT node's reply. Returns the number of addresses in it, and whether it has an item
/// that `key` has signed.
pub fn dht_reply(message: &[u8], key: &PublicKey) -> Option<(usize, bool)> {
    let (_, reply) = bootstrap::dht::krpc::decode(message)?;
    let read = |it: bootstrap::dht::krpc::Response| {
        (it.nodes.len() + it.peers.len(), it.item(*key.as_bytes(), None).is_some())
    };
    Some(reply.map(read).unwrap_or_default())
}

/// The DHT slot of one minute.
pub struct DhtSlot {
    records: Records,
    slot: Slot,
}

impl DhtSlot {
    /// Derives the slot of `network` for the member with this key.
    pub fn new(network: &Network, key: &SecretKey, minute: u64) -> Self {
        let records = Records::new(network, key);
        Self { slot: records.slot(SlotId::new(SlotKind::Tracker, minute)), records }
    }

    /// Returns the member's signed and encrypted record.
    pub fn seal(&self, neighbours: &[PublicKey]) -> Option<Vec<u8>> {
        self.records.seal(&self.slot, neighbours)
    }

    /// Encrypts arbitrary bytes as a record, as any holder of the secret can.
    pub fn seal_bytes(&self, record: &[u8]) -> Option<Vec<u8>> {
        self.slot.seal_bytes(record)
    }

    /// Signs and encrypts a record with arbitrary content.
    pub fn seal_content(&self, content: &[u8]) -> Option<Vec<u8>> {
        self.records.seal_content(&self.slot, content)
    }

    /// Returns the author and neighbours of the record in `value`, or `None` if it is invalid.
    pub fn open(&self, value: &[u8]) -> Option<(PublicKey, Vec<PublicKey>)> {
        let record = self.records.open(&self.slot, value)?;
        Some((record.author, record.neighbours))
    }
}
