//! The values of the vectors of `Paths` and `Routes`.

use std::time::Duration;

use id_proto::{MetaRequest, PathsRequest, PeerPath, PeerRoute, RoutesRequest};

use crate::{Case, key, vectors};

const REQUEST: MetaRequest = MetaRequest::Paths(PathsRequest { proof: None });

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_PATHS,
        write: || REQUEST.encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(REQUEST)),
    },
    Case {
        vector: &vectors::PEER_PATH,
        write: || path().encode(),
        check_read: |bytes| assert_eq!(PeerPath::decode(bytes), Ok(path())),
    },
    Case {
        vector: &vectors::REQUEST_ROUTES,
        write: || ping().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(ping())),
    },
    Case {
        vector: &vectors::PEER_ROUTE,
        write: || route().encode(),
        check_read: |bytes| assert_eq!(PeerRoute::decode(bytes), Ok(route())),
    },
];

fn ping() -> MetaRequest {
    MetaRequest::Routes(RoutesRequest::new(None, Some(key(1))))
}

fn route() -> PeerRoute {
    let (rtt, elapsed) = (Duration::from_millis(1), Some(Duration::from_millis(3)));
    PeerRoute { peer: key(1), is_direct: true, rtt, elapsed }
}

fn path() -> PeerPath {
    PeerPath { peer: key(1), addr: ([192, 168, 1, 2], 4433).into() }
}

#[test]
fn longest_path_round_trips() {
    let path = PeerPath { addr: ([u16::MAX; 8], u16::MAX).into(), ..path() };
    assert_eq!(PeerPath::decode(&path.encode()), Ok(path));
}

#[test]
fn longest_route_round_trips() {
    let rtt = Duration::from_micros(u64::MAX);
    let route = PeerRoute { rtt, elapsed: Some(rtt), ..route() };
    assert_eq!(PeerRoute::decode(&route.encode()), Ok(route));
}
