//! Step `rpc`: whether the local node responds.

use super::{
    Finding, Step, counted,
    facts::{Facts, Own},
};

const STEP: Step = Step::Rpc;

pub(super) fn judge(facts: &Facts) -> Finding {
    match &facts.own {
        Own::NotRunning => Finding::skipped(STEP, "no node runs on this machine"),
        Own::OtherNetwork => {
            Finding::skipped(STEP, "the node that runs here is in another network")
        }
        Own::Answers(status) => Finding::ok(
            STEP,
            format!(
                "node {} answers; it has run for {} s and knows {}",
                status.node_id.fmt_short(),
                status.uptime_secs,
                counted(status.table_size, "peer")
            ),
        ),
        Own::Fails { kind, message } => Finding::fault(
            STEP,
            format!("the node runs, but doesn't respond: {kind} ({message})"),
            "check its log; if it hangs, restart it and report the log; if it runs in a container, \
             run this there with `docker exec`",
        ),
    }
}
