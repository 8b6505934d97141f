//! Step `mdns`: whether discovery on the local network works.

use super::{
    Finding, Step,
    facts::{Facts, LocalNetwork},
};

const STEP: Step = Step::Mdns;

pub(super) fn judge(facts: &Facts) -> Finding {
    let Some(LocalNetwork { check: mdns, hears_itself, .. }) = &facts.mdns else {
        return Finding::skipped(STEP, "not used");
    };
    match (&mdns.bound, mdns.way_out, mdns.n_found) {
        (Err(error), ..) => Finding::warning(
            STEP,
            format!("can't bind the mDNS socket: {error}"),
            "check whether another program holds port 5353 exclusively, or pass --no-mdns",
        ),
        (Ok(()), None, _) => Finding::warning(
            STEP,
            "no local network was found",
            "connect this machine to one, or pass --no-mdns",
        ),
        (Ok(()), Some(ip), 0) if !hears_itself => {
            let seen = format!(
                "a firewall of this machine drops packets to UDP port 5353: even its own query \
                 didn't arrive at {ip}"
            );
            let advice = "open the port (`ufw allow 5353/udp`, `firewall-cmd --add-service=mdns`), \
                          or pass --no-mdns";
            // Servers often drop mDNS, and a fault here would hide the advice about the hub.
            match super::gossip::reunion(facts) {
                Some(_) => Finding::warning(STEP, seen, advice),
                None => Finding::fault(STEP, seen, advice),
            }
        }
        (Ok(()), Some(ip), 0) => Finding::ok(STEP, format!("no member responds on {ip}")),
        (Ok(()), Some(ip), 1) => Finding::ok(STEP, format!("1 member responds on {ip}")),
        (Ok(()), Some(ip), n) => Finding::ok(STEP, format!("{n} members respond on {ip}")),
    }
}
