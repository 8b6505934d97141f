//! Makes the requests that fetch keyrings and roster records, as the core's schedules demand.

use std::{collections::BTreeSet, time::Duration};

use id_client::{AskError, Client, FailKind};
use id_proto::{
    Network, SyncRequest,
    iroh_base::{EndpointAddr, PublicKey},
    roster::{Summary, SyncResponse},
};
use rand::{random, seq::IteratorRandom};
use tokio::{task::JoinSet, time::timeout};

use super::task::Parts;
use crate::core::{
    KeyringHint, Role,
    keyring_sync::{Company, KeyringSync, MAX_POLLED},
    sync_queue::{SyncJob, SyncKind, SyncQueue},
};

/// Timeout of each step of a request. Origin: a few satellite round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a whole request. Origin: the server gives up then.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(120);

/// A finished request.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) job: SyncJob,
    pub(super) result: Result<SyncResponse, AskError>,
    /// Whether the peer predates `Sync`, so that the response has no summary.
    is_legacy: bool,
}

pub(super) struct Syncer {
    parts: Parts,
    schedule: KeyringSync,
    queue: SyncQueue,
    pub(super) in_flight: JoinSet<Outcome>,
    /// The peers of the previous run, which the node overwrites once it has met any.
    remembered: Vec<EndpointAddr>,
}

impl Syncer {
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            schedule: KeyringSync::new(parts.now().mono),
            parts,
            queue: SyncQueue::default(),
            in_flight: JoinSet::new(),
            remembered: Vec::new(),
        }
    }

    /// Polls all known peers again, at the start and whenever the trusted operators may differ.
    pub(super) async fn restart(&mut self) {
        (self.schedule, self.queue) =
            (KeyringSync::new(self.parts.now().mono), SyncQueue::default());
        let policy = self.parts.policy(&self.parts.handle.lock().wanted().used);
        let saved = self.parts.live.data_dir().await.into_iter().flat_map(|dir| dir.load_peers());
        self.remembered = saved.map(|peer| policy.select(peer.endpoint_addr())).collect();
    }

    /// Returns whether the node requests keyrings. An observer is entitled to them only by a roster.
    fn may_request(&self) -> bool {
        let secrets = self.parts.handle.lock();
        (self.parts.role == Role::Member || secrets.roster().is_some())
            && secrets.wanted().used.is_private()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        let due = [self.schedule.due(), self.queue.due()].into_iter().flatten().min();
        due.filter(|_| self.may_request())
    }

    pub(super) fn on_hint(&mut self, hint: KeyringHint) {
        let now = self.parts.now().mono;
        match hint {
            KeyringHint::Has(peer, version) if version > self.parts.handle.lock().version() => {
                let n_peers = self.parts.handle.view.borrow().entries.len();
                self.schedule.note(peer, version, n_peers, now, random());
            }
            KeyringHint::Notice(peer, theirs) => {
                self.queue.on_notice(peer, [theirs, self.summary()], now);
            }
            // No backoff is needed: the dial that produced this hint was rate limited.
            KeyringHint::Elsewhere(peer) if self.may_request() => self.start(SyncJob::once(peer)),
            KeyringHint::Has(..) | KeyringHint::Elsewhere(_) => {}
        }
    }

    /// Spreads a change, which came from `source` unless this node made it.
    pub(super) fn on_change(&mut self, source: Option<PublicKey>) {
        self.schedule.adopted(self.parts.handle.lock().version());
        self.queue.on_change(source, self.parts.now().mono);
        self.start_queued();
    }

    /// Records the end of a request, after its response was merged.
    pub(super) fn on_outcome(&mut self, outcome: Outcome, has_changed: bool) {
        let (Outcome { job, result, is_legacy }, now) = (outcome, self.parts.now().mono);
        if job.kind == SyncKind::Pull && !has_changed {
            self.schedule.refused(&job.peer.id, now, random());
        }
        match result {
            Ok(response) if job.kind == SyncKind::Pull && !is_legacy => {
                self.queue.on_pulled(job, [response.summary, self.summary()], now);
            }
            Err(error) if error.kind != FailKind::Unsupported => self.queue.on_failed(job, now),
            _ => self.queue.on_ended(&job),
        }
    }

    pub(super) async fn run_due(&mut self) {
        if !self.may_request() {
            return;
        }
        let (now, view) = (self.parts.now().mono, self.parts.handle.view.borrow().clone());
        let n_present = if view.isolated { 0 } else { view.entries.len() };
        self.schedule.observe(Company { n_present, n_absent: view.n_absent() }, now, random());
        let neighbour = || view.neighbours.iter().copied().choose(&mut rand::rng());
        if let Some(peer) = self.schedule.take_peer(now, random(), neighbour) {
            self.start(SyncJob::once(peer.into()));
        }
        if let Some(n) = self.schedule.take_due_poll(now) {
            self.known_before(n).await.into_iter().for_each(|it| self.start(SyncJob::once(it)));
        }
        let own = self.summary();
        let has_state = own.roster.is_some() || self.parts.handle.lock().keyring().is_some();
        self.queue.set_neighbours(&view.neighbours, has_state, now);
        if self.queue.take_due_repair(own.roster.is_some(), now, random()) {
            let gone = view.gone().into_iter().map(|peer| peer.entry.node_id());
            let peer =
                view.entries.iter().map(|it| it.node_id()).chain(gone).choose(&mut rand::rng());
            peer.into_iter().for_each(|peer| self.start(SyncJob::once(peer.into())));
        }
        self.start_queued();
    }

    fn start_queued(&mut self) {
        while let Some(job) = self.queue.poll(self.summary(), self.parts.now().mono) {
            self.start(job);
        }
    }

    fn summary(&self) -> Summary {
        self.parts.handle.lock().summary()
    }

    /// Returns `n` of the bootstrap peers and formerly known peers. While the node hears some
    /// peers, it prefers the others.
    async fn known_before(&self, n: usize) -> Vec<EndpointAddr> {
        let bootstrap = self.parts.live.bootstrap().await;
        let view = self.parts.handle.view.borrow().clone();
        let gone = view.gone().into_iter().map(|peer| peer.entry.node_id());
        let present = view.entries.iter().map(|entry| entry.node_id());
        let others = self.remembered.iter().cloned().chain(gone.chain(present).map(Into::into));
        let mut known: Vec<_> = bootstrap.iter().cloned().chain(others).collect();
        let mut seen = BTreeSet::from([self.parts.host.endpoint.id()]);
        known.retain(|peer| seen.insert(peer.id) && !self.parts.handle.lock().is_revoked(&peer.id));
        // An inviter is asked at the start even if it is heard, because it names its operators.
        let is_first = |peer: &EndpointAddr| n == MAX_POLLED && bootstrap.contains(peer);
        let is_heard = |peer: &EndpointAddr| !view.isolated && view.entry(&peer.id).is_some();
        known.sort_by_cached_key(|peer| (!is_first(peer), is_heard(peer), random::<u32>()));
        known.truncate(n);
        known
    }

    fn start(&mut self, mut job: SyncJob) {
        let secrets = self.parts.handle.lock();
        // A revoked operator could deliver records that contest its removal.
        if secrets.is_revoked(&job.peer.id) {
            drop(secrets);
            self.queue.on_ended(&job);
            return self.schedule.refused(&job.peer.id, self.parts.now().mono, random());
        }
        let request = secrets.request(&job.peer.id, job.kind == SyncKind::Pull);
        let wanted = secrets.wanted();
        let may_fall_back = job.kind == SyncKind::Pull && secrets.roster().is_none();
        let fallback = may_fall_back.then(|| (wanted.all().cloned().collect(), secrets.version()));
        drop(secrets);
        let view = self.parts.handle.view.borrow().clone();
        if let Some(entry) = view.entry(&job.peer.id).or_else(|| view.gone_entry(&job.peer.id)) {
            let announced = entry.announcement.endpoint_addr();
            job.peer.addrs.extend(self.parts.policy(&wanted.used).select(announced).addrs);
        }
        let client = Client::new(self.parts.host.endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
        self.in_flight.spawn(perform(client, job, request, fallback));
    }
}

/// Makes a `Sync` request. `fallback` has the networks and the version for a `Keyring` request, in
/// case the peer runs an earlier release.
async fn perform(
    client: Client,
    job: SyncJob,
    request: SyncRequest,
    fallback: Option<(Vec<Network>, u64)>,
) -> Outcome {
    let result = async { client.connect(job.peer.clone()).await?.sync_roster(request).await };
    let too_slow = |_| Err(AskError::new(FailKind::Timeout, "the response is too slow"));
    let result = timeout(TOTAL_TIMEOUT, result).await.unwrap_or_else(too_slow);
    match (result, fallback) {
        (Err(error), Some((networks, version))) if error.kind == FailKind::Unsupported => {
            let result = request_keyring(client, networks, &job.peer, version).await;
            Outcome { job, result, is_legacy: true }
        }
        (result, _) => Outcome { job, result, is_legacy: false },
    }
}

/// Requests a peer's keyring, with the proof of each network in turn until one is accepted.
async fn request_keyring(
    client: Client,
    networks: Vec<Network>,
    peer: &EndpointAddr,
    version: u64,
) -> Result<SyncResponse, AskError> {
    let mut result = Err(AskError::new(FailKind::NotMember, "no network"));
    for network in networks {
        let client = client.clone().with_network(network);
        result = async { client.connect(peer.clone()).await?.keyring(version).await }.await;
        if !result.as_ref().is_err_and(|error| error.kind == FailKind::NotMember) {
            break;
        }
    }
    result.map(|told| SyncResponse {
        operators: told.operators,
        keyrings: told.keyring.into_iter().collect(),
        ..SyncResponse::default()
    })
}
