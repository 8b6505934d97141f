//! The diagnosis of `doctor`: a pure function from facts to findings, without I/O or clock.
//!
//! `commands/doctor/` gathers the [`facts`], one module per step judges them, and [`Diagnosis::of`]
//! suppresses consequential faults and names the most likely cause.

mod access;
mod cause;
mod clock;
mod data_dir;
mod dht;
mod dns;
pub(crate) mod facts;
mod finding;
mod gossip;
mod instance;
mod ip;
mod key;
mod line;
mod mdns;
mod membership;
mod nat;
mod peers;
mod reachability;
mod relay;
mod rpc;
mod secret;
mod standing;
mod step;
mod third_parties;
mod udp;
mod versions;

#[cfg(test)]
mod tests;

pub(crate) use self::{
    facts::Facts,
    finding::{Finding, Verdict},
    gossip::RECOVERY,
    reachability::hub_advice,
    step::Step,
};

/// The findings of all steps.
#[derive(Debug)]
pub(crate) struct Diagnosis {
    /// One for each step, in the order of [`Step::ALL`].
    pub(crate) findings: Vec<Finding>,
    /// The most likely cause, in one sentence.
    pub(crate) cause: String,
}

impl Diagnosis {
    /// Judges the facts.
    pub(crate) fn of(facts: &Facts) -> Self {
        let judged: Vec<Finding> = Step::ALL.iter().map(|step| judge(*step, facts)).collect();
        let mut findings = without_consequences(judged, facts);
        dns::excuse_offline_network(&mut findings, facts);
        let cause = cause::sentence(&findings, facts);
        Self { findings, cause }
    }

    /// Returns the faulty step with the highest priority, if any.
    pub(crate) fn fault(&self) -> Option<Step> {
        cause::first_fault(&self.findings).map(|finding| finding.step)
    }
}

/// Formats a count with its noun: "1 peer", "2 peers".
fn counted(n: impl std::fmt::Display, noun: &str) -> String {
    let n = n.to_string();
    let ending = if n == "1" { "" } else { "s" };
    format!("{n} {noun}{ending}")
}

/// Lists the first few names, and counts the others.
fn first_few(names: &[String]) -> String {
    /// Origin: one terminal line.
    const MAX_NAMED: usize = 3;
    match names.split_at(names.len().min(MAX_NAMED)) {
        (first, []) => first.join(", "),
        (first, more) => format!("{} and {} more", first.join(", "), more.len()),
    }
}

fn judge(step: Step, facts: &Facts) -> Finding {
    match step {
        Step::Secret | Step::Membership | Step::Access | Step::Gossip
            if matches!(facts.instance, facts::Instance::Unenrolled(_)) =>
        {
            Finding::skipped(step, "the node is in no network")
        }
        Step::DataDir => data_dir::judge(facts),
        Step::Key => key::judge(facts),
        Step::Secret => secret::judge(facts),
        Step::Instance => instance::judge(facts),
        Step::Rpc => rpc::judge(facts),
        Step::Standing => standing::judge(facts),
        Step::Ip => ip::judge(facts),
        Step::Dns => dns::judge(facts),
        Step::Line => line::judge(facts),
        Step::Udp => udp::judge(facts),
        Step::Nat => nat::judge(facts),
        Step::Relay => relay::judge(facts),
        Step::Dht => dht::judge(facts),
        Step::Mdns => mdns::judge(facts),
        Step::Peers => peers::judge(facts),
        Step::Clock => clock::judge(facts),
        Step::Versions => versions::judge(facts),
        Step::Membership => membership::judge(facts),
        Step::Access => access::judge(facts),
        Step::Gossip => gossip::judge(facts),
        Step::ThirdParties => third_parties::judge(facts),
    }
}

/// Marks findings that another step's fault explains as skipped.
fn without_consequences(judged: Vec<Finding>, facts: &Facts) -> Vec<Finding> {
    let faulty: Vec<Step> =
        judged.iter().filter(|it| it.verdict == Verdict::Fault).map(|it| it.step).collect();
    let explained = |finding: Finding| {
        // Hubs may carry all connections, so that the line is no fault. These steps still need UDP.
        let needs_udp = matches!(finding.step, Step::Nat | Step::Dht | Step::Mdns);
        let line = (needs_udp && line::stops_udp(facts)).then_some(&Step::Line);
        let blamed = finding
            .step
            .depends_on()
            .iter()
            .find(|step| **step != finding.step && faulty.contains(step));
        match (finding.verdict, blamed.or(line)) {
            (Verdict::Fault | Verdict::Warning, Some(blamed)) => finding.because_of(*blamed),
            _ => finding,
        }
    };
    judged.into_iter().map(explained).collect()
}
