//! The value of the vector of `Beacon`.

use id_proto::{BeaconRequest, MetaRequest};

use crate::{Case, announcement, vectors};

pub(crate) const CASES: &[Case] = &[Case {
    vector: &vectors::REQUEST_BEACON,
    write: || request().encode(),
    check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request())),
}];

fn request() -> MetaRequest {
    MetaRequest::Beacon(BeaconRequest {
        proof: None,
        beacon: announcement().bytes().to_vec().into(),
    })
}
