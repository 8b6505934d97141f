//! Ends dials and connections when their peer is lost, long before QUIC's timeouts.

use std::{sync::Arc, time::Duration};

use id_core::View;
use id_proto::iroh_base::PublicKey;
use iroh::{
    Endpoint, EndpointAddr,
    endpoint::{ConnectError, ConnectOptions, Connection, VarInt},
};
use tokio::{sync::watch, time::sleep};

/// The QUIC error code with which [`close_when_lost`](crate::Discovery::close_when_lost) closes a
/// connection.
pub const PEER_LOST: u32 = 408;
/// The time to reach a peer that is already gone, but may have returned or kept its endpoint.
/// Origin: a handshake with two retransmissions.
const GONE_TIMEOUT: Duration = Duration::from_secs(3);

type Views = watch::Receiver<Arc<View>>;

/// Returns a future that waits until a listed peer is removed without a leave. It yields `None`
/// if this node stops first.
fn lost(mut views: Views, peer: PublicKey) -> impl Future<Output = Option<()>> {
    let mut was_listed = views.borrow().entry(&peer).is_some();
    let is_lost = move |view: &Arc<View>| {
        let is_listed = view.entry(&peer).is_some();
        std::mem::replace(&mut was_listed, is_listed) && !is_listed && !view.has_left(&peer)
    };
    async move { views.wait_for(is_lost).await.ok().map(drop) }
}

/// Waits until a peer has been gone for [`GONE_TIMEOUT`].
async fn stays_gone(mut views: Views, peer: PublicKey) -> Option<()> {
    loop {
        views.wait_for(|view| view.gone_entry(&peer).is_some()).await.ok()?;
        sleep(GONE_TIMEOUT).await;
        if views.borrow().gone_entry(&peer).is_some() {
            return Some(());
        }
    }
}

/// Connects to `peer`. Returns `None` if the peer is lost first.
pub(super) async fn connect_unless_lost(
    views: Views,
    endpoint: &Endpoint,
    peer: EndpointAddr,
    alpn: &[u8],
) -> Option<Result<Connection, ConnectError>> {
    let id = peer.id;
    let is_known = {
        let view = views.borrow();
        view.entry(&id).is_some() || view.gone_entry(&id).is_some()
    };
    let dial = async {
        match is_known {
            true => id_client::internals::connect_watched(endpoint, peer, alpn).await,
            false => {
                id_client::internals::connect(endpoint, peer, alpn, ConnectOptions::new()).await
            }
        }
    };
    tokio::select! {
        biased;
        result = dial => Some(result),
        Some(()) = lost(views.clone(), id) => None,
        Some(()) = stays_gone(views, id) => None,
    }
}

pub(super) fn close_when_lost(views: Views, connection: &Connection) {
    let (lost, connection) = (lost(views, connection.remote_id()), connection.weak_handle());
    // The task ends with the connection or the node, and keeps neither alive.
    tokio::spawn(async move {
        tokio::select! {
            _ = connection.closed() => {}
            lost = lost => {
                if let Some(connection) = lost.and_then(|()| connection.upgrade()) {
                    connection.close(VarInt::from_u32(PEER_LOST), b"peer lost");
                }
            }
        }
    });
}
