//! The bootstrap channel for DNS names and plain addresses.
//!
//! [`lookup`] turns a name into peers or addresses, [`probe`] turns an address into an
//! authenticated peer, and [`schedule`] decides when. This module runs their tasks and passes the
//! results to the overlay.

mod lookup;
pub(crate) mod oneshot;
mod probe;
mod schedule;
mod txt;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    panic::resume_unwind,
    sync::Arc,
    time::Duration,
};

use id_core::{
    KeyringHint,
    overlay::{Input, Source},
};
use id_proto::{
    Seed,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
};
use tokio::{sync::watch, task::JoinSet, time::sleep_until};
use tracing::warn;

#[cfg(feature = "test-util")]
pub(crate) use self::txt::peers_in;
use self::{
    lookup::{Lookup, Query, Records},
    probe::ProbeError,
    schedule::{ProbeKind, Schedule, Task},
};
use super::{Channel, Config, DISABLED, Report, Resolver};
use crate::net::{
    Context, Interfaces, KeyringHints, announce::most_useful, interfaces::NameServers, tracked,
};

/// Maximum number of times that addresses from DNS records may widen the address policy. Origin: a
/// guess; a network has few private address ranges.
const MAX_POLICY_CHANGES: usize = 64;
/// Maximum number of distinct warnings that are logged. Origin: a guess; the status line still
/// shows current problems after the limit is reached.
const MAX_WARNINGS: usize = 16;

/// Timeout of the address lookup for an id. Origin: a working DHT responds within a second, and the
/// next lookup of the name retries.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts the channel. It idles while there are neither `names` nor `seeds`.
pub(super) fn spawn(
    config: Config,
    seeds: watch::Receiver<Vec<Seed>>,
    resolver: Resolver,
) -> Channel {
    let (report, status) = Report::new("dns");
    let supervisor = resolver.context.supervisor.clone();
    let start = move || run(config.clone(), seeds.clone(), resolver.clone(), report.clone());
    Channel { status, _running: supervisor.spawn_restarting("dns", start) }
}

fn run(
    config: Config,
    seeds: watch::Receiver<Vec<Seed>>,
    resolver: Resolver,
    report: Report,
) -> impl Future<Output = ()> {
    let Config { dns_names: names, hosts, keyrings, has_other_networks, .. } = config;
    let Context { endpoint, network, .. } = &resolver.context;
    let mut schedule = Schedule::new(endpoint.id(), rand::random());
    schedule.set_queries(Query::all(&names, &seeds.borrow()));
    if schedule.is_empty() {
        report.last.send_replace(DISABLED.to_owned());
    }
    let driver = Driver {
        lookup: Lookup::new(endpoint, network, &hosts),
        schedule,
        tasks: JoinSet::new(),
        peers: BTreeMap::new(),
        warnings: BTreeSet::new(),
        n_policy_changes: 0,
        keyrings,
        has_other_networks,
        resolver,
        report,
    };
    driver.run(names, seeds)
}

struct Driver {
    lookup: Lookup,
    schedule: Schedule,
    tasks: JoinSet<Outcome>,
    /// The peers that the configured names and addresses currently resolve to.
    peers: BTreeMap<PublicKey, EndpointAddr>,
    warnings: BTreeSet<String>,
    n_policy_changes: usize,
    keyrings: Option<KeyringHints>,
    has_other_networks: Arc<dyn Fn() -> bool + Send + Sync>,
    resolver: Resolver,
    report: Report,
}

enum Outcome {
    Lookup(Query, Result<Records, String>),
    Probe(SocketAddr, Result<PublicKey, ProbeError>),
    /// The address lookup for ids from TXT records has ended.
    Located,
}

impl Driver {
    async fn run(mut self, names: Vec<String>, mut seeds: watch::Receiver<Vec<Seed>>) {
        let Context { endpoint, clock, mut view, .. } = self.resolver.context.clone();
        // Only a closed endpoint has no resolver.
        let Ok(dns) = endpoint.dns_resolver() else { return };
        let mut servers = NameServers::new();
        loop {
            self.start_due_tasks();
            let (deadline, is_active) = (self.schedule.deadline(), !self.schedule.is_empty());
            let due = clock.instant(deadline.unwrap_or_default());
            tokio::select! {
                () = sleep_until(due.into()), if deadline.is_some() => {}
                () = servers.changed(dns), if self.schedule.uses_dns() => self.schedule.restart(clock.now().mono),
                Some(outcome) = self.tasks.join_next() => match outcome {
                    Ok(Outcome::Lookup(query, result)) => self.on_lookup(&query, result),
                    Ok(Outcome::Probe(addr, result)) => self.on_probe(addr, result),
                    Ok(Outcome::Located) => {}
                    // The schedule would wait forever for the result of a panicked task, so
                    // propagate the panic, which restarts the channel.
                    Err(error) => if let Ok(panic) = error.try_into_panic() {
                        resume_unwind(panic)
                    },
                },
                changed = seeds.changed() => match changed {
                    Ok(()) => self.reconfigure(Query::all(&names, &seeds.borrow_and_update())),
                    Err(_) => return,
                },
                changed = view.changed(), if is_active => if changed.is_err() {
                    return;
                },
            }
        }
    }

    fn start_due_tasks(&mut self) {
        let context = &self.resolver.context;
        let (view, now) = (context.view.borrow().clone(), context.clock.now().mono);
        self.schedule.set_isolated(view.isolated, now);
        for task in self.schedule.poll(now, |peer| view.hears(peer, now)) {
            let (lookup, context) = (self.lookup.clone(), context.clone());
            match task {
                Task::Lookup(query) => {
                    let version = self.schedule.only_version(&query);
                    self.tasks.spawn(tracked(async move {
                        let result = lookup.resolve(&query, version).await;
                        Outcome::Lookup(query, result)
                    }))
                }
                Task::Probe(addr) => {
                    let kind = self.schedule.probe_kind(&addr);
                    self.tasks.spawn(tracked(async move {
                        Outcome::Probe(addr, identify(&context, addr, kind).await)
                    }))
                }
            };
        }
    }

    /// Applies new bootstrap settings. The change has also reset the address policy, so all peers
    /// are submitted again.
    fn reconfigure(&mut self, queries: BTreeSet<Query>) {
        self.schedule.set_queries(queries);
        self.n_policy_changes = 0;
        self.update_peers();
        self.submit(self.peers.keys().copied().collect());
    }

    fn on_lookup(&mut self, query: &Query, result: Result<Records, String>) {
        let mut listed = Vec::new();
        if let Ok(records) = &result {
            listed.extend(records.peers.iter().map(|peer| peer.id));
            if let Some(tag) = &records.foreign_ticket {
                self.warn_once(format!("ignoring a ticket in the DNS for another network ({tag})"));
            }
            if records.exposes_secret {
                self.warn_once(
                    "a ticket in the DNS exposes a network's secret; the secret is ignored"
                        .to_owned(),
                );
            }
        }
        let context = &self.resolver.context;
        let (view, now) = (context.view.borrow().clone(), context.clock.now().mono);
        self.schedule.on_lookup(query, result, now, |peer| view.hears(peer, now));
        self.update_peers();
        self.submit(listed);
    }

    fn on_probe(&mut self, addr: SocketAddr, result: Result<PublicKey, ProbeError>) {
        // While a secret is rotated, seeds are expected to be in only one of the networks.
        if let Err(error @ ProbeError::OtherNetwork(_)) = &result
            && !(self.has_other_networks)()
        {
            self.warn_once(format!("cannot join through {addr}: {error}"));
        }
        // The secret may have been rotated while this node was down.
        if let (Err(ProbeError::OtherNetwork(id)), Some(keyrings)) = (&result, &self.keyrings) {
            let _ = keyrings
                .try_send(KeyringHint::Elsewhere(EndpointAddr::new(*id).with_ip_addr(addr)));
        }
        let found = result.iter().copied().collect();
        self.schedule.on_probe(addr, result, self.resolver.context.clock.now().mono);
        self.update_peers();
        self.submit(found);
    }

    /// Withdraws the peers that no name leads to any more, and updates the status line.
    fn update_peers(&mut self) {
        let before = std::mem::replace(&mut self.peers, self.schedule.peers());
        for peer in before.into_keys().filter(|peer| !self.peers.contains_key(peer)) {
            self.resolver.withdraw(Source::Dns, peer);
        }
        self.report.set(if self.schedule.is_empty() {
            DISABLED.to_owned()
        } else {
            self.schedule.summary()
        });
    }

    /// Passes current peers to the overlay.
    fn submit(&mut self, ids: Vec<PublicKey>) {
        let peers = ids.into_iter().filter_map(|id| self.peers.get(&id).cloned());
        let (bare, addressed): (Vec<_>, Vec<_>) = peers.partition(EndpointAddr::is_empty);
        let interfaces = Interfaces::when_needed();
        for peer in addressed {
            let peer = most_useful(peer, &interfaces);
            id_client::default_route::note_configured(&peer);
            self.open_policy(&peer);
            self.resolver.submit(Source::Dns, peer);
        }
        if !bare.is_empty() {
            let locate = self.resolver.clone().resolve(
                Source::Dns,
                bare.iter().map(|peer| peer.id).collect(),
                LOCATE_TIMEOUT,
            );
            self.tasks.spawn(tracked(async {
                locate.await;
                Outcome::Located
            }));
        }
    }

    /// Widens the address policy to the address ranges of `peer`, as is done for a configured peer.
    fn open_policy(&mut self, peer: &EndpointAddr) {
        let context = &self.resolver.context;
        let has_changed = self.n_policy_changes < MAX_POLICY_CHANGES
            && context.policy.send_if_modified(|policy| {
                let before = policy.clone();
                *policy = before.clone().open(peer);
                *policy != before
            });
        if has_changed {
            self.n_policy_changes += 1;
            self.resolver.send(Input::PolicyChanged(context.policy_at(&context.endpoint.addr())));
        }
    }

    fn warn_once(&mut self, message: String) {
        if self.warnings.len() < MAX_WARNINGS && !self.warnings.contains(&message) {
            warn!("{message}");
            self.warnings.insert(message);
        }
    }
}

/// Returns the id of the member at `addr`, which may be this node.
async fn identify(
    context: &Context,
    addr: SocketAddr,
    kind: ProbeKind,
) -> Result<PublicKey, ProbeError> {
    let id = match kind {
        ProbeKind::Full => probe::node_key(context, addr).await?,
        ProbeKind::Busy => probe::server_key(&context.endpoint, addr).await?,
        ProbeKind::BriefWithoutKnock => probe::server_key_briefly(&context.endpoint, addr).await?,
        ProbeKind::Brief => probe::node_key_briefly(context, addr).await?,
    };
    if id == context.endpoint.id() || is_member_at(context, &id, addr) {
        return Ok(id);
    }
    if !context.access.admits(&id) {
        return Err(ProbeError::Denied(id));
    }
    context.addresses.hubs.report_named(id, addr);
    probe::authenticate(&context.endpoint, &context.network, id, addr).await?;
    context.evidence.note_proof(id);
    Ok(id)
}

/// Returns whether `id` is already present in the topic and announces `addr`.
fn is_member_at(context: &Context, id: &PublicKey, addr: SocketAddr) -> bool {
    let view = context.view.borrow();
    !view.isolated
        && view.hears(id, context.clock.now().mono)
        && view
            .entry(id)
            .is_some_and(|entry| entry.announcement.addrs.contains(&TransportAddr::Ip(addr)))
}
