//! Range-based set reconciliation of two peer tables.
//!
//! Ids are split into ranges by their leading hex digits. The caller compares the summaries of
//! ranges with its own, divides the ranges that differ, and requests the entries of the smallest.

use std::ops::RangeInclusive;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};

use crate::{error::DecodeError, limits::MAX_RANGES, network::MembershipProof, wire};

/// The number of parts of a range: one for each hex digit.
const N_PARTS: usize = 16;
/// The most digits of a range. Origin: honest ids differ sooner, and it bounds the round trips.
const MAX_DIGITS: u32 = 8;
/// The longest encoded summary: a count of five bytes and a fingerprint for each part.
const MAX_SUMMARY_LEN: usize = N_PARTS * (5 + 8);
/// The BLAKE3 context of the key for fingerprints.
const CONTEXT: &str = "id 2026-12-26 table fingerprint v1";

/// The ids that start with the same hex digits.
///
/// It is stored as the number that has the digit 1, followed by these digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdRange(u64);

impl IdRange {
    /// The range of all ids.
    pub const ALL: Self = Self(1);

    fn from_wire(number: u64) -> Option<Self> {
        let n_bits = number.checked_ilog2()?;
        (n_bits % 4 == 0 && n_bits / 4 <= MAX_DIGITS).then_some(Self(number))
    }

    fn n_digits(self) -> u32 {
        self.0.ilog2() / 4
    }

    /// Returns whether the range has parts. The smallest ranges have none.
    pub fn is_divisible(self) -> bool {
        self.n_digits() < MAX_DIGITS
    }

    /// Returns the sixteen parts in ascending order, or nothing unless [`Self::is_divisible`].
    pub fn parts(self) -> impl Iterator<Item = Self> {
        let n_parts = if self.is_divisible() { N_PARTS as u64 } else { 0 };
        (0..n_parts).map(move |digit| Self(self.0 << 4 | digit))
    }

    /// Returns the first and the last id.
    pub fn bounds(self) -> RangeInclusive<[u8; 32]> {
        let n_free_bits = 4 * (MAX_DIGITS - self.n_digits());
        let id = |head: u64, fill| {
            let mut id = [fill; 32];
            // The cast drops the leading 1.
            id[..4].copy_from_slice(&(head as u32).to_be_bytes());
            id
        };
        id(self.0 << n_free_bits, 0)..=id(((self.0 + 1) << n_free_bits) - 1, u8::MAX)
    }

    /// Returns the items of `sorted` whose ids are in this range.
    pub fn select<T>(self, sorted: &[T], id: impl Fn(&T) -> &PublicKey) -> &[T] {
        let (first, last) = self.bounds().into_inner();
        let rest = &sorted[sorted.partition_point(|it| *id(it).as_bytes() < first)..];
        &rest[..rest.partition_point(|it| *id(it).as_bytes() <= last)]
    }

    /// Returns the index of the part that contains `id`.
    fn part_of(self, id: &PublicKey) -> usize {
        let digit = self.n_digits() as usize;
        usize::from(id.as_bytes()[digit / 2] >> (4 - digit % 2 * 4) & 0xf)
    }
}

/// The size and fingerprint of the entries in one part of a range.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartSummary {
    /// The number of entries.
    pub n_entries: u32,
    fingerprint: [u8; 8],
}

/// The summaries of a range's [parts](IdRange::parts).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeSummary([PartSummary; N_PARTS]);

impl RangeSummary {
    /// Summarises the `entries` of `range`, each an id and a sequence number, in any order.
    ///
    /// The caller's random `salt` keeps third parties from constructing entries that cancel out.
    pub fn new<'a>(
        range: IdRange,
        salt: &[u8; 16],
        entries: impl IntoIterator<Item = (&'a PublicKey, u64)>,
    ) -> Self {
        let (key, mut parts) =
            (blake3::derive_key(CONTEXT, salt), [PartSummary::default(); N_PARTS]);
        for (id, seq) in entries {
            let mut input = [0; 40];
            input[..32].copy_from_slice(id.as_bytes());
            input[32..].copy_from_slice(&seq.to_le_bytes());
            let (part, hash) = (&mut parts[range.part_of(id)], blake3::keyed_hash(&key, &input));
            part.n_entries = part.n_entries.saturating_add(1);
            part.fingerprint.iter_mut().zip(hash.as_bytes()).for_each(|(sum, byte)| *sum ^= byte);
        }
        Self(parts)
    }

    /// Returns the summary of each part, in ascending order.
    pub fn parts(&self) -> &[PartSummary] {
        &self.0
    }

    /// Encodes the summary as an item of a page.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Decodes an item of a page, strictly.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        wire::decode_exactly(bytes, MAX_SUMMARY_LEN)
    }
}

/// One round of a reconciliation.
///
/// Each list must be in ascending order without overlaps, and both together have at most
/// [`MAX_RANGES`] ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeQuery {
    /// The salt of the fingerprints.
    pub salt: [u8; 16],
    /// The ranges whose summaries are requested. They must be divisible.
    pub compare: Vec<IdRange>,
    /// The ranges whose entries are requested.
    pub list: Vec<IdRange>,
}

/// A request for parts of the peer table.
///
/// The response has a [`RangeSummary`] for each range to compare, followed by the
/// [entries](crate::PeerEntry) of the ranges to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReconcileRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    salt: [u8; 16],
    compare: Vec<u64>,
    list: Vec<u64>,
}

impl ReconcileRequest {
    /// Creates the request for `query`.
    pub fn new(proof: Option<MembershipProof>, query: &RangeQuery) -> Self {
        let numbers = |ranges: &[IdRange]| ranges.iter().map(|range| range.0).collect();
        let (compare, list) = (numbers(&query.compare), numbers(&query.list));
        Self { proof, salt: query.salt, compare, list }
    }

    /// Returns the query if it is valid. Serving it then reads each entry at most twice.
    pub fn query(&self) -> Result<RangeQuery, DecodeError> {
        let is_small = self.compare.len() + self.list.len() <= MAX_RANGES;
        let compare = decode_ranges(&self.compare)
            .filter(|ranges| is_small && ranges.iter().all(|range| range.is_divisible()));
        Ok(RangeQuery {
            salt: self.salt,
            compare: compare.ok_or(DecodeError::OutOfBounds { field: "compare" })?,
            list: decode_ranges(&self.list).ok_or(DecodeError::OutOfBounds { field: "list" })?,
        })
    }
}

fn decode_ranges(numbers: &[u64]) -> Option<Vec<IdRange>> {
    let ranges: Vec<_> = numbers.iter().copied().map(IdRange::from_wire).collect::<Option<_>>()?;
    ranges.is_sorted_by(|one, next| one.bounds().end() < next.bounds().start()).then_some(ranges)
}

#[cfg(test)]
mod tests {
    use iroh_base::SecretKey;

    use super::*;
    use crate::{MetaRequest, limits::MAX_REQUEST_LEN};

    fn request(compare: &[u64], list: &[u64]) -> ReconcileRequest {
        let (compare, list) = (compare.to_vec(), list.to_vec());
        ReconcileRequest { proof: Some([0; 32]), salt: [0; 16], compare, list }
    }

    #[test]
    fn each_id_is_in_exactly_one_part_at_every_depth() {
        for id in (0..50).map(|seed| SecretKey::from_bytes(&[seed; 32]).public()) {
            let mut range = IdRange::ALL;
            while range.is_divisible() {
                let contains = |part: &IdRange| !part.select(&[id], |id| id).is_empty();
                let parts: Vec<_> = range.parts().filter(contains).collect();
                assert_eq!(parts, [range.parts().nth(range.part_of(&id)).unwrap()]);
                range = parts[0];
            }
            assert_eq!(range.bounds().start()[..4], id.as_bytes()[..4]);
            assert_eq!(range.parts().count(), 0);
        }
        assert_eq!(IdRange::ALL.bounds(), [0; 32]..=[0xff; 32]);
    }

    #[test]
    fn fingerprint_depends_on_salt_and_seq_but_not_on_order() {
        let ids = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
        let summary = |salt, entries: [(usize, u64); 2]| {
            RangeSummary::new(IdRange::ALL, &[salt; 16], entries.map(|(i, seq)| (&ids[i], seq)))
        };
        let first = summary(0, [(0, 1), (1, 1)]);
        assert_eq!(first, summary(0, [(1, 1), (0, 1)]));
        assert_ne!(first, summary(1, [(0, 1), (1, 1)]));
        assert_ne!(first, summary(0, [(0, 1), (1, 2)]));
    }

    #[test]
    fn invalid_unordered_and_overlapping_ranges_are_refused() {
        assert!(request(&[0x10, 0x11f, 0x12], &[0x1_ffff_ffff]).query().is_ok());
        for ranges in [&[0][..], &[2], &[0x10_0000_0000], &[0x11, 0x10], &[1, 1], &[0x11, 0x11f]] {
            assert!(request(ranges, &[]).query().is_err(), "{ranges:x?}");
            assert!(request(&[], ranges).query().is_err(), "{ranges:x?}");
        }
        assert!(request(&[0x1_ffff_ffff], &[]).query().is_err(), "it has no parts");
    }

    #[test]
    fn largest_query_fits_into_a_request() {
        let ranges: Vec<_> = (0..MAX_RANGES as u64).map(|n| 0x1_0000_0000 + n).collect();
        assert!(request(&[], &ranges).query().is_ok() && request(&[1], &ranges).query().is_err());
        assert!(MetaRequest::Reconcile(request(&[], &ranges)).encode().len() <= MAX_REQUEST_LEN);
    }
}
