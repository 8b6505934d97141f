//! Decides when a host is lost, for `id-cli connect --fail-fast`.

use std::{sync::Arc, time::Duration};

use id_discovery::daemon::{membership::View, stated};
use id_proto::{PeerState, iroh_base::PublicKey};
use tokio::sync::watch;

/// Returns a future that waits until `host` becomes lost, or the node stops. A host can be dialable
/// without being listed, so one that counts as lost now must first be back.
pub(super) fn wait(
    mut views: watch::Receiver<Arc<View>>,
    host: PublicKey,
) -> impl Future<Output = Option<()>> {
    let mut was_lost = is_lost(&views.borrow(), host);
    let becomes_lost = move |view: &Arc<View>| {
        let is_lost = is_lost(view, host);
        !std::mem::replace(&mut was_lost, is_lost) && is_lost
    };
    async move { views.wait_for(becomes_lost).await.ok().map(drop) }
}

fn is_lost(view: &View, host: PublicKey) -> bool {
    if view.entry(&host).is_some() {
        return false;
    }
    let states = stated(view, Duration::ZERO).map(|it| (it.entry.announcement.node_id, it.state));
    is_lost_among(&states.collect::<Vec<_>>(), view.isolated, host)
}

/// Judges a `host` that is not listed by the `states` of the absent peers.
fn is_lost_among(states: &[(PublicKey, PeerState)], is_isolated: bool, host: PublicKey) -> bool {
    match states.iter().find(|it| it.0 == host).map(|it| it.1) {
        // If several peers have vanished at once, this node's own link is the likelier cause. The
        // loss of its only peer has no other sign than an isolation.
        Some(PeerState::OutOfReach) => {
            is_isolated && states.iter().filter(|it| it.1 == PeerState::OutOfReach).count() == 1
        }
        // The connection closes by itself then, after the data that is still to be delivered.
        Some(PeerState::Left | PeerState::Revoked) => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::access::tests::member, *};

    #[test]
    fn isolation_counts_only_for_the_last_peer() {
        use PeerState::{Left, Lost, OutOfReach, Replaced};
        let [host, other] = [1, 2].map(|n| member(n, "", "").id);
        for (of_host, of_other, is_isolated, expected) in [
            (Lost, Left, false, true),
            (Replaced, Left, false, true),
            (Left, Lost, false, false),
            (OutOfReach, Lost, true, true),
            (OutOfReach, OutOfReach, true, false),
            (OutOfReach, Lost, false, false),
        ] {
            let states = [(host, of_host), (other, of_other)];
            assert_eq!(is_lost_among(&states, is_isolated, host), expected, "{states:?}");
        }
    }
}
