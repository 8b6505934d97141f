//! How the protocols of a node come to be served by a router, and what is said if they aren't.

use std::{
    fmt, ptr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use id_proto::version::META_ALPN;
use iroh::{
    Endpoint, PublicKey,
    endpoint::{Accepting, Connection, VarInt},
    protocol::{
        AcceptError, DynProtocolHandler, IncomingFilter, IncomingFilterOutcome, ProtocolHandler,
        RouterBuilder,
    },
};
use iroh_gossip::ALPN as GOSSIP_ALPN;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::error;

#[cfg(feature = "blobs")]
use crate::rpc::Provider;
use crate::{
    core::{
        Role,
        counters::Counts,
        event::{PeerEvent, RegisterError},
    },
    gossip::GossipHandler,
    rpc::{Service, callers::Busy, networks::Networks},
    runtime::events::WeakEventSender,
};

/// How long a program may take to register the protocols. Origin: a guess; it is one call after the other.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a node may run without its router. Origin: a guess; a program that ends may end them in either order.
const GRACE: Duration = Duration::from_secs(2);

/// What has become of a node's protocols.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RegistrationState {
    Unregistered,
    Served,
    Gone(String),
}

/// Registers the protocols of one node, once.
#[derive(Debug)]
pub(crate) struct Registration {
    endpoint: Endpoint,
    state: watch::Sender<RegistrationState>,
    /// Whether the node has left: then it answers no more.
    has_left: Arc<AtomicBool>,
}

impl Registration {
    pub(crate) fn new(endpoint: Endpoint, has_left: Arc<AtomicBool>) -> Self {
        let state = watch::Sender::new(RegistrationState::Unregistered);
        Self { endpoint, state, has_left }
    }

    /// Notes that `router` is to serve the protocols.
    pub(crate) fn begin(&self, router: &RouterBuilder) -> Result<(), RegisterError> {
        if !are_same(router.endpoint(), &self.endpoint) {
            return Err(RegisterError::OtherEndpoint);
        }
        self.begin_alone()
    }

    /// Notes that the protocols are served by the node itself.
    pub(crate) fn begin_alone(&self) -> Result<(), RegisterError> {
        let is_first = self.state.send_if_modified(|state| {
            let is_first = *state == RegistrationState::Unregistered;
            if is_first {
                *state = RegistrationState::Served;
            }
            is_first
        });
        if is_first { Ok(()) } else { Err(RegisterError::Twice) }
    }

    /// A handler that notes when it is dropped.
    pub(crate) fn tie<H>(&self, alpn: &[u8], handler: H) -> Tied<H> {
        let alpn = String::from_utf8_lossy(alpn).into_owned();
        Tied { handler, alpn, state: self.state.clone(), has_left: self.has_left.clone() }
    }

    /// Says so if nobody can reach the node.
    pub(crate) fn watch(&self, events: WeakEventSender) -> impl Future<Output = ()> + use<> {
        let mut states = self.state.subscribe();
        async move {
            let registered = states.wait_for(|state| *state != RegistrationState::Unregistered);
            let is_registered = timeout(PATIENCE, registered).await.is_ok();
            let mut why = RegisterError::Missing;
            if is_registered {
                let Some(alpn) = gone(&mut states).await else { return };
                why = RegisterError::Gone(alpn);
                sleep(GRACE).await;
            }
            error!(event = "unreachable", %why, "others can't reach this node");
            events.send(PeerEvent::Unreachable(why));
        }
    }
}

/// Waits until a protocol isn't served any more; `None` if the node has ended.
async fn gone(states: &mut watch::Receiver<RegistrationState>) -> Option<String> {
    match &*states.wait_for(|state| matches!(state, RegistrationState::Gone(_))).await.ok()? {
        RegistrationState::Gone(alpn) => Some(alpn.clone()),
        _ => None,
    }
}

/// Whether both are handles of one endpoint; two may have the same key.
fn are_same(one: &Endpoint, other: &Endpoint) -> bool {
    mark(one).is_some_and(|one| mark(other) == Some(one))
}

/// What only this endpoint has, and each handle of it, unless it is closed: where its lookup services are in memory.
fn mark(endpoint: &Endpoint) -> Option<usize> {
    endpoint.address_lookup().ok().map(|services| ptr::from_ref(services).addr())
}

/// A handler of a node's.
#[derive(Debug)]
pub(crate) struct Tied<H> {
    pub(crate) handler: H,
    alpn: String,
    state: watch::Sender<RegistrationState>,
    has_left: Arc<AtomicBool>,
}

impl Tied<Service> {
    /// As [`Service::answer`].
    async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        if self.has_left.load(Ordering::Relaxed) {
            return ProtocolHandler::accept(self, accepting.await?).await;
        }
        self.handler.answer(accepting).await
    }
}

impl<H: ProtocolHandler> ProtocolHandler for Tied<H> {
    async fn on_accepting(&self, accepting: Accepting) -> Result<Connection, AcceptError> {
        self.handler.on_accepting(accepting).await
    }

    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if self.has_left.load(Ordering::Relaxed) {
            connection.close(VarInt::from_u32(0), b"left");
            return Ok(());
        }
        self.handler.accept(connection).await
    }

    async fn shutdown(&self) {
        self.handler.shutdown().await;
    }
}

impl<H> Drop for Tied<H> {
    fn drop(&mut self) {
        if !self.has_left.load(Ordering::Relaxed) {
            self.state.send_replace(RegistrationState::Gone(std::mem::take(&mut self.alpn)));
        }
    }
}

/// What comes in at a router.
pub(crate) struct Filter(pub(crate) IncomingFilter);

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

/// The marks of endpoints on which a node runs.
static TAKEN: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// An endpoint is one node's as long as this lives.
#[derive(Debug)]
pub(crate) struct EndpointClaim {
    mark: usize,
    /// Another one could have its mark once it is gone.
    _endpoint: Endpoint,
}

impl EndpointClaim {
    /// `None`, if another node runs on `endpoint`.
    pub(crate) fn take(endpoint: &Endpoint) -> Option<Self> {
        let mark = mark(endpoint)?;
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        (!taken.contains(&mark)).then(|| {
            taken.push(mark);
            Self { mark, _endpoint: endpoint.clone() }
        })
    }
}

impl Drop for EndpointClaim {
    fn drop(&mut self) {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        taken.retain(|other| *other != self.mark);
    }
}

// The protocols of discovery, for the program's router.

/// What answers others, by protocol.
#[derive(Debug)]
pub(crate) struct Handlers {
    me: PublicKey,
    /// The one of questions, which is among all, too.
    service: Option<Arc<Tied<Service>>>,
    all: Vec<(Vec<u8>, Box<dyn DynProtocolHandler>)>,
}

impl Handlers {
    /// Those of a member answer questions, and all others too.
    pub(crate) fn new(
        registration: &Registration,
        role: Role,
        networks: &Networks,
        busy: &Counts<Busy>,
    ) -> Self {
        let service = || {
            let service = Service::new(networks.clone(), busy.clone());
            Arc::new(registration.tie(META_ALPN, service))
        };
        let mut handlers = Self {
            me: registration.endpoint.id(),
            service: (role == Role::Member).then(service),
            all: Vec::new(),
        };
        if let Some(service) = handlers.service.clone() {
            handlers.add(META_ALPN, service);
        }
        handlers
    }

    /// Serves the topics of all networks, and programs' own.
    pub(crate) fn serve_gossip(&mut self, registration: &Registration, handler: GossipHandler) {
        self.add(GOSSIP_ALPN, registration.tie(GOSSIP_ALPN, handler));
    }

    #[cfg(feature = "blobs")]
    pub(crate) fn serve_blobs(&mut self, registration: &Registration, provider: Provider) {
        let provider = registration.tie(iroh_blobs::ALPN, provider);
        self.add(iroh_blobs::ALPN, provider);
    }

    pub(crate) fn add(&mut self, alpn: &[u8], handler: impl Into<Box<dyn DynProtocolHandler>>) {
        self.all.push((alpn.to_vec(), handler.into()));
    }

    pub(crate) fn alpns(&self) -> Vec<Vec<u8>> {
        self.all.iter().map(|(alpn, _)| alpn.clone()).collect()
    }

    /// Returns a filter that ignores dials meant for other nodes, and limits the rest. An observer needs no
    /// limits, for it serves no requests.
    pub(crate) fn incoming_filter(&self) -> IncomingFilter {
        let (me, limits) = (self.me, self.service.as_ref().map(|it| it.handler.incoming_filter()));
        Arc::new(move |incoming| match &limits {
            _ if id_client::is_misdialled(incoming, &me) => IncomingFilterOutcome::Ignore,
            Some(limits) => limits(incoming),
            None => IncomingFilterOutcome::Accept,
        })
    }

    pub(crate) fn register(self, router: RouterBuilder) -> RouterBuilder {
        let all = self.all.into_iter();
        all.fold(router, |router, (alpn, handler)| router.accept(alpn, handler))
    }

    /// Serves a caller that has chosen one of the protocols.
    pub(crate) async fn accept(
        &self,
        alpn: &[u8],
        accepting: Accepting,
    ) -> Result<(), AcceptError> {
        let Some((_, handler)) = self.all.iter().find(|(it, _)| *it == alpn) else { return Ok(()) };
        handler.accept(handler.on_accepting(accepting).await?).await
    }

    /// Serves a caller that probably has one question only.
    pub(crate) async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        match &self.service {
            Some(service) => service.answer(accepting).await,
            // The end of the handshake tells the caller that this protocol isn't served.
            None => Ok(accepting.await.map(drop)?),
        }
    }

    /// Lets them end well.
    pub(crate) async fn shutdown(&self) {
        for (_, handler) in &self.all {
            handler.shutdown().await;
        }
    }
}
