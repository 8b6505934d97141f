//! Step `udp`: whether UDP works in both directions.

use id_client::PathKind;

use super::{
    Finding, Step,
    facts::{Dial, Facts, LocalNetwork, Peer},
    line,
};

const STEP: Step = Step::Udp;

/// A kind of remote host that was probed over UDP.
struct Probe {
    target: &'static str,
    has_answered: bool,
}

pub(super) fn judge(facts: &Facts) -> Finding {
    if line::stops_udp(facts) {
        return Finding::skipped(STEP, "it does not pass on every line").because_of(Step::Line);
    }
    let asked = asked(facts);
    let names = |answered: bool| -> String {
        let of = asked.iter().filter(|it| it.has_answered == answered).map(|it| it.target);
        of.collect::<Vec<_>>().join(" and ")
    };
    match (has_answer(facts), asked.len()) {
        (false, 1..) if is_deaf(facts) => Finding::fault(
            STEP,
            format!(
                "a firewall of this machine drops UDP: {} didn't answer, and even its own \
                 multicast didn't arrive",
                names(false)
            ),
            "allow outgoing UDP, and at least the replies to it (`nft list ruleset`, `ufw \
             status`)",
        ),
        (_, 0) => Finding::skipped(STEP, "no remote host was probed by UDP"),
        (true, _) => Finding::ok(STEP, format!("{} answered by UDP", names(true))),
        (false, 1) => Finding::warning(
            STEP,
            format!("{} didn't answer by UDP, and no other host was probed", names(false)),
            "name a NODE that is known to run, to check whether UDP is blocked",
        ),
        (false, _) => Finding::fault(
            STEP,
            format!(
                "UDP doesn't get through: neither {} answered",
                names(false).replace(" and ", " nor ")
            ),
            "allow outgoing UDP and its replies, on this machine (`nft list ruleset`) and along \
             the path (router, provider, container); without UDP, peers need a relay and the DHT \
             is unreachable",
        ),
    }
}

/// Returns whether our own multicast query failed to loop back.
fn is_deaf(facts: &Facts) -> bool {
    let has_asked = |it: &&LocalNetwork| it.check.bound.is_ok() && it.check.way_out.is_some();
    facts
        .mdns
        .as_ref()
        .filter(has_asked)
        .is_some_and(|it| it.check.n_found == 0 && !it.hears_itself)
}

/// Returns whether any remote host responded.
pub(super) fn has_answer(facts: &Facts) -> bool {
    asked(facts).iter().any(|it| it.has_answered)
}

/// Returns the remote probes. Multicast is excluded, because it loops back even if outgoing UDP is
/// blocked.
fn asked(facts: &Facts) -> Vec<Probe> {
    let mut asked = Vec::new();
    if let Some(outside) = facts.outside.as_ref() {
        let has_answered = outside.udp_v4 || outside.udp_v6;
        asked.push(Probe { target: "relays", has_answered });
    }
    if let Some(dht) = facts.dht.as_ref().filter(|dht| dht.n_bootstrap > 0) {
        asked.push(Probe { target: "the DHT", has_answered: dht.has_answered });
    }
    let is_relayed = !facts.relays.is_empty() || facts.has_working_hub();
    let remote = facts.peers.iter().filter(|peer| !peer.is_here);
    let mut dialled: Vec<_> = remote.filter_map(|peer| peer.was_asked_by_udp(is_relayed)).collect();
    dialled.extend(facts.line.as_ref().and_then(|it| it.carries_quic));
    // Without a relay, peers stay alive only by UDP, even if none of them can be dialled.
    let is_heard =
        !is_relayed && facts.listed.iter().any(|peer| matches!(peer.dial, Dial::Failed(_)));
    if !dialled.is_empty() {
        asked.push(Probe { target: "peers", has_answered: is_heard || dialled.contains(&true) });
    }
    asked
}

impl Peer {
    /// Returns whether the peer responded over UDP, or `None` if it wasn't dialled or that is unknown.
    fn was_asked_by_udp(&self, is_relayed: bool) -> Option<bool> {
        use id_client::FailKind::{ForbiddenAddress, NoAddress, Timeout};
        match &self.outcome {
            Ok(answer) => Some(answer.path == PathKind::Direct),
            Err(failure) => match failure.kind {
                NoAddress | ForbiddenAddress => None,
                Timeout => Some(false),
                // Any other error implies a response, but not its path.
                _ => (!is_relayed).then_some(true),
            },
        }
    }
}
