//! The roster of a private network: signed records that admit and revoke members.
//!
//! This module encodes and verifies single records. Whether a record takes effect depends on the
//! other records, and is decided by the node (docs/internals/protocol.md, Roster).

mod change;
mod invitation;
mod record;
mod sync;

pub use self::{
    change::{Admission, RosterChange},
    invitation::RosterInvitation,
    record::{JOIN_ALPN_PREFIX, Record, RecordAction, RecordHash, RosterId, SignedRecord, Voucher},
    sync::{BucketDigests, Digest, Summary, SyncReader, SyncResponse, Unfinished},
};
