//! Sends the updates and requests that spread keyrings and roster records, as the core's schedules demand.

use std::time::Duration;

use id_client::{AskError, Client, FailKind, Session};
use id_proto::{
    Network, SyncRequest,
    iroh_base::{EndpointAddr, PublicKey},
    roster::{SignedRecord, SyncResponse},
};
use rand::random;
use tokio::{task::JoinSet, time::timeout};

use super::task::Parts;
use crate::{
    core::{
        KeyringHint, Role,
        roster::{JoinRefusal, Roster},
        rotation::{Syncer, freshness::REVIEW_INTERVAL},
        sync_queue::{SyncJob, SyncKind},
    },
    gossip::Notice,
    runtime::Command,
};

/// Timeout of each step of a request. Origin: it allows for a few round trips over a satellite
/// link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of a whole request. Origin: the server abandons a response after the same time.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(120);

/// Minimum interval between searches of the local network. Origin: a node without neighbours polls
/// its peers at the same interval.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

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
    syncer: Syncer,
    pub(super) in_flight: JoinSet<Outcome>,
    /// The running search of the local network, and the earliest time of the next.
    pub(super) search: JoinSet<Vec<EndpointAddr>>,
    search_at: Duration,
    reviewed_at: Duration,
}

impl SyncDriver {
    pub(super) fn new(parts: Parts) -> Self {
        let syncer = Syncer::new(Vec::new(), random(), parts.now().mono);
        let (in_flight, search, search_at, reviewed_at) = Default::default();
        Self { parts, syncer, in_flight, search, search_at, reviewed_at }
    }

    /// Polls all known peers again, at the start and whenever the trusted operators may differ.
    pub(super) fn restart(&mut self) {
        let policy = self.parts.host.policy(&self.parts.handle.lock().wanted().used);
        let saved = self.parts.data_dir.iter().flat_map(|dir| dir.load_peers());
        let remembered = saved.map(|peer| policy.select(peer.endpoint_addr())).collect();
        self.syncer = Syncer::new(remembered, random(), self.parts.now().mono);
    }

    /// Returns whether the node may request keyrings. That requires a private network, and for an
    /// observer also a roster.
    fn may_request(&self) -> bool {
        let secrets = self.parts.handle.lock();
        (self.parts.node.context.role == Role::Member || secrets.roster().is_some())
            && secrets.wanted().used.is_private()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        let has_roster = self.parts.handle.lock().admission().is_some();
        let review = has_roster.then_some(self.reviewed_at + REVIEW_INTERVAL);
        self.syncer.due().filter(|_| self.may_request()).into_iter().chain(review).min()
    }

    /// Updates the syncer with the current time and the node's connectivity. Returns whether
    /// `Secrets::settle` needs to be called.
    pub(super) fn review(&mut self) -> bool {
        let (now, view) = (self.parts.now(), self.parts.node.view());
        self.reviewed_at = now.mono;
        self.may_request() && self.syncer.review(&mut self.parts.handle.lock(), &view, now)
    }

    pub(super) fn on_found(&mut self, nodes: Vec<EndpointAddr>) {
        let view = self.parts.node.view();
        self.syncer.on_found(nodes, &self.parts.handle.lock(), &view);
    }

    fn search_if_due(&mut self) {
        let now = self.parts.now().mono;
        if self.syncer.take_search() && now >= self.search_at && self.parts.uses_mdns {
            self.search_at = now + SEARCH_INTERVAL;
            #[cfg(feature = "mdns")]
            self.search.spawn(crate::bootstrap::mdns::browse::private_nodes());
        }
    }

    /// Handles a hint. Returns its sender if it has changed the roster.
    pub(super) fn on_hint(&mut self, hint: KeyringHint) -> Option<PublicKey> {
        self.may_request().then_some(())?;
        let view = self.parts.node.view();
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
        let refusal = result.as_ref().err().and_then(JoinRefusal::decode);
        let is_refusal = refusal.is_some_and(JoinRefusal::is_permanent);
        if job.kind == SyncKind::Pull && (is_refusal || result.is_ok()) {
            self.parts.handle.lock().note_response(job.peer.id, is_refusal, self.parts.unix());
        }
        if result.as_ref().is_err_and(|error| error.kind != FailKind::Unsupported) {
            return self.syncer.on_failed(job, now);
        }
        let theirs = result.ok().filter(|_| !is_legacy).map(|response| response.summary);
        self.syncer.on_response(job, theirs, has_changed, &self.parts.handle.lock(), now);
    }

    pub(super) async fn run_due(&mut self) {
        if self.may_request() {
            let bootstrap = self.parts.node.bootstrap.borrow().clone();
            let (now, view) = (self.parts.now().mono, self.parts.node.view());
            self.syncer.poll(&self.parts.handle.lock(), &view, &bootstrap, now);
            self.search_if_due();
            self.send_due().await;
        }
    }

    pub(super) fn has_updates_of(&self, peer: &PublicKey) -> bool {
        self.syncer.has_updates_of(peer)
    }

    async fn send_due(&mut self) {
        let updates = self.syncer.take_updates(&self.parts.handle.lock(), self.parts.now().mono);
        for (peer, update) in updates {
            self.parts.node.send(Command::Notify(peer, Notice::Roster(update))).await;
        }
        let jobs = self.syncer.take_jobs(&self.parts.handle.lock(), self.parts.now().mono);
        jobs.into_iter().for_each(|job| self.start(job));
    }

    fn start(&mut self, mut job: SyncJob) {
        let secrets = self.parts.handle.lock();
        let (key, now) = (self.parts.host.endpoint.secret_key(), self.parts.unix());
        let request = secrets.request(&job.peer.id, job.kind == SyncKind::Pull, now);
        let wanted = secrets.wanted();
        let may_fall_back = job.kind == SyncKind::Pull && secrets.roster().is_none();
        let fallback = may_fall_back.then(|| (wanted.all().cloned().collect(), secrets.version()));
        let roster = secrets.roster().filter(|_| job.kind == SyncKind::Pull).cloned();
        let id = secrets.admission().map(|it| it.roster).filter(|_| job.kind == SyncKind::Pull);
        let sign = |join| SignedRecord::sign(id?, join, now, key).ok();
        let joins = secrets.applications(now).into_iter().filter_map(sign).collect();
        let join_records = JoinRecords { joins, comes_first: secrets.needs_sponsor(now) };
        drop(secrets);
        let view = self.parts.node.view();
        if let Some(entry) = view.entry(&job.peer.id).or_else(|| view.gone_entry(&job.peer.id)) {
            let announced = entry.announcement.endpoint_addr();
            job.peer.addrs.extend(self.parts.host.policy(&wanted.used).select(announced).addrs);
        }
        let client = Client::new(self.parts.host.endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
        self.in_flight.spawn(perform(client, job, request, roster, join_records, fallback));
    }
}

/// The signed join records that a node presents to a peer whose roster does not list it.
struct JoinRecords {
    joins: Vec<SignedRecord>,
    /// Whether to present the records before the `Sync` request. This is set if the node knows that
    /// it is not on the roster, because a `Sync` might then succeed without admitting it.
    comes_first: bool,
}

impl JoinRecords {
    /// Presents the join records in turn. Returns the first successful response or else the last
    /// error, or `None` if there are no records.
    async fn submit(&mut self, session: &Session) -> Option<Result<SyncResponse, AskError>> {
        let mut last = None;
        for join in std::mem::take(&mut self.joins) {
            if last.insert(session.join_roster(&join).await).is_ok() {
                break;
            }
        }
        last
    }
}

/// Makes a `Sync` request. `fallback` has the networks and the version for a `Keyring` request, in
/// case the peer runs an earlier release.
async fn perform(
    client: Client,
    job: SyncJob,
    request: SyncRequest,
    roster: Option<Roster>,
    mut join_records: JoinRecords,
    fallback: Option<(Vec<Network>, u64)>,
) -> Outcome {
    let result = async {
        let session = client.connect(job.peer.clone()).await?;
        if join_records.comes_first
            && let Some(Ok(admitted)) = join_records.submit(&session).await
        {
            return Ok(admitted);
        }
        let has = move |hash: &_| roster.as_ref().is_some_and(|it| it.contains(hash));
        match session.sync_new_records(request, has).await {
            // This node's lease has lapsed in the peer's roster, and the secret has changed since,
            // so the node has to join again.
            Err(error) if error.kind == FailKind::NotMember => {
                join_records.submit(&session).await.unwrap_or(Err(error))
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
