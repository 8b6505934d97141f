//! Step `ip`: whether there is a default route.

use super::{
    Finding, Step,
    facts::{Dial, Facts, Routes},
    udp,
};

const STEP: Step = Step::Ip;

pub(super) fn judge(facts: &Facts) -> Finding {
    if facts.config.is_local {
        return Finding::skipped(STEP, "the node listens on loopback only (--bind)");
    }
    match facts.routes {
        Routes { v4: Some(v4), v6: Some(v6) } => {
            Finding::ok(STEP, format!("IPv4 by {v4}, IPv6 by {v6}"))
        }
        Routes { v4: Some(v4), v6: None } => Finding::ok(STEP, format!("IPv4 by {v4}, no IPv6")),
        Routes { v4: None, v6: Some(v6) } => Finding::warning(
            STEP,
            format!("IPv6 by {v6}, no IPv4"),
            "peers and DHT nodes without IPv6 can only be reached through a relay",
        ),
        Routes { v4: None, v6: None } if has_local_network(facts) => Finding::warning(
            STEP,
            "no default route for IPv4 or IPv6: only the local network is reachable",
            "no action is needed if all members are on the local network",
        ),
        Routes { v4: None, v6: None } if all_peers_respond(facts) => Finding::warning(
            STEP,
            "no route for IPv4 or IPv6: only this machine is reachable",
            "no action is needed if all members run on this machine",
        ),
        Routes { v4: None, v6: None } => {
            Finding::fault(STEP, "no route for IPv4 or IPv6", "connect this machine to a network")
        }
    }
}

/// Returns whether other hosts are reachable despite the missing default route.
fn has_local_network(facts: &Facts) -> bool {
    let by_multicast = facts.mdns.as_ref().is_some_and(|mdns| mdns.check.way_out.is_some());
    by_multicast || udp::has_answer(facts)
}

/// Returns whether the node has peers, and none needs a route.
fn all_peers_respond(facts: &Facts) -> bool {
    let queried = facts.peers.iter().map(|peer| peer.outcome.is_ok());
    let dialled = facts.listed.iter().filter(|peer| peer.dial != Dial::Skipped);
    let all: Vec<_> = queried.chain(dialled.map(|peer| peer.dial == Dial::Reached)).collect();
    all.contains(&true) && !all.contains(&false)
}
