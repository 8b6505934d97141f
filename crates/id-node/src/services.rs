//! Services: named TCP ports that the members of a private network reach through their nodes.
//!
//! ```text
//! id-cli connect ─TCP─▶ local ───▶ dial ─QUIC─▶ provide ─TCP─▶ backend ◀─ check
//! an application ─TCP─▶ forward ──┘ │              │                        │
//!                        dns ─▶ directory       registry ◀──────────────────┘
//!                                   ▲──── tags ────┘
//! ```
//!
//! `access`, `registry`, `directory` and `dns::zone` decide, without I/O. [`id_streams`] moves the
//! bytes of a connection.

mod access;
mod access_log;
mod backend;
mod census;
mod check;
mod dial;
mod directory;
pub mod dns;
mod forward;
mod liveness;
mod local;
mod loss;
mod metrics;
mod provide;
mod race;
mod registry;
mod report;
mod throttle;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use id_discovery::{
    DataDir, Discovery,
    daemon::{Gate, Protocol, Rate, Reader, Roster, Supervisor, membership::View},
};
use id_proto::{
    Tags,
    iroh_base::PublicKey,
    services::{
        ServiceName,
        wire::{LOCAL_ALPN, MEMBER_ALPN},
    },
};
pub use id_settings::service::Config;
use id_settings::service::Spec;
use id_streams::{carrier, window::Budget};
use iroh::Endpoint;
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::warn;

pub(crate) use self::report::Reporter;
use self::{
    access_log::AccessLog, backend::Connector, dial::Dialler, directory::Directory,
    metrics::Refusals, registry::Registry, throttle::Throttle,
};

/// Maximum number of connections to backends, and separately from local programs. Origin: twice
/// nginx's default.
const MAX_CONNECTIONS: usize = 2048;
/// The file descriptors that connections leave to the rest of the node. Origin: a guess.
const RESERVED_FILES: usize = 768;
/// Interval at which allow lists and open connections are checked against the names in the roster.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// The longest time for which the first checks delay the node's start. Origin: a guess.
const STARTUP_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a refusal waits for a newcomer's admission. Origin: half the timeout for opening a stream.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The rate at which requests make the node pull the roster. Origin: a guess; one pull brings all
/// admissions that the peer knows.
const PULL_RATE: Rate = Rate { burst: 16, gap: Duration::from_millis(250) };
/// The shortest interval between such pulls from one peer. Origin: two fit into a wait for its
/// admission.
const PULL_INTERVAL: Duration = Duration::from_secs(3);
/// The interval at which a request checks for the end of a join. Origin: a few round trips.
const JOIN_POLL: Duration = Duration::from_millis(50);

/// Returns a warning for each entry of an allow list that denotes no machine of `roster`, at the
/// Unix time `now`.
pub(crate) fn allow_warnings(specs: &[Spec], roster: &Roster, now: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    for Spec { name, allow, .. } in specs {
        warnings.extend(access::unmatched(Some(roster), allow, now).into_iter().map(|entry| {
            let entry = id_render::sanitize::text(&entry.to_string()).into_owned();
            format!(
                "service {name}: allow={entry} names no member and no open invitation; see \
                 `id-cli members`"
            )
        }));
    }
    warnings
}

/// The services of a node. Dropping this stops their tasks.
#[derive(Debug)]
pub struct Services {
    shared: Arc<Shared>,
    supervisor: Supervisor,
    checks: Mutex<BTreeMap<ServiceName, (Spec, AbortOnDropHandle<()>)>>,
}

#[derive(Debug)]
struct Shared {
    endpoint: Endpoint,
    reader: Reader,
    views: watch::Receiver<Arc<View>>,
    gate: Gate,
    registry: watch::Sender<Registry>,
    open: watch::Sender<registry::Usage>,
    /// One permit for each local program, and for each forwarded connection.
    clients: Arc<Semaphore>,
    /// The refusals that local programs have got.
    failures: Refusals,
    access_log: Mutex<AccessLog>,
    pulls: Mutex<Throttle<PublicKey>>,
    budget: Arc<Budget>,
    connector: Connector,
    dialler: Dialler,
    /// The id of the data directory's `operator-key`.
    owner: Option<PublicKey>,
    /// Locked during a change, so that the file and the registry agree.
    data_dir: Mutex<Option<Arc<DataDir>>>,
    stop: CancellationToken,
}

/// The services of a node that has not announced itself yet.
#[derive(Debug)]
pub(crate) struct Startup {
    config: Config,
    registry: watch::Sender<Registry>,
    connector: Connector,
    data_dir: Option<Arc<DataDir>>,
}

impl Startup {
    /// Checks each service once, so that the first announcement has its health.
    pub(crate) async fn check(
        endpoint: &Endpoint,
        config: Config,
        data_dir: Option<Arc<DataDir>>,
    ) -> Self {
        let drained = data_dir.as_deref().map(DataDir::load_drained).unwrap_or_default();
        let registry = watch::Sender::new(Registry::new(drained, config.clone()));
        let connector = Connector::new(endpoint.clone());
        let checks = config.specs.iter().map(|it| check::once(&connector, it, &registry));
        let _ = timeout(STARTUP_TIMEOUT, join_all(checks)).await;
        Self { config, registry, connector, data_dir }
    }

    /// Returns all of the node's tags.
    pub(crate) fn tags(&self) -> Tags {
        self.registry.borrow().tags()
    }
}

impl Services {
    /// Returns a node's services, and the protocols that they need.
    pub(crate) fn new(node: &Discovery, startup: Startup) -> (Self, Vec<Protocol>) {
        let Startup { config, registry, connector, data_dir } = startup;
        let wanted = 2 * MAX_CONNECTIONS + RESERVED_FILES;
        let files = rlimit::increase_nofile_limit(wanted as u64).unwrap_or(1024).min(wanted as u64);
        let max_connections = ((files as usize).saturating_sub(RESERVED_FILES) / 2).max(16);
        let owner = data_dir
            .as_ref()
            .and_then(|it| id_discovery::daemon::data_dir::operator_key(it.path()).ok()?);
        let shared = Arc::new(Shared {
            endpoint: node.endpoint().clone(),
            reader: node.reader(),
            views: node.watch(),
            gate: node.gate(),
            registry,
            open: watch::Sender::new(registry::Usage::new(max_connections)),
            clients: Semaphore::new(max_connections).into(),
            failures: Refusals::default(),
            access_log: Mutex::default(),
            pulls: Mutex::new(Throttle::new(PULL_RATE, PULL_INTERVAL)),
            budget: Arc::default(),
            connector,
            dialler: Dialler::default(),
            owner: owner.map(|key| key.public()),
            data_dir: Mutex::new(data_dir),
            stop: CancellationToken::new(),
        });
        let protocols = match node.network().is_private() {
            true => vec![
                Protocol {
                    alpn: MEMBER_ALPN,
                    transport: liveness::lasting(carrier::unadmitted()),
                    handler: node.members_only(provide::Handler::new(&shared)).into(),
                },
                Protocol {
                    alpn: LOCAL_ALPN,
                    transport: carrier::unadmitted(),
                    handler: local::Handler::new(&shared).into(),
                },
            ],
            false => Vec::new(),
        };
        // These tasks end with this handle, which outlives the node.
        let supervisor = node.supervisor().untracked();
        shared.spawn(shared.clone().review_rules());
        let services = Self { shared, supervisor, checks: Mutex::default() };
        services.configure(config);
        (services, protocols)
    }

    pub(crate) fn reporter(&self) -> Reporter {
        Reporter(Arc::downgrade(&self.shared))
    }

    /// Applies new settings. A service keeps its health unless its port or check has changed.
    pub fn configure(&self, config: Config) {
        let mut checks = lock(&self.checks);
        checks.retain(|_, (old, _)| config.specs.contains(old));
        self.shared.registry.send_modify(|it| it.configure(config.clone()));
        for spec in config.specs {
            checks.entry(spec.name.clone()).or_insert_with(|| {
                let (shared, checked) = (self.shared.clone(), spec.clone());
                let start = move || check::run(shared.clone(), checked.clone());
                (spec, self.supervisor.spawn_restarting("service check", start))
            });
        }
    }

    /// Calls `announce` with all of the node's tags, now and after each change. Never returns.
    pub async fn follow_tags(&self, announce: impl AsyncFn(Tags)) {
        let (mut registry, mut last) = (self.shared.registry.subscribe(), None);
        loop {
            let tags = registry.borrow_and_update().tags();
            if last.replace(tags.clone()).as_ref() != Some(&tags) {
                announce(tags).await;
            }
            // This cannot fail: `self` holds the sender.
            let _ = registry.changed().await;
        }
    }

    /// Serves DNS until the handle is dropped.
    pub(crate) fn serve_dns(&self, sockets: dns::Sockets) -> AbortOnDropHandle<()> {
        let server = Arc::new(dns::Server::new(self.shared.clone(), sockets));
        self.supervisor.spawn_restarting("dns server", move || server.clone().run())
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Shared {
    fn directory(&self) -> Directory {
        Directory::of(&self.reader.responder())
    }

    fn uptime(&self) -> Duration {
        self.reader.responder().clock.now().mono
    }

    /// Waits until the roster has all `peers` or `is_done` holds, at most for [`ADMISSION_TIMEOUT`].
    ///
    /// Admissions spread in batches, so a newcomer can call before its record has arrived. This
    /// node may also have lost records to a damaged file or a wrong clock. A member has its own
    /// record, so the node pulls from it. That gives a caller no new power: any holder of the
    /// secret can cause a pull by a notice.
    async fn await_admission(&self, peers: &[PublicKey], is_done: impl Fn(&Directory) -> bool) {
        let deadline = self.uptime() + ADMISSION_TIMEOUT;
        while self.uptime() < deadline {
            let directory = self.directory();
            let missing: Vec<_> = peers.iter().filter(|it| directory.is_unlisted(**it)).collect();
            if missing.is_empty() || is_done(&directory) {
                return;
            }
            let sources = directory.attester().into_iter().chain(missing.into_iter().copied());
            for peer in sources.filter(|it| *it != self.endpoint.id()) {
                if lock(&self.pulls).admits(peer, self.uptime()) {
                    self.reader.responder().pull_roster_from(peer);
                }
            }
            sleep(JOIN_POLL).await;
        }
    }

    /// Warns once of each entry of an allow list that denotes no machine. Never returns.
    async fn review_rules(self: Arc<Self>) {
        let (mut registry, mut reported) = (self.registry.subscribe(), BTreeSet::new());
        loop {
            let list = registry.borrow_and_update().principals();
            let unmatched: BTreeSet<_> =
                self.directory().unmatched(&list).iter().map(ToString::to_string).collect();
            for rule in unmatched.difference(&reported) {
                warn!(
                    event = "allow_unmatched",
                    allow = rule,
                    "an allow list names no member and no open invitation; see `id-cli members`"
                );
            }
            reported = unmatched;
            let interval = if list.is_empty() { Duration::MAX } else { REVIEW_INTERVAL };
            let _ = timeout(interval, registry.changed()).await;
        }
    }

    /// Returns whether the table is still incomplete after the start.
    fn is_joining(&self) -> bool {
        let responder = self.reader.responder();
        let view = responder.view.borrow().clone();
        responder.is_joining(&view)
    }

    /// Returns whether the table may be incomplete.
    fn has_doubt(&self) -> bool {
        let responder = self.reader.responder();
        let view = responder.view.borrow().clone();
        responder.doubt(&view).is_some()
    }

    /// Spawns a task that ends with the node at the latest.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(task));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
