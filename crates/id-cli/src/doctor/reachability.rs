//! Explains why live peers can't be dialled. Part of the step `peers`.

use std::{collections::BTreeMap, net::SocketAddr};

use id_client::FailKind;
use id_discovery::daemon::{HUB_ADVICE_CHANNEL, HUBS_CHANNEL};

use super::{
    Finding, Step,
    facts::{Dial, Facts, Listed},
    first_few,
};

/// The most addresses that are shown for one peer.
const MAX_ADDRS: usize = 3;

/// Why a dial fails, the most specific reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// The peer answers at a configured address that it doesn't announce.
    Unannounced,
    /// Other nodes announce each of its addresses too.
    SharedAddresses,
    OtherNode,
    InnerAddresses,
    NoAddress,
    Relay,
    /// A hub works, so NAT does not explain it.
    Unknown,
    Filtered,
}

/// Returns a finding if a live peer can't be dialled.
pub(super) fn judge(facts: &Facts) -> Option<Finding> {
    let mut failed: BTreeMap<Reason, Vec<&Listed>> = BTreeMap::new();
    for peer in &facts.listed {
        if let Dial::Failed(kind) = peer.dial {
            failed.entry(Reason::of(peer, kind, facts)).or_default().push(peer);
        }
    }
    let first = *failed.keys().next()?;
    let n_failed: usize = failed.values().map(Vec::len).sum();
    let n_dialled = facts.listed.iter().filter(|peer| peer.dial != Dial::Skipped).count();
    let hub = facts.own_status().and_then(|it| hub_advice(&it.channels));
    // A member behind NAT is not at fault for needing a hub.
    if let Some((hubs, advice)) = facts.dead_hubs().zip(hub.as_ref()) {
        let seen = format!(
            "no hub works ({hubs}), so {n_failed} of {n_dialled} listed peers can't be dialled anew"
        );
        return Some(Finding::fault(Step::Peers, seen, advice));
    }
    let reasons =
        failed.iter().map(|(reason, peers)| format!("{}: {}", named(peers), reason.text()));
    let reasons = reasons.collect::<Vec<_>>().join("; ");
    let seen = format!("{n_failed} of {n_dialled} listed peers can't be dialled. {reasons}");
    let mut advice: Vec<_> = failed.keys().map(|reason| reason.advice()).collect();
    advice.dedup();
    let advice = match &hub {
        Some(hub) => format!("{hub}. Otherwise, {}", advice.join("; ")),
        None => advice.join("; "),
    };
    // An operator who has turned hubs off accepts peers behind NAT, and the settings of strangers
    // aren't the operator's fault.
    Some(match hub.is_some() || first <= Reason::SharedAddresses && facts.config.is_private {
        true => Finding::fault(Step::Peers, seen, advice),
        false => Finding::warning(Step::Peers, seen, advice),
    })
}

/// Returns how to reach a member behind NAT, from the status lines of a node that uses hubs.
pub(crate) fn hub_advice(channels: &BTreeMap<String, String>) -> Option<String> {
    const AT_PEER: &str = "a hub is up, so run `id-cli doctor` on that member: it must reach the hub's \
                           TCP port, and have neither --relay nor --no-relay";
    let advice = channels.get(HUB_ADVICE_CHANNEL).cloned();
    advice.or_else(|| channels.contains_key(HUBS_CHANNEL).then(|| AT_PEER.to_owned()))
}

impl Reason {
    fn of(peer: &Listed, kind: FailKind, facts: &Facts) -> Self {
        let answers = facts.answers().any(|(it, _)| it.node_id == peer.addr.id);
        let n_shared = peer.addr.ip_addrs().filter(|addr| is_shared(addr, facts)).count();
        match kind {
            _ if peer.addr.is_empty() => Self::NoAddress,
            FailKind::ForbiddenAddress => Self::InnerAddresses,
            _ if peer.addr.relay_urls().next().is_some() => Self::Relay,
            _ if facts.has_working_hub() => Self::Unknown,
            _ if answers => Self::Unannounced,
            _ if n_shared == peer.addr.addrs.len() => Self::SharedAddresses,
            // Another node at a shared address, such as docker0's, doesn't explain the silence at
            // the others.
            FailKind::Handshake if n_shared == 0 => Self::OtherNode,
            _ => Self::Filtered,
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Unannounced => "reachable at an outer address, but announces only inner ones",
            Self::SharedAddresses => "announces only inner addresses, which other nodes have too",
            Self::OtherNode => "another node answers at that address",
            Self::InnerAddresses => "announces only inner addresses of another network",
            Self::NoAddress => "announces no address",
            Self::Relay => "no response, directly or through its relay",
            Self::Unknown => "no response, directly or through a hub, for an unknown reason",
            Self::Filtered => "behind NAT or a firewall",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Self::InnerAddresses => {
                "start such a peer with --advertise HOST:PORT, naming the published or forwarded \
                 port that leads to it, or give all nodes a --relay; if this machine's address is \
                 public and its router reaches that network, use --dial-private here"
            }
            Self::Unannounced | Self::SharedAddresses | Self::OtherNode => {
                "start such a peer with --advertise HOST:PORT, naming the published or forwarded \
                 port that leads to it, or give all nodes a --relay"
            }
            Self::NoAddress => "start a peer without addresses with --announce-addrs auto",
            Self::Relay => "give all nodes the same --relay and ID_RELAY_TOKEN",
            Self::Unknown => "check that its node still runs",
            Self::Filtered => {
                "gossip reaches a peer behind NAT or a firewall, ping and files don't: fix its port \
                 with --bind and open or forward that UDP port (add --advertise HOST:PORT if the \
                 outer port differs), or give all nodes a --relay"
            }
        }
    }
}

fn is_shared(addr: &SocketAddr, facts: &Facts) -> bool {
    facts.listed.iter().flat_map(|peer| peer.addr.ip_addrs()).filter(|it| *it == addr).count() > 1
}

fn named(peers: &[&Listed]) -> String {
    let one = |peer: &&Listed| {
        let name = peer.name.clone().unwrap_or_else(|| peer.addr.id.fmt_short().to_string());
        let addrs: Vec<_> = peer.addr.ip_addrs().take(MAX_ADDRS).map(ToString::to_string).collect();
        if addrs.is_empty() { name } else { format!("{name} ({})", addrs.join(", ")) }
    };
    first_few(&peers.iter().map(one).collect::<Vec<_>>())
}
