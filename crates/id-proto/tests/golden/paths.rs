//! The values of the vectors of `Paths`.

use id_proto::{PathsRequest, PeerPath, RpcRequest};

use crate::{Case, key, vectors};

const REQUEST: RpcRequest = RpcRequest::Paths(PathsRequest { proof: None });

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_PATHS,
        write: || REQUEST.encode(),
        check_read: |bytes| assert_eq!(RpcRequest::decode(bytes), Ok(REQUEST)),
    },
    Case {
        vector: &vectors::PEER_PATH,
        write: || path().encode(),
        check_read: |bytes| assert_eq!(PeerPath::decode(bytes), Ok(path())),
    },
];

fn path() -> PeerPath {
    PeerPath { peer: key(1), addr: ([192, 168, 1, 2], 4433).into() }
}

#[test]
fn longest_path_round_trips() {
    let path = PeerPath { addr: ([u16::MAX; 8], u16::MAX).into(), ..path() };
    assert_eq!(PeerPath::decode(&path.encode()), Ok(path));
}
