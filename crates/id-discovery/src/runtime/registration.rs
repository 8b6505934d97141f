//! Registers a node's protocol handlers, and reports when they are not served.

use std::{
    fmt, ptr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use id_client::internals::PerProcess;
use id_core::{Counts, Role};
use id_proto::{PeerEvent, RegisterError, version::META_ALPN};
use iroh::{
    Endpoint, PublicKey,
    endpoint::{Accepting, Connection, Incoming, IncomingAddr, LocalTransportAddr, VarInt},
    protocol::{
        AcceptError, DynProtocolHandler, IncomingFilter, IncomingFilterOutcome, ProtocolHandler,
        RouterBuilder,
    },
};
use iroh_gossip::ALPN as GOSSIP_ALPN;
use tokio::{
    sync::{broadcast, watch},
    time::{sleep, timeout},
};
use tracing::error;

use super::acceptor::offered;
#[cfg(feature = "blobs")]
use crate::rpc::Provider;
use crate::{
    gossip::GossipHandler,
    net::{Supervisor, knock::Knocks},
    rpc::{Service, callers::Busy, networks::Networks},
};

/// Time for the application to register the protocols. Origin: a guess; the calls are usually
/// consecutive.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a node may outlive its router. Origin: a guess; an application may stop them in either
/// order.
const GRACE: Duration = Duration::from_secs(2);

/// The state of a node's protocol handlers.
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
    /// Tracks the tasks that serve connections.
    serving: Supervisor,
    state: watch::Sender<RegistrationState>,
    /// Set once the node has left its last network and no longer serves requests.
    has_left: Arc<AtomicBool>,
}

impl Registration {
    pub(crate) fn new(endpoint: Endpoint, serving: Supervisor, has_left: Arc<AtomicBool>) -> Self {
        let state = watch::Sender::new(RegistrationState::Unregistered);
        Self { endpoint, serving, state, has_left }
    }

    /// Records that `router` serves the protocols.
    pub(crate) fn begin(&self, router: &RouterBuilder) -> Result<(), RegisterError> {
        if !are_same(router.endpoint(), &self.endpoint) {
            return Err(RegisterError::OtherEndpoint);
        }
        self.begin_alone()
    }

    /// Records that the node's own accept loop serves the protocols.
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

    /// Wraps a handler so that dropping it is detected.
    pub(crate) fn monitor<H>(&self, alpn: &[u8], handler: H) -> Monitored<H> {
        let alpn = String::from_utf8_lossy(alpn).into_owned();
        let (state, has_left) = (self.state.clone(), self.has_left.clone());
        Monitored { handler, alpn, serving: self.serving.clone(), state, has_left }
    }

    /// Returns a future that reports when the node is unreachable.
    pub(crate) fn watch(
        &self,
        events: broadcast::WeakSender<PeerEvent>,
    ) -> impl Future<Output = ()> + use<> {
        let mut states = self.state.subscribe();
        async move {
            let registered = states.wait_for(|state| *state != RegistrationState::Unregistered);
            let is_registered = timeout(REGISTER_TIMEOUT, registered).await.is_ok();
            let mut why = RegisterError::Missing;
            if is_registered {
                let Some(alpn) = gone(&mut states).await else { return };
                why = RegisterError::Gone(alpn);
                sleep(GRACE).await;
            }
            error!(event = "unreachable", %why, "peers cannot reach this node");
            let _ = events.upgrade().map(|events| events.send(PeerEvent::Unreachable(why)));
        }
    }
}

/// Waits until a protocol is no longer served, and returns its ALPN, or `None` if the node has
/// stopped.
async fn gone(states: &mut watch::Receiver<RegistrationState>) -> Option<String> {
    match &*states.wait_for(|state| matches!(state, RegistrationState::Gone(_))).await.ok()? {
        RegistrationState::Gone(alpn) => Some(alpn.clone()),
        _ => None,
    }
}

/// Returns whether two handles refer to the same endpoint. Distinct endpoints may have the same
/// key.
fn are_same(one: &Endpoint, other: &Endpoint) -> bool {
    mark(one).is_some_and(|one| mark(other) == Some(one))
}

/// Returns a value that identifies an open endpoint: the memory address of its lookup services.
fn mark(endpoint: &Endpoint) -> Option<usize> {
    endpoint.address_lookup().ok().map(|services| ptr::from_ref(services).addr())
}

/// A protocol handler that reports when it is dropped, and refuses callers after the node has left.
#[derive(Debug)]
pub(crate) struct Monitored<H> {
    pub(crate) handler: H,
    alpn: String,
    serving: Supervisor,
    state: watch::Sender<RegistrationState>,
    has_left: Arc<AtomicBool>,
}

impl Monitored<Service> {
    /// See [`Service::answer`].
    async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        if self.has_left.load(Ordering::Relaxed) {
            return ProtocolHandler::accept(self, accepting.await?).await;
        }
        self.serving.track(self.handler.answer(accepting)).await
    }
}

impl<H: ProtocolHandler> ProtocolHandler for Monitored<H> {
    async fn on_accepting(&self, accepting: Accepting) -> Result<Connection, AcceptError> {
        self.handler.on_accepting(accepting).await
    }

    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if self.has_left.load(Ordering::Relaxed) {
            connection.close(VarInt::from_u32(0), b"left");
            return Ok(());
        }
        self.serving.track(self.handler.accept(connection)).await
    }

    async fn shutdown(&self) {
        self.handler.shutdown().await;
    }
}

impl<H> Drop for Monitored<H> {
    fn drop(&mut self) {
        if !self.has_left.load(Ordering::Relaxed) {
            self.state.send_replace(RegistrationState::Gone(std::mem::take(&mut self.alpn)));
        }
    }
}

/// An [`IncomingFilter`] that implements `Debug`.
pub(crate) struct Filter(pub(crate) IncomingFilter);

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Filter")
    }
}

/// The [`mark`]s of the endpoints on which a node runs.
static TAKEN: PerProcess<Mutex<Vec<usize>>> = PerProcess::new();

/// A guard that reserves an endpoint for one node.
#[derive(Debug)]
pub(crate) struct EndpointClaim {
    mark: usize,
    /// Keeps the mark from being reused by another endpoint.
    _endpoint: Endpoint,
}

impl EndpointClaim {
    /// Returns `None` if another node runs on `endpoint`.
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

/// The protocol handlers of a node, by ALPN.
#[derive(Debug)]
pub(crate) struct Handlers {
    me: PublicKey,
    knocks: Knocks,
    pub(super) networks: Networks,
    /// The RPC handler, which is also in `all`.
    service: Option<Arc<Monitored<Service>>>,
    all: Vec<(Vec<u8>, Box<dyn DynProtocolHandler>)>,
}

impl Handlers {
    /// Returns the RPC handler for a member, and no handler for an observer.
    pub(crate) fn new(
        registration: &Registration,
        role: Role,
        networks: &Networks,
        busy: &Counts<Busy>,
        knocks: &Knocks,
    ) -> Self {
        let service = || {
            let service = Service::new(networks.clone(), busy.clone());
            Arc::new(registration.monitor(META_ALPN, service))
        };
        let mut handlers = Self {
            me: registration.endpoint.id(),
            knocks: knocks.clone(),
            networks: networks.clone(),
            service: (role == Role::Member).then(service),
            all: Vec::new(),
        };
        if let Some(service) = handlers.service.clone() {
            handlers.add(META_ALPN, service);
        }
        handlers
    }

    /// Adds the gossip handler, which serves the topics of networks and of the application.
    pub(crate) fn serve_gossip(&mut self, registration: &Registration, handler: GossipHandler) {
        self.add(GOSSIP_ALPN, registration.monitor(GOSSIP_ALPN, handler));
    }

    #[cfg(feature = "blobs")]
    pub(crate) fn serve_blobs(&mut self, registration: &Registration, provider: Provider) {
        let provider = registration.monitor(iroh_blobs::ALPN, provider);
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
        let (knocks, networks) = (self.knocks.clone(), self.networks.clone());
        let filter = move |incoming: &Incoming| match (knocks.filter(incoming), &limits) {
            (Some(outcome), _) => outcome,
            _ if id_client::internals::is_misdialled(incoming, &me) => {
                IncomingFilterOutcome::Ignore
            }
            _ if networks.is_on_standby() && !is_local_call(incoming) => {
                IncomingFilterOutcome::Ignore
            }
            (_, Some(limits)) => limits(incoming),
            (_, None) => IncomingFilterOutcome::Accept,
        };
        Arc::new(move |incoming| {
            if let IncomingAddr::Ip(from) = incoming.remote_addr() {
                id_client::default_route::note_sender(from.ip());
            }
            filter(incoming)
        })
    }

    pub(crate) fn register(self, router: RouterBuilder) -> RouterBuilder {
        let all = self.all.into_iter();
        all.fold(router, |router, (alpn, handler)| router.accept(alpn, handler))
    }

    /// Passes a connection to the handler of `alpn`.
    pub(crate) async fn accept(
        &self,
        alpn: &[u8],
        accepting: Accepting,
    ) -> Result<(), AcceptError> {
        let Some((_, handler)) = self.all.iter().find(|(it, _)| *it == alpn) else { return Ok(()) };
        handler.accept(handler.on_accepting(accepting).await?).await
    }

    /// Serves an RPC connection that probably carries a single request.
    pub(crate) async fn answer(&self, accepting: Accepting) -> Result<(), AcceptError> {
        match &self.service {
            Some(service) => service.answer(accepting).await,
            // The failed handshake shows the caller that the protocol is not served.
            None => Ok(accepting.await.map(drop)?),
        }
    }

    /// Shuts the handlers down gracefully.
    pub(crate) async fn shutdown(&self) {
        for (_, handler) in &self.all {
            handler.shutdown().await;
        }
    }
}

/// Returns whether a handshake comes from this machine, and is not for gossip. A node on standby
/// leaves all others to the listed node with its key, but still serves its own `id-cli`.
fn is_local_call(incoming: &Incoming) -> bool {
    let is_local = match (incoming.remote_addr(), incoming.local_addr()) {
        (IncomingAddr::Ip(from), LocalTransportAddr::Ip(to)) => {
            let from = from.ip().to_canonical();
            from.is_loopback() || to.is_some_and(|to| to.to_canonical() == from)
        }
        _ => false,
    };
    is_local && offered(incoming).iter().all(|it| it != GOSSIP_ALPN)
}
