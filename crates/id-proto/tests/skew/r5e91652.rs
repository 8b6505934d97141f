//! Frozen messages that were added up to release 5e91652 (protocol versions 12 to 14), as tuples that
//! start with the variant's number.

use id_proto::{MetaRequest, SnapshotItem};
use serde_bytes::ByteBuf;

use crate::{decode, reread, vectors};

type Proof = [u8; 32];
type NetworkTag = [u8; 16];
type HeldTable = ([[u8; 16]; 16], u32);

type Routes = (u8, Option<Proof>, Option<[u8; 32]>);
type ListAllPeers = (u8, Option<Proof>, u32, Vec<NetworkTag>);
type Snapshot = (u8, Option<Proof>, u32, Vec<NetworkTag>, bool, u32, Option<HeldTable>);

type Held = (u8, u16, [u8; 16]);
type Age = (u8, u32, u64, Option<u64>);
type Enclosed = (u8, ByteBuf);

#[test]
fn frozen_requests_round_trip_todays_encoding() {
    let todays = |number, vector: &vectors::Vector| {
        let bytes = decode::<MetaRequest>(&vector.bytes()).encode();
        assert_eq!(bytes[0], number);
        bytes
    };
    reread::<Routes>(&todays(24, &vectors::REQUEST_ROUTES));
    reread::<ListAllPeers>(&todays(25, &vectors::REQUEST_LIST_ALL_PEERS));
    reread::<Snapshot>(&todays(26, &vectors::REQUEST_SNAPSHOT));
    reread::<Snapshot>(&todays(26, &vectors::REQUEST_SNAPSHOT_HELD));
}

#[test]
fn frozen_snapshot_items_round_trip_todays_encoding() {
    let todays = |number, vector: &vectors::Vector| {
        let bytes = SnapshotItem::decode(&vector.bytes()).unwrap().encode();
        assert_eq!(bytes[0], number);
        bytes
    };
    reread::<Held>(&todays(0, &vectors::SNAPSHOT_HELD));
    reread::<Age>(&todays(1, &vectors::SNAPSHOT_AGE));
    reread::<Enclosed>(&todays(2, &vectors::SNAPSHOT_STATUS));
    reread::<Enclosed>(&todays(3, &vectors::SNAPSHOT_STATE));
}
