//! The requests for a node's paths to its peers.

use std::{collections::BTreeMap, net::SocketAddr};

use id_proto::{
    DecodeError, MetaRequest, PathsRequest, PeerPath, PeerRoute, PeersPage, RoutesRequest,
    iroh_base::PublicKey,
};

use super::{MAX_ENTRIES, response::Pages, session::Session};
use crate::{AddressPolicy, AskError, PathKind, Route, default_route};

impl Session {
    /// Requests the addresses at which the remote node has reached its peers. They are unverified.
    ///
    /// Fails unless the node runs on this machine.
    pub fn peer_paths(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<PublicKey, SocketAddr>, AskError>> + Send + 'static + use<>
    {
        let session = self.clone();
        async move {
            let request = MetaRequest::Paths(PathsRequest { proof: Some(session.proof) });
            let paths = session.request_items(request, PeerPath::decode).await?;
            Ok(paths.into_iter().map(|it| (it.peer, it.addr)).collect())
        }
    }

    /// Lets this process dial the private addresses at which this machine's node has reached its
    /// peers, even by a public default route.
    #[doc(hidden)]
    pub async fn note_paths(&self) {
        if default_route::sources().any(AddressPolicy::is_global) {
            let paths = self.peer_paths().await.unwrap_or_default();
            paths.values().for_each(|path| default_route::note_sender(path.ip()));
        }
    }

    /// Requests the remote node's routes to its peers. If `ping` names a peer in the node's table,
    /// the node sends a request to that peer and returns only the route to it. The result is empty
    /// if that peer does not respond.
    ///
    /// Fails unless the node runs on this machine.
    pub fn peer_routes(
        &self,
        ping: Option<PublicKey>,
    ) -> impl Future<Output = Result<Vec<PeerRoute>, AskError>> + Send + 'static + use<> {
        let request = MetaRequest::Routes(RoutesRequest::new(Some(self.proof), ping));
        self.clone().request_items(request, PeerRoute::decode)
    }

    async fn request_items<T>(
        self,
        request: MetaRequest,
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, AskError> {
        let response = self.with_deadline(self.send_request(request)).await?;
        let (mut pages, mut items) =
            (Pages::<_, PeersPage>::new(response, MAX_ENTRIES), Vec::new());
        while let Some(page) = self.with_deadline(pages.next()).await? {
            for item in page.items() {
                items.push(decode(item?)?);
            }
        }
        Ok(items)
    }
}

impl From<PeerRoute> for Route {
    fn from(route: PeerRoute) -> Self {
        Self {
            path: if route.is_direct { PathKind::Direct } else { PathKind::Relay },
            rtt: route.rtt,
        }
    }
}
