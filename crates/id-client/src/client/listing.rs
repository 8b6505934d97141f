//! The request for a peer's table under the client's current secret.

use id_proto::{ListAllPeersRequest, MembershipProof, MetaRequest, Network};

use super::session::list_request;

/// Returns `ListAllPeers` if `network` has former secrets, and otherwise `ListPeers`.
pub(super) fn request(network: &Network, proof: MembershipProof, max_entries: u32) -> MetaRequest {
    match network.former() {
        [] => list_request(proof, max_entries),
        former => {
            let former = former.iter().copied();
            MetaRequest::ListAllPeers(ListAllPeersRequest::new(Some(proof), max_entries, former))
        }
    }
}
