//! Step `gossip`: whether the node has neighbours.

use id_client::AddressPolicy;
use id_discovery::{StandingState, daemon::HUB_ADVICE_CHANNEL};

use super::{
    Finding, Step, counted,
    facts::{Facts, Own, OwnStatus, TopicPeers},
};

/// The advice for a network that has lost its only hub.
pub(crate) const RECOVERY: &str = "see \"Recover stranded members\" in docs/guides/machines.md";

const STEP: Step = Step::Gossip;
/// Part of the status of the channel `gossip` while the node refuses neighbours, or is refused.
const NEIGHBOUR_LIMIT: &str = "neighbour limit reached";
const ADVICE: &str = "check that another node of this network runs, and add it to --bootstrap";
const LINK: &str =
    "this machine's cable, Wi-Fi and firewall, and that another node of this network runs";

/// Returns how an isolated node meets the others again, if its network's hub may have moved.
/// Members behind NAT cannot be dialled, so each of them must be told the hub's address.
pub(super) fn reunion(facts: &Facts) -> Option<String> {
    let own = facts.own_status().filter(|_| facts.standing() == Some(StandingState::Isolated))?;
    let command = |addr: &str| format!("`id-node config set bootstrap+={addr}`");
    if own.counters.contains_key("relay_clients") {
        let listed = facts.listed.iter().filter(|it| it.addr.id == own.node_id);
        let mut addrs = listed.flat_map(|it| it.addr.ip_addrs());
        let addr = addrs.find(|it| AddressPolicy::is_global(it.ip())).map(ToString::to_string);
        let command = command(addr.as_deref().unwrap_or("HOST:PORT"));
        return Some(format!("if this hub has a new address, run {command} on each member"));
    }
    let command = command("HOST:PORT");
    facts.dead_hubs().map(|_| format!("if the hub has a new address, run {command} here"))
}

/// Returns the advice for an isolated node.
fn isolation_advice(facts: &Facts, own: &OwnStatus) -> String {
    let advice = match reunion(facts) {
        Some(reunion) => format!("{reunion}. Otherwise, check {LINK}"),
        None => format!("check {LINK}"),
    };
    match own.channels.contains_key(HUB_ADVICE_CHANNEL) {
        true => format!("{advice}. If the network has lost its only hub, {RECOVERY}"),
        false => advice,
    }
}

pub(super) fn judge(facts: &Facts) -> Finding {
    if !facts.config.gossip {
        return Finding::skipped(STEP, "not joined (--no-gossip)");
    }
    let status = facts.own_status().and_then(|own| own.channels.get("gossip"));
    if let Some(status) = status.filter(|status| status.contains(NEIGHBOUR_LIMIT)) {
        return Finding::fault(
            STEP,
            format!("a hub refuses peers that can reach no other node ({status})"),
            "run a second hub and add it to --bootstrap, or give all nodes a --relay",
        );
    }
    let advice = facts.reach_advice().unwrap_or_else(|| ADVICE.to_owned());
    match (&facts.own, facts.heard) {
        (Own::Answers(own), _) if facts.standing() == Some(StandingState::Isolated) => {
            Finding::fault(
                STEP,
                format!("the node is isolated from its known peers ({})", channels(own)),
                isolation_advice(facts, own),
            )
        }
        (Own::Answers(own), _) if own.neighbours.is_empty() => {
            Finding::warning(STEP, format!("the node has no neighbour ({})", channels(own)), advice)
        }
        (Own::Answers(own), _) if n_unheard(own) > 0 => Finding::warning(
            STEP,
            format!(
                "{}, but {} of the bootstrap peers isn't heard",
                counted(own.neighbours.len(), "neighbour"),
                n_unheard(own)
            ),
            "check that it runs and is reachable; `id-cli explain NODE` shows the result of the \
             last dial",
        ),
        (Own::Answers(own), _) => Finding::ok(
            STEP,
            format!(
                "{}, {} in its table",
                counted(own.neighbours.len(), "neighbour"),
                counted(own.table_size, "peer")
            ),
        ),
        (_, Some(TopicPeers { n_neighbours: 0, .. })) => {
            Finding::warning(STEP, "no neighbour was found in the network", advice)
        }
        (_, Some(heard)) => Finding::ok(
            STEP,
            format!(
                "listened: {}, {} heard of",
                counted(heard.n_neighbours, "neighbour"),
                counted(heard.n_peers, "peer")
            ),
        ),
        (_, None) => Finding::skipped(STEP, "no node could be queried"),
    }
}

fn n_unheard(own: &OwnStatus) -> u64 {
    own.counters.get("bootstrap_unheard").copied().unwrap_or(0)
}

fn channels(own: &OwnStatus) -> String {
    const OTHERS: [&str; 6] = ["access", "hubs", "hub_advice", "relaying", "direct", "relayed"];
    let said = own.channels.iter().filter(|(name, _)| !OTHERS.contains(&name.as_str()));
    said.map(|(name, what)| format!("{name}: {what}")).collect::<Vec<_>>().join("; ")
}
