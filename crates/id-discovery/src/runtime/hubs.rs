//! The task that keeps an endpoint connected to the hubs of its network.

mod check;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use id_client::Hubs;
use id_proto::{NetworkTag, hub::Hub, iroh_base::PublicKey};
use iroh::{Watcher, endpoint::RelayStatus};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout},
};
use tracing::{info, warn};

use self::check::{CHECK_TIMEOUT, check};
use crate::{
    core::{
        hubs::{HubState, HubTable, listed},
        scale::LARGE,
    },
    net::{Context, hubs::describe},
    rpc::SecretsHandle,
    store::data_dir::{self, DataDir},
};

/// Pause between two scans of the table, per entry. Origin: they take under 1 % of a core.
const SCAN_GAP_PER_ENTRY: Duration = Duration::from_micros(100);
/// Minimum pause in a large network, whose table changes all the time in a surge. Origin: a fifth of
/// the failure timeout.
const LARGE_SCAN_GAP: Duration = Duration::from_secs(1);
/// Interval between requests for the outer address, if the NAT has changed the port. Origin: such a
/// mapping may expire after 30 s.
const MAPPING_INTERVAL: Duration = Duration::from_secs(25);
/// The same otherwise. Origin: a guess; a provider changes the address once a day at most.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(120);
/// The same without a NAT, where the node notices a new address by itself. Origin: a guess.
const UNTRANSLATED_INTERVAL: Duration = Duration::from_secs(3600);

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
    /// Has the endpoint use the hubs of the last run.
    pub(super) fn restore(&self) {
        let network = self.context().network;
        let saved = self.dir.iter().flat_map(|dir| data_dir::hubs(dir.path(), network.topic()));
        self.hubs.set(&network, saved.chain(self.hubs.list()));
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
        let mut statuses = futures::stream::select_all([endpoint.home_relay_status().stream()]);
        let (mut table, mut saved) = (HubTable::new(self.hubs.list()), self.hubs.list());
        let mut checks: FuturesUnordered<BoxFuture<'static, _>> = FuturesUnordered::new();
        let (mut in_use, mut scan_at, mut own, mut was_connected) =
            (None, Instant::now(), None, false);
        let random = rand::random();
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
                Some(statuses) = statuses.next() => {
                    let is_connected = statuses.iter().any(RelayStatus::is_connected);
                    // Between two attempts, the status has no reason.
                    let denied = statuses.iter().find(|it| it.auth_denied_reason().is_some());
                    if is_connected || denied.is_some() {
                        table.on_login(denied.and_then(|it| Some(Hub::of_url(it.url())?.id)));
                    }
                    if std::mem::replace(&mut was_connected, is_connected) != is_connected {
                        table.hurry(clock.now().mono);
                        // A new connection may come from a new outer address.
                        changed.send_if_modified(|()| is_connected);
                    }
                }
                Some((id, state)) = checks.next() => on_checked(&mut table, id, state, clock.now().mono),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            for hub in table.start_checks(clock.now().mono) {
                let met_at = routes.last_addr(&hub.candidate.id);
                checks.push(check(endpoint.clone(), hub, met_at).boxed());
            }
            addresses.hubs.report(table.known());
            if self.apply(&table, &mut in_use).await {
                changed.send_replace(());
            }
            if table.proven() != saved {
                saved = table.proven();
                self.save(saved.clone()).await;
            }
        }
    }

    /// Adopts the hubs in the table, and returns the time until the next scan.
    fn scan(&self, table: &mut HubTable, random: f64) -> Duration {
        let (context, view) = (self.context(), self.secrets.view.borrow().clone());
        let (roster, now) = (self.secrets.lock().roster().cloned(), context.clock.now());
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
    async fn apply(&self, table: &HubTable, in_use: &mut Option<(Vec<Hub>, NetworkTag)>) -> bool {
        let (usable, tag) = (table.usable(), self.networks.borrow()[0].network.tag());
        if in_use.as_ref().is_some_and(|it| (&it.0, it.1) == (&usable, tag)) {
            return false;
        }
        let (Context { endpoint, network, .. }, before) = (self.context(), self.hubs.list());
        self.hubs.set(&network, usable.clone());
        for hub in before.iter().filter(|it| !usable.contains(it)) {
            self.hubs.close_through(hub);
        }
        self.hubs.connect(&endpoint, &before).await;
        *in_use = Some((usable, tag));
        true
    }

    async fn save(&self, hubs: Vec<Hub>) {
        let (Some(dir), network) = (self.dir.clone(), self.context().network) else { return };
        if let Ok(Err(error)) = spawn_blocking(move || dir.save_hubs(network.topic(), &hubs)).await
        {
            warn!(%error, "cannot save the hubs");
        }
    }

    /// Keeps the endpoint's outer address current.
    async fn observe(self, mut changes: watch::Receiver<()>) {
        let (endpoint, mut retry) = (self.context().endpoint, CHECK_TIMEOUT);
        let is_bound = |port| endpoint.bound_sockets().iter().any(|it| it.port() == port);
        let is_own = |addr: SocketAddr| {
            addr.ip().is_loopback()
                || self.hubs.without_own(endpoint.addr()).ip_addrs().any(|it| *it == addr)
        };
        loop {
            let wait = match self.hubs.observe(&endpoint).await {
                Some(addr) if is_own(addr) => UNTRANSLATED_INTERVAL,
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

fn on_checked(table: &mut HubTable, id: PublicKey, state: HubState, now: Duration) {
    let find = |table: &HubTable| table.known().iter().find(|it| it.candidate.id == id).cloned();
    let before = find(table).map(|it| it.state);
    table.on_checked(id, state, now);
    match (find(table).filter(|_| before != Some(state)), state) {
        (None, _) => {}
        (Some(hub), HubState::Faulty(..)) => {
            warn!(event = "hub_closed", peer = %id, "the hub {}", describe(&hub));
        }
        (Some(hub), _) => info!(event = "hub_changed", peer = %id, "the hub {}", describe(&hub)),
    }
}
