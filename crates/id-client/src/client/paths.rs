//! The request for a node's direct paths.

use std::{collections::BTreeMap, net::SocketAddr};

use id_proto::{PathsRequest, PeerPath, PeersPage, RpcRequest, iroh_base::PublicKey};

use super::{MAX_ENTRIES, response::Pages, session::Session};
use crate::error::AskError;

impl Session {
    /// Requests the addresses at which the remote node has reached its peers. They are unverified.
    ///
    /// Fails unless the node runs on this machine, and supports protocol version 11.
    pub fn peer_paths(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<PublicKey, SocketAddr>, AskError>> + Send + 'static + use<>
    {
        let session = self.clone();
        async move {
            let request = RpcRequest::Paths(PathsRequest { proof: Some(session.proof) });
            let response = session.with_deadline(session.send_request(request)).await?;
            let (mut pages, mut paths) =
                (Pages::<_, PeersPage>::new(response, MAX_ENTRIES), BTreeMap::new());
            while let Some(page) = session.with_deadline(pages.next()).await? {
                for item in page.items() {
                    let PeerPath { peer, addr } = PeerPath::decode(item?)?;
                    paths.insert(peer, addr);
                }
            }
            Ok(paths)
        }
    }
}
