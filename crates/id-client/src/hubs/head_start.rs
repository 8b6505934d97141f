//! Dials that try the direct path before the hubs.
//!
//! iroh sends a handshake to every address of a peer. It also keeps a path through each hub open beside
//! the direct one, with a keep-alive every 5 s. For the links of a fleet in one subnet, that doubles the
//! cost of a dial, and all of it passes the hub. So the hubs are held back from a dial into a subnet
//! where handshakes are direct. If the guess is wrong, a retransmission goes through them.
//!
//! Only gossip links, verification and crawls dial this way. Sessions keep a relayed path, so that they survive
//! the loss of the direct one.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    time::Duration,
};

use id_proto::{
    hub::Hub,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::{
    Endpoint,
    endpoint::{ConnectError, ConnectOptions, Connection},
};
use tokio::sync::watch;

use super::{Hubs, dialable, socket_of};
use crate::{clock::timeout, misdial::dial};

/// How long the hubs are held back. Origin: a link repeats its first packet after a second, and a
/// request for the second time after 0.9 s.
const HEAD_START: Duration = Duration::from_millis(800);
/// How long a crawl dials without the hubs. Origin: the handshakes of a crawl on a LAN take less,
/// even on a busy machine, and a request first repeats its packet after 0.3 s.
pub(crate) const BRIEF_HEAD_START: Duration = Duration::from_millis(250);
/// Number of direct handshakes that make up for a relayed one. Origin: a guess; sites with the same
/// private addresses then get no head start.
const PENALTY: u8 = 8;
/// Maximum number of subnets that are remembered. Origin: a guess; a forgotten one costs one dial.
const MAX_SUBNETS: usize = 256;

/// The subnets in which handshakes are direct, and the dials that rely on that.
#[derive(Debug, Default)]
pub(super) struct HeadStarts {
    /// The number of direct handshakes that each subnet still owes.
    subnets: BTreeMap<IpAddr, u8>,
    /// Each becomes `true` when its dial needs the hubs, and closes if it does not.
    held: BTreeMap<PublicKey, watch::Receiver<bool>>,
}

impl HeadStarts {
    /// Returns the signal that the lookup of `peer` has to wait for, if any.
    pub(super) fn of(&self, peer: &PublicKey) -> Option<watch::Receiver<bool>> {
        self.held.get(peer).filter(|it| it.has_changed().is_ok()).cloned()
    }

    fn hold(&mut self, peer: &EndpointAddr, hubs: &[Hub]) -> Option<watch::Sender<bool>> {
        self.held.retain(|_, it| it.has_changed().is_ok());
        let is_direct = peer.ip_addrs().any(|addr| self.debt(addr, hubs) == Some(0));
        (is_direct && !self.held.contains_key(&peer.id)).then(|| {
            let (sender, receiver) = watch::channel(false);
            self.held.insert(peer.id, receiver);
            sender
        })
    }

    /// A hub has proved its key at its address, so its subnet needs no further evidence.
    fn debt(&self, addr: &SocketAddr, hubs: &[Hub]) -> Option<u8> {
        let has_hub = hubs.iter().any(|hub| subnet(&hub.addr) == subnet(addr));
        self.subnets.get(&subnet(addr)).copied().or(has_hub.then_some(0))
    }

    /// Records a handshake with `peer`, and the address of its direct path if it took one.
    fn on_connected(&mut self, peer: &EndpointAddr, direct: Option<SocketAddr>, hubs: &[Hub]) {
        let debts: Vec<_> = match direct {
            Some(addr) => vec![(addr, self.debt(&addr, hubs).unwrap_or(0).saturating_sub(1))],
            None => {
                let known = peer.ip_addrs().filter(|addr| self.debt(addr, hubs).is_some());
                known.map(|addr| (*addr, PENALTY)).collect()
            }
        };
        for (addr, debt) in debts {
            if self.subnets.insert(subnet(&addr), debt).is_none()
                && self.subnets.len() > MAX_SUBNETS
            {
                self.subnets.pop_first();
            }
        }
    }
}

/// Connects like [`connect`](crate::internals::connect), but leaves the hubs out if a direct path is likely.
///
/// The connection then has no path to fall back on. That suits a caller that dials again after a
/// failure, and that can wait a second longer for a peer behind NAT. The guess is based on the IP
/// addresses in `peer`.
///
/// # Errors
///
/// Fails if the peer is unreachable.
pub async fn connect_direct_first(
    endpoint: &Endpoint,
    peer: EndpointAddr,
    alpn: &[u8],
    options: ConnectOptions,
) -> Result<Connection, ConnectError> {
    let peer = dialable(endpoint, peer);
    let dial = pin!(dial(endpoint, peer.clone(), alpn, options));
    let connection = with_head_start(endpoint, &peer, dial).await?;
    if let Some(hubs) = Hubs::of(endpoint) {
        let direct = connection.paths().iter().find_map(|path| socket_of(path.remote_addr()));
        let list = hubs.list();
        hubs.lock().head_starts.on_connected(&peer, direct, &list);
    }
    Ok(connection)
}

/// Runs a `dial` of `peer` that has not started, and holds the hubs back if a direct path is likely.
///
/// # Errors
///
/// Fails if the dial does.
pub async fn with_head_start<T, E>(
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    dial: impl Future<Output = Result<T, E>> + Unpin,
) -> Result<T, E> {
    hold_hubs_for(HEAD_START, endpoint, peer, dial).await
}

/// Like [`with_head_start`], with a head start of `time`.
pub(crate) async fn hold_hubs_for<T, E>(
    time: Duration,
    endpoint: &Endpoint,
    peer: &EndpointAddr,
    mut dial: impl Future<Output = Result<T, E>> + Unpin,
) -> Result<T, E> {
    let Some(hubs) = Hubs::of(endpoint) else { return dial.await };
    let list = hubs.list();
    let hold = Hold(hubs.lock().head_starts.hold(peer, &list));
    match timeout(time, &mut dial).await {
        Ok(result) => result.inspect(|_| hold.cancel()),
        Err(_) => {
            drop(hold);
            dial.await
        }
    }
}

/// Releases the hubs when dropped, since other dials may wait for the same lookup.
struct Hold(Option<watch::Sender<bool>>);

impl Hold {
    fn cancel(mut self) {
        self.0 = None;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.iter().for_each(|it| _ = it.send(true));
    }
}

/// Returns the first address of the usual LAN around `addr`: a /24, or a /64.
pub fn subnet(addr: &SocketAddr) -> IpAddr {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & u32::MAX << 8).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & u128::MAX << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn peer(addr: &str) -> EndpointAddr {
        EndpointAddr::new(SecretKey::from_bytes(&[1; 32]).public())
            .with_ip_addr(addr.parse().unwrap())
    }

    fn is_held(starts: &mut HeadStarts, addr: &str, hubs: &[Hub]) -> bool {
        starts.hold(&peer(addr), hubs).is_some()
    }

    fn connect(starts: &mut HeadStarts, addr: &str, is_direct: bool, hubs: &[Hub]) {
        starts.on_connected(&peer(addr), is_direct.then(|| addr.parse().unwrap()), hubs);
    }

    #[test]
    fn head_start_needs_a_hub_or_a_direct_handshake_in_the_subnet() {
        let hubs = [Hub { id: peer("10.0.0.1:1").id, addr: "10.0.0.1:4433".parse().unwrap() }];
        let starts = &mut HeadStarts::default();
        assert!(is_held(starts, "10.0.0.9:7", &hubs));
        assert!(!is_held(starts, "10.0.1.9:7", &hubs) && !is_held(starts, "[fd00::9]:7", &hubs));
        connect(starts, "[fd00::2]:7", true, &hubs);
        assert!(is_held(starts, "[fd00::9]:7", &hubs));
        assert!(!is_held(starts, "[fd00:0:0:1::9]:7", &hubs));
    }

    #[test]
    fn sites_with_the_same_addresses_get_no_head_start() {
        let starts = &mut HeadStarts::default();
        connect(starts, "192.168.1.2:7", true, &[]);
        for n in 0..20 {
            connect(starts, "192.168.1.3:7", n % 4 != 0, &[]);
            assert!(!is_held(starts, "192.168.1.4:7", &[]));
        }
        (0..PENALTY).for_each(|_| connect(starts, "192.168.1.2:7", true, &[]));
        assert!(is_held(starts, "192.168.1.4:7", &[]));
    }

    #[test]
    fn only_a_connected_dial_withholds_the_hubs() {
        let (starts, peer) = (&mut HeadStarts::default(), peer("10.0.0.2:7"));
        connect(starts, "10.0.0.2:7", true, &[]);
        for (end, is_released) in [(drop as fn(Hold), true), (Hold::cancel, false)] {
            let hold = Hold(starts.hold(&peer, &[]));
            let signal = starts.of(&peer.id).unwrap();
            end(hold);
            assert_eq!(*signal.borrow(), is_released);
            assert!(starts.of(&peer.id).is_none());
        }
    }

    #[test]
    fn subnets_are_bounded() {
        let starts = &mut HeadStarts::default();
        (0..1000).for_each(|n| connect(starts, &format!("[fd00:{n:x}::1]:7"), true, &[]));
        assert_eq!(starts.subnets.len(), MAX_SUBNETS);
    }
}
