//! Presents all hubs to iroh as one relay, which never fails.
//!
//! ```text
//!                                      ┌─ uplink ─ TCP ─ hub
//! iroh ─ loopback ─ proxy ─ routes ────┤
//!                                      └─ uplink ─ TCP ─ hub
//! ```
//!
//! Giving iroh the hubs' own URLs causes several problems. It never forgets a peer's relay, stays
//! connected to only one relay, and binds each path to a relay's address. With the multiplexer, a
//! connection survives both the loss of a hub and a change of its address.
//!
//! iroh reaches the multiplexer as its HTTP proxy. The relay's URL is therefore the same on every
//! machine, and stays valid if a program passes its endpoint's address to another member.

mod frame;
mod link;
mod proxy;
mod routes;
mod segments;
#[cfg(test)]
mod tests;
mod uplink;

use std::{
    fmt, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use id_proto::{
    hub::Hub,
    iroh_base::{PublicKey, SecretKey},
};
use n0_future::task::AbortOnDropHandle;
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

pub(super) use self::proxy::Proxy;
use self::{frame::Frame, uplink::Uplink};
pub use self::{
    link::{Effect, Link},
    routes::{Packet, Routes},
};
use super::{Hubs, Login};

/// Maximum number of received frames that are queued for iroh. While the queue is full, the hubs'
/// connections are not read. Origin: iroh's own queue for one relay has this size.
const MAX_INCOMING: usize = 64;

/// The multiplexer of one endpoint. Its tasks end when it is dropped and iroh has disconnected.
pub(super) struct Mux {
    shared: Arc<Shared>,
    uplinks: Mutex<Vec<Uplink>>,
    incoming: tokio::sync::Mutex<mpsc::Receiver<Bytes>>,
    runtime: Handle,
    _proxy: AbortOnDropHandle<()>,
}

/// The state that the uplinks' tasks share with the multiplexer.
struct Shared {
    key: SecretKey,
    hubs: Hubs,
    epoch: Instant,
    routes: Mutex<Routes>,
    incoming: mpsc::Sender<Bytes>,
    logins_changed: watch::Sender<()>,
}

impl Mux {
    /// Starts to serve the endpoint with this `key`. No hub is contacted before [`Self::connect`].
    pub(super) fn start(proxy: Proxy, key: SecretKey, hubs: Hubs) -> io::Result<Arc<Self>> {
        let (runtime, proxy) = (Handle::try_current().map_err(io::Error::other)?, proxy.listen()?);
        let (sender, incoming) = mpsc::channel(MAX_INCOMING);
        let shared = Shared {
            key,
            hubs,
            epoch: Instant::now(),
            routes: Mutex::default(),
            incoming: sender,
            logins_changed: watch::Sender::default(),
        };
        Ok(Arc::new_cyclic(|mux| Self {
            shared: Arc::new(shared),
            uplinks: Mutex::default(),
            incoming: incoming.into(),
            _proxy: AbortOnDropHandle::new(runtime.spawn(proxy.serve(mux.clone()))),
            runtime,
        }))
    }

    /// Keeps a connection to each of `hubs`, and to no other.
    pub(super) fn connect(&self, hubs: &[Hub]) {
        let mut uplinks = lock(&self.uplinks);
        uplinks.retain(|it| hubs.contains(&it.hub) && !it.has_outdated_refusal(&self.shared));
        for hub in hubs {
            if uplinks.iter().all(|it| it.hub != *hub) {
                uplinks.push(Uplink::spawn(*hub, self.shared.clone(), &self.runtime));
            }
        }
    }

    /// Dials `hub` now, if its last attempt has failed.
    pub(super) fn retry(&self, hub: &Hub) {
        lock(&self.uplinks).iter().filter(|it| it.hub == *hub).for_each(Uplink::retry);
    }

    /// Returns the hubs that have recently carried packets from `peer`.
    pub(super) fn carriers(&self, peer: &PublicKey) -> Vec<Hub> {
        let ids: Vec<_> = lock(&self.shared.routes).heard_at(peer.as_bytes()).collect();
        lock(&self.uplinks).iter().map(|it| it.hub).filter(|it| ids.contains(&it.id)).collect()
    }

    /// Returns whether a hub relays for this endpoint, and has not just reported `peer` as absent.
    pub(super) fn may_reach(&self, peer: &PublicKey) -> bool {
        let (logins, now) = (self.logins(), self.shared.now());
        let routes = lock(&self.shared.routes);
        let mut active = logins.iter().filter(|it| it.1 == Login::Active);
        active.any(|(hub, _)| !routes.is_absent(peer.as_bytes(), hub.id, now))
    }

    /// Returns whether a hub has carried a packet from `peer` within this time, or `peer` is a hub
    /// that responds by TCP within it.
    pub(super) async fn hears(&self, peer: PublicKey, time: Duration) -> bool {
        let heard_at = lock(&self.shared.routes).last_heard(peer.as_bytes());
        if heard_at.is_some_and(|at| self.shared.now() < at + time) {
            return true;
        }
        let own = self.logins().into_iter().find(|it| it.0.id == peer && it.1 == Login::Active);
        let Some((hub, _)) = own else { return false };
        timeout(time, segments::responds(hub)).await.unwrap_or(false)
    }

    pub(super) fn logins(&self) -> Vec<(Hub, Login)> {
        lock(&self.uplinks).iter().map(|it| (it.hub, it.link().login())).collect()
    }

    pub(super) fn login_changes(&self) -> watch::Receiver<()> {
        self.shared.logins_changed.subscribe()
    }

    /// Forwards a frame from iroh to the hubs, or responds to it if it is a ping. Never blocks.
    fn on_frame(&self, bytes: Bytes) {
        match Frame::parse(&bytes) {
            Some(Frame::To { peer, packet }) => {
                let (allowed, all) = (self.shared.hubs.allowed_for(peer), lock(&self.uplinks));
                let is_allowed =
                    |it: &&Uplink| allowed.as_ref().is_none_or(|ids| ids.contains(&it.hub.id));
                let uplinks = || all.iter().filter(is_allowed);
                let responsive = uplinks().filter_map(|it| Some((it.hub.id, it.link().rtt()?)));
                let only =
                    lock(&self.shared.routes).choose(peer, packet, responsive, self.shared.now());
                let chosen = uplinks().filter(|it| only.is_none_or(|id| id == it.hub.id));
                chosen.for_each(|it| it.send(bytes.clone()));
            }
            // The pong may be dropped if the queue is full: the queued frames already show iroh
            // that its relay is alive.
            Some(Frame::Ping(data)) => _ = self.shared.incoming.try_send(frame::pong(data)),
            _ => {}
        }
    }
}

impl fmt::Debug for Mux {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mux").finish_non_exhaustive()
    }
}

impl Shared {
    fn token(&self, hub: &Hub) -> String {
        self.hubs.token(&hub.id, &self.key.public())
    }

    fn now(&self) -> Duration {
        self.epoch.elapsed()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
