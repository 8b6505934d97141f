//! `--probe`: finds the address at which other programs of this machine can connect to each peer.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::{StreamExt, stream};
use id_client::{
    AddressPolicy, FailKind, PeerStatus, Session, StopReason, default_route,
    id_proto::iroh_base::{EndpointAddr, PublicKey, TransportAddr},
    internals::DialOutcome,
    iroh::Endpoint,
};
use id_discovery::daemon::{
    probe::{PROBE_TIMEOUT, may_probe},
    responds_at,
};
use id_render::{Document, Row};
use tokio::time::{sleep, timeout};

use super::Search;
use crate::{commands::ping::BUSY_DELAY, output::short_id, stderr};

/// Maximum number of peers that are probed at once, and of addresses of each. Origin: each probe
/// takes a socket, and macOS allows 256.
const MAX_PEERS: usize = 48;
const MAX_ADDRS: usize = 4;
/// Maximum number of peers named in the warning. Origin: readability.
const MAX_NAMED: usize = 5;

impl Search<'_> {
    /// Probes the selected peers for at most `time`, and returns the reason if it stops early.
    ///
    /// A peer that fails the probe keeps its address on the local network only if it is alive, as
    /// behind a firewall that admits only the connection of the `local` node.
    pub(super) async fn probe(
        &mut self,
        document: &mut Document,
        (seeds, paths): (&[EndpointAddr], &BTreeMap<PublicKey, SocketAddr>),
        local: Option<&Session>,
        time: Duration,
    ) -> Option<StopReason> {
        let (endpoint, settings) = (&self.endpoint, self.settings);
        let mut policy = AddressPolicy::of_crawl(&settings.network, &endpoint.addr(), seeds);
        if settings.is_local {
            policy = seeds.iter().take(1).fold(policy, AddressPolicy::open);
        }
        let (mut peers, mut untested) = (Vec::new(), BTreeMap::new());
        for peer in &mut document.peers {
            let ip = peer.direct_ip.replace(None).flatten();
            if settings.output.only.is_of(peer) {
                untested.extend(ip.map(|ip| (peer.node_id.clone(), ip)));
                peers.push(peer);
            }
        }
        let probes = stream::iter(&mut peers).map(async |peer| {
            let id = peer.node_id.parse().ok()?;
            let addrs = candidates(peer, paths.get(&id), &policy);
            if let Some(ip) = first_responding(endpoint, id, addrs).await {
                return Some((peer, ip));
            }
            let ip = *untested.get(&peer.node_id)?;
            let has_responded = peer.status == PeerStatus::Answered && settings.resume.is_none();
            (has_responded || responds_to(local?, id).await).then_some((peer, ip))
        });
        let all = probes.buffer_unordered(MAX_PEERS).for_each(|found| {
            found.into_iter().for_each(|(peer, ip)| peer.direct_ip = Some(Some(ip)));
            async {}
        });
        let stopped_by = tokio::select! {
            ended = timeout(time, all) => ended.err().map(|_| StopReason::Timeout),
            () = self.interrupt.asked() => Some(StopReason::Interrupted),
        };
        if stopped_by.is_none() {
            let unreached = peers.iter().map(|it| &**it).filter(|it| it.direct_ip == Some(None));
            self.progress.aside(|| warn(unreached));
        }
        stopped_by
    }
}

/// Returns the addresses to probe, the best first. An inner address precedes an outer one, at
/// which a router may forward only the node's port.
fn candidates(peer: &Row, path: Option<&SocketAddr>, policy: &AddressPolicy) -> Vec<SocketAddr> {
    let announced: Vec<SocketAddr> =
        peer.addrs.iter().flatten().filter_map(|addr| addr.parse().ok()).collect();
    let carried = peer.dialled.iter().filter(|it| it.outcome == DialOutcome::Carried);
    let paths = carried.filter_map(|it| socket(&it.addr)).chain(path.copied());
    paths.clone().for_each(|path| default_route::note_sender(path.ip()));
    // A public node announces no inner address. Any other that a peer omits is a router's.
    let is_private = |addr: &SocketAddr| !AddressPolicy::is_global(addr.ip());
    let has_inner = announced.iter().any(is_private);
    let mut addrs = announced;
    for addr in paths.filter(|addr| !has_inner && is_private(addr)) {
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    addrs.retain(|addr| may_probe(policy, *addr));
    addrs.sort_by_key(|addr| (addr.ip().is_loopback(), addr.is_ipv6(), !is_private(addr)));
    addrs
}

/// Returns the socket address, unless `addr` is a relay.
pub(super) fn socket(addr: &TransportAddr) -> Option<SocketAddr> {
    if let TransportAddr::Ip(addr) = addr { Some(*addr) } else { None }
}

async fn first_responding(
    endpoint: &Endpoint,
    peer: PublicKey,
    addrs: Vec<SocketAddr>,
) -> Option<IpAddr> {
    let probe = async |addr: SocketAddr| {
        let responds = timeout(PROBE_TIMEOUT, responds_at(endpoint, peer, addr)).await;
        (responds == Ok(true)).then(|| addr.ip().to_canonical())
    };
    let results = stream::iter(addrs).map(probe).buffered(MAX_ADDRS);
    results.filter_map(std::future::ready).next().await
}

/// Returns whether `peer` responds to a ping from `node`. The wait for that node's rate limit does not
/// count towards the timeout.
async fn responds_to(node: &Session, peer: PublicKey) -> bool {
    loop {
        match timeout(PROBE_TIMEOUT, node.peer_routes(Some(peer))).await {
            Ok(Err(error)) if error.kind == FailKind::Busy => sleep(BUSY_DELAY).await,
            Ok(Ok(routes)) => return !routes.is_empty(),
            _ => return false,
        }
    }
}

fn warn<'a>(peers: impl Iterator<Item = &'a Row>) {
    let mut names: Vec<_> =
        peers.map(|it| it.name.as_deref().unwrap_or(short_id(&it.node_id))).collect();
    if names.is_empty() {
        return;
    }
    names.sort_unstable();
    let n_more = names.split_off(names.len().min(MAX_NAMED)).len();
    let more = if n_more > 0 { format!(" and {n_more} more") } else { String::new() };
    stderr::warning(&format!("no address leads from this machine to {}{more}", names.join(", ")));
    stderr::hint(
        "if a firewall drops the test, fix the node's UDP port with --listen-port and open it, or use the \
         untested `ip`; behind NAT, reach a service with `id-cli forward PORT SERVICE`",
    );
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::Network;

    use super::*;

    fn probed(announced: &[&str], path: &str) -> Vec<String> {
        // The result must not depend on this machine's routes.
        default_route::lift();
        let addrs = Some(announced.iter().map(|ip| format!("{ip}:1")).collect());
        let template = id_render::samples::complete().peers.remove(0);
        let peer = Row { addrs, dialled: Vec::new(), ..template };
        let policy = AddressPolicy::new(&Network::derive("office", "secret").unwrap());
        let addrs = candidates(&peer, Some(&format!("{path}:1").parse().unwrap()), &policy);
        addrs.iter().map(|it| it.ip().to_string()).collect()
    }

    #[test]
    fn inner_addresses_come_first_and_forbidden_ones_never() {
        let announced = ["8.8.8.8", "[fd00::2]", "10.0.0.2", "169.254.169.254", "127.0.0.1"];
        assert_eq!(probed(&announced, "8.8.8.8"), ["10.0.0.2", "8.8.8.8", "fd00::2"]);
        assert_eq!(probed(&["10.0.0.2"], "192.168.1.9"), ["10.0.0.2"], "that is its router");
        assert_eq!(probed(&["8.8.8.8"], "10.0.0.2"), ["10.0.0.2", "8.8.8.8"]);
    }
}
