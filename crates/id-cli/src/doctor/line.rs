//! Step `line`: what the line to a hub or a peer passes.

use id_discovery::{
    StandingState,
    daemon::line::{Cause, Report},
};

use super::{
    Finding, Step,
    facts::{Dial, Facts},
};

const STEP: Step = Step::Line;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(Report { cause, is_blocking, has_relay, seen, advice, .. }) = &facts.line else {
        return Finding::skipped(STEP, "no hub or peer is known to measure against");
    };
    match advice {
        Some(advice) if *is_blocking && is_cut_off(facts, *has_relay) => {
            Finding::fault(STEP, seen, advice)
        }
        Some(advice) => Finding::warning(STEP, seen, advice),
        None if *cause == Cause::Unknown => Finding::skipped(STEP, seen),
        None => Finding::ok(STEP, seen),
    }
}

/// Returns whether the line is known to stop QUIC.
pub(super) fn stops_udp(facts: &Facts) -> bool {
    facts.line.as_ref().is_some_and(|it| it.carries_quic == Some(false))
}

/// Returns whether peers are out of reach that the line can account for. While a hub can relay, one
/// silent peer among others that respond has another cause.
fn is_cut_off(facts: &Facts, has_relay: bool) -> bool {
    let listed = facts.listed.iter().filter(|it| it.dial != Dial::Skipped);
    let dials = listed.map(|it| it.dial == Dial::Reached);
    let dials = dials.chain(facts.peers.iter().map(|it| it.outcome.is_ok()));
    let dials: Vec<_> = dials.chain(facts.silent_seeds.iter().map(|_| false)).collect();
    facts.standing() == Some(StandingState::Isolated)
        || dials.contains(&false) && !(has_relay && dials.contains(&true))
}
