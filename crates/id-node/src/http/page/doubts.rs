//! Keeps the page from showing a peer as up on outdated evidence.

use id_client::PeerStatus;
use id_discovery::StandingState;
use id_proto::PeerState;
use id_render::{Document, Row};

use crate::http::expectation::Expectation;

/// Discards the successful dials of suspected peers. Such a dial may be hours old.
pub(super) fn doubt_suspects(document: &mut Document) {
    let suspects = document.peers.iter_mut().filter(|it| it.state() == Some(PeerState::Suspected));
    suspects.for_each(|it| it.status = PeerStatus::NotAsked);
}

/// Shows all other peers as out of reach, for a node that has no responsive neighbour. Its table
/// follows only after a grace period and a failed dial, long after its standing has changed.
pub(super) fn doubt_all(document: &mut Document) {
    let unheard = document.peers.extract_if(.., |it| !it.is_own).map(|peer| Row {
        status: PeerStatus::NotAsked,
        state: Some(Some(PeerState::OutOfReach)),
        gone_secs: Some(0.0),
        silent_secs: peer.silent_secs.or(peer.age_secs),
        churn: None,
        ..peer
    });
    document.gone.get_or_insert_default().extend(unheard);
}

/// Returns whether the node cannot tell if its peers are up.
pub(super) fn is_cut_off(
    document: &Document,
    expectation: Expectation<'_>,
    standing: StandingState,
) -> bool {
    let is_unheard = |it: &Row| it.state() == Some(PeerState::OutOfReach);
    matches!(standing, StandingState::Isolated | StandingState::Revoked)
        || document.gone().iter().any(|it| is_unheard(it) && expectation.is_fault(it))
}
