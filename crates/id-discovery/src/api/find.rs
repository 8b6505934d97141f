//! Waits for a peer that matches a predicate, and selects the one most likely to be alive.

use std::{sync::Arc, time::Duration};

use id_core::View;
use id_proto::{Peer, PeerState};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::net::peer_ip::seen_from_here;

/// Time to wait for a healthy peer if only suspected ones match. Origin: by then a suspect has
/// refuted the suspicion, or was removed under the default failure timeout.
const SUSPECT_GRACE: Duration = Duration::from_secs(3);

/// Waits for a healthy match. Settles for a suspected one after [`SUSPECT_GRACE`] or at `deadline`.
pub(super) async fn find(
    mut views: watch::Receiver<Arc<View>>,
    deadline: Option<Instant>,
    predicate: impl Fn(&Peer) -> bool,
) -> Option<Peer> {
    let mut settle_at = None;
    loop {
        let view = views.borrow_and_update().clone();
        let (best, now) = (best(&view, &predicate), Instant::now());
        let is_healthy = best.as_ref().is_some_and(|it| it.state() != PeerState::Suspected);
        settle_at = best.as_ref().map(|_| settle_at.unwrap_or(now + SUSPECT_GRACE));
        let due = [deadline, settle_at].into_iter().flatten().min();
        if is_healthy || due.is_some_and(|due| now >= due) {
            return best;
        }
        tokio::select! {
            // The sender is dropped when the node leaves.
            Ok(()) = views.changed() => {}
            () = sleep_until(due.unwrap_or(now)), if due.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

/// Returns the unsuspected match that was heard last. A restarted service thus wins over its
/// predecessor even before the crash is noticed.
fn best(view: &View, predicate: impl Fn(&Peer) -> bool) -> Option<Peer> {
    let peers = view.visible().map(|entry| (seen_from_here(view.peer(entry)), entry.heard));
    let matches = peers.filter(|(peer, _)| predicate(peer));
    let best = matches.max_by_key(|(peer, heard)| (peer.state() != PeerState::Suspected, *heard));
    best.map(|(peer, _)| peer)
}
