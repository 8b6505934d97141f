//! The state that all networks of one endpoint share.

use std::sync::{Arc, Mutex, PoisonError};
#[cfg(feature = "blobs")]
use std::time::Duration;

use id_client::AddressPolicy;
use id_core::{Counts, Role};
use id_proto::RegisterError;
use iroh::{
    Endpoint,
    protocol::{IncomingFilter, RouterBuilder},
};
#[cfg(feature = "blobs")]
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
#[cfg(feature = "blobs")]
use tracing::warn;

use super::{
    acceptor::{Acceptor, Connections, Protocol},
    config::NodeConfig,
    error::NodeError,
    events::EventSender,
    gate::Gate,
    registration::{EndpointClaim, Filter, Handlers, Registration},
};
use crate::{
    gossip::{GossipHandler, Topics},
    net::{Advertiser, Clock, Supervisor, canary, context::Addresses, hubs::RelayCounts},
    rpc::{callers::Busy, networks::Networks},
};
#[cfg(feature = "blobs")]
use crate::{
    rpc::Provider,
    store::blobs::{Blobs, Passes},
};

/// Timeout for closing the blob store. Origin: a guess; it has no writes pending by then.
#[cfg(feature = "blobs")]
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// An endpoint with its protocol handlers. It lives as long as the endpoint is in any network.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) endpoint: Endpoint,
    pub(crate) clock: Clock,
    pub(crate) supervisor: Supervisor,
    pub(crate) networks: Networks,
    pub(crate) addresses: Addresses,
    pub(crate) topics: Topics,
    pub(crate) role: Role,
    pub(crate) has_gossip: bool,
    pub(crate) busy: Counts<Busy>,
    registration: Registration,
    /// `None` once they are registered.
    handlers: Mutex<Option<Handlers>>,
    filter: Filter,
    /// The blob store and its task.
    #[cfg(feature = "blobs")]
    pub(crate) blobs: Option<(Blobs, AbortOnDropHandle<()>)>,
    #[cfg(feature = "blobs")]
    pub(crate) passes: Passes,
    _advertiser: Advertiser,
    _tasks: [AbortOnDropHandle<()>; 2],
    /// Notifies the application if the protocols are not served.
    _watching: Option<AbortOnDropHandle<()>>,
}

/// A host, and the exclusive claim on its endpoint. Only the application's handles hold this type,
/// so dropping the last handle frees the endpoint at once, even while aborted tasks still hold the
/// host.
#[derive(Debug, Clone)]
pub(crate) struct ClaimedHost {
    pub(crate) host: Arc<Host>,
    claim: Arc<EndpointClaim>,
}

impl ClaimedHost {
    /// Claims the endpoint. The first network's `config` decides which protocols are served.
    pub(crate) fn new(
        endpoint: Endpoint,
        config: &NodeConfig,
        events: &EventSender,
        (advertiser, relay): (Advertiser, Option<Arc<RelayCounts>>),
        supervisor: Supervisor,
    ) -> Result<Self, NodeError> {
        endpoint.address_lookup().map_err(|_| NodeError::EndpointClosed)?;
        let claim = EndpointClaim::take(&endpoint).ok_or(NodeError::Taken)?;
        let host = Host::new(endpoint, config, events, (advertiser, relay), supervisor);
        Ok(Self { host: Arc::new(host), claim: Arc::new(claim) })
    }

    /// Returns whether no other network, and no builder of one, has the endpoint.
    pub(crate) fn is_sole(&self) -> bool {
        Arc::strong_count(&self.claim) == 1
    }
}

impl Host {
    /// Returns the role of a network whose configuration has `role`. An observing endpoint observes
    /// all its networks.
    pub(super) fn role_for(&self, role: Role) -> Role {
        if self.role == Role::Observer { self.role } else { role }
    }

    fn new(
        endpoint: Endpoint,
        config: &NodeConfig,
        events: &EventSender,
        (advertiser, relay): (Advertiser, Option<Arc<RelayCounts>>),
        supervisor: Supervisor,
    ) -> Self {
        let addresses = Addresses::register(&endpoint, advertiser.addrs.clone(), relay);
        let (networks, topics) = (Networks::default(), Topics::default());
        let (registration, busy) = (
            Registration::new(endpoint.clone(), supervisor.serving(), networks.has_left()),
            Counts::default(),
        );
        let mut handlers =
            Handlers::new(&registration, config.role, &networks, &busy, &addresses.knocks);
        #[cfg(feature = "blobs")]
        let (blobs, passes) = {
            let place = config.blobs.clone().filter(|_| config.role == Role::Member);
            (
                place
                    .map(Blobs::open)
                    .map(|(blobs, writer)| (blobs, supervisor.spawn("blob store", writer))),
                Passes::default(),
            )
        };
        #[cfg(feature = "blobs")]
        if let Some((blobs, _)) = &blobs {
            let (networks, passes) = (networks.clone(), passes.clone());
            let provider = Provider::new(blobs.clone(), networks, passes, busy.clone());
            handlers.serve_blobs(&registration, provider);
        }
        if config.gossip {
            handlers.serve_gossip(
                &registration,
                GossipHandler::new(topics.clone(), networks.access().clone()),
            );
        }
        let (knocks, responder) = (addresses.knocks.clone(), endpoint.clone());
        Self {
            _tasks: [
                supervisor.spawn("endpoint", canary::watch(endpoint.clone(), supervisor.clone())),
                supervisor.spawn_restarting("knocks", move || knocks.respond(responder.clone())),
            ],
            clock: Clock::start(),
            networks,
            addresses,
            topics,
            role: config.role,
            has_gossip: config.gossip,
            busy,
            filter: Filter(handlers.incoming_filter()),
            handlers: Mutex::new(Some(handlers)),
            #[cfg(feature = "blobs")]
            blobs,
            #[cfg(feature = "blobs")]
            passes,
            _advertiser: advertiser,
            // An observer needs no router.
            _watching: (config.role == Role::Member)
                .then(|| supervisor.spawn("registration", registration.watch(events.downgrade()))),
            supervisor,
            registration,
            endpoint,
        }
    }

    pub(crate) fn register(&self, router: RouterBuilder) -> Result<RouterBuilder, RegisterError> {
        self.registration.begin(&router)?;
        // A router reveals its protocols only in its debug output.
        if self.has_gossip && format!("{router:?}").contains(&format!("{:?}", iroh_gossip::ALPN)) {
            tracing::warn!(
                event = "gossip_replaced",
                "`register` replaces the router's iroh-gossip handler, which then receives nothing: use \
                 `Discovery::join_member_topic`, or give it another ALPN with `Gossip::builder().alpn(…)`"
            );
        }
        Ok(self.take_handlers()?.register(router))
    }

    pub(crate) fn serve_alone(
        &self,
        protocols: Vec<Protocol>,
        has_hooks: bool,
    ) -> Result<Acceptor, RegisterError> {
        self.registration.begin_alone()?;
        Ok(Acceptor::spawn(
            self.endpoint.clone(),
            &self.supervisor.serving(),
            self.take_handlers()?,
            protocols,
            has_hooks,
        ))
    }

    /// Accepts connections to `alpns`. With a `gate`, accepts only members.
    pub(crate) fn accept(
        &self,
        alpns: &[&[u8]],
        gate: Option<&Gate>,
    ) -> Result<Connections, RegisterError> {
        self.registration.begin_alone()?;
        Ok(Connections::accept(
            self.endpoint.clone(),
            &self.supervisor.serving(),
            self.take_handlers()?,
            alpns,
            gate,
        ))
    }

    /// Returns the dial policy for `network`, without the address ranges that bootstrap peers would
    /// add.
    pub(crate) fn policy(&self, network: &id_proto::Network) -> AddressPolicy {
        self.addresses.hubs.restrict(AddressPolicy::new(network).open(&self.endpoint.addr()))
    }

    fn take_handlers(&self) -> Result<Handlers, RegisterError> {
        let handlers = self.handlers.lock().unwrap_or_else(PoisonError::into_inner).take();
        handlers.ok_or(RegisterError::Twice)
    }

    pub(crate) fn incoming_filter(&self) -> IncomingFilter {
        self.filter.0.clone()
    }

    /// Returns the blob store, which the first network shares with those that replace its secret.
    #[cfg(feature = "blobs")]
    pub(crate) fn blobs(&self) -> Option<Blobs> {
        self.blobs.as_ref().map(|(blobs, _)| blobs.clone())
    }

    /// Closes the blob store. Called after leaving the last network.
    #[cfg(feature = "blobs")]
    pub(crate) async fn close_blobs(&self) {
        if let Some(blobs) = self.blobs()
            && timeout(CLOSE_TIMEOUT, blobs.close()).await.is_err()
        {
            warn!("timed out closing the blob store");
        }
    }
}
