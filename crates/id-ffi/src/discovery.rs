//! The node, its settings and its peer events.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use id_discovery::{
    BootstrapList, Builder, Connections, DhtBootstrap, HostPort, Network, PeerEvents, Tags,
    id_client,
    id_client::id_proto::limits::FAILURE_TIMEOUTS,
    text::{ambiguity, seen},
};
use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{ConnectOptions, presets},
};
use tokio::{sync::OnceCell, time::timeout};

use crate::{
    connection::Connection,
    error::{DiscoveryError, Result, failed, invalid},
    lock,
    process::{run, runtime},
    topic::Topic,
};

/// Settings of a node.
#[derive(Debug, uniffi::Record)]
pub struct Settings {
    /// The network name. Nodes with the same name and secret find each other. Surrounding
    /// whitespace is ignored in both.
    pub network: String,
    /// The shared secret. Without one, the name is enough to join.
    #[uniffi(default = None)]
    pub secret: Option<String>,
    /// The node name announced to peers.
    #[uniffi(default = None)]
    pub name: Option<String>,
    /// The tags announced to peers.
    #[uniffi(default)]
    pub tags: HashMap<String, String>,
    /// The ALPN protocols to accept.
    #[uniffi(default = [])]
    pub protocols: Vec<String>,
    /// Bootstrap peers: tickets, ids, or `[id@]host:port`.
    #[uniffi(default = [])]
    pub peers: Vec<String>,
    /// Whether to use public relays and DNS address lookup, which reach nodes behind NAT. Without
    /// them, only direct connections work.
    #[uniffi(default = true)]
    pub relay: bool,
    /// The socket address to bind, such as `127.0.0.1:0` in a test. Defaults to all interfaces.
    #[uniffi(default = None)]
    pub bind: Option<String>,
    /// Whether to find peers through the BitTorrent DHT. By default it is used only without a
    /// secret, with relays, and when not bound to loopback.
    #[uniffi(default = None)]
    pub dht: Option<bool>,
    /// External addresses of this node, each `host[:port]`, such as a published container port.
    #[uniffi(default = [])]
    pub advertise: Vec<String>,
    /// About how long a node may be unresponsive before it is reported lost, in seconds, from 1 to
    /// 600. Defaults to 5.
    #[uniffi(default = None)]
    pub failure_timeout: Option<f64>,
}

/// A snapshot of a peer.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Peer {
    /// The node id, used to connect.
    pub id: String,
    /// The announced name. Untrusted: escape it before printing to a terminal.
    pub name: Option<String>,
    /// The announced tags.
    pub tags: HashMap<String, String>,
    /// The announced program and version.
    pub agent: String,
}

impl From<&id_discovery::Peer> for Peer {
    fn from(peer: &id_discovery::Peer) -> Self {
        let tags = peer.tags().into_iter();
        Self {
            id: peer.id.to_string(),
            name: peer.name().map(str::to_owned),
            tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            agent: peer.agent().to_owned(),
        }
    }
}

fn listed(discovery: &id_discovery::Discovery) -> Vec<Peer> {
    discovery.peers().map(|peer| Peer::from(&peer)).collect()
}

/// The kind of a peer event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, uniffi::Enum)]
pub enum EventKind {
    /// The peer joined, or was already listed at the time of subscription.
    Up,
    /// The peer changed its name, addresses or tags.
    Changed,
    /// A neighbour of the peer suspects that it has failed.
    Suspect,
    /// A suspected or lost peer is alive.
    Back,
    /// The peer left gracefully.
    Left,
    /// The peer disappeared without announcing its leave.
    Lost,
}

/// A change in the state of a peer.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The affected peer.
    pub peer: Peer,
}

/// Time to wait for the endpoint to close. Origin: live peers acknowledge within a round trip; iroh
/// would wait 3 s for dead ones.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A node of a network. It leaves the network when dropped.
#[derive(Debug, uniffi::Object)]
pub struct Discovery(Arc<Node>);

#[derive(Debug)]
struct Node {
    endpoint: Endpoint,
    /// `None` after leaving.
    inner: Mutex<Option<Arc<id_discovery::Discovery>>>,
    connections: tokio::sync::Mutex<Connections>,
    /// The announced tags.
    tags: tokio::sync::Mutex<HashMap<String, String>>,
    left: OnceCell<()>,
}

/// Starts a node and joins its network.
#[uniffi::export]
pub async fn start(settings: Settings) -> Result<Arc<Discovery>> {
    run(Discovery::start(settings)).await.map(Arc::new)
}

/// Normalizes a network name or secret as `id-node` does, and rejects ambiguous text.
fn normalize(what: &str, text: &str) -> Result<String> {
    let text = seen(text);
    match ambiguity(&text) {
        Some(why) => Err(invalid(format!("invalid {what}: {why}"))),
        None => Ok(text),
    }
}

fn failure_timeout(secs: f64) -> Result<Duration> {
    let timeout = Duration::try_from_secs_f64(secs).ok().filter(|it| FAILURE_TIMEOUTS.contains(it));
    timeout.ok_or_else(|| invalid(format!("invalid failure_timeout {secs}: expected 1 to 600 s")))
}

impl Discovery {
    async fn start(settings: Settings) -> Result<Self> {
        let name = normalize("network", &settings.network)?;
        let network = match &settings.secret {
            Some(secret) => Network::derive(&name, &normalize("secret", secret)?),
            None => Network::open(&name),
        };
        let network = network.map_err(invalid)?;
        Tags::new(&settings.tags).map_err(invalid)?;
        let BootstrapList { peers, seeds, .. } =
            settings.peers.join(",").parse().map_err(invalid)?;
        let advertise = HostPort::parse_list(&settings.advertise.join(",")).map_err(invalid)?;
        let failure_timeout = settings.failure_timeout.map(failure_timeout).transpose()?;
        let endpoint = match settings.relay {
            true => Endpoint::builder(presets::N0),
            false => Endpoint::builder(presets::Minimal),
        };
        let endpoint = endpoint.crypto_provider(id_discovery::crypto_provider());
        let endpoint = match &settings.bind {
            Some(addr) => {
                endpoint.clear_ip_transports().bind_addr(addr.as_str()).map_err(invalid)?
            }
            None => endpoint,
        };
        let endpoint = endpoint.bind().await.map_err(failed)?;

        let peers = peers.iter().flat_map(|peer| peer.addrs().to_vec());
        let builder = id_discovery::Discovery::builder(endpoint.clone(), network);
        let builder = match settings.dht {
            Some(true) => builder.dht(DhtBootstrap::default()),
            None if settings.relay => builder,
            _ => builder.dht(None),
        };
        let builder =
            builder.tags(&settings.tags).bootstrap(peers).seeds(seeds).advertise(advertise);
        let builder = settings.name.into_iter().fold(builder, |builder, name| builder.name(name));
        let builder = failure_timeout.into_iter().fold(builder, Builder::failure_timeout);
        let started = async {
            let inner = builder.spawn().await.map_err(invalid)?;
            let protocols: Vec<_> = settings.protocols.iter().map(String::as_bytes).collect();
            let connections = inner.accept(&protocols).map_err(failed)?;
            Ok((inner, connections))
        };
        match started.await {
            Ok((inner, connections)) => Ok(Self(Arc::new(Node {
                endpoint,
                inner: Mutex::new(Some(Arc::new(inner))),
                connections: connections.into(),
                tags: settings.tags.into(),
                left: OnceCell::new(),
            }))),
            Err(error) => {
                endpoint.close().await;
                Err(error)
            }
        }
    }

    /// Returns the node, or [`DiscoveryError::Left`] after leaving.
    fn inner(&self) -> Result<Arc<id_discovery::Discovery>> {
        lock(&self.0.inner).clone().ok_or(DiscoveryError::Left)
    }
}

impl Node {
    /// Announces the leave and closes all connections. Concurrent calls wait for the same shutdown.
    async fn leave(self: Arc<Self>) {
        let leaving = async {
            let inner = lock(&self.inner).take();
            if let Some(inner) = inner {
                inner.say_goodbye().await;
            }
            // Unresponsive peers are awaited in the background.
            let endpoint = self.endpoint.clone();
            let closing = tokio::spawn(async move { endpoint.close().await });
            let _ = timeout(CLOSE_TIMEOUT, closing).await;
        };
        self.left.get_or_init(|| leaving).await;
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        if !self.0.left.initialized() {
            runtime().spawn(self.0.clone().leave());
        }
    }
}

#[uniffi::export]
impl Discovery {
    /// Returns this node's id.
    pub fn id(&self) -> String {
        self.0.endpoint.id().to_string()
    }

    /// Returns a ticket for joining through this node.
    pub fn ticket(&self) -> Result<String> {
        Ok(self.inner()?.ticket().to_string())
    }

    /// Returns the currently listed peers.
    pub fn peers(&self) -> Result<Vec<Peer>> {
        Ok(listed(&*self.inner()?))
    }

    /// Waits for the first peer that has all of `tags`.
    pub async fn find(&self, tags: HashMap<String, String>) -> Result<Peer> {
        let events = self.events()?;
        while let Some(Event { kind, peer }) = events.next().await {
            let is_there = !matches!(kind, EventKind::Suspect | EventKind::Left | EventKind::Lost);
            if is_there && tags.iter().all(|tag| peer.tags.get(tag.0) == Some(tag.1)) {
                return Ok(peer);
            }
        }
        Err(DiscoveryError::Left)
    }

    /// Subscribes to peer events, starting with `Up` for each listed peer.
    pub fn events(&self) -> Result<Arc<Events>> {
        let inner = self.inner()?;
        let state = EventState {
            events: inner.events(),
            inner: Arc::downgrade(&inner),
            known: HashMap::new(),
            pending: VecDeque::new(),
        };
        Ok(Arc::new(Events(state.into())))
    }

    /// Waits until this node has met a peer and received its peer list.
    pub async fn joined(&self, within: Duration) -> Result<()> {
        let inner = self.inner()?;
        match run(inner.joined(within)).await {
            Ok(()) => Ok(()),
            // The wait also ends when the node leaves.
            Err(error) => {
                self.inner().and(Err(DiscoveryError::NobodyMet { why: error.to_string() }))
            }
        }
    }

    /// Updates the given tags, and removes those without a value. The first updates are announced
    /// immediately, further ones every six seconds.
    pub async fn set_tags(&self, changes: HashMap<String, Option<String>>) -> Result<()> {
        let inner = self.inner()?;
        run(async {
            let mut tags = self.0.tags.lock().await;
            let mut changed = tags.clone();
            for (key, value) in changes {
                match value {
                    Some(value) => changed.insert(key, value),
                    None => changed.remove(&key),
                };
            }
            inner.set_tags(Tags::new(&changed).map_err(invalid)?).await;
            *tags = changed;
            Ok(())
        })
        .await
    }

    /// Connects to a peer by its id.
    pub async fn connect(&self, peer: String, protocol: String) -> Result<Arc<Connection>> {
        self.inner()?;
        let id: EndpointId = peer
            .parse()
            .map_err(|_| invalid(format!("invalid node id {peer:?}: expected 64 hex digits")))?;
        // Not `Discovery::connect`: a pending dial must not keep the node alive after it has left.
        let connecting = id_client::connect(
            &self.0.endpoint,
            EndpointAddr::new(id),
            protocol.as_bytes(),
            ConnectOptions::new(),
        );
        let connection = run(connecting).await.map_err(failed)?;
        Ok(Arc::new(connection.into()))
    }

    /// Returns the next incoming connection, or `None` once the endpoint is closed.
    pub async fn accept(&self) -> Option<Arc<Connection>> {
        let accepted = run(async { self.0.connections.lock().await.next().await }).await;
        accepted.map(|connection| Arc::new(connection.into()))
    }

    /// Joins the gossip topic with this 32-byte id, through the peers that have `tag`: `key` or
    /// `key=value`.
    pub fn join_topic(&self, topic: Vec<u8>, tag: String) -> Result<Arc<Topic>> {
        let topic: [u8; 32] =
            topic.try_into().map_err(|_| invalid("invalid topic id: expected 32 bytes"))?;
        let is_member = move |peer: &id_discovery::Peer| match tag.split_once('=') {
            Some((key, value)) => peer.tag(key) == Some(value),
            None => peer.tag(&tag).is_some(),
        };
        let _entered = runtime().enter();
        let joined = self.inner()?.join_topic(topic, is_member);
        Ok(Arc::new(joined.map_err(invalid)?.into()))
    }

    /// Announces the leave and closes all connections. Cancelling the call does not stop the
    /// shutdown.
    pub async fn leave(&self) {
        let _ = runtime().spawn(self.0.clone().leave()).await;
    }
}

/// A subscription to peer events.
#[derive(Debug, uniffi::Object)]
pub struct Events(tokio::sync::Mutex<EventState>);

#[derive(Debug)]
struct EventState {
    events: PeerEvents,
    inner: Weak<id_discovery::Discovery>,
    /// The listed peers, according to the events returned so far.
    known: HashMap<String, Peer>,
    /// Events synthesized after the subscription lagged.
    pending: VecDeque<Event>,
}

#[uniffi::export]
impl Events {
    /// Returns the next event, or `None` after the node has left.
    pub async fn next(&self) -> Option<Event> {
        run(async { self.0.lock().await.next().await }).await
    }
}

impl EventState {
    async fn next(&mut self) -> Option<Event> {
        use id_discovery::PeerEvent;
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Some(event);
            }
            let (kind, peer) = match self.events.next().await? {
                PeerEvent::Up(peer) => (EventKind::Up, peer),
                PeerEvent::Changed(peer) => (EventKind::Changed, peer),
                PeerEvent::Suspect(peer) => (EventKind::Suspect, peer),
                PeerEvent::Back(peer) => (EventKind::Back, peer),
                PeerEvent::Left(peer) => (EventKind::Left, peer),
                PeerEvent::Lost(peer) => (EventKind::Lost, peer),
                PeerEvent::Missed(_) => {
                    self.catch_up(listed(&*self.inner.upgrade()?));
                    continue;
                }
                _ => continue,
            };
            let peer = Peer::from(&peer);
            match kind {
                EventKind::Left | EventKind::Lost => drop(self.known.remove(&peer.id)),
                _ => drop(self.known.insert(peer.id.clone(), peer.clone())),
            }
            return Some(Event { kind, peer });
        }
    }

    /// Queues events for the differences between the known peers and `now`.
    fn catch_up(&mut self, now: Vec<Peer>) {
        let now: HashMap<_, _> = now.into_iter().map(|peer| (peer.id.clone(), peer)).collect();
        let before = std::mem::replace(&mut self.known, now);
        let gone = before.values().filter(|peer| !self.known.contains_key(&peer.id));
        let gone = gone.map(|peer| (EventKind::Lost, peer));
        let here = self.known.values().filter_map(|peer| match before.get(&peer.id) {
            None => Some((EventKind::Up, peer)),
            Some(known) if known != peer => Some((EventKind::Changed, peer)),
            Some(_) => None,
        });
        let missed = gone.chain(here).map(|(kind, peer)| Event { kind, peer: peer.clone() });
        self.pending.extend(missed);
    }
}
