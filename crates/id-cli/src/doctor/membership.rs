//! Step `membership`: whether the peers are in the configured network.

use super::{
    Finding, Step,
    facts::{Facts, NetworkMatch, Peer, Why},
};

const STEP: Step = Step::Membership;

pub(super) fn judge(facts: &Facts) -> Finding {
    let own = &facts.config;
    let answers: Vec<(&Peer, &NetworkMatch)> =
        facts.answers().map(|(peer, answer)| (peer, &answer.standing)).collect();
    let outside: Vec<&(&Peer, &NetworkMatch)> =
        answers.iter().filter(|(_, standing)| **standing != NetworkMatch::Member).collect();
    let is_configured = |(peer, _): &&&(&Peer, &NetworkMatch)| peer.why != Why::Found;
    let inside = |n: usize| match n {
        1 => Finding::ok(STEP, format!("1 peer is in network {}", own.tag)),
        _ => Finding::ok(STEP, format!("{n} peers are in network {}", own.tag)),
    };
    match (answers.len(), outside.first()) {
        (0, _) => alone(facts),
        (n, None) => inside(n),
        (n, Some(_)) if outside.len() < n && !outside.iter().any(|it| is_configured(&it)) => {
            inside(n - outside.len())
        }
        (_, Some((peer, standing))) => Finding::fault(
            STEP,
            format!(
                "{} answers, and {} than {} (topic `{}`)",
                peer.short_id(),
                describe(standing),
                own.tag,
                own.topic
            ),
            "topic or secret differs: compare `network` in `id-cli status` on both machines",
        ),
    }
}

/// Judges a node without responding peers. Nodes of another network on the LAN may be the expected
/// ones.
fn alone(facts: &Facts) -> Finding {
    const ADVICE: &str = "if those are the expected peers, topic or secret differs: compare `network` in `id-cli status` on both machines";
    // A node that has had peers has the right secret.
    let count = |name| facts.own_status().and_then(|own| own.counters.get(name)).copied();
    let had_peers = count("believed") > Some(0) || count("gone") > Some(0);
    let near = facts.mdns.as_ref().filter(|_| facts.n_peers() == 0 && !had_peers);
    match near.map_or((0, false), |near| (near.n_other_private, near.has_public)) {
        (0, false) => Finding::skipped(STEP, "no peer answered"),
        (0, true) => Finding::warning(
            STEP,
            "the local network has nodes of the public network, and none of this one",
            ADVICE,
        ),
        (_, _) => Finding::fault(
            STEP,
            "the local network has nodes of another private network, and none of this one",
            ADVICE,
        ),
    }
}

fn describe(standing: &NetworkMatch) -> String {
    match standing {
        NetworkMatch::Elsewhere(tag) => format!("is in another network, {tag},"),
        NetworkMatch::Member | NetworkMatch::Stranger => {
            "is in a private network of another topic or secret".to_owned()
        }
    }
}
