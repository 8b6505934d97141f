//! Who may ask, and how much. Time is an argument.
//!
//! Identities are free, so what one identity may do bounds nobody who is hostile; addresses aren't. Each
//! has a share, and the whole has a bound.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use id_proto::{ErrorCode, iroh_base::PublicKey};
use iroh::{
    TransportAddr,
    endpoint::{Connection, ConnectionError, ConnectionState, RecvStream, SendStream},
    protocol::AcceptError,
};
use tokio::{sync::oneshot, task::JoinSet, time::timeout};

use crate::{
    core::{
        counters::{Counts, named},
        rate_limit::{Bucket, PeerBuckets, Rate},
    },
    net::{access::Access, refuse},
};

/// What callers may do.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// Most connections that are served at the same time. Origin: protocol.md.
    pub(crate) max_connections: usize,
    /// Most of them of one caller. Origin: a guess; one is enough for whoever is honest, and a few more
    /// serve programs that share an identity.
    pub(crate) max_per_caller: usize,
    /// Most of them from one host. Origin: a guess; four hosts are needed to take all.
    pub(crate) max_per_host: usize,
    /// How long a connection may be open without a request under way. Origin: our decision.
    pub(crate) idle: Duration,
    /// How many listings a caller may ask for. Origin: protocol.md.
    pub(crate) listings: Rate,
    /// How many requests full of peers an operator may hand over. Origin: as many peers at once as one introducer may
    /// bring a table of the default size, fifteen in each; their signatures then take 2 % of the one task that owns the
    /// table.
    pub(crate) handovers: Rate,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 1024,
            max_per_caller: 8,
            max_per_host: 256,
            idle: Duration::from_secs(60),
            listings: Rate { burst: 5, gap: Duration::from_secs(1) },
            handovers: Rate { burst: 300, gap: Duration::from_millis(50) },
        }
    }
}

/// Most callers whose buckets are remembered. Origin: four times the connections.
const MAX_BUCKETS: usize = 4096;
/// More connection attempts than these are a rush. Origin: a guess; a lively node sees a few a second.
const UNPROVEN: Rate = Rate { burst: 64, gap: Duration::from_micros(15_625) };
/// How many attempts are heard that name no protocol in their first packet. Origin: each may cost 25 kB for 30 s; 12 MiB in
/// all.
const UNCLEAR: Rate = Rate { burst: 16, gap: Duration::from_micros(62_500) };

/// Where a caller is: as much of the address as one owner is sure to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    /// An IPv4 address, or the network of an IPv6 one, which has 64 bits.
    Ip(IpAddr),
    /// Somewhere behind a relay.
    Relay,
}

impl From<IpAddr> for Host {
    fn from(ip: IpAddr) -> Self {
        let network = |v6: Ipv6Addr| Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64);
        match ip.to_canonical() {
            IpAddr::V6(v6) => Self::Ip(network(v6).into()),
            v4 => Self::Ip(v4),
        }
    }
}

/// From where a connection comes.
pub(crate) fn host_of(connection: &Connection) -> Host {
    let paths = connection.paths();
    let path = paths.iter().find(|path| path.is_selected()).or_else(|| paths.iter().next());
    match path.map(|path| path.remote_addr().clone()) {
        Some(TransportAddr::Ip(addr)) => addr.ip().into(),
        _ => Host::Relay,
    }
}

/// The callers of a service. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Callers {
    limits: Limits,
    pub(crate) access: Access,
    pub(crate) busy: Counts<Busy>,
    started: Instant,
    state: Arc<Mutex<State>>,
    handshakes: Handshakes,
}

#[derive(Debug)]
struct State {
    n_open: usize,
    by_caller: BTreeMap<PublicKey, usize>,
    by_host: BTreeMap<Host, usize>,
    /// Those of [`LISTINGS`] and [`HANDOVERS`].
    buckets: PeerBuckets<2>,
    unproven: Bucket,
    unclear: Bucket,
}

const LISTINGS: usize = 0;
const HANDOVERS: usize = 1;

/// A connection that is being served. It counts until it is dropped.
#[derive(Debug)]
pub(crate) struct Visit {
    callers: Callers,
    caller: PublicKey,
    host: Host,
}

impl Callers {
    pub(crate) fn new(limits: Limits, access: Access, busy: Counts<Busy>) -> Self {
        let state = State {
            n_open: 0,
            by_caller: BTreeMap::new(),
            by_host: BTreeMap::new(),
            buckets: PeerBuckets::new(MAX_BUCKETS),
            unproven: Bucket::default(),
            unclear: Bucket::default(),
        };
        let (state, handshakes) = (Arc::new(Mutex::new(state)), Handshakes::default());
        Self { limits, access, busy, started: Instant::now(), state, handshakes }
    }

    /// Lets `caller` in, if there is room for it.
    pub(crate) fn enter(&self, caller: PublicKey, host: Host) -> Option<Visit> {
        let mut state = self.lock();
        let n_of_caller = state.by_caller.get(&caller).copied().unwrap_or_default();
        let n_of_host = state.by_host.get(&host).copied().unwrap_or_default();
        let has_room = state.n_open < self.limits.max_connections
            && n_of_caller < self.limits.max_per_caller
            && n_of_host < self.limits.max_per_host;
        if !has_room {
            return None;
        }
        state.n_open += 1;
        state.by_caller.insert(caller, n_of_caller + 1);
        state.by_host.insert(host, n_of_host + 1);
        Some(Visit { callers: self.clone(), caller, host })
    }

    /// Whether `caller` may have a listing now; if so, it is paid for.
    pub(crate) fn charge_list(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, LISTINGS, self.limits.listings, self.at(now))
    }

    /// Whether `caller` may hand over a request full of peers now; if so, it is paid for.
    pub(crate) fn charge_handover(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, HANDOVERS, self.limits.handovers, self.at(now))
    }

    /// Whether somebody who dials must show first that their address is theirs: in a rush, when an attack
    /// from forged addresses would cost us a handshake each.
    pub(crate) fn must_prove_address(&self, now: Instant) -> bool {
        let mut state = self.lock();
        !state.unproven.take(UNPROVEN, self.at(now))
            || state.n_open > self.limits.max_connections / 2
    }

    /// Whether an attempt that names no protocol in its first packet is heard: a few a second are.
    ///
    /// Its first packet may be half of a long greeting; but if it is a farewell, the QUIC stack keeps
    /// the connection for its whole idle time-out.
    pub(crate) fn hears_unclear(&self, now: Instant) -> bool {
        self.lock().unclear.take(UNCLEAR, self.at(now))
    }

    fn at(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let mut state = self.callers.lock();
        state.n_open -= 1;
        count_down(&mut state.by_caller, &self.caller);
        count_down(&mut state.by_host, &self.host);
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}

// Handshakes under way: bounded, and the oldest gives way to the newest.
//
// A caller that begins a handshake and goes away costs us a connection's worth of memory until we give
// up. Whoever is honest is through within a few round trips, so under a flood of such callers it is
// they who give way, and nobody is refused.

/// How long a caller may take for the handshake. Origin: a few round trips by satellite.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Most handshakes under way. Origin: a guess; 256 in a second leave each a second, and are about
/// 6 MiB.
const MAX_HANDSHAKES: usize = 256;

/// The handshakes of a service. Cheap to clone.
#[derive(Debug, Clone, Default)]
struct Handshakes {
    /// The oldest first. A sender that is dropped tells its handshake to give way; one whose handshake
    /// is over is closed.
    under_way: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
}

/// A handshake under way, until it is dropped.
#[derive(Debug)]
struct Handshake(oneshot::Receiver<()>);

impl Handshakes {
    fn begin(&self) -> Handshake {
        let (sender, receiver) = oneshot::channel();
        let mut under_way = self.under_way.lock().unwrap_or_else(PoisonError::into_inner);
        under_way.push_back(sender);
        if under_way.len() > MAX_HANDSHAKES {
            under_way.retain(|sender| !sender.is_closed());
        }
        if under_way.len() > MAX_HANDSHAKES {
            under_way.pop_front();
        }
        Handshake(receiver)
    }
}

impl Callers {
    /// Finishes a handshake, unless it takes too long or has to give way.
    pub(crate) async fn finish<T, E>(
        &self,
        accepting: impl IntoFuture<Output = Result<T, E>>,
    ) -> Result<T, AcceptError>
    where
        AcceptError: From<E>,
    {
        let mut handshake = self.handshakes.begin();
        let too_long = || AcceptError::from_err(io::Error::from(io::ErrorKind::TimedOut));
        tokio::select! {
            biased;
            done = timeout(HANDSHAKE_TIMEOUT, accepting) => Ok(done.map_err(|_| too_long())??),
            () = handshake.must_give_way() => {
                self.busy.count(Busy::Handshake);
                Err(too_long())
            }
        }
    }
}

impl Handshake {
    /// Waits until it has to give way.
    async fn must_give_way(&mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.0).await;
    }
}

named! {
    /// What is turned away because there is too much to do.
    pub enum Busy {
        /// A connection above the caller's, its host's or everybody's share.
        Connection = "connection",
        /// A listing or an explanation that its caller hasn't earned yet.
        Listing = "listing",
        /// Peers that an operator handed over too fast.
        Handover = "handover",
        /// A handshake that gave way to newer ones.
        Handshake = "handshake",
        /// An attempt that names no protocol, behind those of its kind that are heard.
        Unclear = "unclear",
    }
}

// The streams that a caller opens to ask something.
//
// What nobody reads of a stream waits in memory. On an endpoint of ours that is bounded for the whole connection; a
// program's own grants in its handshake what iroh does by itself, which is 100 streams of 1.25 MB in each direction. So
// every stream is read at once up to the end of its request, or refused.

/// Most streams of one connection that a caller may have open. Origin: protocol.md.
pub(crate) const MAX_STREAMS: u32 = 32;
/// With what a connection is closed that isn't wanted, or needed no more. Origin: protocol.md.
pub(crate) const DONE: u32 = 0;
/// With what a connection is closed, and a stream refused, that is one too many. Origin: protocol.md.
const BUSY: u32 = ErrorCode::Busy.number() as u32;
/// What a caller is told whom our operator denies. It needn't know which list says so.
const NOT_ADMITTED: &[u8] = b"not admitted";

/// A stream that a caller has opened.
pub(crate) type Stream = (SendStream, RecvStream);

impl Callers {
    /// Serves a caller, if it is admitted and there is room, for as long as it is admitted. `first` is a stream that it has
    /// opened already, and `requests` are being answered.
    pub(crate) async fn serve<S: ConnectionState, A>(
        &self,
        connection: &Connection<S>,
        (caller, host): (PublicKey, Host),
        first: Option<Stream>,
        requests: JoinSet<()>,
        answer: impl Fn(Stream) -> A,
    ) where
        A: Future<Output = ()> + Send + 'static,
    {
        if !self.access.admits(&caller) {
            self.access.count_refused();
            return connection.close(DONE.into(), NOT_ADMITTED);
        }
        let Some(_visit) = self.enter(caller, host) else {
            self.busy.count(Busy::Connection);
            return connection.close(BUSY.into(), b"busy");
        };
        tokio::select! {
            () = answer_all(connection, first, requests, self.limits.idle, answer) => {}
            () = self.access.revoked(caller) => connection.close(DONE.into(), NOT_ADMITTED),
        }
    }
}

/// Answers what comes on a connection until its caller closes it or has asked nothing for as long as `idle`. What is under
/// way when it is closed is dropped with it.
async fn answer_all<S: ConnectionState, A>(
    connection: &Connection<S>,
    mut first: Option<Stream>,
    mut requests: JoinSet<()>,
    idle: Duration,
    answer: impl Fn(Stream) -> A,
) where
    A: Future<Output = ()> + Send + 'static,
{
    loop {
        let stream = match first.take() {
            Some(stream) => Ok(Ok(stream)),
            None => timeout(idle, next(connection)).await,
        };
        while requests.try_join_next().is_some() {}
        match stream {
            Ok(Ok(stream)) if requests.len() < MAX_STREAMS as usize => {
                requests.spawn(answer(stream));
            }
            Ok(Ok(stream)) => refuse(stream, BUSY.into()),
            Err(_) if !requests.is_empty() => {}
            Err(_) => return connection.close(DONE.into(), b"idle"),
            Ok(Err(_)) => return,
        }
    }
}

/// The next stream that can be answered. Those of one direction are refused by dropping them.
async fn next<S: ConnectionState>(connection: &Connection<S>) -> Result<Stream, ConnectionError> {
    loop {
        tokio::select! {
            stream = connection.accept_bi() => return stream,
            stream = connection.accept_uni() => drop(stream?),
        }
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;
    use crate::core::access::AccessList;

    fn with_limits(limits: Limits) -> Callers {
        Callers::new(limits, Access::new(AccessList::default()), Counts::default())
    }

    fn caller(n: u32) -> PublicKey {
        let mut seed = [0; 32];
        seed[..4].copy_from_slice(&n.to_le_bytes());
        SecretKey::from_bytes(&seed).public()
    }

    fn host(text: &str) -> Host {
        Host::from(text.parse::<IpAddr>().unwrap())
    }

    #[test]
    fn of_those_who_name_no_protocol_a_few_a_second_are_heard() {
        let (callers, start) = (with_limits(Limits::default()), Instant::now());
        let n_heard = |now| (0..100).filter(|_| callers.hears_unclear(now)).count();
        assert_eq!(n_heard(start), UNCLEAR.burst as usize);
        assert_eq!(n_heard(start + UNCLEAR.gap / 2), 0);
        assert_eq!(n_heard(start + Duration::from_secs(1)), UNCLEAR.burst as usize);
    }

    #[test]
    fn neither_a_caller_nor_a_host_takes_more_than_its_share() {
        let callers = with_limits(Limits::default());
        let home = host("192.0.2.1");
        let mut visits: Vec<_> = (0..8).map(|_| callers.enter(caller(0), home).unwrap()).collect();
        assert!(callers.enter(caller(0), host("192.0.2.2")).is_none(), "nine of one caller");
        visits.extend((8..256).map(|n| callers.enter(caller(n), home).unwrap()));
        assert!(callers.enter(caller(1000), home).is_none(), "257 of one host");
        assert!(callers.enter(caller(1000), host("192.0.2.2")).is_some());
        visits.pop();
        assert!(callers.enter(caller(1000), home).is_some(), "there is room again");
    }

    #[test]
    fn four_hosts_take_all_and_what_is_closed_is_forgotten() {
        let callers = with_limits(Limits::default());
        let hosts = ["192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8:0:1::1"].map(host);
        let place = |n: u32| callers.enter(caller(n), hosts[n as usize % 4]);
        let visits: Vec<_> = (0..1024).map(|n| place(n).unwrap()).collect();
        assert!(callers.enter(caller(2000), Host::Relay).is_none());
        drop(visits);
        let state = callers.lock();
        assert_eq!((state.n_open, state.by_caller.len(), state.by_host.len()), (0, 0, 0));
    }

    #[test]
    fn an_ipv6_network_is_one_host_and_a_mapped_ipv4_address_is_that_address() {
        assert_eq!(host("2001:db8::1"), host("2001:db8::ffff:1"));
        assert_ne!(host("2001:db8::1"), host("2001:db8:0:1::1"));
        assert_eq!(host("::ffff:192.0.2.1"), host("192.0.2.1"));
        assert_ne!(host("192.0.2.1"), host("192.0.2.2"));
    }

    #[test]
    fn five_listings_at_once_and_then_one_a_second() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_listed = |now| (0..100).filter(|_| callers.charge_list(caller(1), now)).count();
        assert_eq!(n_listed(now), 5);
        assert_eq!(n_listed(now + Duration::from_millis(999)), 0);
        assert_eq!(n_listed(now + Duration::from_secs(1)), 1);
        assert_eq!(n_listed(now + Duration::from_secs(3)), 2);
        assert_eq!(n_listed(now + Duration::from_secs(100)), 5);
        assert!(callers.charge_list(caller(2), now), "another one is no part of that");
    }

    #[test]
    fn what_is_handed_over_is_no_listing_and_has_a_budget_of_its_own() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_handed = |now| (0..1000).filter(|_| callers.charge_handover(caller(1), now)).count();
        assert_eq!(n_handed(now), 300);
        assert_eq!(n_handed(now + Duration::from_millis(49)), 0);
        assert_eq!(n_handed(now + Duration::from_secs(1)), 20);
        assert!(callers.charge_handover(caller(2), now), "another one is no part of that");
        assert!(callers.charge_list(caller(1), now));
    }

    #[test]
    fn as_many_listers_as_there_may_be_are_remembered_and_no_more() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        for n in 0..MAX_BUCKETS as u32 + 10 {
            assert!(callers.charge_list(caller(n), now));
        }
        assert_eq!(callers.lock().buckets.len(), MAX_BUCKETS);
        assert!(callers.charge_list(caller(u32::MAX), now + Duration::from_secs(60)));
        assert_eq!(callers.lock().buckets.len(), 1, "full buckets are dropped");
    }

    #[test]
    fn addresses_are_to_be_proven_only_in_a_rush() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_unproven = |now| (0..100).filter(|_| !callers.must_prove_address(now)).count();
        assert_eq!(n_unproven(now), UNPROVEN.burst as usize);
        assert_eq!(n_unproven(now + Duration::from_secs(1)), UNPROVEN.burst as usize);

        let half_full = with_limits(Limits { max_connections: 2, ..Limits::default() });
        let _visits = [1, 2].map(|n| half_full.enter(caller(n), Host::Relay).unwrap());
        assert!(half_full.must_prove_address(now));
    }
}

#[cfg(test)]
mod handshakes_tests {
    use futures::FutureExt;

    use super::*;

    fn gives_way(handshake: &mut Handshake) -> bool {
        handshake.must_give_way().now_or_never().is_some()
    }

    #[test]
    fn the_oldest_gives_way_when_there_are_too_many() {
        let handshakes = Handshakes::default();
        let mut under_way: Vec<_> = (0..MAX_HANDSHAKES).map(|_| handshakes.begin()).collect();
        assert!(under_way.iter_mut().all(|it| !gives_way(it)));
        let mut newest = handshakes.begin();
        assert!(gives_way(&mut under_way[0]));
        assert!(!gives_way(&mut under_way[1]) && !gives_way(&mut newest));
    }

    #[test]
    fn those_that_are_over_count_no_more() {
        let handshakes = Handshakes::default();
        let mut first = handshakes.begin();
        (0..10 * MAX_HANDSHAKES).for_each(|_| drop(handshakes.begin()));
        assert!(!gives_way(&mut first));
        assert!(handshakes.under_way.lock().unwrap().len() <= MAX_HANDSHAKES);
    }
}
