//! The bootstrap channel for local networks, by multicast DNS.
//!
//! Each interface is queried separately, over IPv4 and IPv6, and responses list the node's
//! addresses on that interface. [`packet`] has the wire format and the timers, [`sockets`] the I/O.

pub(crate) mod browse;
#[cfg(feature = "daemon")]
pub(crate) mod lookup;
mod packet;
mod sockets;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, StreamExt};
use id_core::{Role, View, make_room, overlay::Source};
#[cfg(feature = "daemon")]
use id_proto::Network;
use id_proto::{
    NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
    limits::MAX_ADDRS,
};
use tokio::{sync::watch, time::sleep_until};
use tracing::warn;

#[cfg(feature = "test-util")]
pub(crate) use self::packet::MAX_LEN;
use self::{
    packet::{Received, Timing},
    sockets::{Datagram, MulticastSocket, Sockets},
};
use super::{Channel, Report, Resolver};
#[cfg(feature = "daemon")]
use crate::bootstrap::checkup::{LocalNetworkCheck, MdnsCheck};
use crate::net::{Context, Interfaces};

const CONTEXT_SERVICE: &str = "id 2026-11-21 network v1 mdns service";
/// Interval at which interfaces are enumerated. Origin: the endpoint reports most changes, but
/// may miss a second network.
const INTERFACE_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between query restarts caused by isolation. Origin: a flapping network must not
/// cause constant queries.
const MIN_RESTART_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of remembered peers. Origin: the overlay tries no more candidates than this.
const MAX_FOUND: usize = 64;
/// Maximum delay of the response to a service enumeration. Origin: RFC 6762, section 6. The delay
/// lets the first member's response suppress those of the other members.
const MAX_ENUMERATION_DELAY: Duration = Duration::from_millis(500);
/// Time after which a silent peer is forgotten. Origin: three record TTLs, since refreshes can be
/// lost.
const PEER_EXPIRY: Duration = packet::LIFETIME.saturating_mul(3);

/// Starts the mDNS channel. An observer only queries, and does not respond.
pub(super) fn search(resolver: Resolver) -> Channel {
    let (report, status) = Report::new("mdns");
    let supervisor = resolver.context.supervisor.clone();
    let start = move || run(resolver.clone(), report.clone());
    Channel { status, _running: supervisor.spawn_restarting("mdns", start) }
}

fn run(resolver: Resolver, report: Report) -> impl Future<Output = ()> {
    let context = &resolver.context;
    let (now, addrs) = (context.clock.now().mono, context.own_addrs());
    let driver = Driver {
        service: service_name(context.network.tag()),
        view: context.view.clone(),
        own: context.own_addr(),
        resolver,
        sockets: Sockets::new(),
        found: FoundPeers::default(),
        is_isolated: true,
        restarted_at: now,
        check_at: now,
        list_at: None,
        has_warned: false,
        report,
    };
    driver.run(addrs)
}

/// Returns the network's mDNS service name: a hash of its tag, which contains neither topic nor
/// secret. Like the tag, it allows offline guessing of a weak secret.
///
/// The label has 15 characters after the underscore, the maximum of RFC 6335.
fn service_name(tag: NetworkTag) -> String {
    let derived = blake3::derive_key(CONTEXT_SERVICE, &tag.0);
    let hex: String = derived[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("_id-{hex}._udp.local")
}

/// Parses the peers and their dialable addresses in a packet from `from`. Returns `None` if the
/// packet does not concern this network's service.
#[cfg(feature = "test-util")]
pub(crate) fn peers_in(
    packet: &[u8],
    tag: NetworkTag,
    from: SocketAddr,
) -> Option<Vec<EndpointAddr>> {
    match packet::read(packet, &service_name(tag))? {
        Received::Question => Some(Vec::new()),
        Received::Answer(peers) => {
            Some(peers.into_iter().filter_map(|(id, addrs)| reachable(id, addrs, from)).collect())
        }
    }
}

/// Encodes the response of a member with these addresses.
#[cfg(feature = "test-util")]
pub(crate) fn answer(tag: NetworkTag, me: &PublicKey, addrs: &[SocketAddr]) -> Option<Vec<u8>> {
    packet::answer(&service_name(tag), me, addrs)
}

#[cfg(feature = "daemon")]
/// Queries the local networks for `time`, without announcing anything. Reports each response.
pub(crate) async fn listen(
    tag: NetworkTag,
    except: Option<PublicKey>,
    time: Duration,
    mut on_found: impl FnMut(&EndpointAddr),
) -> LocalNetworkCheck {
    let (service, clock) = (service_name(tag), crate::net::clock::Clock::start());
    let mut sockets = Sockets::new();
    sockets.refresh(&Interfaces::now(), || Timing::new(Duration::ZERO, rand::random()));
    let (mut found, mut hears_itself) = (FoundPeers::default(), false);
    let (mut services, mut enumerate_at) =
        (std::collections::BTreeSet::new(), [time / 2, Duration::ZERO].to_vec());
    while clock.now().mono < time {
        if enumerate_at.pop_if(|at| clock.now().mono >= *at).is_some()
            && let Some(question) = packet::enumeration_query()
        {
            sockets.iter().for_each(|socket| socket.send(&question));
        }
        let next = enumerate_at.last().copied().unwrap_or(time);
        let due = sockets.iter().map(|socket| socket.state.due()).fold(next, Duration::min);
        tokio::select! {
            datagram = sockets.recv() => {
                let is_own = datagram.from.ip() == datagram.link.ip;
                hears_itself |= is_own;
                // Ignore services on this machine: a second daemon here is in another network on
                // purpose.
                services.extend(packet::services(&datagram.bytes).into_iter().filter(|_| !is_own));
                if let Some(Received::Answer(peers)) = packet::read(&datagram.bytes, &service) {
                    let others = peers.into_iter().filter(|(id, _)| Some(*id) != except);
                    for peer in others.filter_map(|(id, addrs)| reachable(id, addrs, datagram.from)) {
                        on_found(&peer);
                        found.insert(peer, clock.now().mono);
                    }
                }
            }
            () = sleep_until(clock.instant(due).into()) => {
                let now = clock.now().mono;
                for socket in sockets.iter_mut().filter(|socket| socket.state.due() <= now) {
                    send_due(socket, now, &service, None);
                }
            }
        }
    }
    let summary = MdnsCheck {
        way_out: sockets.iter().next().map(|socket| socket.link.ip),
        bound: sockets.error().map_or(Ok(()), |error| Err(error.to_owned())),
        n_found: found.peers.len(),
    };
    let peers = found.peers.into_values().map(|(peer, _)| peer).collect();
    services.remove(&service);
    let has_public = services.remove(&service_name(Network::public().tag()));
    LocalNetworkCheck { summary, peers, hears_itself, n_other_private: services.len(), has_public }
}

struct Driver {
    service: String,
    view: watch::Receiver<Arc<View>>,
    resolver: Resolver,
    /// The endpoint's current addresses.
    own: EndpointAddr,
    sockets: Sockets<Timing>,
    found: FoundPeers,
    is_isolated: bool,
    restarted_at: Duration,
    /// When the interfaces are next enumerated.
    check_at: Duration,
    /// When the response to a service enumeration is due.
    list_at: Option<Duration>,
    has_warned: bool,
    report: Report,
}

impl Driver {
    /// Runs until the node shuts down.
    async fn run(mut self, addrs: impl Stream<Item = EndpointAddr>) {
        let mut addrs = std::pin::pin!(addrs);
        loop {
            let now = self.resolver.context.clock.now().mono;
            if now >= self.check_at {
                self.check(now);
            }
            self.send_all_due(now);
            let others = [Some(self.check_at), self.list_at].into_iter().flatten();
            let due = self.sockets.iter().map(|socket| socket.state.due()).chain(others);
            let due = due.min().unwrap_or(self.check_at);
            tokio::select! {
                Some(addr) = addrs.next() => self.on_addr(addr),
                datagram = self.sockets.recv() => self.on_datagram(&datagram),
                changed = self.view.changed() => match changed {
                    Ok(()) => self.observe(),
                    Err(_) => return,
                },
                () = sleep_until(self.resolver.context.clock.instant(due).into()) => {}
            }
        }
    }

    /// Restarts the queries if the node has lost its last neighbour.
    fn observe(&mut self) {
        let now = self.resolver.context.clock.now().mono;
        let is_isolated = self.view.borrow_and_update().neighbours.is_empty();
        let was_isolated = std::mem::replace(&mut self.is_isolated, is_isolated);
        if is_isolated && !was_isolated && now >= self.restarted_at + MIN_RESTART_INTERVAL {
            self.restarted_at = now;
            self.sockets
                .iter_mut()
                .for_each(|socket| socket.state.restart_queries(now, rand::random()));
        }
    }

    fn check(&mut self, now: Duration) {
        self.check_at = now + INTERFACE_INTERVAL;
        let sockets = self.resolver.context.endpoint.bound_sockets();
        let interfaces = match sockets.iter().all(|socket| socket.ip().is_loopback()) {
            true => Interfaces::now(),
            false => Interfaces::now_or_loopback(),
        };
        self.sockets.refresh(&interfaces, || Timing::new(now, rand::random()));
        for peer in self.found.expire(now) {
            self.resolver.withdraw(Source::Mdns, peer);
        }
        if let Some(error) = self.sockets.error()
            && !std::mem::replace(&mut self.has_warned, true)
        {
            warn!(error, "mDNS is unavailable; other bootstrap channels still work");
        }
        self.update_status();
    }

    fn on_addr(&mut self, addr: EndpointAddr) {
        if addr == self.own {
            return;
        }
        self.own = addr;
        // A new address may mean a new network.
        let now = self.resolver.context.clock.now().mono;
        self.check_at = now;
        self.sockets.iter_mut().for_each(|socket| socket.state.announce(now, rand::random()));
    }

    fn send_all_due(&mut self, now: Duration) {
        if self.list_at.take_if(|at| now >= *at).is_some()
            && let Some(record) = packet::service_record(&self.service)
        {
            self.sockets.iter().for_each(|socket| socket.send(&record));
        }
        let Self { sockets, own, service, resolver: Resolver { context, .. }, .. } = self;
        for socket in sockets.iter_mut().filter(|socket| socket.state.due() <= now) {
            let addrs = match context.role {
                Role::Member => context.announce_addrs.select_on(own, &socket.interface),
                Role::Observer => Vec::new(),
            };
            let me = context.endpoint.id();
            let answer = (!addrs.is_empty()).then_some((&me, &addrs[..]));
            send_due(socket, now, service, answer);
        }
    }

    fn on_datagram(&mut self, datagram: &Datagram) {
        let Some(socket) = self.sockets.get_mut(datagram.link) else { return };
        let now = self.resolver.context.clock.now().mono;
        match packet::read(&datagram.bytes, &self.service) {
            Some(Received::Question) => socket.state.on_question(now, rand::random()),
            Some(Received::Answer(peers)) => {
                let me = self.resolver.context.endpoint.id();
                for (id, addrs) in peers.into_iter().filter(|(id, _)| *id != me) {
                    socket.state.on_answer();
                    if let Some(peer) = reachable(id, addrs, datagram.from)
                        && self.found.insert(peer.clone(), now)
                    {
                        self.resolver.submit(Source::Mdns, peer);
                    }
                }
                self.update_status();
            }
            None if packet::is_enumeration_query(&datagram.bytes) => {
                let is_member = self.resolver.context.role == Role::Member;
                let after = MAX_ENUMERATION_DELAY.mul_f64(rand::random());
                self.list_at = self.list_at.or(is_member.then_some(now + after));
            }
            // Another member has responded already.
            None if packet::services(&datagram.bytes).contains(&self.service) => {
                self.list_at = None
            }
            None => {}
        }
    }

    fn update_status(&self) {
        let found = match self.found.peers.len() {
            0 => "found no peers".to_owned(),
            1 => "found 1 peer".to_owned(),
            n => format!("found {n} peers"),
        };
        let Context { announce_addrs, role, .. } = &self.resolver.context;
        let announced = |socket: &MulticastSocket<Timing>| {
            announce_addrs.select_on(&self.own, &socket.interface)
        };
        let problem = match self.sockets.error() {
            Some(_) => "; cannot bind a socket",
            None if self.sockets.iter().next().is_none() => "; no local network",
            None if *role == Role::Observer => "",
            None if self.sockets.iter().all(|socket| announced(socket).is_empty()) => {
                ", announces no address"
            }
            None => "",
        };
        let problem = match self.sockets.n_left_out() {
            0 => problem.to_owned(),
            n => format!("{problem}; too many local networks: {n} skipped"),
        };
        self.report.set(format!("{found}{problem}"));
    }
}

/// Sends the query and the response that are due on `socket`. No response is sent if `answer`, the
/// node's id and addresses, is `None`.
fn send_due(
    socket: &mut MulticastSocket<Timing>,
    now: Duration,
    service: &str,
    answer: Option<(&PublicKey, &[SocketAddr])>,
) {
    let due = socket.state.take_due(now);
    let question = due.question.then(|| packet::question(service)).flatten();
    let answer = answer.filter(|_| due.answer);
    let answer = answer.and_then(|(me, addrs)| packet::answer(service, me, addrs));
    question.into_iter().chain(answer).for_each(|packet| socket.send(&packet));
}

/// Returns the plausible addresses of a peer that claims `addrs`, plus the packet's source `from`,
/// which takes precedence when the list is truncated.
///
/// IPv6 link-local addresses are dropped: iroh replies to them without the scope id, which the
/// operating system rejects.
fn reachable(id: PublicKey, addrs: Vec<SocketAddr>, from: SocketAddr) -> Option<EndpointAddr> {
    let port = addrs.iter().map(SocketAddr::port).find(|port| *port != 0)?;
    let is_possible = |addr: &SocketAddr| {
        let ip = addr.ip();
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let is_foreign_loopback = ip.is_loopback() && !from.ip().is_loopback();
        let is_invalid = is_foreign_loopback || ip.is_unspecified() || ip.is_multicast();
        addr.port() != 0 && !is_link_local && !is_invalid
    };
    let seen = SocketAddr::new(from.ip(), port);
    let mut all: Vec<SocketAddr> = addrs.into_iter().filter(is_possible).collect();
    if is_possible(&seen) && !all.contains(&seen) {
        all.insert(0, seen);
    }
    let addrs = all.into_iter().take(MAX_ADDRS);
    let peer = addrs.fold(EndpointAddr::new(id), EndpointAddr::with_ip_addr);
    Some(peer).filter(|peer| !peer.is_empty())
}

/// A bounded cache of discovered peers.
#[derive(Debug, Default)]
struct FoundPeers {
    /// Each peer's addresses, and when it last responded.
    peers: BTreeMap<PublicKey, (EndpointAddr, Duration)>,
}

impl FoundPeers {
    /// Records a response. Returns whether the peer or one of its addresses is new.
    fn insert(&mut self, peer: EndpointAddr, now: Duration) -> bool {
        if let Some((known, at)) = self.peers.get_mut(&peer.id) {
            *at = now;
            // A peer lists different addresses on each interface.
            let is_new = !peer.addrs.is_subset(&known.addrs);
            if is_new {
                known.addrs.extend(peer.addrs);
                if known.addrs.len() > 2 * MAX_ADDRS {
                    *known = EndpointAddr::new(peer.id);
                }
            }
            return is_new;
        }
        make_room(&mut self.peers, MAX_FOUND, &peer.id, |(_, at)| *at);
        self.peers.insert(peer.id, (peer, now));
        true
    }

    /// Removes and returns the expired peers. The lifetime grows with the number of peers, because
    /// responses are suppressed on crowded networks.
    fn expire(&mut self, now: Duration) -> Vec<PublicKey> {
        let keep = PEER_EXPIRY * (1 + self.peers.len() as u32 / 16);
        let is_gone = |at: Duration| now >= at + keep;
        let gone = self.peers.iter().filter(|(_, (_, at))| is_gone(*at)).map(|(id, _)| *id);
        let gone: Vec<PublicKey> = gone.collect();
        gone.iter().for_each(|id| drop(self.peers.remove(id)));
        gone
    }
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, iroh_base::SecretKey};

    use super::*;

    const T: Duration = Duration::from_secs(1000);

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn reached(addrs: &[&str], from: &str) -> Vec<String> {
        let addrs = addrs.iter().map(|addr| addr.parse().unwrap()).collect();
        let peer = reachable(id(1), addrs, from.parse().unwrap());
        peer.iter().flat_map(EndpointAddr::ip_addrs).map(SocketAddr::to_string).collect()
    }

    #[test]
    fn service_name_is_pinned() {
        assert_eq!(service_name(Network::public().tag()), "_id-316384d01f67._udp.local");
    }

    #[test]
    fn service_name_is_valid_in_dns_sd() {
        let name = service_name(Network::derive("office", "blue").unwrap().tag());
        let label = name.strip_suffix("._udp.local").unwrap().strip_prefix('_').unwrap();
        assert!(label.len() <= 15 && label.starts_with("id-"), "{name}");
        assert!(label[3..].bytes().all(|byte| byte.is_ascii_hexdigit()), "{name}");
    }

    #[test]
    fn service_name_depends_on_secret() {
        let name = |secret| service_name(Network::derive("office", secret).unwrap().tag());
        assert_ne!(name("blue"), name("red"));
    }

    #[test]
    fn service_name_does_not_contain_the_tag() {
        let tag = Network::derive("office", "blue").unwrap().tag();
        let (shown, name) = (tag.to_string(), service_name(tag));
        assert!((4..=13).all(|at| !shown.contains(&name[at..at + 3])), "{shown} {name}");
    }

    #[test]
    fn claimed_and_source_addresses_are_dialled() {
        let from = "192.0.2.1:5353";
        assert_eq!(
            reached(&["192.0.2.1:1", "[2001:db8::1]:2"], from),
            ["192.0.2.1:1", "[2001:db8::1]:2"]
        );
        assert_eq!(reached(&["172.17.0.1:1"], from), ["172.17.0.1:1", "192.0.2.1:1"]);
        assert_eq!(reached(&["127.0.0.1:1", "224.0.0.251:1", "0.0.0.0:1"], from), ["192.0.2.1:1"]);
        assert!(reached(&["192.0.2.1:0"], from).is_empty());
        assert_eq!(reached(&["127.0.0.1:1"], "127.0.0.1:5353"), ["127.0.0.1:1"]);
    }

    #[test]
    fn link_local_addresses_are_not_dialled() {
        let from = "[fe80::1%3]:5353";
        assert_eq!(reached(&["[fd00::1]:1"], from), ["[fd00::1]:1"]);
        assert!(reached(&["[fe80::1]:1"], from).is_empty());
    }

    #[test]
    fn address_limit_keeps_the_source_address() {
        let many: Vec<String> = (1..100).map(|port| format!("10.0.0.1:{port}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let reached = reached(&many, "192.0.2.1:5353");
        assert!(reached.len() == MAX_ADDRS && reached.contains(&"192.0.2.1:1".to_owned()));
    }

    #[test]
    fn peer_is_reported_per_new_address_and_after_expiry() {
        let at = |port| EndpointAddr::new(id(1)).with_ip_addr(([192, 0, 2, 1], port).into());
        let mut found = FoundPeers::default();
        assert!(found.insert(at(1), T) && found.insert(at(2), T));
        assert!(!found.insert(at(1), T + PEER_EXPIRY / 2));
        assert!(found.expire(T + PEER_EXPIRY).is_empty());
        assert_eq!(found.expire(T + 2 * PEER_EXPIRY), [id(1)]);
        assert!(found.insert(at(1), T + 2 * PEER_EXPIRY));
    }

    #[test]
    fn full_cache_evicts_least_recent_peer() {
        let mut found = FoundPeers::default();
        for seed in 0..=MAX_FOUND as u8 {
            let peer = EndpointAddr::new(id(seed)).with_ip_addr(([192, 0, 2, seed], 1).into());
            found.insert(peer, T + Duration::from_secs(seed.into()));
        }
        assert!(found.peers.len() == MAX_FOUND && !found.peers.contains_key(&id(0)));
    }
}
