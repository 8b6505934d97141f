//! Step `standing`: the node's own verdict on its membership.

use id_discovery::StandingState;

use super::{Facts, Finding, Step};

const STEP: Step = Step::Standing;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(standing) = facts.own_status().and_then(|it| it.standing.as_ref()) else {
        return Finding::skipped(STEP, "no running node reports one");
    };
    let seen = format!("{}: {}", standing.state.as_str(), standing.cause);
    match (standing.state, standing.advice.as_deref()) {
        (_, None) => Finding::ok(STEP, seen),
        // Other steps look for the cause, and `gossip` is the fault if they find none.
        (StandingState::Isolated, _) => {
            Finding::warning(STEP, seen, "see the fault in another step")
        }
        (state, Some(advice)) if state.is_fault() => Finding::fault(STEP, seen, advice),
        (_, Some(advice)) => Finding::warning(STEP, seen, advice),
    }
}
