//! Handlers for local callers that ask how this node reaches its peers.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, Instant},
};

use id_client::{Hubs, PathKind, Route};
use id_proto::{
    ErrorCode, MembershipProof, MetaResponse, PeerPath, PeerRoute, RoutesRequest,
    iroh_base::PublicKey,
};
use tokio::time::sleep;

use super::{Responder, callers::Callers, dispatch::malformed, handlers::not_a_member, is_guest};
use crate::net::interfaces::Interfaces;

/// How long a relayed ping waits for hole punching. Origin: hole punching takes a few round trips
/// through a relay.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks of the path. Origin: this is about one round trip within a continent.
const PATH_POLL: Duration = Duration::from_millis(50);

/// A caller's id, and its IP address unless it is relayed or has sent early data.
type Caller = (PublicKey, Option<IpAddr>);

impl Responder {
    /// Returns the route of an open connection with each peer, or else that of the last dial.
    pub fn peer_routes(&self) -> BTreeMap<PublicKey, Route> {
        let mut routes = self.routes.all();
        // Add the direct routes of all open connections, which include the connections of services.
        let open = self.hubs.hubs.iter().flat_map(Hubs::routes);
        routes.extend(open.filter(|(_, route)| route.path == PathKind::Direct));
        routes
    }

    /// Returns the encoded direct addresses at which this node has reached the peers in its table.
    /// A peer may be reachable at a local address that it does not announce.
    pub(super) fn paths(
        &self,
        caller: Caller,
        callers: &Callers,
        proof: Option<MembershipProof>,
    ) -> Result<Vec<Vec<u8>>, MetaResponse> {
        self.admit_local(caller, callers, proof)?;
        let view = self.view_for(caller.0, proof)?;
        let listed =
            self.routes.direct().into_iter().filter(|(peer, _)| view.entry(peer).is_some());
        // The node's HTTP server shows no port either.
        let shown =
            |addr: SocketAddr| if is_guest(&caller.0) { (addr.ip(), 0).into() } else { addr };
        Ok(listed.map(|(peer, addr)| PeerPath { peer, addr: shown(addr) }.encode()).collect())
    }

    /// Returns the encoded routes to the listed peers, or the route of a ping.
    pub(super) async fn report_routes(
        &self,
        caller: Caller,
        callers: &Callers,
        request: &RoutesRequest,
    ) -> Result<Vec<Vec<u8>>, MetaResponse> {
        self.admit_local(caller, callers, request.proof)?;
        let view = self.view.borrow().clone();
        let Some(peer) = request.ping().map_err(malformed)? else {
            let listed = self.peer_routes().into_iter().filter(|it| view.entry(&it.0).is_some());
            return Ok(listed.map(|(peer, route)| encode(peer, route, None)).collect());
        };
        if view.entry(&peer).is_none() {
            return Err(MetaResponse::error(ErrorCode::NotFound, "the peer is not listed"));
        }
        let pong = self.ping(peer).await;
        Ok(Vec::from_iter(pong.map(|(route, elapsed)| encode(peer, route, Some(elapsed)))))
    }

    /// Sends a request to a peer. Returns the route, and the time until the response.
    async fn ping(&self, peer: PublicKey) -> Option<(Route, Duration)> {
        let started = Instant::now();
        let session = self.client.as_ref()?.connect(peer.into()).await.ok()?;
        session.whoami().await.ok()?;
        let elapsed = started.elapsed();
        // A new connection may still be relayed although a direct path exists. If the peer is a
        // neighbour, report the route of its gossip connection, which has already found the best
        // path.
        let is_relayed = || session.route().path == PathKind::Relay;
        if let Some(route) = self.routes.of_neighbour(&peer).filter(|_| is_relayed()) {
            return Some((route, elapsed));
        }
        while is_relayed() && started.elapsed() < elapsed + DIRECT_TIMEOUT {
            sleep(PATH_POLL).await;
        }
        self.routes.dialled(peer, Some(session.route()));
        Some((session.route(), elapsed))
    }

    fn admit_local(
        &self,
        (caller, ip): Caller,
        callers: &Callers,
        proof: Option<MembershipProof>,
    ) -> Result<(), MetaResponse> {
        if !self.admits(caller, proof) {
            return Err(not_a_member());
        }
        if !callers.charge_reconcile(caller, Instant::now()) {
            return Err(self.too_many_listings());
        }
        // iroh may move a local caller from loopback to any other interface.
        let is_own = |ip: IpAddr| {
            [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()].contains(&ip)
                || Interfaces::now().iter().any(|it| it.addrs.contains(&ip))
        };
        if !ip.map(|ip| ip.to_canonical()).is_some_and(is_own) {
            return Err(MetaResponse::error(
                ErrorCode::NotOperator,
                "only local callers may read paths",
            ));
        }
        Ok(())
    }
}

fn encode(peer: PublicKey, route: Route, elapsed: Option<Duration>) -> Vec<u8> {
    PeerRoute { peer, is_direct: route.path == PathKind::Direct, rtt: route.rtt, elapsed }.encode()
}
