//! The request for a peer's table under the client's current secret.

use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use id_proto::{ListAllPeersRequest, MembershipProof, MetaRequest, Network, PeersPage};

use super::session::{Session, list_request};
use crate::{AskError, FailKind};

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

/// Returns the `pages` of the response to [`request`], or those of `ListPeers` if the peer is a
/// minimal server.
pub(super) fn with_fallback(
    pages: impl Stream<Item = Result<PeersPage, AskError>> + Send + 'static,
    network: &Network,
    session: &Session,
    max_entries: u32,
) -> BoxStream<'static, Result<PeersPage, AskError>> {
    if network.former().is_empty() {
        return pages.boxed();
    }
    let (mut pages, fallback) = (pages.boxed(), session.list_peers(max_entries));
    let chosen = async move {
        match pages.next().await {
            Some(Err(error)) if error.kind == FailKind::Unsupported => fallback.boxed(),
            first => stream::iter(first).chain(pages).boxed(),
        }
    };
    stream::once(chosen).flatten().boxed()
}
