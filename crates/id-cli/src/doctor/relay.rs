//! Step `relay`: whether a relay is connected, or a hub is up.

use id_discovery::daemon::{HUB_ADVICE_CHANNEL, HUBS_CHANNEL};

use super::{
    Finding, Step,
    facts::{Facts, Relay, RelayState},
};

const STEP: Step = Step::Relay;

pub(super) fn judge(facts: &Facts) -> Finding {
    let relays = &facts.relays;
    let home = relays.iter().find(|relay| relay.state == RelayState::Connected);
    match (home, failures(relays)) {
        (None, failed) if failed.is_empty() => judge_hubs(facts),
        (Some(home), failed) if failed.is_empty() => {
            Finding::ok(STEP, format!("connected to {}", home.url))
        }
        (Some(home), failed) => Finding::warning(
            STEP,
            format!("connected to {}, but not to {}", home.url, failed.join(", ")),
            "remove retired relays from --relay",
        ),
        (None, failed) => Finding::fault(
            STEP,
            format!("no relay can be reached: {}", failed.join(", ")),
            "check the URL, that the relay runs, and that TCP reaches it. Set HTTPS_PROXY behind a proxy, \
             and ID_RELAY_TOKEN if the relay requires a token",
        ),
    }
}

/// A network without hubs may need none. The step `peers` finds out.
fn judge_hubs(facts: &Facts) -> Finding {
    let line = |name| facts.own_status()?.channels.get(name).filter(|it| *it != "none");
    match (line(HUBS_CHANNEL), line(HUB_ADVICE_CHANNEL)) {
        (None, _) => Finding::skipped(STEP, "no relay is configured"),
        (Some(hubs), None) => Finding::ok(STEP, format!("hubs: {hubs}")),
        (Some(hubs), Some(advice)) => {
            Finding::warning(STEP, format!("no hub works: {hubs}"), advice)
        }
    }
}

fn failures(relays: &[Relay]) -> Vec<String> {
    let failed = relays.iter().filter_map(|relay| match &relay.state {
        RelayState::Failed(error) => Some(format!("{} ({error})", relay.url)),
        RelayState::Connected | RelayState::Spare => None,
    });
    failed.collect()
}
