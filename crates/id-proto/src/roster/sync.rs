//! Reconciliation of the roster and the keyring between two nodes.

use std::collections::BTreeSet;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};

use super::{RecordHash, RosterId, SignedRecord};
use crate::{
    error::DecodeError,
    keyring::{SignedKeyring, ids, joined},
    limits::{
        MAX_BUCKETS, MAX_KEYRING_LEN, MAX_RECORD_LEN, MAX_RESPONSE_LEN, MAX_ROSTER_LEN,
        MAX_SYNC_KEYRINGS,
    },
    wire,
};

/// The first eight bytes of a BLAKE3 hash.
pub type Digest = [u8; 8];

/// The target number of records per bucket in a small roster. Origin: the records of one bucket are
/// then about as large as all digests together.
const RECORDS_PER_BUCKET: usize = 16;
/// The target number of records per bucket in a roster with at least [`LARGE_ROSTER`] records.
/// Origin: while many nodes start at once, dozens of records are still propagating, and each
/// missing record causes its whole bucket to be sent.
const RECORDS_PER_FINE_BUCKET: usize = 2;
const LARGE_ROSTER: usize = 128;

fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part);
    }
    *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// A digest of a node's roster and keyrings. Nodes with equal summaries have nothing to exchange.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The node's roster, if it has one.
    pub roster: Option<RosterId>,
    /// The digest of its record hashes.
    pub records: Digest,
    /// The digest of its keyrings.
    pub keyrings: Digest,
}

impl Summary {
    /// Returns the digest of record hashes, which must be sorted.
    pub fn digest_records<'a>(hashes: impl IntoIterator<Item = &'a RecordHash>) -> Digest {
        // BLAKE3 hashes the chunks of one long input in parallel.
        let hashes: Vec<RecordHash> = hashes.into_iter().copied().collect();
        digest([hashes.as_flattened()])
    }

    /// Returns the digest of the signatures of `keyrings`.
    pub fn digest_keyrings<'a>(keyrings: impl IntoIterator<Item = &'a SignedKeyring>) -> Digest {
        digest(keyrings.into_iter().map(|it| &it.bytes()[..crate::signed::SIGNATURE_LEN]))
    }
}

/// The digests of a roster's records, in buckets by the first byte of their hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDigests(ByteBuf);

impl BucketDigests {
    /// Splits the sorted `hashes` into buckets, and digests each. The number of buckets grows with
    /// the number of hashes.
    pub fn new(hashes: &[RecordHash]) -> Self {
        let size =
            if hashes.len() < LARGE_ROSTER { RECORDS_PER_BUCKET } else { RECORDS_PER_FINE_BUCKET };
        let n_buckets = (hashes.len() / size).clamp(1, MAX_BUCKETS);
        let digests = buckets(hashes, n_buckets).flat_map(Summary::digest_records);
        Self(digests.collect::<Vec<_>>().into())
    }

    /// Returns the sorted `hashes` that fall into a bucket whose digest differs from the one in
    /// `self`. Returns all of them if `self` has no digests, or an invalid number of them.
    pub fn differing<'a>(&self, hashes: &'a [RecordHash]) -> Vec<&'a RecordHash> {
        let (digests, rest) = self.0.as_chunks::<8>();
        if !rest.is_empty() || !(1..=MAX_BUCKETS).contains(&digests.len()) {
            return hashes.iter().collect();
        }
        let pairs = buckets(hashes, digests.len()).zip(digests);
        let differing = pairs.filter(|(own, theirs)| Summary::digest_records(*own) != **theirs);
        differing.flat_map(|(own, _)| own).collect()
    }
}

fn buckets(mut hashes: &[RecordHash], n_buckets: usize) -> impl Iterator<Item = &[RecordHash]> {
    (0..n_buckets).map(move |bucket| {
        let len = hashes.partition_point(|hash| usize::from(hash[0]) * n_buckets / 256 <= bucket);
        hashes.split_off(..len).expect("the partition point is in bounds")
    })
}

/// Work that a node has not finished. The number is its bit on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Unfinished {
    /// The roster or keyring is not on disk yet.
    Unsaved = 0,
    /// The node restarted after it failed to save a revocation, and serves no peer until it has
    /// received it again.
    Behind = 1,
    /// A secret that a revoked node holds is still in use.
    CompromisedSecret = 2,
    /// Two operators changed the secret concurrently, and neither has merged the changes.
    Conflict = 3,
}

impl Unfinished {
    const ALL: [Self; 4] = [Self::Unsaved, Self::Behind, Self::CompromisedSecret, Self::Conflict];

    /// Returns the stable name, for JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unsaved => "unsaved",
            Self::Behind => "behind",
            Self::CompromisedSecret => "compromised_secret",
            Self::Conflict => "conflict",
        }
    }
}

/// The response to `Sync`, `Join` and `ChangeRoster`. All signatures in it are valid, but the
/// receiver must decide whether it trusts their authors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncResponse {
    /// The server's state.
    pub summary: Summary,
    /// The keys whose keyrings the server adopts.
    pub operators: BTreeSet<PublicKey>,
    /// The server's unfinished work.
    pub unfinished: BTreeSet<Unfinished>,
    /// The records that the caller may lack.
    pub records: Vec<SignedRecord>,
    /// The server's keyring, followed by those that conflict with it. Empty if the caller has them
    /// or is not entitled to them.
    pub keyrings: Vec<SignedKeyring>,
}

#[derive(Serialize, Deserialize)]
enum SyncItem<'a> {
    Header {
        summary: Summary,
        #[serde(borrow)]
        operators: &'a Bytes,
        unfinished: u32,
    },
    Record(&'a Bytes),
    Keyring {
        chunk: &'a Bytes,
        is_last: bool,
    },
}

impl SyncResponse {
    /// Encodes the response as the items of its pages.
    pub fn items(&self) -> impl Iterator<Item = Vec<u8>> {
        let header = wire::encode(&SyncItem::Header {
            summary: self.summary,
            operators: Bytes::new(&joined(&self.operators)),
            unfinished: self.unfinished.iter().map(|it| 1 << *it as u32).sum(),
        });
        let records = self.records.iter().map(|it| SyncItem::Record(Bytes::new(it.bytes())));
        let keyrings = self.keyrings.iter().flat_map(|keyring| {
            let chunks = keyring.bytes().chunks(MAX_RECORD_LEN);
            let n_chunks = chunks.len();
            chunks.zip(1..).map(move |(chunk, n)| SyncItem::Keyring {
                chunk: Bytes::new(chunk),
                is_last: n == n_chunks,
            })
        });
        [header].into_iter().chain(records.chain(keyrings).map(|item| wire::encode(&item)))
    }
}

/// A decoder of a [`SyncResponse`], which bounds its size and verifies each item on arrival.
#[derive(Debug, Default)]
pub struct SyncReader {
    response: Option<SyncResponse>,
    /// The chunks of the current keyring.
    keyring: Vec<u8>,
    len: usize,
}

impl SyncReader {
    /// Longest response, in bytes of items. Origin: it fits a full roster, plus a quarter for the
    /// keyrings and the encoding overhead.
    const MAX_LEN: usize = MAX_ROSTER_LEN + MAX_ROSTER_LEN / 4;

    /// Decodes the next item. Items and records of later releases are skipped.
    pub fn push(&mut self, item: &[u8]) -> Result<(), DecodeError> {
        self.push_new(item, |_| false)
    }

    /// Decodes the next item like [`Self::push`], but skips a record without verifying it if `has`
    /// returns true for its hash.
    pub fn push_new(
        &mut self,
        item: &[u8],
        has: impl Fn(&RecordHash) -> bool,
    ) -> Result<(), DecodeError> {
        self.len += item.len();
        if self.len > Self::MAX_LEN {
            return Err(DecodeError::TooLong { len: self.len, max: Self::MAX_LEN });
        }
        match self.push_known(item, has) {
            Err(DecodeError::UnknownVersion { .. }) => Ok(()),
            result => result,
        }
    }

    fn push_known(
        &mut self,
        item: &[u8],
        has: impl Fn(&RecordHash) -> bool,
    ) -> Result<(), DecodeError> {
        let out_of_bounds = |field| DecodeError::OutOfBounds { field };
        match (wire::decode(item, MAX_RESPONSE_LEN, 3)?, &mut self.response) {
            (SyncItem::Header { summary, operators, unfinished }, None) => {
                let is_set = |it: &Unfinished| unfinished >> *it as u32 & 1 == 1;
                self.response = Some(SyncResponse {
                    summary,
                    operators: ids(operators, "operators")?,
                    unfinished: Unfinished::ALL.into_iter().filter(is_set).collect(),
                    ..SyncResponse::default()
                });
            }
            (SyncItem::Record(bytes), Some(response)) => {
                let roster = response.summary.roster.ok_or(out_of_bounds("roster"))?;
                if !has(&SignedRecord::hash_of(bytes)) {
                    response.records.push(SignedRecord::decode(roster, bytes)?);
                }
            }
            (SyncItem::Keyring { chunk, is_last }, Some(response)) => {
                let is_full = response.keyrings.len() == MAX_SYNC_KEYRINGS;
                if is_full || self.keyring.len() + chunk.len() > MAX_KEYRING_LEN {
                    return Err(out_of_bounds("keyring"));
                }
                self.keyring.extend_from_slice(chunk);
                if is_last {
                    let bytes = std::mem::take(&mut self.keyring);
                    response.keyrings.push(SignedKeyring::decode(&bytes)?);
                }
            }
            _ => return Err(out_of_bounds("header")),
        }
        Ok(())
    }

    /// Returns the response. Fails if the header is missing or a keyring is incomplete.
    pub fn finish(self) -> Result<SyncResponse, DecodeError> {
        let response = self.response.filter(|_| self.keyring.is_empty());
        response.ok_or(DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(n: u32) -> Vec<RecordHash> {
        let all = (0..n).map(|n| blake3::hash(&n.to_le_bytes()).into());
        all.collect::<BTreeSet<RecordHash>>().into_iter().collect()
    }

    #[test]
    fn differing_buckets_contain_the_difference() {
        for n in [0, 1, 40, 1000, 20_000] {
            let (fewer, more) = (hashes(n), hashes(n + 1));
            let extra = more.iter().find(|hash| fewer.binary_search(hash).is_err()).unwrap();
            let sent = BucketDigests::new(&fewer).differing(&more);
            assert!(sent.contains(&extra) && sent.len() <= 120, "{n}: {}", sent.len());
            assert!(BucketDigests::new(&more).differing(&more).is_empty());
            assert_eq!(BucketDigests::default().differing(&more).len(), more.len());
        }
    }

    #[test]
    fn records_in_flight_cost_a_fraction_of_a_large_roster() {
        let n_sent = BucketDigests::new(&hashes(1000)).differing(&hashes(1030)).len();
        assert!((30..200).contains(&n_sent), "{n_sent}");
    }

    #[test]
    fn reader_verifies_only_new_records() {
        let key = iroh_base::SecretKey::from_bytes(&[1; 32]);
        let sign = |roster| {
            let action = crate::roster::RecordAction::AddOperator { node: key.public() };
            SignedRecord::sign(RosterId([roster; 32]), action, 1, &key).unwrap()
        };
        let (valid, foreign) = (sign(7), sign(8));
        let summary = Summary { roster: Some(RosterId([7; 32])), ..Summary::default() };
        let records = vec![valid.clone(), foreign.clone()];
        let response = SyncResponse { summary, records, ..SyncResponse::default() };
        let read = |known: &SignedRecord| {
            let mut reader = SyncReader::default();
            response.items().try_for_each(|it| reader.push_new(&it, |it| *it == known.hash()))?;
            reader.finish().map(|it| it.records)
        };
        assert_eq!(read(&foreign), Ok(vec![valid.clone()]));
        assert!(read(&valid).is_err());
    }

    #[test]
    fn reader_needs_one_header_first() {
        let unfinished = [Unfinished::Unsaved, Unfinished::Conflict].into();
        let response = SyncResponse { unfinished, ..SyncResponse::default() };
        let header = response.items().next().unwrap();
        assert!(SyncReader::default().finish().is_err());
        assert!(SyncReader::default().push(&[1, 0]).is_err());
        let mut reader = SyncReader::default();
        reader.push(&header).unwrap();
        assert_eq!(reader.push(&[99]), Ok(()), "an item of a later release");
        assert!(reader.push(&header).is_err());
        assert_eq!(reader.finish(), Ok(response));
    }
}
