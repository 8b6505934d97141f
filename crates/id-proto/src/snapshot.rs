//! The request `Snapshot`, whose response is a node's whole answer at one moment.
//!
//! The response consists of two runs of pages: a preface of [`SnapshotItem`]s, and then the entries
//! as in `ListPeers`. Entries that the caller already holds are left out.

use std::time::Duration;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use crate::{
    announcement::SignedAnnouncement,
    error::DecodeError,
    limits::MAX_RESPONSE_LEN,
    list_all::{bounded_tags, newest_tags},
    network::{MembershipProof, NetworkTag},
    query::millis,
    signed::SIGNATURE_LEN,
    wire,
};

/// The number of parts of a table: one for each first hex digit of an id.
const N_PARTS: usize = 16;
/// The BLAKE3 context of a part's hash.
const PART_CONTEXT: &str = "id 2027-01-04 table part v1";
/// The BLAKE3 context of the proof that parts are held.
const PROOF_CONTEXT: &str = "id 2027-01-04 held parts v1";

/// A request for the peer table, and optionally for the status and the states that belong to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SnapshotRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// The maximum number of entries to return. Held entries do not count.
    pub max_entries: u32,
    #[serde(deserialize_with = "bounded_tags")]
    former: Vec<[u8; 16]>,
    /// Whether to include the [`StatusReport`](crate::StatusReport).
    pub wants_status: bool,
    /// The maximum number of [suspected and departed peers](crate::StatedPeer) to include.
    pub max_states: u32,
    /// The entries that the caller already holds.
    pub held: Option<HeldTable>,
}

impl SnapshotRequest {
    /// Creates a request for the entries alone. The arguments are those of
    /// [`ListAllPeersRequest::new`](crate::ListAllPeersRequest::new).
    pub fn new(
        proof: Option<MembershipProof>,
        max_entries: u32,
        former: impl IntoIterator<Item = NetworkTag>,
    ) -> Self {
        let former = newest_tags(former);
        Self { proof, max_entries, former, wants_status: false, max_states: 0, held: None }
    }

    /// Returns the tags of the removed secrets whose announcements the caller accepts.
    pub fn former(&self) -> Vec<NetworkTag> {
        self.former.iter().copied().map(NetworkTag).collect()
    }
}

/// A caller's description of the entries that it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTable {
    fingerprints: [[u8; 16]; N_PARTS],
    /// The server reports the ages of this many held entries that it has heard of most recently,
    /// and of as many that it has dialled most recently.
    pub max_ages: u32,
}

/// The hashes of a table's parts.
///
/// A request reveals only the first half of each. The response proves the second half, so a server
/// cannot claim entries that it has never seen. The proof names its server, so it cannot be copied
/// from another one's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableHashes([[u8; 32]; N_PARTS]);

impl TableHashes {
    /// Hashes `announcements`, which must be sorted by node id.
    pub fn new<'a>(announcements: impl IntoIterator<Item = &'a SignedAnnouncement>) -> Self {
        let mut signatures: [Vec<u8>; N_PARTS] = Default::default();
        for it in announcements {
            // A valid signature belongs to only one announcement.
            signatures[part_of(&it.node_id)].extend_from_slice(&it.bytes()[..SIGNATURE_LEN]);
        }
        Self(signatures.map(|part| blake3::derive_key(PART_CONTEXT, &part)))
    }

    /// Returns the description of this table for a request.
    pub fn describe(&self, max_ages: u32) -> HeldTable {
        let first_half = |hash: [u8; 32]| std::array::from_fn(|at| hash[at]);
        HeldTable { fingerprints: self.0.map(first_half), max_ages }
    }

    /// Returns the parts in which this table, that of `server`, equals the caller's.
    pub fn compare(&self, theirs: &HeldTable, server: &PublicKey) -> HeldParts {
        let equal = (0..N_PARTS).filter(|part| self.0[*part][..16] == theirs.fingerprints[*part]);
        self.prove(equal.fold(0, |parts, part| parts | 1 << part), server)
    }

    /// Returns whether `server`, which reports `held`, has these parts of this table.
    pub fn confirm(&self, held: &HeldParts, server: &PublicKey) -> bool {
        self.prove(held.parts, server) == *held
    }

    fn prove(&self, parts: u16, server: &PublicKey) -> HeldParts {
        let mut hasher = blake3::Hasher::new_derive_key(PROOF_CONTEXT);
        hasher.update(server.as_bytes());
        for part in (0..N_PARTS).filter(|part| parts >> part & 1 == 1) {
            hasher.update(&self.0[part]);
        }
        let hash = hasher.finalize();
        HeldParts { parts, proof: std::array::from_fn(|at| hash.as_bytes()[at]) }
    }
}

fn part_of(id: &PublicKey) -> usize {
    usize::from(id.as_bytes()[0] >> 4)
}

/// The parts in which a server's table equals the caller's, with the server's proof of that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldParts {
    parts: u16,
    proof: [u8; 16],
}

impl HeldParts {
    /// Returns whether `id` is in one of these parts.
    pub fn contains(&self, id: &PublicKey) -> bool {
        self.parts >> part_of(id) & 1 == 1
    }
}

/// The server's metadata for an entry that the caller holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldAge {
    /// The entry's position among those of the [`HeldParts`], in the order of their ids.
    pub position: u32,
    /// See [`PeerEntry::age`](crate::PeerEntry::age).
    pub age: Duration,
    /// See [`PeerEntry::verified_age`](crate::PeerEntry::verified_age).
    pub verified_age: Option<Duration>,
}

/// An item of the preface of the response to `Snapshot`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotItem<'a> {
    /// The parts whose entries are left out.
    Held(HeldParts),
    /// The metadata of one of those entries.
    Age(HeldAge),
    /// An encoded [`StatusReport`](crate::StatusReport).
    Status(&'a [u8]),
    /// An encoded [`StatedPeer`](crate::StatedPeer).
    State(&'a [u8]),
}

#[derive(Serialize, Deserialize)]
enum WireItem<'a> {
    Held(HeldParts),
    Age { position: u32, age_ms: u64, verified_age_ms: Option<u64> },
    Status(#[serde(borrow)] &'a Bytes),
    State(#[serde(borrow)] &'a Bytes),
}

impl<'a> SnapshotItem<'a> {
    /// Encodes the item.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&match *self {
            Self::Held(parts) => WireItem::Held(parts),
            Self::Age(HeldAge { position, age, verified_age }) => {
                let (age_ms, verified_age_ms) = (millis(age), verified_age.map(millis));
                WireItem::Age { position, age_ms, verified_age_ms }
            }
            Self::Status(report) => WireItem::Status(Bytes::new(report)),
            Self::State(peer) => WireItem::State(Bytes::new(peer)),
        })
    }

    /// Decodes an item of a page. One of a later release is [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Ok(match wire::decode(bytes, MAX_RESPONSE_LEN, 4)? {
            WireItem::Held(parts) => Self::Held(parts),
            WireItem::Age { position, age_ms, verified_age_ms } => Self::Age(HeldAge {
                position,
                age: Duration::from_millis(age_ms),
                verified_age: verified_age_ms.map(Duration::from_millis),
            }),
            WireItem::Status(report) => Self::Status(report),
            WireItem::State(peer) => Self::State(peer),
        })
    }
}
