//! The frozen request that release a0b5ffe added (protocol version 11). The messages of its services
//! are pinned in `services::wire`.

use crate::{decode, reread, vectors};

type Paths = (u8, Option<[u8; 32]>);

#[test]
fn frozen_request_round_trips_todays_encoding() {
    let bytes = decode::<id_proto::MetaRequest>(&vectors::REQUEST_PATHS.bytes()).encode();
    assert_eq!(bytes[0], 23);
    reread::<Paths>(&bytes);
}
