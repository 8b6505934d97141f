//! `invite`: authorizes an invitation, and prints it.

mod bridge;

use std::{
    collections::BTreeSet,
    io::{Write, stdout},
};

use anyhow::{Context, Result};
use id_client::id_proto::{
    HostPort,
    iroh_base::{EndpointAddr, SecretKey},
    limits::MAX_ADDRS,
    roster::{RosterChange, RosterInvitation},
};
use id_discovery::MAX_RELAYS;

use self::bridge::BridgeNetwork;
use crate::{
    cli::InviteArgs,
    clock::unix_now,
    commands::operator::{Operator, Secrets},
    exit::Exit,
    stderr,
};

/// The default lease, in seconds. Origin: a guess; each member renews twice within it.
const LEASE_SECS: u32 = 24 * 3600;
/// Number of members that an invitation names. Origin: a single-use one is pasted, and used soon; a
/// reusable one outlives some of them.
const SINGLE_USE_PEERS: usize = 3;
const REUSABLE_PEERS: usize = 8;
/// Number of hosts that it takes from the node's settings. Origin: a guess; a network has few hubs.
const MAX_HOSTS: usize = 4;

pub(super) async fn run(operator: &mut Operator, args: &InviteArgs) -> Result<Exit> {
    let (key, roster) = (SecretKey::generate(), operator.roster()?.id());
    let replaced = match args.name.as_deref().filter(|_| args.replace) {
        Some(name) => super::revoke::free_name(operator, name, args.yes).await?,
        None => Exit::Ok,
    };
    let change = RosterChange::Invite {
        key: key.public(),
        name: args.name.clone(),
        valid_secs: args.expires.as_secs(),
        lease_secs: args.reusable.then(|| args.lease.unwrap_or(LEASE_SECS)),
    };
    operator.check(&change)?;
    let mut secrets = operator.ask().await?;
    let mut peers = sponsors(operator, &secrets)?;
    peers.truncate(if args.reusable { REUSABLE_PEERS } else { SINGLE_USE_PEERS });
    let mut hosts = args.via.clone();
    hosts.extend(operator.hosts().into_iter().filter(|it| !args.via.contains(it)).take(MAX_HOSTS));
    let text = fitted(RosterInvitation { roster, key, peers }, hosts, args.via.len())?;
    // Only a revocation frees a reserved name, so the reservation is the last step that can fail. The
    // line ends after it, so that no reader uses the invitation too early.
    write!(stdout(), "{text}").and_then(|()| stdout().flush())?;
    let authorized = operator.authorize(&change).await;
    let _ = writeln!(stdout());
    secrets.unfinished =
        authorized.inspect_err(|_| stderr::note("that invitation was not confirmed"))?;
    let (admits, time) = (
        if args.reusable { "any number of machines" } else { "one machine" },
        in_days(args.expires),
    );
    stderr::note(&format!(
        "admits {admits} within {time}; keep it secret, and pass it to `id-node join`"
    ));
    report_addresses(&text);
    if args.reusable && args.via.is_empty() {
        report_dependence(&text);
    }
    Ok(if replaced == Exit::Ok { secrets.report_unfinished() } else { replaced })
}

/// Prints the addresses in the invitation `text`, and warns if only containers can reach them.
fn report_addresses(text: &str) {
    let Ok((RosterInvitation { peers, .. }, hosts)) = RosterInvitation::parse_with_hosts(text)
    else {
        return;
    };
    stderr::note(&format!("addresses: {}", addresses(&peers, &hosts).join(", ")));
    if BridgeNetwork::detect().is_some_and(|bridge| is_confined(&peers, &hosts, bridge)) {
        stderr::warning(
            "the invitation has only addresses of this container's bridge network, so no other \
             machine can join with it",
        );
        stderr::hint(
            "publish the node's port, and start the node with `--advertise HOST`, or add `--via \
             HOST:PORT` here; HOST is the address of the container's host",
        );
    }
}

/// Prints which machines must run for the invitation `text` to work. It cannot name the members that
/// join later, and a machine without the secret finds those only by mDNS.
fn report_dependence(text: &str) {
    const UNLESS: &str = "unless mDNS finds another member in its LAN";
    let Ok((invitation, hosts)) = RosterInvitation::parse_with_hosts(text) else { return };
    if invitation.peers.len() == 1 && hosts.is_empty() {
        stderr::warning(&format!("a machine can join only while this node runs, {UNLESS}"));
    } else {
        stderr::note(&format!(
            "a machine can join only while a member runs at one of these addresses, {UNLESS}"
        ));
    }
    stderr::hint(
        "to let any member admit it, run the members with `--listen-port 4433`, and name them by \
         DNS or address: `--via HOST:4433` here, or `id-node join --bootstrap HOST:4433`",
    );
}

/// Returns each host, socket address and relay once. A relay's URL may contain credentials, so only
/// its host is shown.
fn addresses(peers: &[EndpointAddr], hosts: &[HostPort]) -> Vec<String> {
    let direct = peers.iter().flat_map(EndpointAddr::ip_addrs).map(ToString::to_string);
    let relays = peers.iter().flat_map(EndpointAddr::relay_urls);
    let relays = relays.filter_map(|url| Some(format!("relay {}", url.host_str()?)));
    let all = hosts.iter().map(ToString::to_string).chain(direct).chain(relays);
    let mut seen = BTreeSet::new();
    all.filter(|it| seen.insert(it.clone())).collect()
}

/// Returns whether the invitation offers no way into the network from outside `bridge`. One with
/// only loopback addresses does not count: its network is meant for one machine.
fn is_confined(peers: &[EndpointAddr], hosts: &[HostPort], bridge: BridgeNetwork) -> bool {
    let is_inside = |peer: &EndpointAddr| {
        peer.relay_urls().next().is_none() && peer.ip_addrs().all(|it| bridge.confines(it.ip()))
    };
    let is_loopback = peers.iter().flat_map(EndpointAddr::ip_addrs).all(|it| it.ip().is_loopback());
    hosts.is_empty() && !is_loopback && peers.iter().all(is_inside)
}

/// Formats the invitation with as many peers and hosts as fit, and at least `n_required` hosts.
fn fitted(
    mut invitation: RosterInvitation,
    mut hosts: Vec<HostPort>,
    n_required: usize,
) -> Result<String> {
    loop {
        match invitation.to_string_with_hosts(&hosts) {
            None if invitation.peers.len() > 1 => drop(invitation.peers.pop()),
            None if hosts.len() > n_required => drop(hosts.pop()),
            text => return text.context("--via: too long for an invitation"),
        }
    }
}

/// Returns this machine's node, and then the live members that are likely to stay, hubs first.
fn sponsors(operator: &Operator, secrets: &Secrets) -> Result<Vec<EndpointAddr>> {
    let (roster, now, me) = (operator.roster()?, unix_now(), operator.node.id);
    let announced = secrets.members.get(&me).map(|it| it.addr.clone());
    let mut own = announced.filter(|it| !it.is_empty()).unwrap_or_else(|| operator.node.clone());
    // The new member adopts these relays. A node announces only its nearest, and none at its start.
    for url in operator.relays().into_iter().take(MAX_RELAYS) {
        own = own.with_relay_url(url);
    }
    while own.addrs.len() > MAX_ADDRS {
        let last = own.addrs.iter().rfind(|it| !it.is_relay()).or(own.addrs.last()).cloned();
        own.addrs.retain(|it| Some(it) != last.as_ref());
    }
    let mut others: Vec<_> = (secrets.members.iter())
        .filter(|(id, it)| **id != me && it.is_live() && !it.addr.is_empty())
        .filter_map(|(id, it)| Some((roster.member(id, now)?, it)))
        .filter(|(member, _)| member.expires.is_none())
        .collect();
    let hubs = operator.hubs();
    others.sort_by_key(|(member, it)| (hubs.iter().all(|hub| hub.id != it.addr.id), member.since));
    Ok([own].into_iter().chain(others.into_iter().map(|(_, it)| it.addr.clone())).collect())
}

/// Formats a time in days where that is exact, and never in months and years, whose average lengths
/// leave odd remainders.
fn in_days(time: std::time::Duration) -> String {
    match (time.as_secs() / 86_400, time.as_secs() % 86_400) {
        (1, 0) => "1 day".to_owned(),
        (days @ 2.., 0) | (days @ 30.., _) => format!("{days} days"),
        _ => humantime::format_duration(time).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(addrs: &[&str]) -> EndpointAddr {
        addrs.iter().fold(crate::local_node::tests::addr(1), |peer, addr| match addr.parse() {
            Ok(addr) => peer.with_ip_addr(addr),
            Err(_) => peer.with_relay_url(addr.parse().unwrap()),
        })
    }

    #[test]
    fn addresses_are_listed_once_without_credentials() {
        let relay = "https://ash:hunter2@relay.example/?token=hunter2";
        let peers = [peer(&["192.0.2.1:4433", relay]), peer(&["192.0.2.2:4433", relay])];
        let hosts = ["hub.example:4433", "192.0.2.2:4433"].map(|it| it.parse().unwrap());
        assert_eq!(
            addresses(&peers, &hosts),
            ["hub.example:4433", "192.0.2.2:4433", "192.0.2.1:4433", "relay relay.example"]
        );
    }

    #[test]
    fn network_on_loopback_gets_no_warning() {
        let bridge = BridgeNetwork::around([172, 17, 0, 2].into()).unwrap();
        assert!(!is_confined(&[peer(&["127.0.0.1:4433"])], &[], bridge));
        assert!(is_confined(&[peer(&["127.0.0.1:4433", "172.17.0.2:4433"])], &[], bridge));
    }

    #[test]
    fn any_outside_address_prevents_the_warning() {
        let bridge = BridgeNetwork::around([172, 17, 0, 2].into()).unwrap();
        let (own, sibling) = ("172.17.0.2:4433", "172.17.0.3:4433");
        assert!(is_confined(&[peer(&[own]), peer(&[sibling])], &[], bridge));
        assert!(!is_confined(&[peer(&[own])], &["hub.example:4433".parse().unwrap()], bridge));
        for outside in ["192.168.1.20:4433", "172.20.1.20:4433", "https://relay.example"] {
            assert!(!is_confined(&[peer(&[own, outside])], &[], bridge), "{outside}");
            assert!(!is_confined(&[peer(&[own]), peer(&[outside])], &[], bridge), "{outside}");
        }
    }
}
