//! The stored form of a roster: a version, the roster's id, and its signed records.
//!
//! Records that were dropped because of the time (shelved records) come last. Every release drops
//! them again when it reads the file.

use id_proto::{
    limits::MAX_ROSTER_LEN,
    roster::{RosterId, SignedRecord},
};

use super::Roster;

/// The format version, which is the first byte.
const VERSION: u8 = 0;

impl Roster {
    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        let mut body = [&[VERSION][..], &self.id().0].concat();
        let fits = self.size() + self.shelved().map(|it| it.bytes().len()).sum::<usize>()
            <= MAX_ROSTER_LEN;
        for record in self.records().chain(self.shelved().filter(|_| fits)) {
            let len = postcard::to_stdvec(&record.bytes().len()).expect("it encodes into memory");
            body.extend_from_slice(&len);
            body.extend_from_slice(record.bytes());
        }
        body
    }

    /// Decodes the stored form at the Unix time `now`. It does not verify the signatures: they were
    /// checked on arrival, and would take seconds to check again.
    pub fn decode(bytes: &[u8], now: u64) -> Option<Self> {
        let (id, mut rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let mut records = Vec::new();
        while !rest.is_empty() {
            let (record, tail) = postcard::take_from_bytes::<&[u8]>(rest).ok()?;
            records.push(SignedRecord::decode_stored(record).ok()?);
            rest = tail;
        }
        Self::new(RosterId(*id), records, now)
    }
}
