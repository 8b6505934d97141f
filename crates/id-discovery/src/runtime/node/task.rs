//! The task that runs a node's [`Trust`]: it feeds the machine, and performs its outputs.

use std::{panic::resume_unwind, sync::Arc, time::Duration};

use id_client::default_route;
use id_core::{
    Follow, KeyringHint, Role,
    gossip::Notice,
    keyring::Secrets,
    overlay,
    trust::{Exchange, Input, Outcome, Output, Reply, Saved, Surroundings, Trust},
};
use id_proto::{Network, iroh_base::EndpointAddr, roster::RosterInvitation};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{JoinError, JoinSet, spawn_blocking},
    time::sleep_until,
};
use tracing::{info, warn};

use super::{SecretSettings, standing_log::StandingLog, storage, sync, warnings};
use crate::{
    net::tracked,
    rpc::ChangeRequest,
    runtime::{Command, Host, Instance},
    store::data_dir::DataDir,
};

/// Delay before retrying a network that another handle of the endpoint is in. Origin: leaving a
/// network takes at most this long.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The channel on which the author of a change awaits its result.
pub(super) type Author = oneshot::Sender<Reply>;

/// A request to the task.
#[derive(Debug)]
pub(super) enum Request {
    /// Apply reloaded settings.
    Configure(Box<SecretSettings>, Author),
    /// Use this invitation from now on.
    Offer(Box<RosterInvitation>),
    /// Stop and release all resources.
    Stop,
}

/// The parts of the node on which the outputs act.
pub(super) struct Parts {
    pub(super) host: Arc<Host>,
    pub(super) node: Arc<Instance>,
    /// The directory with the saved peers.
    pub(super) data_dir: Option<Arc<DataDir>>,
    /// The same directory, unless another network keeps its secrets there.
    pub(super) secrets_dir: Option<Arc<DataDir>>,
    pub(super) uses_mdns: bool,
    pub(super) published: watch::Sender<Arc<Secrets>>,
}

pub(super) struct TrustTask {
    parts: Parts,
    trust: Trust<Author>,
    saving: JoinSet<Saved>,
    requests: JoinSet<Outcome>,
    search: JoinSet<Vec<EndpointAddr>>,
    /// The secrets to follow again at this time, because another handle of the endpoint occupied
    /// one of their networks.
    deferred: Option<(Duration, Follow)>,
    standing: StandingLog,
}

impl TrustTask {
    pub(super) fn new(parts: Parts, trust: Trust<Author>) -> Self {
        let (saving, requests, search, deferred, standing) = Default::default();
        Self { parts, trust, saving, requests, search, deferred, standing }
    }

    /// Runs until the node stops.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Request>,
        mut changes: mpsc::Receiver<ChangeRequest>,
        mut hints: mpsc::Receiver<KeyringHint>,
    ) {
        let (mut views, clock) = (self.parts.node.watch(), self.parts.host.clock);
        let mut served = self.parts.node.served.clone();
        let remembered = self.remembered_in(&self.trust.secrets().wanted().used);
        let mut input = Input::Start { remembered: remembered.await, seed: rand::random() };
        while !matches!(input, Input::Stop) {
            self.handle(input).await;
            if let Some((_, follow)) = self.deferred.take_if(|(at, _)| clock.now().mono >= *at) {
                self.follow(Follow { is_news: false, source: None, ..follow }).await;
            }
            self.log_standing();
            let deferred = self.deferred.as_ref().map(|(at, _)| *at);
            let due = [self.trust.due(clock.now()), self.standing.due, deferred];
            let due = due.into_iter().flatten().min();
            let at = clock.instant(due.unwrap_or_default());
            input = tokio::select! {
                request = requests.recv() => self.input_of(request.unwrap_or(Request::Stop)).await,
                Some((change, author)) = changes.recv(), if self.trust.has_room() => {
                    Input::Change(change, author)
                }
                Some(ended) = self.saving.join_next() => saved(ended),
                Some(hint) = hints.recv() => Input::Hint(hint),
                Some(ended) = self.requests.join_next() => {
                    ended.map_or(Input::Tick, |it| Input::Ended(it.into()))
                }
                Some(Ok(nodes)) = self.search.join_next() => Input::Found(nodes),
                changed = views.changed() => changed.map_or(Input::Stop, |()| Input::Tick),
                Ok(()) = served.changed() => Input::Tick,
                () = sleep_until(at.into()), if due.is_some() => Input::Tick,
            };
        }
        self.handle(input).await;
        while let Some(ended) = self.saving.join_next().await {
            self.handle(saved(ended)).await;
        }
        // Wait for the requests to end, because their tasks keep the data directory locked.
        self.requests.shutdown().await;
    }

    async fn input_of(&mut self, request: Request) -> Input<Author> {
        match request {
            Request::Configure(settings, reply) => {
                let remembered = self.remembered_in(&settings.network).await;
                Input::Configure { settings, remembered, reply }
            }
            Request::Offer(invitation) => {
                Input::Offer(invitation, self.parts.node.name.borrow().clone())
            }
            Request::Stop => Input::Stop,
        }
    }

    /// Reads the saved peers on another thread, and returns the addresses that may be dialled in
    /// `network`.
    fn remembered_in(&self, network: &Network) -> impl Future<Output = Vec<EndpointAddr>> + use<> {
        let (policy, dir) = (self.parts.host.policy(network), self.parts.data_dir.clone());
        async move {
            let Some(dir) = dir else { return Vec::new() };
            let saved = spawn_blocking(move || dir.load_peers()).await.unwrap_or_default();
            saved.iter().map(|peer| policy.select(peer.endpoint_addr())).collect()
        }
    }

    async fn handle(&mut self, input: Input<Author>) {
        let (node, now) = (&self.parts.node, self.parts.host.clock.now());
        let (view, joined, bootstrap) = (node.view(), node.tags(), node.bootstrap.borrow().clone());
        let at = Surroundings { now, peers: &*view, joined: &joined, bootstrap: &bootstrap };
        self.trust.handle(input, &at);
        while let Some(output) = self.trust.next_output() {
            self.perform(output).await;
        }
    }

    async fn perform(&mut self, output: Output<Author>) {
        let Parts { host, node, .. } = &self.parts;
        match output {
            Output::Publish(secrets) => _ = self.parts.published.send_replace(secrets),
            Output::Restrict(restrictions) => {
                node.perform(overlay::Input::Restrict(restrictions)).await;
            }
            Output::WithdrawPasses => {
                #[cfg(feature = "blobs")]
                host.passes.withdraw();
            }
            Output::Switching { version, network, n_accepted } => {
                info!(event = "secrets_changed", version, %network, n_accepted, "secrets changed");
            }
            Output::Follow(follow, source) => {
                if let Some(source) = source.filter(|it| !it.is_empty()) {
                    let source = host.policy(&follow.wanted[0]).select(source);
                    host.addresses.found.note(default_route::select(source));
                }
                self.follow(follow).await;
            }
            Output::Save(save) => {
                let dir = self.parts.secrets_dir.clone();
                let write = move || save.perform(|it| storage::write(dir.as_deref(), it));
                self.saving.spawn_blocking(write);
            }
            Output::Update(peer, update) => {
                node.send(Command::Notify(peer, Notice::Roster(update))).await;
            }
            Output::Request(exchange) => self.request(*exchange),
            Output::Search if self.parts.uses_mdns => {
                #[cfg(feature = "mdns")]
                self.search.spawn(crate::bootstrap::mdns::browse::private_nodes());
            }
            Output::Search => {}
            Output::Forget(peer) => node.send(overlay::Input::Forget(peer)).await,
            // An error means that the author has disconnected.
            Output::Respond(author, reply) => _ = author.send(reply),
            Output::Warn(warning) => warnings::log(&warning),
        }
    }

    /// Starts an exchange, also at the addresses that its peer has announced.
    fn request(&mut self, mut exchange: Exchange) {
        let (view, peer, host) = (self.parts.node.view(), exchange.peer(), &self.parts.host);
        if let Some(entry) = view.entry(&peer.id).or_else(|| view.gone_entry(&peer.id)) {
            let policy = host.policy(&self.trust.secrets().wanted().used);
            peer.addrs.extend(policy.select(entry.announcement.endpoint_addr()).addrs);
        }
        *peer = default_route::select(peer.clone());
        self.requests.spawn(tracked(sync::perform(host.endpoint.clone(), exchange)));
    }

    /// Makes the node switch to the secrets of `follow`, except those whose network another handle
    /// of the endpoint is in.
    async fn follow(&mut self, mut follow: Follow) {
        let joined = self.parts.node.networks();
        let is_taken = |network: &Network| {
            self.parts.host.networks.has(network.tag())
                && joined.iter().all(|it| it.tag() != network.tag())
        };
        let retry_at = self.parts.host.clock.now().mono + RETRY_DELAY;
        self.deferred = follow.wanted.iter().any(is_taken).then(|| (retry_at, follow.clone()));
        if self.deferred.is_some() {
            warn!("another handle of the endpoint is in the network of a new secret; retrying");
            let current = is_taken(&follow.wanted[0]).then(|| joined[0].clone());
            follow.wanted.retain(|it| {
                !is_taken(it) && current.as_ref().is_none_or(|current| current.tag() != it.tag())
            });
            follow.wanted.splice(..0, current);
        }
        self.parts.node.perform(overlay::Input::Follow(follow)).await;
    }

    fn log_standing(&mut self) {
        if self.parts.node.context.role == Role::Member {
            let responder = self.parts.node.responder();
            self.standing.observe(&responder.standing(), self.parts.host.clock.now().mono);
        }
    }
}

/// Returns the input for a save that has ended. A panic of its thread continues in this task.
fn saved(ended: Result<Saved, JoinError>) -> Input<Author> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(saved) => Input::Saved(saved),
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => Input::Stop,
    }
}
