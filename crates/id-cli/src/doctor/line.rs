//! Step `line`: what the line to a hub or a peer passes.

use id_discovery::{
    StandingState,
    daemon::line::{Cause, Report},
};

use super::{
    Finding, Step,
    facts::{Dial, Facts, Why},
};

const STEP: Step = Step::Line;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(Report { cause, is_blocking, seen, advice, .. }) = &facts.line else {
        return Finding::skipped(STEP, "no hub or peer is known to measure against");
    };
    match advice {
        Some(advice) if *is_blocking && is_cut_off(facts) => Finding::fault(STEP, seen, advice),
        Some(advice) => Finding::warning(STEP, seen, advice),
        None if *cause == Cause::Unknown => Finding::skipped(STEP, seen),
        None => Finding::ok(STEP, seen),
    }
}

/// Returns whether the line is known to stop QUIC.
pub(super) fn stops_udp(facts: &Facts) -> bool {
    facts.line.as_ref().is_some_and(|it| it.carries_quic == Some(false))
}

/// Returns whether some peer is out of reach, despite the hubs.
fn is_cut_off(facts: &Facts) -> bool {
    facts.standing() == Some(StandingState::Isolated)
        || facts.listed.iter().any(|it| matches!(it.dial, Dial::Failed(_)))
        || facts.peers.iter().any(|it| it.why != Why::Found && it.outcome.is_err())
        || !facts.silent_seeds.is_empty()
        || !facts.peers.is_empty() && facts.answers().next().is_none()
}
