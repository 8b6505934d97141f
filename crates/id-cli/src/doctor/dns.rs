//! Step `dns`: whether the configured names resolve.

use super::{
    Finding, Step, Verdict,
    facts::{Facts, Name},
};

const STEP: Step = Step::Dns;

pub(super) fn judge(facts: &Facts) -> Finding {
    let (good, bad): (Vec<&Name>, Vec<&Name>) =
        facts.names.iter().partition(|name| name.resolved.is_ok());
    match (&good[..], &bad[..]) {
        ([], []) => Finding::skipped(STEP, "this configuration needs no names"),
        (good, []) => Finding::ok(STEP, format!("all {} names resolve", good.len())),
        ([], bad) => Finding::fault(
            STEP,
            format!("none of {} names resolves: {}", bad.len(), listed(bad)),
            "check /etc/resolv.conf and its name server: `getent hosts example.org` must work",
        ),
        (_, bad) => Finding::warning(
            STEP,
            format!("{} of {} names don't resolve: {}", bad.len(), facts.names.len(), listed(bad)),
            match bad.iter().any(|name| name.is_filtered()) {
                true => "allow these names in the filter, such as Pi-hole or AdGuard",
                false => "check the spelling of the names, and their DNS records",
            },
        ),
    }
}

/// Turns the fault into a warning if the node is connected anyway, as on a LAN without internet.
pub(super) fn excuse_offline_network(findings: &mut [Finding], facts: &Facts) {
    let is_connected = facts.standing() == Some(id_discovery::StandingState::Member);
    let fault = findings.iter_mut().find(|it| it.step == STEP && it.verdict == Verdict::Fault);
    if let Some(finding) = fault.filter(|_| is_connected) {
        let advice =
            "no action is needed on a network without internet; otherwise check /etc/resolv.conf";
        *finding = Finding::warning(STEP, finding.seen.clone(), advice);
    }
}

/// Lists the first two names, with their errors.
fn listed(names: &[&Name]) -> String {
    let one = |name: &&Name| {
        let error = name.resolved.as_ref().err().map_or("", String::as_str);
        format!("{} for {} ({error})", name.name, name.purpose)
    };
    let few: Vec<String> = names.iter().take(2).map(one).collect();
    let more = names.len().saturating_sub(2);
    let rest = if more > 0 { format!(", and {more} more") } else { String::new() };
    format!("{}{rest}", few.join(", "))
}
