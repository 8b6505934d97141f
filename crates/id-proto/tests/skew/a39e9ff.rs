//! Frozen requests that release a39e9ff added (protocol versions 7 to 10), as tuples that start with
//! the request's number. Its records and responses are pinned by the vectors.

use serde_bytes::ByteBuf;

use crate::{decode, reread, vectors};

type Proof = [u8; 32];
type Summary = (Option<[u8; 32]>, [u8; 8], [u8; 8]);

type Authenticate = (u8, Option<Proof>);
type Sync = (u8, Option<Proof>, Vec<Proof>, Summary, Option<ByteBuf>);
type Join = (u8, Option<Proof>, ByteBuf);
type ChangeRoster = (u8, Option<Proof>, ByteBuf);
type Tags = (u8, Option<Proof>, u16, ByteBuf);
type Reconcile = (u8, Option<Proof>, [u8; 16], Vec<u64>, Vec<u64>);

#[test]
fn frozen_requests_round_trip_todays_encoding() {
    let todays = |number, vector: &vectors::Vector| {
        let bytes = decode::<id_proto::MetaRequest>(&vector.bytes()).encode();
        assert_eq!(bytes[0], number);
        bytes
    };
    reread::<Authenticate>(&todays(17, &vectors::REQUEST_AUTHENTICATE));
    reread::<Sync>(&todays(18, &vectors::REQUEST_SYNC));
    reread::<Join>(&todays(19, &vectors::REQUEST_JOIN));
    reread::<ChangeRoster>(&todays(20, &vectors::REQUEST_CHANGE_ROSTER));
    reread::<Tags>(&todays(21, &vectors::REQUEST_TAGS));
    reread::<Reconcile>(&todays(22, &vectors::REQUEST_RECONCILE));
}
