//! Selection of the most likely cause.

use super::{Facts, Finding, Step, Verdict};

/// The priority of causes: startup, then connectivity, then validation between nodes, then
/// individual discovery channels.
const ORDER: &[Step] = &[
    Step::DataDir,
    Step::Key,
    Step::Instance,
    Step::Rpc,
    Step::Standing,
    Step::Ip,
    Step::Dns,
    Step::Line,
    Step::Udp,
    Step::Nat,
    Step::Clock,
    Step::Versions,
    Step::Membership,
    Step::Access,
    Step::Peers,
    Step::Relay,
    Step::Dht,
    Step::Mdns,
    Step::Gossip,
    Step::ThirdParties,
    Step::Secret,
];

/// Returns the fault with the highest priority.
pub(super) fn first_fault(findings: &[Finding]) -> Option<&Finding> {
    first(findings, Verdict::Fault)
}

/// Summarizes the diagnosis in one sentence.
pub(super) fn sentence(findings: &[Finding], facts: &Facts) -> String {
    if let Some(fault) = first_fault(findings) {
        return format!("Most likely the cause is {}: {}.", fault.step.as_str(), fault.seen);
    }
    let (n_peers, config) = (facts.n_peers(), &facts.config);
    // A broken line, a dead hub or a lost member matters more than a standing's advice.
    let line = facts.line.as_ref().filter(|it| it.is_blocking);
    let outage = line
        .is_some_and(|it| !it.has_relay)
        .then_some(Step::Line)
        .or(facts.dead_hubs().map(|_| Step::Relay))
        .or(facts.lost_members().map(|_| Step::Peers))
        .or(line.map(|_| Step::Line));
    let outage =
        findings.iter().find(|it| Some(it.step) == outage && it.verdict == Verdict::Warning);
    if let Some(advice) = facts.reach_advice().filter(|_| n_peers == 0) {
        return format!(
            "No fault was found, and no peer in network {} (topic `{}`). If other nodes run with the same topic and secret: {advice}.",
            config.tag, config.topic
        );
    }
    let but = outage
        .or_else(|| first(findings, Verdict::Warning))
        .filter(|warning| n_peers > 0 || warning.step != Step::Gossip)
        .map(|warning| match (warning.step, &warning.advice) {
            (Step::Standing, Some(advice)) => format!("; but {advice}"),
            (step, _) => format!("; but {}: {}", step.as_str(), warning.seen),
        })
        .unwrap_or_default();
    match n_peers {
        0 => format!(
            "No fault was found, and no peer in network {} (topic `{}`): are other nodes running, \
             with the same topic and secret{but}?",
            config.tag, config.topic
        ),
        1 => format!("No fault was found: 1 peer is known{but}."),
        n => format!("No fault was found: {n} peers are known{but}."),
    }
}

fn first(findings: &[Finding], verdict: Verdict) -> Option<&Finding> {
    let find = |step: &Step| findings.iter().find(|it| it.step == *step && it.verdict == verdict);
    ORDER.iter().find_map(find)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_can_be_a_cause() {
        assert!(Step::ALL.iter().all(|step| ORDER.contains(step)));
        assert_eq!(ORDER.len(), Step::ALL.len());
    }
}
