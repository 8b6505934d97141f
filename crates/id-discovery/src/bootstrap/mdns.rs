//! Neighbours on the local networks, by multicast DNS.
//!
//! Each interface is asked, and told, by itself: by IPv4 and by IPv6, as far as it has them. What it is told are our
//! addresses there. `packet` says which bytes are sent, and when; `sockets` has the sockets.

mod packet;
mod sockets;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, StreamExt};
#[cfg(feature = "daemon")]
use id_proto::Network;
use id_proto::{
    NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
    limits::MAX_ADDRS,
};
use iroh::Watcher;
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
use crate::{
    core::{Role, membership::View, overlay::Source, rate_limit::make_room},
    net::{context::Context, interfaces::Interfaces},
};

const CONTEXT_SERVICE: &str = "id 2026-11-21 network v1 mdns service";
/// How often to look for new interfaces. Origin: the endpoint tells of most changes; a second network may come without
/// one.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long after a node has begun to ask anew it does so again, if it loses all neighbours once more. Origin: a network
/// that comes and goes shall not be asked all the time.
const ASK_ANEW_AFTER: Duration = Duration::from_secs(60);
/// Most peers that are remembered. Origin: as many as are ever tried.
const MAX_FOUND: usize = 64;
/// How long a node waits at most until it says which service it offers. Origin: RFC 6762, 6; the first of many says it for all.
const LISTED_WITHIN: Duration = Duration::from_millis(500);
/// How long a peer is remembered that isn't heard. Origin: three lifetimes of a record, each of which may get lost.
const FORGOTTEN_AFTER: Duration = packet::LIFETIME.saturating_mul(3);

/// Looks for members on the local networks, and is found there by them. An observer isn't.
pub(super) fn search(resolver: Resolver) -> Channel {
    let (report, status) = Report::new("mdns");
    let context = &resolver.context;
    let (now, addrs) = (context.clock.now().mono, context.endpoint.watch_addr().stream());
    let neighbourhood = Neighbourhood {
        service: service_name(context.network.tag()),
        view: context.view.clone(),
        own: context.endpoint.addr(),
        resolver,
        sockets: Sockets::new(),
        found: FoundPeers::default(),
        is_isolated: true,
        asked_anew_at: now,
        check_at: now,
        list_at: None,
        has_warned: false,
        report,
    };
    Channel::spawn(status, neighbourhood.run(addrs))
}

/// What the members of a network call it on the local network: says nothing of its name, its secret
/// or its tag, and differs from that of every other network.
///
/// Its label has 15 characters behind the underscore, which is as long as RFC 6335 lets the name of a service be.
fn service_name(tag: NetworkTag) -> String {
    let derived = blake3::derive_key(CONTEXT_SERVICE, &tag.0);
    let hex: String = derived[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("_id-{hex}._udp.local")
}

/// Whom a packet from `from` names, and where to dial them; `None` if it isn't about the service of this network.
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

/// What a member with these addresses answers.
#[cfg(feature = "test-util")]
pub(crate) fn answer(tag: NetworkTag, me: &PublicKey, addrs: &[SocketAddr]) -> Option<Vec<u8>> {
    packet::answer(&service_name(tag), me, addrs)
}

#[cfg(feature = "daemon")]
/// Asks for that long, as somebody new, and says nothing of itself.
pub(crate) async fn listen(
    tag: NetworkTag,
    except: Option<PublicKey>,
    time: Duration,
) -> LocalNetworkCheck {
    let (service, clock) = (service_name(tag), crate::net::clock::Clock::start());
    let mut sockets = Sockets::new();
    sockets.refresh(&Interfaces::now(), || Timing::new(Duration::ZERO, rand::random()));
    let (mut found, mut hears_itself) = (FoundPeers::default(), false);
    let (mut services, mut ask_for_services_at) =
        (std::collections::BTreeSet::new(), [time / 2, Duration::ZERO].to_vec());
    while clock.now().mono < time {
        if ask_for_services_at.pop_if(|at| clock.now().mono >= *at).is_some()
            && let Some(question) = packet::question_for_services()
        {
            sockets.iter().for_each(|socket| socket.send(&question));
        }
        let next = ask_for_services_at.last().copied().unwrap_or(time);
        let due = sockets.iter().map(|socket| socket.state.due()).fold(next, Duration::min);
        tokio::select! {
            datagram = sockets.recv() => {
                hears_itself |= datagram.from.ip() == datagram.place.ip;
                services.extend(packet::services(&datagram.bytes));
                if let Some(Received::Answer(peers)) = packet::read(&datagram.bytes, &service) {
                    let others = peers.into_iter().filter(|(id, _)| Some(*id) != except);
                    for peer in others.filter_map(|(id, addrs)| reachable(id, addrs, datagram.from)) {
                        found.note(peer, clock.now().mono);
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
        way_out: sockets.iter().next().map(|socket| socket.place.ip),
        bound: sockets.error().map_or(Ok(()), |error| Err(error.to_owned())),
        n_found: found.peers.len(),
    };
    let peers = found.peers.into_values().map(|(peer, _)| peer).collect();
    services.remove(&service);
    let has_public = services.remove(&service_name(Network::public().tag()));
    LocalNetworkCheck { summary, peers, hears_itself, n_other_private: services.len(), has_public }
}

struct Neighbourhood {
    service: String,
    view: watch::Receiver<Arc<View>>,
    resolver: Resolver,
    /// Where others can dial us.
    own: EndpointAddr,
    sockets: Sockets<Timing>,
    found: FoundPeers,
    is_isolated: bool,
    asked_anew_at: Duration,
    /// When to look at the interfaces again.
    check_at: Duration,
    /// When to say which service this is, if somebody has asked which there are.
    list_at: Option<Duration>,
    has_warned: bool,
    report: Report,
}

impl Neighbourhood {
    /// Runs until the node is gone.
    async fn run(mut self, addrs: impl Stream<Item = EndpointAddr>) {
        let mut addrs = std::pin::pin!(addrs);
        loop {
            let now = self.resolver.context.clock.now().mono;
            if now >= self.check_at {
                self.check(now);
            }
            self.send_what_is_due(now);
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

    /// Whoever loses its last neighbour asks who is near, as somebody new would.
    fn observe(&mut self) {
        let now = self.resolver.context.clock.now().mono;
        let is_isolated = self.view.borrow_and_update().neighbours.is_empty();
        let was_isolated = std::mem::replace(&mut self.is_isolated, is_isolated);
        if is_isolated && !was_isolated && now >= self.asked_anew_at + ASK_ANEW_AFTER {
            self.asked_anew_at = now;
            self.sockets.iter_mut().for_each(|socket| socket.state.ask_anew(now, rand::random()));
        }
    }

    fn check(&mut self, now: Duration) {
        self.check_at = now + CHECK_EVERY;
        let sockets = self.resolver.context.endpoint.bound_sockets();
        let interfaces = match sockets.iter().all(|socket| socket.ip().is_loopback()) {
            true => Interfaces::now(),
            false => Interfaces::now_or_loopback(),
        };
        self.sockets.refresh(&interfaces, || Timing::new(now, rand::random()));
        for peer in self.found.forget(now) {
            self.resolver.take_back(Source::Mdns, peer);
        }
        if let Some(error) = self.sockets.error()
            && !std::mem::replace(&mut self.has_warned, true)
        {
            warn!(error, "multicast DNS isn't possible here, others are found by other ways");
        }
        self.say();
    }

    fn on_addr(&mut self, addr: EndpointAddr) {
        if addr == self.own {
            return;
        }
        self.own = addr;
        // Another address may mean another network.
        let now = self.resolver.context.clock.now().mono;
        self.check_at = now;
        self.sockets.iter_mut().for_each(|socket| socket.state.announce(now, rand::random()));
    }

    fn send_what_is_due(&mut self, now: Duration) {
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
        let Some(socket) = self.sockets.get_mut(datagram.place) else { return };
        let now = self.resolver.context.clock.now().mono;
        match packet::read(&datagram.bytes, &self.service) {
            Some(Received::Question) => socket.state.on_question(now, rand::random()),
            Some(Received::Answer(peers)) => {
                let me = self.resolver.context.endpoint.id();
                for (id, addrs) in peers.into_iter().filter(|(id, _)| *id != me) {
                    socket.state.on_answer();
                    if let Some(peer) = reachable(id, addrs, datagram.from)
                        && self.found.note(peer.clone(), now)
                    {
                        self.resolver.hand_over(Source::Mdns, peer);
                    }
                }
                self.say();
            }
            None if packet::asks_for_services(&datagram.bytes) => {
                let is_member = self.resolver.context.role == Role::Member;
                let after = LISTED_WITHIN.mul_f64(rand::random());
                self.list_at = self.list_at.or(is_member.then_some(now + after));
            }
            // Another node of the network has said it.
            None if packet::services(&datagram.bytes).contains(&self.service) => {
                self.list_at = None
            }
            None => {}
        }
    }

    fn say(&self) {
        let found = match self.found.peers.len() {
            0 => "found nobody".to_owned(),
            1 => "found 1 peer".to_owned(),
            n => format!("found {n} peers"),
        };
        let Context { announce_addrs, role, .. } = &self.resolver.context;
        let told = |socket: &MulticastSocket<Timing>| {
            announce_addrs.select_on(&self.own, &socket.interface)
        };
        let but = match self.sockets.error() {
            Some(_) => "; no socket can be bound",
            None if self.sockets.iter().next().is_none() => "; there is no local network",
            None if *role == Role::Observer => "",
            None if self.sockets.iter().all(|socket| told(socket).is_empty()) => {
                ", announces no address"
            }
            None => "",
        };
        let but = match self.sockets.n_left_out() {
            0 => but.to_owned(),
            n => format!("{but}; there are too many local networks: {n} aren't asked"),
        };
        self.report.say(format!("{found}{but}"));
    }
}

/// Sends what is due on a socket, as far as there is something to answer.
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

/// Where to dial a peer that says on a local network that it is at `addrs`, as far as it can be true: at no address that
/// can't be another machine's. `from` is where it was seen, so it comes first. IPv6 link-local addresses lead nowhere: iroh
/// answers a dial there without the interface, and the system refuses that.
fn reachable(id: PublicKey, addrs: Vec<SocketAddr>, from: SocketAddr) -> Option<EndpointAddr> {
    let port = addrs.iter().map(SocketAddr::port).find(|port| *port != 0)?;
    let is_possible = |addr: &SocketAddr| {
        let ip = addr.ip();
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let is_elsewhere = ip.is_loopback() && !from.ip().is_loopback();
        let is_anybodys = is_elsewhere || ip.is_unspecified() || ip.is_multicast();
        addr.port() != 0 && !is_link_local && !is_anybodys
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

/// Who was found, bounded.
#[derive(Debug, Default)]
struct FoundPeers {
    /// By which addresses, and when last.
    peers: BTreeMap<PublicKey, (EndpointAddr, Duration)>,
}

impl FoundPeers {
    /// Notes that a peer is there. Returns whether that is news, or its addresses are.
    fn note(&mut self, peer: EndpointAddr, now: Duration) -> bool {
        if let Some((known, at)) = self.peers.get_mut(&peer.id) {
            *at = now;
            // Each of its networks is told another address of it.
            let is_news = !peer.addrs.is_subset(&known.addrs);
            if is_news {
                known.addrs.extend(peer.addrs);
                if known.addrs.len() > 2 * MAX_ADDRS {
                    *known = EndpointAddr::new(peer.id);
                }
            }
            return is_news;
        }
        make_room(&mut self.peers, MAX_FOUND, &peer.id, |(_, at)| *at);
        self.peers.insert(peer.id, (peer, now));
        true
    }

    /// Forgets those that weren't heard for long, and returns them. Where there are many, not everybody answers.
    fn forget(&mut self, now: Duration) -> Vec<PublicKey> {
        let keep = FORGOTTEN_AFTER * (1 + self.peers.len() as u32 / 16);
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
    fn service_name_is_one_that_dns_sd_allows() {
        let name = service_name(Network::derive("office", "blue").unwrap().tag());
        let label = name.strip_suffix("._udp.local").unwrap().strip_prefix('_').unwrap();
        assert!(label.len() <= 15 && label.starts_with("id-"), "{name}");
        assert!(label[3..].bytes().all(|byte| byte.is_ascii_hexdigit()), "{name}");
    }

    #[test]
    fn networks_of_one_topic_and_different_secrets_have_different_service_names() {
        let name = |secret| service_name(Network::derive("office", secret).unwrap().tag());
        assert_ne!(name("blue"), name("red"));
    }

    #[test]
    fn service_name_shows_nothing_of_the_tag() {
        let tag = Network::derive("office", "blue").unwrap().tag();
        let (shown, name) = (tag.to_string(), service_name(tag));
        assert!((4..=13).all(|at| !shown.contains(&name[at..at + 3])), "{shown} {name}");
    }

    #[test]
    fn peer_is_dialled_where_it_says_and_where_it_was_seen() {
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
    fn stranger_with_many_addresses_is_bounded_and_the_one_that_was_seen_stays() {
        let many: Vec<String> = (1..100).map(|port| format!("10.0.0.1:{port}")).collect();
        let many: Vec<&str> = many.iter().map(String::as_str).collect();
        let reached = reached(&many, "192.0.2.1:5353");
        assert!(reached.len() == MAX_ADDRS && reached.contains(&"192.0.2.1:1".to_owned()));
    }

    #[test]
    fn peer_is_news_once_for_each_address_and_again_after_it_was_forgotten() {
        let at = |port| EndpointAddr::new(id(1)).with_ip_addr(([192, 0, 2, 1], port).into());
        let mut found = FoundPeers::default();
        assert!(found.note(at(1), T) && found.note(at(2), T));
        assert!(!found.note(at(1), T + FORGOTTEN_AFTER / 2));
        assert!(found.forget(T + FORGOTTEN_AFTER).is_empty());
        assert_eq!(found.forget(T + 2 * FORGOTTEN_AFTER), [id(1)]);
        assert!(found.note(at(1), T + 2 * FORGOTTEN_AFTER));
    }

    #[test]
    fn crowd_pushes_out_those_that_were_heard_least_lately() {
        let mut found = FoundPeers::default();
        for seed in 0..=MAX_FOUND as u8 {
            let peer = EndpointAddr::new(id(seed)).with_ip_addr(([192, 0, 2, seed], 1).into());
            found.note(peer, T + Duration::from_secs(seed.into()));
        }
        assert!(found.peers.len() == MAX_FOUND && !found.peers.contains_key(&id(0)));
    }
}
