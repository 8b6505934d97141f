//! A running node measures its lines for a local program, which cannot send from the node's port.

use std::{pin::pin, time::Duration};

use futures::future::{Either, select};
use id_client::{AddressPolicy, frame::read_frame, local::socket::Socket};
use id_core::hubs::{HubState, Known};
use id_proto::hub::MAX_HUBS;
use iroh::Endpoint;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{Line, MAX_PEERS, Port, Target, measure};
use crate::{rpc::Responder, runtime::node::Reader};

/// Maximum length of a request or a response. Origin: 14 lines with names of the greatest length.
pub const MAX_MESSAGE_LEN: usize = 8 << 10;
/// Timeout of a request. Origin: the longest measurement, and a margin.
const TIMEOUT: Duration = Duration::from_secs(12);
/// The neighbours that are measured. Origin: one may be behind NAT.
const N_NEIGHBOURS: usize = 2;

/// Has the node at `socket` measure the lines to its hubs and to `targets`. Returns `None` if the
/// node does not respond, or cannot do that.
pub async fn request(socket: &Socket, targets: &[Target]) -> Option<Vec<Line>> {
    let exchange = async {
        let mut stream = socket.lines(&postcard::to_stdvec(targets).ok()?).await.ok()?;
        postcard::from_bytes(&read_frame(&mut stream, MAX_MESSAGE_LEN).await.ok()??).ok()
    };
    timeout(TIMEOUT, exchange).await.ok()?
}

/// The node's side of [`request`].
#[derive(Debug)]
pub struct Meter {
    endpoint: Endpoint,
    reader: Reader,
    /// The lines of the last request that named no target, and the time at which it ended.
    last: Mutex<Option<(Instant, Vec<Line>)>>,
}

impl Meter {
    pub(crate) fn new(endpoint: Endpoint, reader: Reader) -> Self {
        Self { endpoint, reader, last: Mutex::default() }
    }

    /// Returns the response to an encoded request, or `None` if that is invalid.
    pub async fn respond(&self, request: &[u8]) -> Option<Vec<u8>> {
        let targets: Vec<Target> = postcard::from_bytes(request).ok()?;
        let lines = match targets.is_empty() {
            true => self.measure_once().await,
            false => self.measure(targets).await,
        };
        postcard::to_stdvec(&lines).ok()
    }

    /// Shares one measurement among concurrent requests, as of many connections that fail at once.
    async fn measure_once(&self) -> Vec<Line> {
        let asked_at = Instant::now();
        let mut last = self.last.lock().await;
        if let Some((_, lines)) = last.as_ref().filter(|it| it.0 > asked_at) {
            return lines.clone();
        }
        let lines = self.measure(Vec::new()).await;
        *last = Some((Instant::now(), lines.clone()));
        lines
    }

    async fn measure(&self, named: Vec<Target>) -> Vec<Line> {
        let responder = self.reader.responder();
        let hubs = responder.hubs.known();
        let hubs = hubs.iter().filter(|it| it.candidate.id != responder.me).filter_map(of_hub);
        let mut targets: Vec<_> = hubs.take(MAX_HUBS).collect();
        let is_new = |peer: &Target, known: &[Target]| {
            peer.id != responder.me && known.iter().all(|it| it.id != peer.id)
        };
        let named = named.into_iter().filter(|it| is_new(it, &targets));
        targets.extend(named.take(MAX_HUBS + MAX_PEERS).collect::<Vec<_>>());
        let mut others = neighbours(&responder);
        others.retain(|it| is_new(it, &targets));
        others.truncate(N_NEIGHBOURS);
        targets.iter_mut().chain(&mut others).for_each(|it| add_name(it, &responder));

        let first = pin!(measure(&self.endpoint, Port::OfNode, targets));
        let others = pin!(measure(&self.endpoint, Port::OfNode, others));
        // Neighbours help to place a fault. Behind NAT they are slow to measure, so a healthy line
        // does not wait for them.
        match select(first, others).await {
            Either::Left((lines, _)) if !lines.is_empty() && lines.iter().all(Line::is_healthy) => {
                lines
            }
            Either::Left((lines, others)) => [lines, others.await].concat(),
            Either::Right((others, lines)) => [lines.await, others].concat(),
        }
    }
}

/// Returns the address at which to measure a hub. TCP is used only where the hub's check may use it.
fn of_hub(hub: &Known) -> Option<Target> {
    let Known { candidate, state, proven, .. } = hub;
    let trusted = match *state {
        HubState::Up(addr) | HubState::Faulty(addr, _) => Some(addr),
        HubState::Unchecked | HubState::Unreachable => *proven,
    };
    let global = candidate.addrs.iter().copied().find(|it| AddressPolicy::is_global(it.ip()));
    Some(Target {
        id: candidate.id,
        name: candidate.name.clone(),
        addr: trusted.or(global)?,
        is_hub: trusted.is_some() || candidate.is_operator,
        may_be_hub: false,
    })
}

/// Returns the neighbours on other machines at which a direct handshake has succeeded. The lines to
/// the strangers of a public network are not the user's concern.
fn neighbours(responder: &Responder) -> Vec<Target> {
    if !responder.network.is_private() {
        return Vec::new();
    }
    let view = responder.view.borrow().clone();
    let direct = |id| Some(Target::peer(id, responder.routes.last_addr(&id)?));
    let all = view.neighbours.iter().copied().filter_map(direct);
    all.filter(|it| !it.addr.ip().is_loopback()).collect()
}

/// Names a target. A node that has been isolated since its start has only the roster.
fn add_name(target: &mut Target, responder: &Responder) {
    let now = responder.clock.now().unix.as_secs();
    let listed = || responder.view.borrow().entry(&target.id)?.announcement.name.clone();
    let enrolled = || responder.roster()?.member(&target.id, now)?.name.clone();
    target.name = target.name.clone().or_else(listed).or_else(enrolled);
}

#[cfg(test)]
mod tests {
    use id_core::hubs::{Candidate, HubTable};

    use super::*;
    use crate::testing::id;

    #[test]
    fn announced_address_gets_tcp_only_from_an_operator() {
        for (addr, is_operator, expected) in [
            ("44.1.0.1:1", true, Some(true)),
            ("44.1.0.1:1", false, Some(false)),
            ("10.0.0.1:1", true, None),
        ] {
            let addrs = vec![addr.parse().unwrap()];
            let hub = Candidate { id: id(1), name: None, addrs, is_in_doubt: false, is_operator };
            let mut table = HubTable::default();
            table.update(vec![hub], |_| false, Duration::ZERO);
            assert_eq!(of_hub(&table.known()[0]).map(|it| it.is_hub), expected, "{addr}");
        }
    }
}
