//! The value of the vector of `ListAllPeers`.

use id_proto::{ListAllPeersRequest, MetaRequest, NetworkTag};

use crate::{Case, vectors};

pub(crate) const CASES: &[Case] = &[Case {
    vector: &vectors::REQUEST_LIST_ALL_PEERS,
    write: || request().encode(),
    check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request())),
}];

fn request() -> MetaRequest {
    let former = [NetworkTag([1; 16]), NetworkTag([2; 16])];
    MetaRequest::ListAllPeers(ListAllPeersRequest::new(None, 1000, former))
}
