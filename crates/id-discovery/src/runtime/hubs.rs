//! The task that keeps an endpoint connected to the hubs of its network.

mod check;
#[cfg(test)]
mod tests;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, ready},
    stream::FuturesUnordered,
};
use id_client::{
    AddressPolicy, Hubs,
    internals::{Login, Uplinks},
};
use id_core::{
    LARGE, View,
    hubs::{HubState, HubTable, Known, listed},
    membership::Entry,
};
use id_proto::{NetworkTag, hub::Hub, iroh_base::PublicKey};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{info, warn};

use self::check::{CHECK_TIMEOUT, check};
use crate::{
    net::{Context, hubs::describe},
    rpc::SecretsHandle,
    store::data_dir::{self, DataDir},
};

/// Pause between two scans of the table, per entry. Origin: scans then take under 1 % of a core.
const SCAN_GAP_PER_ENTRY: Duration = Duration::from_micros(100);
/// Minimum pause between scans in a large network, whose table changes constantly while many nodes
/// join. Origin: this is a fifth of the default failure timeout.
const LARGE_SCAN_GAP: Duration = Duration::from_secs(1);
/// The initial interval between requests for the endpoint's outer address, if the NAT translates
/// the port. Origin: such a NAT mapping may expire after 30 s.
const MAPPING_INTERVAL: Duration = Duration::from_secs(25);
/// The initial interval between those requests if the NAT preserves the port. Origin: a guess; a
/// provider changes the address at most once a day.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(120);
/// The factor by which the interval grows while the outer address stays the same, and the maximum
/// interval. Origin: each request takes 20 kB. Long intervals are safe, because a new address also
/// breaks the connections to the hubs, which triggers a request.
const STABLE_FACTOR: u32 = 4;
const MAX_STABLE_INTERVAL: Duration = Duration::from_secs(900);
/// The interval between those requests without a NAT, where the node notices a new address by
/// itself. Origin: a guess.
const NO_NAT_INTERVAL: Duration = Duration::from_secs(3600);

/// The handles of the task.
#[derive(Clone)]
pub(super) struct HubTask {
    pub(super) hubs: Hubs,
    /// The networks, the one in use first.
    pub(super) networks: watch::Receiver<Vec<Context>>,
    pub(super) secrets: SecretsHandle,
    pub(super) dir: Option<Arc<DataDir>>,
}

impl HubTask {
    /// Configures the endpoint with the hubs saved in the last run and the `given` ones. This is
    /// done at startup, because a dial that begins before any hub is known cannot reach a peer
    /// behind NAT.
    pub(super) fn restore(&self, given: impl Iterator<Item = Hub>) {
        let view = self.secrets.view.clone();
        let own = view.borrow().own.clone();
        // This node may have been a hub in its last run only, and its first ticket lists these hubs.
        let is_current = |it: &Hub| it.id != own.node_id || own.tag(id_proto::hub::TAG).is_some();
        self.hubs
            .set(&self.context().network, self.load().into_iter().filter(is_current).chain(given));
        self.hubs.set_members(move |peer| {
            let view = view.borrow();
            view.entry(peer).is_some() || view.absent(peer).is_some()
        });
    }

    fn load(&self) -> Vec<Hub> {
        let network = self.context().network;
        self.dir.iter().flat_map(|dir| data_dir::hubs(dir.path(), network.topic())).collect()
    }

    /// Runs until the node stops.
    pub(super) async fn run(self) {
        let observer = self.clone();
        let (hubs_changed, changes) = watch::channel(());
        tokio::select! {
            () = self.follow(hubs_changed) => {}
            () = observer.observe(changes) => {}
        }
    }

    fn context(&self) -> Context {
        self.networks.borrow()[0].clone()
    }

    async fn follow(mut self, changed: watch::Sender<()>) {
        let Context { endpoint, clock, addresses, routes, .. } = self.context();
        let (mut view, mut own_addrs) = (self.secrets.view.clone(), self.context().own_addrs());
        let Some(mut uplinks) = Uplinks::of(&endpoint) else { return };
        let (mut table, mut saved) = (HubTable::new(self.hubs.list()), self.load());
        let mut checks: FuturesUnordered<BoxFuture<'static, _>> = FuturesUnordered::new();
        // At most one save runs, beside the loop, so that a slow disk does not delay the hubs.
        let mut saves = FuturesUnordered::new();
        let (mut in_use, mut scan_at, mut own) = (None, Instant::now(), None);
        let (random, mut named, mut logged) =
            (rand::random(), addresses.hubs.named.subscribe(), Vec::new());
        view.mark_changed();
        loop {
            let due = table.due().map(|at| Instant::from_std(clock.instant(at)));
            let scan = async {
                sleep_until(scan_at).await;
                view.changed().await
            };
            tokio::select! {
                changed = scan => match changed {
                    Ok(()) => scan_at = Instant::now() + self.scan(&mut table, random),
                    Err(_) => return,
                },
                changed = self.networks.changed() => if changed.is_err() {
                    return;
                },
                Some(addr) = own_addrs.next() => if own.replace(addr.clone()) != Some(addr) {
                    table.hurry(clock.now().mono);
                    changed.send_replace(());
                },
                () = uplinks.changed() => {}
                Some(()) = saves.next() => {}
                Ok(()) = named.changed() => for (id, addr) in named.borrow().iter() {
                    table.on_named(*id, *addr, clock.now().mono);
                },
                Some((id, state)) = checks.next() => {
                    table.on_checked(id, state, clock.now().mono).inspect(|it| uplinks.retry(it));
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            if self.apply(&table, &mut in_use) {
                uplinks.connect().await;
                changed.send_replace(());
            }
            // A new connection to a hub may come from a new outer address, so request that address
            // again.
            changed.send_if_modified(|()| table.on_logins(&uplinks.logins(), clock.now().mono));
            for hub in table.start_checks(clock.now().mono) {
                let met_at = routes.last_addr(&hub.candidate.id);
                checks.push(check(endpoint.clone(), hub, met_at).boxed());
            }
            let known = table.known().iter().map(|it| it.with_attachment(uplinks.attachment()));
            let known: Vec<_> = known.collect();
            let ipv4_addrs = addresses.hubs.ipv4_addrs(endpoint.id());
            addresses.hubs.report(&known);
            // Request the outer address again when the hubs' IPv4 addresses change. After a
            // restart, the announcements that contain them arrive only after the first request has
            // been answered.
            if addresses.hubs.ipv4_addrs(endpoint.id()) != ipv4_addrs
                && endpoint.addr().ip_addrs().any(SocketAddr::is_ipv6)
            {
                changed.send_replace(());
            }
            log_changes(&known, &mut logged);
            if saves.is_empty() && table.proven() != saved {
                saved = table.proven();
                saves.push(self.clone().save(saved.clone()));
            }
        }
    }

    /// Updates `table` with the hubs in the peer table, and returns the time until the next scan.
    fn scan(&self, table: &mut HubTable, random: f64) -> Duration {
        let (context, view) = (self.context(), self.secrets.view.borrow().clone());
        let (roster, now) = (self.secrets.current().roster().cloned(), context.clock.now());
        let (me, policy) = (context.endpoint.id(), context.policy_at(&context.own_addr()));
        let may_return = |id: &PublicKey| {
            let is_unknown = view.entry(id).is_none() && *id != me;
            let is_missed = view.gone_entry(id).is_some() || view.isolated || !view.has_joined();
            is_unknown && is_missed && !context.access.list().denies(id)
        };
        let listed = listed(&view, roster.as_ref(), &policy, now.unix.as_secs());
        table.update(listed, may_return, now.mono);
        table.set_size(view.entries.len(), random);
        let gap = SCAN_GAP_PER_ENTRY * view.entries.len() as u32;
        if view.entries.len() > LARGE { gap.max(LARGE_SCAN_GAP) } else { gap }
    }

    /// Passes the usable hubs and the secret in use to the endpoint. Returns whether they are new.
    fn apply(&self, table: &HubTable, in_use: &mut Option<(Vec<Hub>, NetworkTag)>) -> bool {
        // A hub relays the packets for an id to only one of the nodes that have its key.
        let is_on_standby = *self.networks.borrow()[0].standby.borrow();
        let usable = if is_on_standby { Vec::new() } else { table.usable() };
        let tag = self.networks.borrow()[0].network.tag();
        if in_use.as_ref().is_some_and(|it| (&it.0, it.1) == (&usable, tag)) {
            return false;
        }
        self.hubs.set(&self.context().network, usable.clone());
        *in_use = Some((usable, tag));
        true
    }

    async fn save(self, hubs: Vec<Hub>) {
        let (Some(dir), network) = (self.dir.clone(), self.context().network) else { return };
        if let Ok(Err(error)) = spawn_blocking(move || dir.save_hubs(network.topic(), &hubs)).await
        {
            warn!(%error, "cannot save the hubs");
        }
    }

    /// Requests the endpoint's outer address from the hubs at these IPv4 addresses, and offers it to
    /// peers.
    async fn observe_ipv4(&self, hubs: Vec<SocketAddr>) -> Option<SocketAddr> {
        let Context { endpoint, addresses, .. } = self.context();
        let requests = hubs.into_iter().map(|hub| addresses.knocks.reflect(&endpoint, hub));
        let is_valid = |it: &SocketAddr| it.is_ipv4() && AddressPolicy::is_global(it.ip());
        let mut valid = requests.collect::<FuturesUnordered<_>>().filter(|it| ready(is_valid(it)));
        let addr = timeout(2 * CHECK_TIMEOUT, valid.next()).await.ok()??;
        self.hubs.offer(&endpoint, addr).await;
        Some(addr)
    }

    /// Keeps the endpoint's outer address current.
    async fn observe(self, mut changes: watch::Receiver<()>) {
        let (endpoint, mut retry) = (self.context().endpoint, CHECK_TIMEOUT);
        let is_bound = |port| endpoint.bound_sockets().iter().any(|it| it.port() == port);
        let is_own = |addr: SocketAddr| {
            addr.ip().is_loopback()
                || self.hubs.without_own(endpoint.addr()).ip_addrs().any(|it| *it == addr)
        };
        let (mut last, mut wait) = (None, MAPPING_INTERVAL);
        loop {
            let observed = match self.context().addresses.hubs.are_all_off() {
                true => None,
                false => self.hubs.observe(&endpoint).await,
            };
            // A hub that is reached by IPv6 does not see the address that IPv4 peers need.
            let hubs = self.context().addresses.hubs.ipv4_addrs(endpoint.id());
            let has_ipv4 = endpoint.addr().ip_addrs().any(SocketAddr::is_ipv4);
            let needs_ipv4 =
                observed.is_some_and(|it| it.is_ipv6()) && has_ipv4 && !hubs.is_empty();
            let observed = match needs_ipv4 {
                true => self.observe_ipv4(hubs).await.or(observed),
                false => observed,
            };
            let is_stable = std::mem::replace(&mut last, observed) == observed;
            wait = match observed {
                // The request for the IPv4 address has failed. The hub may be unreachable by IPv4,
                // so retry rarely.
                Some(addr) if needs_ipv4 && addr.is_ipv6() => MAX_STABLE_INTERVAL,
                Some(addr) if is_own(addr) => NO_NAT_INTERVAL,
                Some(_) if is_stable => MAX_STABLE_INTERVAL.min(STABLE_FACTOR * wait),
                Some(addr) if is_bound(addr.port()) => OBSERVE_INTERVAL,
                Some(_) => MAPPING_INTERVAL,
                None => {
                    retry = OBSERVE_INTERVAL.min(2 * retry);
                    retry
                }
            };
            match timeout(wait, changes.changed()).await {
                Ok(Ok(())) => retry = CHECK_TIMEOUT,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    }
}

/// Logs a warning as soon as the table contains a hub. This runs only for an endpoint that cannot
/// use hubs.
pub(super) async fn warn_of_unused(mut view: watch::Receiver<Arc<View>>) {
    let is_hub = |it: &Arc<Entry>| it.announcement.tag(id_proto::hub::TAG).is_some();
    while !view.borrow_and_update().entries.iter().any(is_hub) {
        sleep(LARGE_SCAN_GAP).await;
        if view.changed().await.is_err() {
            return;
        }
    }
    warn!(
        event = "hubs_unused",
        "this endpoint cannot use the network's hubs, and so may not reach members behind NAT: bind it \
         with the preset `&Invitation` or `&Hubs`"
    );
}

/// Logs each hub whose state differs from the `logged` one.
fn log_changes(hubs: &[Known], logged: &mut Vec<(PublicKey, String)>) {
    logged.retain(|(id, _)| hubs.iter().any(|it| it.candidate.id == *id));
    for hub in hubs.iter().filter(|it| !it.is_pending()) {
        let (peer, text) = (hub.candidate.id, describe(hub));
        if logged.extract_if(.., |it| it.0 == peer).last().is_none_or(|it| it.1 != text) {
            match (hub.state, hub.login) {
                (HubState::Faulty(..), _) | (_, Some(Login::Detached)) if !hub.relays() => {
                    warn!(event = "hub_closed", %peer, "the hub {text}")
                }
                (HubState::Up(_), Some(Login::Refused)) => {
                    warn!(event = "relay_denied", %peer, "the hub {text}")
                }
                _ => info!(event = "hub_changed", %peer, "the hub {text}"),
            }
        }
        logged.push((peer, text));
    }
}
