//! Step `nat`: the NAT type, and captive portals.

use super::{
    Finding, Step,
    facts::{Facts, Outside},
};

const STEP: Step = Step::Nat;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(outside) = &facts.outside else {
        return Finding::skipped(STEP, "no relay in use reports this machine's public address");
    };
    if outside.captive_portal {
        return Finding::fault(
            STEP,
            "a captive portal intercepts internet traffic",
            "log in to the network in a browser",
        );
    }
    let addrs = listed(outside);
    match outside.mapping_varies {
        Some(true) => Finding::warning(
            STEP,
            format!(
                "symmetric NAT: the router maps a new port for each destination; public addresses: \
                 {addrs}"
            ),
            "two peers behind symmetric NAT connect only through a relay; forward a UDP port and \
             give --bind, or keep a relay",
        ),
        Some(false) => Finding::ok(
            STEP,
            format!("peers can be reached directly through the router; public addresses: {addrs}"),
        ),
        None if outside.addrs.is_empty() => {
            Finding::skipped(STEP, "no relay reported this machine's public address")
        }
        None => Finding::ok(STEP, format!("public addresses: {addrs}")),
    }
}

fn listed(outside: &Outside) -> String {
    let addrs: Vec<String> = outside.addrs.iter().map(ToString::to_string).collect();
    if addrs.is_empty() { "unknown".to_owned() } else { addrs.join(", ") }
}
