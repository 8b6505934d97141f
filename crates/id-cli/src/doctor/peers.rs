//! Step `peers`: whether configured and listed peers respond.

use super::{
    Finding, Step, Verdict, counted,
    facts::{Facts, Failure, Peer, Why},
    reachability,
};

const STEP: Step = Step::Peers;

pub(super) fn judge(facts: &Facts) -> Finding {
    let mut finding = judge_dials(facts);
    if let Some(lost) = facts.lost_members() {
        const ADVICE: &str = "check that its machine and its node run; if it is gone for good, retire it with \
                              `id-cli revoke NAME`, or without a roster with `id-cli forget NAME`";
        match finding.verdict {
            Verdict::Ok | Verdict::Skipped => finding = Finding::warning(STEP, lost, ADVICE),
            Verdict::Warning | Verdict::Fault => finding.seen += &format!("; {lost}"),
        }
    }
    finding
}

fn judge_dials(facts: &Facts) -> Finding {
    let named = judge_named(facts);
    match (named.verdict, reachability::judge(facts)) {
        (_, None) => named,
        (Verdict::Ok | Verdict::Skipped, Some(listed)) => listed,
        (verdict, Some(listed)) => Finding {
            step: STEP,
            verdict: if verdict == Verdict::Fault { verdict } else { listed.verdict },
            seen: format!("{}; {}", named.seen, listed.seen),
            advice: named
                .advice
                .zip(listed.advice)
                .map(|(a, b)| format!("{b}; of the named peers: {a}")),
        },
    }
}

fn judge_named(facts: &Facts) -> Finding {
    let configured: Vec<&Peer> = facts.peers.iter().filter(|peer| peer.why != Why::Found).collect();
    let silent: Vec<(&Peer, &Failure)> =
        configured.iter().filter_map(|peer| Some((*peer, peer.outcome.as_ref().err()?))).collect();
    let n_answered = facts.answers().count();
    let seeds = &facts.silent_seeds;
    let wants_named = silent.iter().any(|(peer, _)| peer.why == Why::Named)
        || seeds.iter().any(|(why, _)| *why == Why::Named);
    match (configured.len() + seeds.len(), silent.len() + seeds.len()) {
        (0, _) if facts.peers.is_empty() => {
            Finding::skipped(STEP, "no peer is named, by --bootstrap or here, and none was found")
        }
        (0, _) => Finding::ok(
            STEP,
            format!("{n_answered} of {} answered", counted(facts.peers.len(), "discovered peer")),
        ),
        (_, 0) => Finding::ok(STEP, format!("{n_answered} of {} answer", facts.peers.len())),
        (n_configured, n_silent) if n_configured == n_silent || wants_named => Finding::fault(
            STEP,
            format!(
                "{n_silent} of {} didn't answer: {}",
                counted(n_configured, "named peer"),
                listed(&silent, seeds)
            ),
            facts.reach_advice().as_deref().unwrap_or("check that they run, that id and address are right, and that no firewall drops UDP"),
        ),
        (n_configured, n_silent) => Finding::warning(
            STEP,
            format!(
                "{n_silent} of {} didn't answer: {}",
                counted(n_configured, "named peer"),
                listed(&silent, seeds)
            ),
            "remove retired peers from --bootstrap",
        ),
    }
}

fn listed(silent: &[(&Peer, &Failure)], seeds: &[(Why, String)]) -> String {
    let one = |(peer, failure): &(&Peer, &Failure)| {
        format!("{} {} ({})", peer.short_id(), failure.kind, failure.message)
    };
    silent
        .iter()
        .map(one)
        .chain(seeds.iter().map(|it| it.1.clone()))
        .take(3)
        .collect::<Vec<_>>()
        .join(", ")
}
