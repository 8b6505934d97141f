//! Admission control and rate limits for callers. The current time is passed in.
//!
//! Identities are free, so a limit for each identity does not stop an attacker. Connections are
//! also limited for each host, and in total.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use id_core::{Bucket, Counts, PeerBuckets, Rate, named, reconcile::MAX_QUERIES};
use id_proto::{ErrorCode, iroh_base::PublicKey};
use iroh::{
    TransportAddr,
    endpoint::{Connection, ConnectionError, ConnectionState, RecvStream, SendStream},
    protocol::AcceptError,
};
use tokio::{
    sync::{Semaphore, oneshot},
    task::JoinSet,
    time::timeout,
};

use crate::net::{Access, refuse, tracked};

/// The limits that apply to callers.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// Most concurrent connections. Origin: a guess.
    pub(crate) max_connections: usize,
    /// Most connections of one caller. Origin: a guess; one is enough, and a few more serve
    /// programs that share an identity.
    pub(crate) max_per_caller: usize,
    /// Most connections from one host. Origin: a guess; exhausting the total takes four hosts.
    pub(crate) max_per_host: usize,
    /// Timeout for a connection without a request in flight. Origin: our decision.
    pub(crate) idle: Duration,
    /// A caller's rate limit for listings. Origin: protocol.md.
    pub(crate) listings: Rate,
    /// An operator's rate limit for `Discover` requests. Origin: at fifteen peers each, the burst
    /// is one introducer's quota in a default table, and the sustained rate takes 2 % of the
    /// actor's time.
    pub(crate) imports: Rate,
    /// A caller's rate limit for `Tags` requests. Origin: at most 7 MB/s, less than listings of a
    /// full table.
    pub(crate) tags: Rate,
    /// A caller's rate limit for `Reconcile` requests. Origin: the burst is a whole sync, and five
    /// summaries of a full table cost less than its listing.
    pub(crate) reconciles: Rate,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 1024,
            max_per_caller: 8,
            max_per_host: 256,
            idle: Duration::from_secs(60),
            listings: Rate { burst: 5, gap: Duration::from_secs(1) },
            imports: Rate { burst: 300, gap: Duration::from_millis(50) },
            tags: Rate { burst: 32, gap: Duration::from_millis(40) },
            reconciles: Rate { burst: MAX_QUERIES, gap: Duration::from_millis(200) },
        }
    }
}

/// Most callers whose token buckets are stored. Origin: four times the connections.
const MAX_BUCKETS: usize = 4096;
/// Most `Tags` requests that wait at once; each looks at every new view. Origin: two for each
/// neighbour of a hub.
const MAX_TAG_WAITS: usize = 1024;
/// The rate of connection attempts above which addresses are validated. Origin: a guess; a busy
/// node sees a few a second.
const UNVALIDATED_RATE: Rate = Rate { burst: 64, gap: Duration::from_micros(15_625) };
/// The rate limit for attempts without an ALPN in their first packet. Origin: each may cost 25 kB
/// for 30 s, 18 MiB in total. The burst serves a fleet of programs with iroh's own TLS settings that
/// starts at once.
const NO_ALPN_RATE: Rate = Rate { burst: 256, gap: Duration::from_micros(62_500) };

/// A caller's origin, at the granularity that one party controls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    /// An IPv4 address, or the /64 prefix of an IPv6 address.
    Ip(IpAddr),
    /// Any caller behind a relay.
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

/// Returns the caller's IP address, unless it is behind a relay.
pub(super) fn ip_of(connection: &Connection) -> Option<IpAddr> {
    let paths = connection.paths();
    let path = paths.iter().find(|path| path.is_selected()).or_else(|| paths.iter().next());
    match path.map(|path| path.remote_addr().clone()) {
        Some(TransportAddr::Ip(addr)) => Some(addr.ip()),
        _ => None,
    }
}

/// The admission state of a service. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Callers {
    limits: Limits,
    pub(crate) access: Access,
    pub(crate) busy: Counts<Busy>,
    started: Instant,
    state: Arc<Mutex<Usage>>,
    handshakes: Handshakes,
    /// The permits of `Tags` requests to wait for sets.
    pub(crate) tag_waits: Arc<Semaphore>,
    pub(super) watch_slots: super::watch::WatchSlots,
}

#[derive(Debug)]
struct Usage {
    n_open: usize,
    by_caller: BTreeMap<PublicKey, usize>,
    by_host: BTreeMap<Host, usize>,
    /// The buckets [`LISTINGS`], [`HANDOVERS`], [`TAGS`] and [`RECONCILES`] of each caller.
    buckets: PeerBuckets<4>,
    unvalidated: Bucket,
    no_alpn: Bucket,
}

const LISTINGS: usize = 0;
const HANDOVERS: usize = 1;
const TAGS: usize = 2;
const RECONCILES: usize = 3;

/// A guard that counts a connection towards the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionGuard {
    callers: Callers,
    caller: PublicKey,
    host: Host,
}

impl Callers {
    pub(crate) fn new(limits: Limits, access: Access, busy: Counts<Busy>) -> Self {
        let state = Usage {
            n_open: 0,
            by_caller: BTreeMap::new(),
            by_host: BTreeMap::new(),
            buckets: PeerBuckets::new(MAX_BUCKETS),
            unvalidated: Bucket::default(),
            no_alpn: Bucket::default(),
        };
        let (state, handshakes) = (Arc::new(Mutex::new(state)), Handshakes::default());
        let tag_waits = Arc::new(Semaphore::new(MAX_TAG_WAITS));
        let (started, watch_slots) = (Instant::now(), Default::default());
        Self { limits, access, busy, started, state, handshakes, tag_waits, watch_slots }
    }

    /// Admits a connection, if the limits allow it. All commands of the data directory's owner share
    /// one key and one host, so only the total limits them.
    pub(crate) fn enter(&self, caller: PublicKey, host: Host) -> Option<ConnectionGuard> {
        let (is_owner, mut state) = (self.access.list().is_owner(&caller), self.lock());
        let n_of_caller = state.by_caller.get(&caller).copied().unwrap_or_default();
        let n_of_host = state.by_host.get(&host).copied().unwrap_or_default();
        let has_share =
            n_of_caller < self.limits.max_per_caller && n_of_host < self.limits.max_per_host;
        if state.n_open >= self.limits.max_connections || !(has_share || is_owner) {
            return None;
        }
        state.n_open += 1;
        state.by_caller.insert(caller, n_of_caller + 1);
        state.by_host.insert(host, n_of_host + 1);
        Some(ConnectionGuard { callers: self.clone(), caller, host })
    }

    /// Charges a listing to `caller`, and returns whether it is within the rate limit.
    pub(crate) fn charge_list(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, LISTINGS, self.limits.listings, self.at(now))
    }

    /// Charges a request to an operator's higher rate limit, and returns whether it is within it.
    pub(crate) fn charge_import(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, HANDOVERS, self.limits.imports, self.at(now))
    }

    /// Charges a `Tags` request to `caller`, and returns whether it is within the rate limit.
    pub(crate) fn charge_tags(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, TAGS, self.limits.tags, self.at(now))
    }

    /// Charges a `Reconcile` request to `caller`, and returns whether it is within the rate limit.
    pub(crate) fn charge_reconcile(&self, caller: PublicKey, now: Instant) -> bool {
        self.lock().buckets.take(caller, RECONCILES, self.limits.reconciles, self.at(now))
    }

    /// Returns whether a new attempt must validate its address by a QUIC retry. That is required
    /// under load, when each spoofed attempt would cost a handshake.
    pub(crate) fn must_prove_address(&self, now: Instant) -> bool {
        let mut state = self.lock();
        !state.unvalidated.take(UNVALIDATED_RATE, self.at(now))
            || state.n_open > self.limits.max_connections / 2
    }

    /// Returns whether to accept an attempt without an ALPN in its first packet.
    ///
    /// The packet may be the first half of a `ClientHello` with a post-quantum key share, which
    /// iroh's own presets send. But if it is a close, the QUIC stack keeps the connection for the
    /// whole idle timeout.
    pub(crate) fn accepts_without_alpn(&self, now: Instant) -> bool {
        self.lock().no_alpn.take(NO_ALPN_RATE, self.at(now))
    }

    fn at(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.started)
    }

    fn lock(&self) -> MutexGuard<'_, Usage> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ConnectionGuard {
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

// Pending handshakes are bounded, and the oldest is evicted first.
//
// An abandoned handshake holds a connection's memory until it times out. Honest callers finish
// within a few round trips, so a flood evicts its own handshakes, and no caller is refused.

/// Timeout for a handshake. Origin: a few round trips by satellite.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Most pending handshakes. Origin: a guess; at 256 a second each gets one second, and they take
/// about 6 MiB.
const MAX_HANDSHAKES: usize = 256;

/// The pending handshakes of a service. Cheap to clone.
#[derive(Debug, Clone, Default)]
struct Handshakes {
    /// Oldest first. Dropping a sender evicts its handshake; a closed sender marks a finished one.
    pending: Arc<Mutex<VecDeque<oneshot::Sender<()>>>>,
}

/// A guard for a pending handshake.
#[derive(Debug)]
struct Handshake(oneshot::Receiver<()>);

impl Handshakes {
    fn begin(&self) -> Handshake {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        pending.push_back(sender);
        if pending.len() > MAX_HANDSHAKES {
            pending.retain(|sender| !sender.is_closed());
        }
        if pending.len() > MAX_HANDSHAKES {
            pending.pop_front();
        }
        Handshake(receiver)
    }
}

impl Callers {
    /// Completes a handshake, unless it times out or is evicted.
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
            () = handshake.evicted() => {
                self.busy.count(Busy::Handshake);
                Err(too_long())
            }
        }
    }
}

impl Handshake {
    /// Waits until the handshake is evicted.
    async fn evicted(&mut self) {
        // The sender is only ever dropped.
        let _ = (&mut self.0).await;
    }
}

named! {
    /// A kind of work that was refused because of a limit.
    pub enum Busy {
        /// A connection above the limit for its caller, its host or the service.
        Connection = "connection",
        /// A listing, reconciliation or explanation above the caller's rate limit.
        Listing = "listing",
        /// A `Discover` request above the operator's rate limit.
        OperatorQueue = "handover",
        /// A handshake evicted by newer ones.
        Handshake = "handshake",
        /// An attempt without an ALPN, above the rate limit for those.
        Unclear = "unclear",
        /// A `Tags` request above the caller's rate limit.
        Tags = "tags",
    }
}

// Unread stream data stays in memory. Our own endpoints bound it for each connection, but an
// application's endpoint may have iroh's defaults: 100 streams of 1.25 MB in each direction. Every
// stream is therefore read to the end of its request immediately, or refused.

/// Most open streams on one connection. Origin: a guess.
pub(crate) const MAX_STREAMS: u32 = 32;
/// The close code for a denied or idle connection. Origin: protocol.md.
pub(crate) const DONE: u32 = 0;
/// The code for a connection or stream above the limit. Origin: protocol.md.
const BUSY: u32 = ErrorCode::Busy.number() as u32;
/// The close reason for a denied caller. It does not reveal which list applied.
const NOT_ADMITTED: &[u8] = b"not admitted";

/// A request stream.
pub(crate) type Stream = (SendStream, RecvStream);

impl Callers {
    /// Serves a connection if the access lists and limits allow it, until the caller is revoked.
    /// `first` is a stream that was already accepted, and `requests` are already in flight.
    pub(crate) async fn serve<S: ConnectionState, A>(
        &self,
        connection: &Connection<S>,
        (caller, host): (PublicKey, Host),
        first: Option<Stream>,
        requests: JoinSet<()>,
        respond: impl Fn(Stream) -> A,
    ) where
        A: Future<Output = ()> + Send + 'static,
    {
        if !self.access.admits(&caller) {
            self.access.count_refused();
            return connection.close(DONE.into(), NOT_ADMITTED);
        }
        let Some(_guard) = self.enter(caller, host) else {
            self.busy.count(Busy::Connection);
            return connection.close(BUSY.into(), b"busy");
        };
        tokio::select! {
            () = serve_requests(connection, first, requests, self.limits.idle, respond) => {}
            () = self.access.revoked(caller) => connection.close(DONE.into(), NOT_ADMITTED),
        }
    }
}

/// Serves requests until the caller closes the connection, or sends none for `idle`. Closing
/// cancels the requests in flight.
async fn serve_requests<S: ConnectionState, A>(
    connection: &Connection<S>,
    mut first: Option<Stream>,
    mut requests: JoinSet<()>,
    idle: Duration,
    respond: impl Fn(Stream) -> A,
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
                requests.spawn(tracked(respond(stream)));
            }
            Ok(Ok(stream)) => refuse(stream, BUSY.into()),
            Err(_) if !requests.is_empty() => {}
            Err(_) => return connection.close(DONE.into(), b"idle"),
            Ok(Err(_)) => return,
        }
    }
}

/// Accepts the next bidirectional stream. Unidirectional streams are dropped.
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

    fn with_limits(limits: Limits) -> Callers {
        Callers::new(limits, Access::default(), Counts::default())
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
    fn attempts_without_alpn_are_rate_limited() {
        let (callers, start) = (with_limits(Limits::default()), Instant::now());
        let n_heard = |now| (0..1000).filter(|_| callers.accepts_without_alpn(now)).count();
        assert_eq!(n_heard(start), NO_ALPN_RATE.burst as usize);
        assert_eq!(n_heard(start + NO_ALPN_RATE.gap / 2), 0);
        assert_eq!(n_heard(start + Duration::from_secs(1)), 16);
    }

    #[test]
    fn caller_and_host_limits_hold() {
        let callers = with_limits(Limits::default());
        let home = host("192.0.2.1");
        let mut guards: Vec<_> = (0..8).map(|_| callers.enter(caller(0), home).unwrap()).collect();
        assert!(callers.enter(caller(0), host("192.0.2.2")).is_none(), "nine of one caller");
        guards.extend((8..256).map(|n| callers.enter(caller(n), home).unwrap()));
        assert!(callers.enter(caller(1000), home).is_none(), "257 of one host");
        assert!(callers.enter(caller(1000), host("192.0.2.2")).is_some());
        guards.pop();
        assert!(callers.enter(caller(1000), home).is_some(), "there is room again");
    }

    #[test]
    fn total_limit_holds_and_drop_frees_state() {
        let callers = with_limits(Limits::default());
        let hosts = ["192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8:0:1::1"].map(host);
        let enter = |n: u32| callers.enter(caller(n), hosts[n as usize % 4]);
        let guards: Vec<_> = (0..1024).map(|n| enter(n).unwrap()).collect();
        assert!(callers.enter(caller(2000), Host::Relay).is_none());
        drop(guards);
        let state = callers.lock();
        assert_eq!((state.n_open, state.by_caller.len(), state.by_host.len()), (0, 0, 0));
    }

    #[test]
    fn hosts_group_by_ipv6_prefix_and_mapped_ipv4() {
        assert_eq!(host("2001:db8::1"), host("2001:db8::ffff:1"));
        assert_ne!(host("2001:db8::1"), host("2001:db8:0:1::1"));
        assert_eq!(host("::ffff:192.0.2.1"), host("192.0.2.1"));
        assert_ne!(host("192.0.2.1"), host("192.0.2.2"));
    }

    #[test]
    fn listing_burst_is_five_then_one_per_second() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_listed = |now| (0..100).filter(|_| callers.charge_list(caller(1), now)).count();
        assert_eq!(n_listed(now), 5);
        assert_eq!(n_listed(now + Duration::from_millis(999)), 0);
        assert_eq!(n_listed(now + Duration::from_secs(1)), 1);
        assert_eq!(n_listed(now + Duration::from_secs(3)), 2);
        assert_eq!(n_listed(now + Duration::from_secs(100)), 5);
        assert!(callers.charge_list(caller(2), now), "other callers are unaffected");
    }

    #[test]
    fn discover_has_separate_rate_limit() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_handed = |now| (0..1000).filter(|_| callers.charge_import(caller(1), now)).count();
        assert_eq!(n_handed(now), 300);
        assert_eq!(n_handed(now + Duration::from_millis(49)), 0);
        assert_eq!(n_handed(now + Duration::from_secs(1)), 20);
        assert!(callers.charge_import(caller(2), now), "other callers are unaffected");
        assert!(callers.charge_list(caller(1), now));
    }

    #[test]
    fn stored_buckets_are_bounded() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        for n in 0..MAX_BUCKETS as u32 + 10 {
            assert!(callers.charge_list(caller(n), now));
        }
        assert_eq!(callers.lock().buckets.len(), MAX_BUCKETS);
        assert!(callers.charge_list(caller(u32::MAX), now + Duration::from_secs(60)));
        assert_eq!(callers.lock().buckets.len(), 1, "full buckets are dropped");
    }

    #[test]
    fn address_validation_starts_under_load() {
        let (callers, now) = (with_limits(Limits::default()), Instant::now());
        let n_unproven = |now| (0..100).filter(|_| !callers.must_prove_address(now)).count();
        assert_eq!(n_unproven(now), UNVALIDATED_RATE.burst as usize);
        assert_eq!(n_unproven(now + Duration::from_secs(1)), UNVALIDATED_RATE.burst as usize);

        let half_full = with_limits(Limits { max_connections: 2, ..Limits::default() });
        let _guards = [1, 2].map(|n| half_full.enter(caller(n), Host::Relay).unwrap());
        assert!(half_full.must_prove_address(now));
    }
}

#[cfg(test)]
mod handshakes_tests {
    use futures::FutureExt;

    use super::*;

    fn is_evicted(handshake: &mut Handshake) -> bool {
        handshake.evicted().now_or_never().is_some()
    }

    #[test]
    fn oldest_handshake_is_evicted() {
        let handshakes = Handshakes::default();
        let mut pending: Vec<_> = (0..MAX_HANDSHAKES).map(|_| handshakes.begin()).collect();
        assert!(pending.iter_mut().all(|it| !is_evicted(it)));
        let mut newest = handshakes.begin();
        assert!(is_evicted(&mut pending[0]));
        assert!(!is_evicted(&mut pending[1]) && !is_evicted(&mut newest));
    }

    #[test]
    fn finished_handshakes_do_not_count() {
        let handshakes = Handshakes::default();
        let mut first = handshakes.begin();
        (0..10 * MAX_HANDSHAKES).for_each(|_| drop(handshakes.begin()));
        assert!(!is_evicted(&mut first));
        assert!(handshakes.pending.lock().unwrap().len() <= MAX_HANDSHAKES);
    }
}
