//! The address lookup service that resolves every peer to the hubs, and the relay configuration
//! that the endpoint needs to reach them.

use std::{
    fmt, ptr,
    sync::{Arc, LazyLock, Mutex, MutexGuard, Once, PoisonError},
    time::Duration,
};

use futures::{StreamExt, future::ready, stream};
use id_proto::{
    hub::{ALL_HUBS_HOST, Hub},
    iroh_base::{EndpointAddr, PublicKey, RelayUrl, TransportAddr},
};
use iroh::{
    Endpoint, RelayConfig, RelayMap, Watcher,
    address_lookup::{
        AddressLookup, AddressLookupBuilder, AddressLookupBuilderError, EndpointData, EndpointInfo,
        Error, Item,
    },
};
use n0_future::{
    boxed::BoxStream,
    task::{AbortOnDropHandle, spawn},
};
use tokio::sync::watch;

use super::{
    Hubs, Login,
    black_hole::Fallback,
    mux::{Mux, Proxy},
    preset::{has_relay, is_hub_addr, warn_of},
};
use crate::{
    clock::{Instant, sleep_until},
    per_process::PerProcess,
};

/// How long iroh may take to connect to the multiplexer. Origin: this equals iroh's own timeout for
/// a relay connection.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// The URL of every endpoint's multiplexer.
static ALL_HUBS: LazyLock<RelayUrl> =
    LazyLock::new(|| format!("http://{ALL_HUBS_HOST}/").parse().expect("a valid URL"));

/// The locators of all endpoints that have this lookup service. A global list is needed because
/// iroh offers no way to get an endpoint's services.
static LOCATORS: PerProcess<Mutex<Vec<Locator>>> = PerProcess::new();

/// An endpoint's id and the memory address of its secret key. The address distinguishes endpoints
/// that were bound with the same key.
type EndpointInstance = (PublicKey, usize);

#[derive(Debug)]
pub(super) struct LookupBuilder {
    pub(super) hubs: Hubs,
    /// The endpoint's relay map, in which iroh looks up each relay's authentication token.
    pub(super) relays: RelayMap,
    pub(super) proxy: Option<Proxy>,
}

/// The hubs of one endpoint.
#[derive(Debug, Clone)]
struct Locator {
    hubs: Hubs,
    relays: RelayMap,
    instance: EndpointInstance,
    /// Without a multiplexer, iroh connects to the hubs itself.
    mux: Option<Arc<Mux>>,
}

/// The lookup service of one endpoint. Its locator stays in [`LOCATORS`] until it is dropped.
#[derive(Debug)]
struct Lookup {
    locator: Locator,
    _proxy: Option<Arc<Mux>>,
    _stalls: Option<AbortOnDropHandle<()>>,
    leak_warning: Once,
}

impl AddressLookupBuilder for LookupBuilder {
    fn into_address_lookup(
        self,
        endpoint: &Endpoint,
    ) -> Result<impl AddressLookup, AddressLookupBuilderError> {
        let Self { hubs, relays, proxy } = self;
        let settings = format!("{endpoint:?}");
        if has_relay(&settings) {
            warn_of("can displace the relays that were set after it: use either relays or hubs");
        }
        let is_proxy = proxy.as_ref().is_some_and(|it| it.is_named_in(&settings));
        let start = |proxy| Mux::start(proxy, endpoint.secret_key().clone(), hubs.clone());
        let started = proxy.map(start).transpose();
        let started =
            started.map_err(|error| AddressLookupBuilderError::from_err("hubs", error))?;
        // Use the multiplexer only if iroh is known to use its proxy. Otherwise iroh gets the hubs'
        // own URLs, which work through any proxy, including this one.
        let mux = started.clone().filter(|_| is_proxy);
        let locator = Locator { hubs, relays, instance: instance(endpoint), mux };
        locators().push(locator.clone());
        let _stalls =
            locator.fallback().map(|it| AbortOnDropHandle::new(spawn(it.examine_stalls())));
        Ok(Lookup { locator, _proxy: started, _stalls, leak_warning: Once::new() })
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let mut locators = locators();
        let first = locators.iter().position(|it| it.instance == self.locator.instance);
        first.map(|at| locators.remove(at));
    }
}

fn locators() -> MutexGuard<'static, Vec<Locator>> {
    LOCATORS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn instance(endpoint: &Endpoint) -> EndpointInstance {
    (endpoint.id(), ptr::from_ref(endpoint.secret_key()).addr())
}

impl Locator {
    fn of(endpoint: &Endpoint) -> Option<Self> {
        let instance = instance(endpoint);
        locators().iter().rfind(|it| it.instance == instance).cloned()
    }

    fn fallback(&self) -> Option<Fallback> {
        Some(Fallback { hubs: self.hubs.clone(), mux: self.mux.clone()? })
    }

    /// Returns the relays through which `peer` is dialled, and inserts them into the endpoint's
    /// relay map.
    fn locate(&self, peer: &PublicKey) -> Vec<TransportAddr> {
        if self.hubs.lock().local == Some(*peer) {
            return Vec::new();
        }
        let insert = |config: Arc<RelayConfig>| {
            self.relays.insert(config.url.clone(), config.clone());
            TransportAddr::Relay(config.url.clone())
        };
        self.connect().into_iter().map(insert).collect()
    }

    /// Connects the multiplexer to the current hubs, and returns the relays that iroh needs for them.
    fn connect(&self) -> Vec<Arc<RelayConfig>> {
        let hubs = self.hubs.list();
        if let Some(mux) = &self.mux {
            mux.connect(&hubs);
            return hubs
                .iter()
                .take(1)
                .map(|_| RelayConfig::new(ALL_HUBS.clone(), None).into())
                .collect();
        }
        let token = |hub: &Hub| self.hubs.token(&hub.id, &self.instance.0);
        hubs.iter()
            .map(|it| RelayConfig::new(it.url(), None).with_auth_token(token(it)).into())
            .collect()
    }
}

impl AddressLookup for Lookup {
    fn publish(&self, data: &EndpointData) {
        if data.addrs().any(is_hub_addr) {
            self.leak_warning.call_once(|| {
                warn_of(
                    "needs an address filter that drops `http://hubs.invalid/`: add that to yours",
                );
            });
        }
    }

    fn resolve(&self, peer: PublicKey) -> Option<BoxStream<Result<Item, Error>>> {
        let urls = Some(self.locator.locate(&peer)).filter(|it| !it.is_empty())?;
        let item = Item::new(EndpointInfo::from_parts(peer, EndpointData::new(urls)), "hubs", None);
        let head_start = self.locator.hubs.lock().head_starts.of(&peer);
        let released = async move {
            if let Some(mut is_needed) = head_start {
                is_needed.wait_for(|it| *it).await.ok()?;
            }
            Some(Ok(item))
        };
        Some(stream::once(released).filter_map(ready).boxed())
    }
}

/// Adds the endpoint's hubs to the address of a peer. iroh runs no lookup for a peer that is
/// already connected, so an additional connection would otherwise have no relayed path to fall back
/// on.
pub(crate) fn with_hubs(endpoint: &Endpoint, mut peer: EndpointAddr) -> EndpointAddr {
    peer.addrs.extend(Locator::of(endpoint).into_iter().flat_map(|it| it.locate(&peer.id)));
    peer
}

/// Returns the endpoint's hubs as a replacement for direct paths, if it has a multiplexer.
pub(crate) fn fallback(endpoint: &Endpoint) -> Option<Fallback> {
    Locator::of(endpoint)?.fallback()
}

/// Returns whether `endpoint` has hubs, and may still be waiting for the first to relay.
pub(crate) fn is_logging_in(endpoint: &Endpoint) -> bool {
    let Some(locator) = Locator::of(endpoint) else { return false };
    let logins = locator.mux.map(|it| it.logins()).unwrap_or_default();
    let has = |login| logins.iter().any(|it| it.1 == login);
    let has_begun = !logins.is_empty() || locator.hubs.list().is_empty();
    !has_begun || has(Login::Pending) && !has(Login::Active)
}

/// Replaces the multiplexer's URL in `paths` by the URLs of the hubs that have recently carried
/// packets from `peer`.
pub(crate) fn name_hubs(
    endpoint: &Endpoint,
    peer: &PublicKey,
    mut paths: Vec<TransportAddr>,
) -> Vec<TransportAddr> {
    let is_mux =
        |it: &mut TransportAddr| matches!(it, TransportAddr::Relay(url) if *url == *ALL_HUBS);
    if paths.extract_if(.., is_mux).count() > 0 {
        let mux = Locator::of(endpoint).and_then(|it| it.mux);
        let hubs = mux.iter().flat_map(|it| it.carriers(peer));
        paths.extend(hubs.map(|it| TransportAddr::Relay(it.url())));
    }
    paths
}

impl Hubs {
    /// Returns the preset of `endpoint`, if it was bound with one.
    pub fn of(endpoint: &Endpoint) -> Option<Self> {
        Locator::of(endpoint).map(|it| it.hubs)
    }

    /// Connects `endpoint` to the current hubs now, instead of at its next address lookup, and
    /// disconnects it from all other hubs.
    #[doc(hidden)]
    pub fn log_in(endpoint: &Endpoint) {
        Locator::of(endpoint).inspect(|it| _ = it.connect());
    }

    /// Returns whether one of this handle's hubs has refused `endpoint`, and none relays for it.
    pub(crate) fn have_refused(&self, endpoint: &Endpoint) -> bool {
        let (own, mux) = (self.own(), Locator::of(endpoint).and_then(|it| it.mux));
        let mut logins = mux.map(|it| it.logins()).unwrap_or_default();
        logins.retain(|(hub, _)| own.iter().any(|it| it.id == hub.id));
        let has = |login| logins.iter().any(|it| it.1 == login);
        has(Login::Refused) && !has(Login::Active)
    }
}

/// The connections of one endpoint to its hubs.
pub struct Uplinks {
    endpoint: Endpoint,
    locator: Locator,
    changes: Option<watch::Receiver<()>>,
    /// The relays that were last inserted into the endpoint. Unchanged ones are not inserted again,
    /// because each insertion makes iroh probe the network.
    inserted: Vec<Arc<RelayConfig>>,
    /// Yields whether iroh is connected to the multiplexer and uses it as its home relay.
    attachments: BoxStream<bool>,
    attachment: Login,
    /// The time at which a pending connection from iroh to the multiplexer is considered failed.
    deadline: Instant,
}

impl fmt::Debug for Uplinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Uplinks").field("locator", &self.locator).finish_non_exhaustive()
    }
}

impl Uplinks {
    /// Returns `None` if `endpoint` was bound without [`Hubs`].
    pub fn of(endpoint: &Endpoint) -> Option<Self> {
        let locator = Locator::of(endpoint)?;
        let changes = locator.mux.as_ref().map(|it| it.login_changes());
        let statuses = endpoint.home_relay_status().stream();
        let attachments =
            statuses.map(|all| all.iter().any(|it| *it.url() == *ALL_HUBS && it.is_connected()));
        Some(Self {
            endpoint: endpoint.clone(),
            locator,
            changes,
            inserted: Vec::new(),
            attachments: Box::pin(attachments.fuse()),
            attachment: Login::Pending,
            deadline: Instant::now(),
        })
    }

    /// Connects to the current hubs, and to no others, so that peers can dial the endpoint.
    pub async fn connect(&mut self) {
        let (configs, before): (_, Vec<RelayUrl>) =
            (self.locator.connect(), self.locator.relays.urls());
        for url in before.iter().filter(|url| configs.iter().all(|it| it.url != **url)) {
            if id_proto::hub::is_hub(url) {
                self.endpoint.remove_relay(url).await;
            }
        }
        for config in configs.iter().filter(|it| !self.inserted.contains(it)) {
            self.endpoint.insert_relay(config.url.clone(), config.clone()).await;
        }
        if self.inserted.is_empty() && self.attachment != Login::Active {
            (self.attachment, self.deadline) = (Login::Pending, Instant::now() + ATTACH_TIMEOUT);
        }
        self.inserted = configs;
    }

    /// Dials `hub` now, if its last attempt has failed.
    pub fn retry(&self, hub: &Hub) {
        self.locator.mux.iter().for_each(|it| it.retry(hub));
    }

    /// Returns the state of the multiplexer's connection to each hub. The result is empty without a
    /// multiplexer, because iroh does not expose the state of its own connections to the hubs.
    pub fn logins(&self) -> Vec<(Hub, Login)> {
        self.locator.mux.iter().flat_map(|it| it.logins()).collect()
    }

    /// Returns the state of iroh's connection to the multiplexer. No hub relays unless it is active.
    pub fn attachment(&self) -> Login {
        self.attachment
    }

    /// Waits until [`Self::logins`] or [`Self::attachment`] has changed. Cancel safe.
    pub async fn changed(&mut self) {
        let Some(changes) = &mut self.changes else { return std::future::pending().await };
        let before = self.attachment;
        while self.attachment == before {
            let is_pending = before == Login::Pending && !self.inserted.is_empty();
            tokio::select! {
                biased;
                // The locator keeps the sender alive, so the channel cannot close.
                _ = changes.changed() => return,
                Some(is_attached) = self.attachments.next() => if is_attached {
                    self.attachment = Login::Active;
                } else if before == Login::Active {
                    (self.attachment, self.deadline) = (Login::Pending, Instant::now() + ATTACH_TIMEOUT);
                },
                () = sleep_until(self.deadline), if is_pending => self.attachment = Login::Detached,
            }
        }
    }
}
