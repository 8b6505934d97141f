//! The histories that have shown a fault, written out so that no change of a generator alters them.
//!
//! To add one, copy the text that a failed test prints into a file of `written`.

use super::{
    checker::{Bounds, check_with},
    history::History,
};

fn check(bounds: Bounds, text: &str) {
    for history in History::read_all(text) {
        assert!(!history.steps.is_empty(), "{history}");
        assert_eq!(check_with(&history, bounds), Ok(()), "{history}");
    }
}

/// In each of these histories, the network can be reconnected only through one or two pairs of
/// hosts that have never been linked.
#[test]
fn rare_paths_through_nat_are_found() {
    check(Bounds::DOCUMENTED, include_str!("written/nat-paths.txt"));
}

/// Restarted neighbours do not list the peers on the far side of a blocked bridge host, and so
/// challenge those peers.
#[test]
#[ignore = "long"]
fn challenger_is_not_taken_for_a_witness() {
    check(Bounds::DOCUMENTED, include_str!("written/challenger.txt"));
}

/// These have races between mass failures, pauses and changes of the secret.
#[test]
fn rare_races_keep_the_guarantees() {
    check(Bounds::DOCUMENTED, include_str!("written/races.txt"));
}

/// A host restarts during a revocation, while packet loss keeps others on the old secret.
#[test]
fn restarted_host_awaits_the_peers_that_lag() {
    check(Bounds::DOCUMENTED, include_str!("written/restart-beside-laggards.txt"));
}

/// A host misses a crash shortly before a revocation, and is then alone in the old network.
#[test]
#[ignore = "long"]
fn dead_peer_does_not_prolong_a_handover() {
    check(Bounds::DOCUMENTED, include_str!("written/dead-peer-in-handover.txt"));
}

#[test]
#[ignore = "long"]
fn host_that_resumes_while_starved_removes_the_dead() {
    check(Bounds::DOCUMENTED, include_str!("written/starved-after-pause.txt"));
}

/// A survivor is isolated for some seconds, or two groups of survivors meet again.
#[test]
#[ignore = "long"]
fn survivors_of_mass_failures_remove_the_dead() {
    check(Bounds::DOCUMENTED, include_str!("written/survivors.txt"));
}

/// When one survivor returns, all survivors want to know whether the dead peers have left. One
/// survivor's recall of each dead peer should suffice.
#[test]
#[ignore = "long"]
fn survivors_share_the_recalls_of_the_dead() {
    check(Bounds::DOCUMENTED, include_str!("written/shared-recalls.txt"));
}

#[test]
#[ignore = "long"]
fn slow_members_stay_listed() {
    check(Bounds::STRICT, include_str!("written/slow-members.txt"));
}

#[test]
#[ignore = "long"]
fn member_that_goes_after_it_has_followed_is_reported_in_time() {
    check(Bounds::STRICT, include_str!("written/gone-after-following.txt"));
}

/// The revoked host is the only link between two groups behind NAT.
#[test]
#[ignore = "long"]
fn revoked_bridge_causes_no_false_report() {
    check(Bounds::STRICT, include_str!("written/revoked-bridge.txt"));
}

/// Paused hosts of a large network miss a crash and two revocations.
#[test]
#[ignore = "long"]
fn missed_crash_is_reported_in_time() {
    check(Bounds::DOCUMENTED, include_str!("written/missed-crash.txt"));
}

/// A host restarts just after a partition has ended, beside a neighbour that is still regaining its
/// peers.
#[test]
fn healing_neighbour_is_no_witness() {
    check(Bounds::DOCUMENTED, include_str!("written/healing-witness.txt"));
}
