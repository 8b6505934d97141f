//! Closes a connection that cannot recover, long before its idle timeout.
//!
//! A restarted node does not reset the connections of its predecessor, as a TCP host would. While
//! such a connection exists, iroh also sends all new dials of that peer along its path.
//!
//! A connection can also lose its last validated path, if iroh opens another one during an outage.
//! noq 1.4 never retransmits what was in flight on the old path (n0-computer/noq#770). After the
//! outage, keep-alives would pass again, but the streams would hang for good.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use id_client::internals::{Recovery, gauged};
use id_proto::{
    iroh_base::{PublicKey, TransportAddr},
    version::META_ALPN,
};
use id_streams::carrier;
use iroh::endpoint::{
    ConnectOptions, Connection, QuicTransportConfigBuilder, WeakConnectionHandle,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::Shared;

/// The interval at which a connection is checked for silence. Origin: a guess.
const INTERVAL: Duration = Duration::from_secs(3);
/// The time without a packet after which a connection is silent, and the timeout of a dial. Origin:
/// longer than iroh's keep-alive interval.
const SILENCE: Duration = Duration::from_secs(6);
/// The time that a connection gets to recover once its peer is back. Origin: two keep-alives.
const GRACE: Duration = Duration::from_secs(11);

type Addresses = BTreeSet<SocketAddr>;

/// Lets a connection between members survive an outage, and a direct path that drops large packets.
pub(super) fn lasting(transport: QuicTransportConfigBuilder) -> QuicTransportConfigBuilder {
    let congestion = gauged(carrier::congestion_control(), Recovery::Migrate(carrier::ping));
    carrier::lasting(transport).congestion_controller_factory(congestion)
}

/// Watches a connection, without keeping it open.
pub(super) fn watch(shared: &Arc<Shared>, connection: &Connection) {
    let (peer, handle, node) = (connection.remote_id(), connection.weak_handle(), shared.clone());
    shared.spawn(async move {
        tokio::select! {
            _ = handle.closed() => {}
            () = until_orphaned(&node, peer, &handle) => {
                debug!(%peer, "closing a connection that cannot recover");
                handle.upgrade().inspect(|it| it.close(1_u32.into(), b"no response"));
            }
        }
    });
}

/// Waits until the connection stays silent although its peer is back, or has no path left.
async fn until_orphaned(shared: &Shared, peer: PublicKey, handle: &WeakConnectionHandle) {
    let n_received = || handle.upgrade().map(|it| it.stats().udp_rx.datagrams);
    let (mut heard_at, mut when_heard) = (Instant::now(), addresses(shared, peer));
    let mut last = n_received();
    loop {
        let announced = addresses(shared, peer);
        sleep(INTERVAL).await;
        if n_received() != last {
            (last, heard_at, when_heard) = (n_received(), Instant::now(), announced);
        } else if heard_at.elapsed() >= GRACE && paths(handle).is_empty() {
            return;
        } else if heard_at.elapsed() >= SILENCE
            && (has_moved(&when_heard, &addresses(shared, peer), &paths(handle))
                || responds(shared, peer).await)
        {
            sleep(GRACE).await;
            if n_received() == last {
                return;
            }
        }
    }
}

/// Returns whether a listed peer has given up all of its addresses, or those of all `paths`. A path
/// through a relay, which is `None`, outlasts a move.
fn has_moved(old: &Addresses, new: &Addresses, paths: &[Option<SocketAddr>]) -> bool {
    let is_withdrawn = |addr: &SocketAddr| old.contains(addr) && !new.contains(addr);
    let is_dead = |addr: &SocketAddr| is_withdrawn(addr) || old.is_disjoint(new);
    !old.is_empty() && !new.is_empty() && paths.iter().all(|it| it.as_ref().is_some_and(is_dead))
}

/// Returns the direct addresses of a live peer.
fn addresses(shared: &Shared, peer: PublicKey) -> Addresses {
    shared.directory().get(peer).iter().flat_map(|it| it.addrs.iter()).filter_map(direct).collect()
}

fn paths(handle: &WeakConnectionHandle) -> Vec<Option<SocketAddr>> {
    let of = |it: Connection| it.paths().iter().map(|path| direct(path.remote_addr())).collect();
    handle.upgrade().map(of).unwrap_or_default()
}

fn direct(addr: &TransportAddr) -> Option<SocketAddr> {
    let TransportAddr::Ip(addr) = addr else { return None };
    Some((addr.ip().to_canonical(), addr.port()).into())
}

async fn responds(shared: &Shared, peer: PublicKey) -> bool {
    let options = ConnectOptions::new().with_transport_config(id_client::transport_config());
    let dial = id_client::internals::connect(&shared.endpoint, peer, META_ALPN, options);
    matches!(timeout(SILENCE, dial).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_move_that_ends_all_paths_counts() {
        let [bridge, home, cafe, outer] =
            [1, 2, 3, 4].map(|n| SocketAddr::from(([10, 0, 0, n], 1)));
        let moved = |new: &[_], path| {
            has_moved(&[bridge, home].into(), &new.iter().copied().collect(), &[path])
        };
        assert!(moved(&[bridge, cafe], Some(home)) && moved(&[cafe], Some(outer)));
        assert!(!moved(&[home, cafe], Some(home)) && !moved(&[bridge, home], Some(outer)));
        assert!(!moved(&[cafe], None), "the relay still leads to it");
        assert!(!moved(&[], Some(home)), "it is unlisted during an outage");
    }
}
