//! Discovery, and what it says of peers.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use id_discovery::{
    BootstrapList, Connections, DhtBootstrap, HostPort, Network, PeerEvents, Tags, id_client,
    text::{ambiguity, seen},
};
use iroh::{
    Endpoint, EndpointAddr, EndpointId,
    endpoint::{ConnectOptions, presets},
};
use tokio::{sync::OnceCell, time::timeout};

use crate::{
    RUNTIME,
    connection::Connection,
    error::{DiscoveryError, Result, failed, invalid},
    lock, run,
    topic::Topic,
};

/// What a node is to be like.
#[derive(Debug, uniffi::Record)]
pub struct Settings {
    /// Nodes that name the same network and secret find each other. Blanks and line ends around them don't count.
    pub network: String,
    /// Without one, anybody can join who knows the network's name.
    #[uniffi(default = None)]
    pub secret: Option<String>,
    /// What others shall call it.
    #[uniffi(default = None)]
    pub name: Option<String>,
    /// What it says of itself.
    #[uniffi(default)]
    pub tags: HashMap<String, String>,
    /// The protocols that it accepts.
    #[uniffi(default = [])]
    pub protocols: Vec<String>,
    /// Nodes to join through: tickets, ids, or `[id@]host:port`.
    #[uniffi(default = [])]
    pub peers: Vec<String>,
    /// Whether to use public relays and name servers, which reach nodes behind routers. Else it stays on the local network.
    #[uniffi(default = true)]
    pub relay: bool,
    /// The address to listen at, `127.0.0.1:0` for a test; all of them if there is none.
    #[uniffi(default = None)]
    pub bind: Option<String>,
    /// Whether to look for others in BitTorrent's DHT, wherever they are. If nothing is said, only without a secret, with relays,
    /// and at an address that others can reach.
    #[uniffi(default = None)]
    pub dht: Option<bool>,
    /// Addresses at which peers reach this node, `host[:port]` each, such as a published container port.
    #[uniffi(default = [])]
    pub advertise: Vec<String>,
}

/// A peer as it was when it was asked for.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Peer {
    /// By which it is dialled.
    pub id: String,
    /// What it calls itself. It may hold anything: look at it before a terminal does.
    pub name: Option<String>,
    /// What it says of itself.
    pub tags: HashMap<String, String>,
    /// Its program and version, as it says.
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

/// What happened to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, uniffi::Enum)]
pub enum EventKind {
    /// It is there.
    Up,
    /// It has another name, address or tag.
    Changed,
    /// Somebody who was connected to it doesn't hear it any more.
    Suspect,
    /// It was suspected or lost, and is there.
    Back,
    /// It said goodbye.
    Left,
    /// It is gone, and didn't say goodbye.
    Lost,
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Event {
    /// What.
    pub kind: EventKind,
    /// To whom.
    pub peer: Peer,
}

/// How long the endpoint may take to close. Origin: peers that are there acknowledge within a round trip; iroh would wait 3 s for
/// the others.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Finds the other nodes of a network, and is found by them. It leaves when it is dropped.
#[derive(Debug, uniffi::Object)]
pub struct Discovery(Arc<Node>);

#[derive(Debug)]
struct Node {
    endpoint: Endpoint,
    /// Until it is left.
    inner: Mutex<Option<Arc<id_discovery::Discovery>>>,
    connections: tokio::sync::Mutex<Connections>,
    /// What it says of itself.
    tags: tokio::sync::Mutex<HashMap<String, String>>,
    left: OnceCell<()>,
}

/// Starts to find others, and to be found.
#[uniffi::export]
pub async fn start(settings: Settings) -> Result<Arc<Discovery>> {
    run(Discovery::start(settings)).await.map(Arc::new)
}

/// A name or secret as the program `id-node` reads it: what looks the same is the same.
fn as_seen(what: &str, text: &str) -> Result<String> {
    let text = seen(text);
    match ambiguity(&text) {
        Some(why) => Err(invalid(format!("{what}: {why}"))),
        None => Ok(text),
    }
}

impl Discovery {
    async fn start(settings: Settings) -> Result<Self> {
        let name = as_seen("network", &settings.network)?;
        let network = match &settings.secret {
            Some(secret) => Network::derive(&name, &as_seen("secret", secret)?),
            None => Network::open(&name),
        };
        let network = network.map_err(invalid)?;
        Tags::new(&settings.tags).map_err(invalid)?;
        let BootstrapList { peers, seeds, .. } =
            settings.peers.join(",").parse().map_err(invalid)?;
        let advertise = HostPort::parse_list(&settings.advertise.join(",")).map_err(invalid)?;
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

    /// As long as the network isn't left.
    fn inner(&self) -> Result<Arc<id_discovery::Discovery>> {
        lock(&self.0.inner).clone().ok_or(DiscoveryError::Left)
    }
}

impl Node {
    /// Says goodbye, and closes all connections. If it is called again meanwhile, both wait for the same.
    async fn leave(self: Arc<Self>) {
        let leaving = async {
            let inner = lock(&self.inner).take();
            if let Some(inner) = inner {
                inner.say_goodbye().await;
            }
            // Who doesn't answer is waited for in the background.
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
            RUNTIME.spawn(self.0.clone().leave());
        }
    }
}

#[uniffi::export]
impl Discovery {
    /// By which others dial this node.
    pub fn id(&self) -> String {
        self.0.endpoint.id().to_string()
    }

    /// What to give to somebody who shall join through this node.
    pub fn ticket(&self) -> Result<String> {
        Ok(self.inner()?.ticket().to_string())
    }

    /// The peers that are there now, as far as it is known.
    pub fn peers(&self) -> Result<Vec<Peer>> {
        Ok(listed(&*self.inner()?))
    }

    /// Waits for the first peer that has these tags.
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

    /// Who is there, and then what happens to peers.
    pub fn events(&self) -> Result<Arc<Events>> {
        let inner = self.inner()?;
        let state = EventState {
            events: inner.events(),
            inner: Arc::downgrade(&inner),
            known: HashMap::new(),
            untold: VecDeque::new(),
        };
        Ok(Arc::new(Events(state.into())))
    }

    /// Waits until others are met, and it is known whom they know.
    pub async fn joined(&self, within: Duration) -> Result<()> {
        let inner = self.inner()?;
        match run(inner.joined(within)).await {
            Ok(()) => Ok(()),
            // It ends when the network is left, too.
            Err(error) => {
                self.inner().and(Err(DiscoveryError::NobodyMet { why: error.to_string() }))
            }
        }
    }

    /// Changes these tags, and removes those without a value. Others hear of the first changes at once, and of more that follow
    /// every six seconds.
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

    /// Connects to a peer of which only the id is needed.
    pub async fn connect(&self, peer: String, protocol: String) -> Result<Arc<Connection>> {
        self.inner()?;
        let id: EndpointId = peer.parse().map_err(|_| invalid(format!("`{peer}` is no id")))?;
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

    /// The next connection to one of the node's protocols; `None` once it is closed.
    pub async fn accept(&self) -> Option<Arc<Connection>> {
        let accepted = run(async { self.0.connections.lock().await.next().await }).await;
        accepted.map(|connection| Arc::new(connection.into()))
    }

    /// Joins a gossip topic of 32 bytes, through the peers that have `tag`: `key`, or `key=value`.
    pub fn join_topic(&self, topic: Vec<u8>, tag: String) -> Result<Arc<Topic>> {
        let topic: [u8; 32] = topic.try_into().map_err(|_| invalid("a topic has 32 bytes"))?;
        let is_member = move |peer: &id_discovery::Peer| match tag.split_once('=') {
            Some((key, value)) => peer.tag(key) == Some(value),
            None => peer.tag(&tag).is_some(),
        };
        let _entered = RUNTIME.enter();
        let joined = self.inner()?.join_topic(topic, is_member);
        Ok(Arc::new(joined.map_err(invalid)?.into()))
    }

    /// Says goodbye, and closes all connections. It goes on if the call is cancelled.
    pub async fn leave(&self) {
        let _ = RUNTIME.spawn(self.0.clone().leave()).await;
    }
}

/// Who is there, and then what happens to peers.
#[derive(Debug, uniffi::Object)]
pub struct Events(tokio::sync::Mutex<EventState>);

#[derive(Debug)]
struct EventState {
    events: PeerEvents,
    inner: Weak<id_discovery::Discovery>,
    /// Who is there, as far as it was told.
    known: HashMap<String, Peer>,
    /// What was missed.
    untold: VecDeque<Event>,
}

#[uniffi::export]
impl Events {
    /// The next one; `None` once the network is left.
    pub async fn next(&self) -> Option<Event> {
        run(async { self.0.lock().await.next().await }).await
    }
}

impl EventState {
    async fn next(&mut self) -> Option<Event> {
        use id_discovery::PeerEvent;
        loop {
            if let Some(event) = self.untold.pop_front() {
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

    /// Tells in events how those who are there now differ from those who were.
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
        self.untold.extend(missed);
    }
}
