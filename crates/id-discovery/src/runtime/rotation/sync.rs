//! Sends the updates and requests that spread keyrings and roster records, as the core's schedules demand.

use std::time::Duration;

use id_client::{AskError, Client, FailKind};
use id_proto::{
    Network, SyncRequest,
    iroh_base::{EndpointAddr, PublicKey},
    roster::{SignedRecord, SyncResponse},
};
use rand::random;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use super::{merged_view::Networks, task::Parts};
use crate::{
    core::{
        KeyringHint, Role,
        roster::Roster,
        rotation::Syncer,
        sync_queue::{SyncJob, SyncKind},
    },
    gossip::Notice,
    runtime::Command,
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

pub(super) struct SyncDriver {
    parts: Parts,
    networks: watch::Receiver<Networks>,
    syncer: Syncer,
    pub(super) in_flight: JoinSet<Outcome>,
}

impl SyncDriver {
    pub(super) fn new(parts: Parts, networks: watch::Receiver<Networks>) -> Self {
        let syncer = Syncer::new(Vec::new(), random(), parts.now().mono);
        Self { parts, networks, syncer, in_flight: JoinSet::new() }
    }

    /// Polls all known peers again, at the start and whenever the trusted operators may differ.
    pub(super) async fn restart(&mut self) {
        let policy = self.parts.policy(&self.parts.handle.lock().wanted().used);
        let saved = self.parts.live.data_dir().await.into_iter().flat_map(|dir| dir.load_peers());
        let remembered = saved.map(|peer| policy.select(peer.endpoint_addr())).collect();
        self.syncer = Syncer::new(remembered, random(), self.parts.now().mono);
    }

    /// Returns whether the node requests keyrings. An observer is entitled to them only by a roster.
    fn may_request(&self) -> bool {
        let secrets = self.parts.handle.lock();
        (self.parts.role == Role::Member || secrets.roster().is_some())
            && secrets.wanted().used.is_private()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.syncer.due().filter(|_| self.may_request())
    }

    /// Handles a hint. Returns its sender if it has changed the roster.
    pub(super) fn on_hint(&mut self, hint: KeyringHint) -> Option<PublicKey> {
        self.may_request().then_some(())?;
        let view = self.parts.handle.view.borrow().clone();
        self.syncer.on_hint(hint, &mut self.parts.handle.lock(), &view, self.parts.now())
    }

    /// Spreads a change, which came from `source` unless this node made it.
    pub(super) async fn on_change(&mut self, source: Option<PublicKey>) {
        self.syncer.on_change(source, &self.parts.handle.lock(), self.parts.now());
        self.send_due().await;
    }

    /// Records the end of a request, after its response was merged.
    pub(super) fn on_outcome(&mut self, outcome: Outcome, has_changed: bool) {
        let (Outcome { job, result, is_legacy }, now) = (outcome, self.parts.now().mono);
        if result.as_ref().is_err_and(|error| error.kind != FailKind::Unsupported) {
            return self.syncer.on_failed(job, now);
        }
        let theirs = result.ok().filter(|_| !is_legacy).map(|response| response.summary);
        self.syncer.on_response(job, theirs, has_changed, &self.parts.handle.lock(), now);
    }

    pub(super) async fn run_due(&mut self) {
        if self.may_request() {
            let bootstrap = self.parts.live.bootstrap().await;
            let (now, view) = (self.parts.now().mono, self.parts.handle.view.borrow().clone());
            self.syncer.poll(&self.parts.handle.lock(), &view, &bootstrap, now);
            self.send_due().await;
        }
    }

    pub(super) fn has_updates_of(&self, peer: &PublicKey) -> bool {
        self.syncer.has_updates_of(peer)
    }

    async fn send_due(&mut self) {
        let updates = self.syncer.take_updates(&self.parts.handle.lock(), self.parts.now().mono);
        for (peer, update) in updates {
            let networks = self.networks.borrow().clone();
            // The link in one network may be about to close.
            for network in networks.iter().filter(|it| it.view().neighbours.contains(&peer)) {
                network.send(Command::Notify(peer, Notice::Roster(update.clone()))).await;
            }
        }
        let jobs = self.syncer.take_jobs(&self.parts.handle.lock(), self.parts.now().mono);
        jobs.into_iter().for_each(|job| self.start(job));
    }

    fn start(&mut self, mut job: SyncJob) {
        let secrets = self.parts.handle.lock();
        let request = secrets.request(&job.peer.id, job.kind == SyncKind::Pull);
        let wanted = secrets.wanted();
        let may_fall_back = job.kind == SyncKind::Pull && secrets.roster().is_none();
        let fallback = may_fall_back.then(|| (wanted.all().cloned().collect(), secrets.version()));
        let roster = secrets.roster().filter(|_| job.kind == SyncKind::Pull).cloned();
        drop(secrets);
        let (key, now) = (self.parts.host.endpoint.secret_key().clone(), self.parts.unix());
        let own = roster.clone();
        let renewal = move || own?.renewal(&key, now);
        let view = self.parts.handle.view.borrow().clone();
        if let Some(entry) = view.entry(&job.peer.id).or_else(|| view.gone_entry(&job.peer.id)) {
            let announced = entry.announcement.endpoint_addr();
            job.peer.addrs.extend(self.parts.policy(&wanted.used).select(announced).addrs);
        }
        let client = Client::new(self.parts.host.endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
        self.in_flight.spawn(perform(client, job, request, roster, renewal, fallback));
    }
}

/// Makes a `Sync` request. `fallback` has the networks and the version for a `Keyring` request, in
/// case the peer runs an earlier release.
async fn perform(
    client: Client,
    job: SyncJob,
    request: SyncRequest,
    roster: Option<Roster>,
    renewal: impl FnOnce() -> Option<SignedRecord>,
    fallback: Option<(Vec<Network>, u64)>,
) -> Outcome {
    let result = async {
        let session = client.connect(job.peer.clone()).await?;
        let has = move |hash: &_| roster.as_ref().is_some_and(|it| it.contains(hash));
        match session.sync_new_records(request, has).await {
            // The lease has lapsed in the peer's roster, and the secret has changed since.
            Err(error) if error.kind == FailKind::NotMember => {
                session.join_roster(&renewal().ok_or(error)?).await
            }
            result => result,
        }
    };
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
