//! Do packets get out, and answers in?

use id_client::PathKind;

use super::{
    Finding, Step,
    facts::{Dial, Facts, LocalNetwork, Peer},
};

const STEP: Step = Step::Udp;

/// Somebody outside who was asked by UDP.
struct Asked {
    who: &'static str,
    has_answered: bool,
}

pub(super) fn judge(facts: &Facts) -> Finding {
    let asked = asked(facts);
    let names = |answered: bool| -> String {
        let of = asked.iter().filter(|it| it.has_answered == answered).map(|it| it.who);
        of.collect::<Vec<_>>().join(" and ")
    };
    match (has_answer(facts), asked.len()) {
        (false, 1..) if is_deaf(facts) => Finding::fault(
            STEP,
            format!(
                "a firewall of this machine drops incoming UDP: {} didn't answer, and even its own multicast didn't arrive",
                names(false)
            ),
            "allow incoming UDP, at least replies to outgoing packets (`nft list ruleset`, `ufw status`)",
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
            "allow outgoing UDP and its replies, on this machine (`nft list ruleset`) and along the path (router, provider, container); without UDP, peers need a relay and the DHT is unreachable",
        ),
    }
}

/// Whether a packet of this machine's didn't come back that must.
fn is_deaf(facts: &Facts) -> bool {
    let has_asked = |it: &&LocalNetwork| it.check.bound.is_ok() && it.check.way_out.is_some();
    facts
        .mdns
        .as_ref()
        .filter(has_asked)
        .is_some_and(|it| it.check.n_found == 0 && !it.hears_itself)
}

/// Whether anybody outside answered.
pub(super) fn has_answer(facts: &Facts) -> bool {
    asked(facts).iter().any(|it| it.has_answered)
}

/// Multicast isn't among it: it comes in where nothing gets out.
fn asked(facts: &Facts) -> Vec<Asked> {
    let mut asked = Vec::new();
    if let Some(outside) = facts.outside.as_ref() {
        let has_answered = outside.udp_v4 || outside.udp_v6;
        asked.push(Asked { who: "relays", has_answered });
    }
    if let Some(dht) = facts.dht.as_ref().filter(|dht| dht.n_bootstrap > 0) {
        asked.push(Asked { who: "the DHT", has_answered: dht.has_answered });
    }
    let dialled: Vec<_> = facts
        .peers
        .iter()
        .filter(|peer| !peer.is_here)
        .filter_map(Peer::was_asked_by_udp)
        .collect();
    // Without a relay, peers stay alive only by UDP, even if none of them can be dialled.
    let is_heard = facts.relays.is_empty()
        && facts.listed.iter().any(|peer| matches!(peer.dial, Dial::Failed(_)));
    if !dialled.is_empty() {
        asked.push(Asked { who: "peers", has_answered: is_heard || dialled.contains(&true) });
    }
    asked
}

impl Peer {
    /// Whether it answered by UDP; `None` if that can't be said, as when it wasn't dialled.
    fn was_asked_by_udp(&self) -> Option<bool> {
        use id_client::FailKind::{ForbiddenAddress, NoAddress, Timeout};
        match &self.outcome {
            Ok(answer) => Some(answer.path == PathKind::Direct),
            Err(failure) => match failure.kind {
                NoAddress | ForbiddenAddress => None,
                Timeout => Some(false),
                // Somebody answered, if not as was hoped.
                _ => Some(true),
            },
        }
    }
}
