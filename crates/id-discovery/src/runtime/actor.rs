//! The task that owns the core: it turns I/O into inputs, and performs the outputs.

mod addresses;
mod imports;
mod requests;
mod secrets;
mod snapshot;
mod sync_pages;
mod topic;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use id_core::{
    KeyringHint, Role, Served, View,
    gossip::Notice,
    membership::{self, Checkpoints, DialReason, Entry, News, OwnFacts},
    overlay::{Core, Input, Output, Source},
};
use id_proto::{
    NetworkTag, PeerEvent, Seed,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh_gossip::api::Event as GossipEvent;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep_until,
};
use tracing::{info, warn};

use self::{
    requests::{Outcome, fetch_tags, probe, send_beacon, sync_if_admitted},
    secrets::Secret,
    topic::JoinedTopic,
};
pub(crate) use self::{
    secrets::{Published, ServedSecrets},
    sync_pages::SyncPage,
};
use crate::{
    bootstrap,
    gossip::{self, TopicCommand},
    net::{Context, KeyringHints, tracked},
    rpc::{
        Responder,
        operator::{Imported, Request},
        subscription::Subscribe,
    },
    runtime::{EventSender, Host},
    store::data_dir::DataDir,
};

/// Timeout of a probe. Origin: protocol.md specifies this value.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before the peers are first saved. Origin: a joining node has received the table by then.
pub(crate) const FIRST_SAVE_DELAY: Duration = Duration::from_secs(5);

/// The log target for messages about the node as a whole. It differs from this module's path, so
/// that a log filter for the actor does not match these messages.
const LOG_TARGET: &str = "id_discovery::runtime::instance";

/// A request to the actor. The response channels signal completion.
#[derive(Debug)]
pub(crate) enum Command {
    SetName(Option<String>),
    SetBlobCount(u64),
    /// An input that needs nothing but the core.
    Core(Box<Input<'static>>),
    /// Like `Core`, but responds once the published view and the access lists reflect the input.
    Perform(Box<Input<'static>>, oneshot::Sender<()>),
    /// Send a notice to a neighbour.
    Notify(PublicKey, Notice),
    /// Forget a gone peer. The response is whether it was known.
    Forget(PublicKey, oneshot::Sender<bool>),
    /// Replace the bootstrap peers.
    SetBootstrap(Vec<EndpointAddr>, oneshot::Sender<()>),
    /// Set the relays that the endpoint may use.
    SetRelays(Vec<RelayUrl>),
    /// Respond, to show that the actor is running.
    Ping(oneshot::Sender<()>),
    /// Save the peers, broadcast a leave, and stop.
    Leave(oneshot::Sender<()>),
}

impl From<Input<'static>> for Command {
    fn from(input: Input<'static>) -> Self {
        Self::Core(Box::new(input))
    }
}

/// The configured addresses of the bootstrap peers.
pub(crate) type Configured = BTreeMap<PublicKey, EndpointAddr>;

/// Merges the addresses of each peer.
pub(crate) fn by_id<'a>(peers: impl IntoIterator<Item = &'a EndpointAddr>) -> Configured {
    let mut all = Configured::new();
    for peer in peers {
        let known = all.entry(peer.id).or_insert_with(|| peer.id.into());
        known.addrs.extend(peer.addrs.iter().cloned());
    }
    all
}

/// The actor's input channels.
pub(crate) struct Sources {
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) subscriptions: mpsc::Receiver<Subscribe>,
    /// Pages from sync tasks.
    pub(crate) pages: mpsc::Receiver<SyncPage>,
    /// Requests of operators.
    pub(crate) operator_requests: mpsc::Receiver<Request>,
    /// Results of the bootstrap channels and of requests for tags.
    pub(crate) found: mpsc::Receiver<Input<'static>>,
}

pub(crate) struct Actor {
    /// The context of the secret in use, without its evidence.
    pub(crate) context: Context,
    pub(crate) host: Arc<Host>,
    pub(crate) core: Core,
    pub(crate) facts: OwnFacts,
    /// The configured name.
    pub(crate) name: Option<String>,
    pub(crate) served: Served,
    /// The resources of each served secret, in the same order.
    pub(crate) secrets: Vec<Secret>,
    pub(crate) topic: JoinedTopic,
    pub(crate) published: Published,
    /// The template for the responders of all secrets. It holds the fields that do not depend on the
    /// secret.
    pub(crate) responder: Responder,
    pub(crate) bootstrap: bootstrap::Config,
    pub(crate) seeds: watch::Receiver<Vec<Seed>>,
    pub(crate) has_gossip: bool,
    /// The tag under which the peers were last saved.
    pub(crate) saved_as: NetworkTag,
    /// The endpoint's direct addresses.
    pub(crate) own_addrs: BTreeSet<SocketAddr>,
    /// The endpoint's configured relays, if known.
    pub(crate) relays: Vec<RelayUrl>,
    /// The current or last home relay.
    pub(crate) relay: Option<RelayUrl>,
    /// The bootstrap peers.
    pub(crate) configured: Configured,
    pub(crate) view: watch::Sender<Arc<View>>,
    pub(crate) events: EventSender,
    /// Events held back until the next view, so that the view is never older than an event.
    pub(crate) pending_events: Vec<PeerEvent>,
    pub(crate) data_dir: Option<Arc<DataDir>>,
    pub(crate) published_at: Duration,
    pub(crate) save_at: Duration,
    pub(crate) checkpoints: Checkpoints,
    /// The save of the peers that is being written, if any. It returns whether it has succeeded.
    pub(crate) saves: JoinSet<bool>,
    /// The sequence number to reserve on disk before the next broadcast.
    pub(crate) unreserved: Option<u64>,
    pub(crate) tasks: JoinSet<Outcome>,
    /// The imports that wait for proofs.
    pub(crate) imports: JoinSet<Imported>,
    /// The sender that sync tasks use.
    pub(crate) page_sender: mpsc::Sender<SyncPage>,
    /// The source of a sync that is paused while a sample of the peers in its table is dialled, and
    /// the channel that resumes the sync.
    pub(crate) paused_sync: Option<(PublicKey, sync_pages::WantsMore)>,
    /// The sender that bootstrap channels and requests for tags use.
    pub(crate) input_sender: mpsc::Sender<Input<'static>>,
    /// The recipient of hints about newer keyrings.
    pub(crate) keyrings: KeyringHints,
}

impl Actor {
    /// Runs until [`Command::Leave`], or until the handle is dropped. The `remembered` peers of the
    /// last run are joined like bootstrap peers.
    pub(crate) async fn run(
        mut self,
        first: Vec<Output>,
        remembered: Vec<EndpointAddr>,
        sources: Sources,
    ) {
        self.perform_all(first);
        let mut found =
            remembered.into_iter().map(|peer| Input::Found { peer, source: Source::Remembered });
        // A node that has just enrolled in a large network joins through the first remembered peer,
        // which the enrolment has chosen, before it tries the configured peers.
        let chosen = self.members().is_sponsored().then(|| found.next()).flatten();
        let configured = Input::Configured(self.configured.clone());
        chosen.into_iter().chain([configured]).chain(found).for_each(|input| self.step(input));
        let goodbye = self.process_inputs(sources).await;
        self.leave().await;
        if let Some(goodbye) = goodbye {
            let _ = goodbye.send(());
        }
    }

    /// Processes inputs until the actor must stop. Returns the response channel of
    /// [`Command::Leave`].
    async fn process_inputs(&mut self, mut sources: Sources) -> Option<oneshot::Sender<()>> {
        let mut addrs = self.context.own_addrs();
        loop {
            self.write_due().await;
            self.topic.send_queued().await;
            let deadline =
                tokio::time::Instant::from_std(self.context.clock.instant(self.deadline()));
            tokio::select! {
                command = sources.commands.recv() => match command {
                    Some(Command::Leave(goodbye)) => return Some(goodbye),
                    Some(command) => self.on_command(command).await,
                    None => return None,
                },
                event = self.topic.next_event() => {
                    self.on_topic(event);
                    self.on_queued().await;
                }
                Ok(()) = self.seeds.changed() => self.set_seeds(&self.seeds.borrow().clone()),
                Some(page) = sources.pages.recv() => self.on_sync_page(page).await,
                Some(request) = sources.operator_requests.recv(), if self.has_room_for_import() => match request {
                    Request::Import(import) => self.on_import(import),
                    Request::Beacon { tag, signed, by } => self.step_under(tag, Input::Beacon { signed: &signed, by }),
                    Request::Forget(peer, done) => self.on_command(Command::Forget(peer, done)).await,
                },
                Some(request) = sources.subscriptions.recv() => {
                    if request.events.is_none() {
                        self.publish_view(self.context.clock.now().mono);
                    }
                    self.events.subscribe(request, self.view.borrow().clone());
                }
                Some(found) = sources.found.recv() => self.step(found),
                Some(ended) = self.tasks.join_next() => self.on_task_ended(ended),
                Some(Ok(import)) = self.imports.join_next() => self.finish_import(import),
                Some(saved) = self.saves.join_next() => if !saved.unwrap_or(false) {
                    self.checkpoints.on_failed();
                },
                Some(addr) = addrs.next() => self.on_addr(&addr),
                () = sleep_until(deadline) => self.step(Input::Tick),
            }
            self.resume_sync();
            self.run_due();
        }
    }

    fn deadline(&self) -> Duration {
        let publish_view =
            (self.members().news() != News::Nothing).then_some(self.published_at + self.view_gap());
        let next = self.core.next_deadline();
        let save = (self.data_dir.is_some() && self.saves.is_empty()).then_some(self.save_at);
        [publish_view, save].into_iter().flatten().fold(next, Duration::min)
    }

    fn members(&self) -> &membership::Membership {
        self.core.membership()
    }

    fn step(&mut self, input: Input<'_>) {
        let outputs = self.core.handle(input, self.context.clock.now());
        self.perform_all(outputs);
    }

    fn step_under(&mut self, tag: NetworkTag, input: Input<'_>) {
        let outputs = self.core.handle_under(tag, input, self.context.clock.now());
        self.perform_all(outputs);
    }

    async fn on_command(&mut self, command: Command) {
        match command {
            Command::SetName(name) => {
                self.name = name;
                self.rename();
            }
            Command::SetBlobCount(blob_count) => {
                self.change(OwnFacts { blob_count, ..self.facts.clone() });
            }
            Command::Core(input) => self.step(*input),
            Command::Perform(input, done) => {
                self.step(*input);
                if self.core.name(self.name.as_deref()) != self.facts.name {
                    self.rename();
                }
                if self.members().news() == News::Peers {
                    self.publish_view(self.context.clock.now().mono);
                }
                self.write_due().await;
                let _ = done.send(());
            }
            Command::Notify(peer, notice) => self.topic.command(TopicCommand::Notify(peer, notice)),
            Command::Forget(peer, done) => {
                let was_known = self.members().is_gone(&peer);
                self.step(Input::Forget(peer));
                self.publish_view(self.context.clock.now().mono);
                let _ = done.send(was_known);
            }
            Command::SetBootstrap(peers, done) => {
                self.set_bootstrap(&peers);
                self.resubmit();
                let _ = done.send(());
            }
            Command::SetRelays(relays) => self.set_relays(relays),
            Command::Ping(done) => {
                let _ = done.send(());
            }
            Command::Leave(_) => unreachable!("the loop ends with it"),
        }
    }

    fn rename(&mut self) {
        let name = self.core.name(self.name.as_deref());
        warn_if_taken(self.name.as_deref(), name.as_deref());
        self.change(OwnFacts { name, ..self.facts.clone() });
    }

    fn change(&mut self, facts: OwnFacts) {
        self.facts = facts;
        self.step(Input::OwnChanged(self.facts.clone()));
    }

    fn on_addr(&mut self, addr: &EndpointAddr) {
        let has_gained = addr.ip_addrs().any(|addr| !self.own_addrs.contains(addr));
        self.own_addrs = addr.ip_addrs().copied().collect();
        self.step(Input::OwnAddrs(self.own_addrs.clone()));
        self.open_policy(addr);
        self.announce_addrs(addr);
        self.note_relay(addr);
        if has_gained {
            self.step(Input::AddressGained);
        }
    }

    /// Handles all queued gossip events, so that only one view is published for them.
    async fn on_queued(&mut self) {
        for (n, event) in (1..).zip(self.topic.take_queued()) {
            self.on_topic(event);
            yield_periodically(n).await;
        }
    }

    fn on_topic(&mut self, event: gossip::Event) {
        match event {
            gossip::Event::Gossip(event) => self.on_gossip(event),
            gossip::Event::Statement(tag, it) => self
                .step_under(tag, Input::Gossip { message: &it.content, from: it.delivered_from }),
            gossip::Event::Neighbourhood(it) => self.step(Input::Neighbourhood(it)),
            gossip::Event::Outdated(peer) => self.step(Input::Outdated(peer)),
            gossip::Event::Links(at, links) => self.step(Input::Links(at, links)),
            gossip::Event::LinkLost(peer) => {
                log_silence(peer, true);
                self.step(Input::LinkLost(peer));
            }
            gossip::Event::Notice(peer, notice) => self.on_notice(peer, notice),
            gossip::Event::LimitReached => {
                self.step(Input::LimitReached(self.context.endpoint.id()))
            }
        }
    }

    fn on_gossip(&mut self, event: GossipEvent) {
        match event {
            GossipEvent::NeighborUp(peer) => {
                info!(event = "neighbour_up", peer = %peer, "neighbour up");
                self.step(Input::NeighbourUp(peer));
            }
            GossipEvent::NeighborDown(peer) => {
                info!(event = "neighbour_down", peer = %peer, "neighbour down");
                self.step(Input::NeighbourDown(peer));
            }
            // Statements have their own event.
            GossipEvent::Received(_) => {}
            GossipEvent::Lagged => self.step(Input::Lagged),
        }
    }

    fn on_task_ended(&mut self, ended: Result<Outcome, tokio::task::JoinError>) {
        match ended {
            Ok(Outcome::Probed { tag, peer, route, from, answer }) => {
                self.context.routes.dialled(peer, route);
                from.into_iter().for_each(|addr| self.context.routes.reached_at(peer, addr));
                self.step_under(tag, Input::Probed { peer, answer });
            }
            Ok(Outcome::Synced { peer, route, end }) => {
                // A failed sync reveals nothing about the route: the peer may have refused it.
                route.into_iter().for_each(|route| self.context.routes.dialled(peer, Some(route)));
                self.step(Input::Synced { peer, end });
            }
            Ok(Outcome::Reported) => {}
            Err(error) => warn!(%error, "a request's task failed"),
        }
    }

    fn perform_all(&mut self, outputs: Vec<Output>) {
        outputs.into_iter().for_each(|output| self.perform(output));
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::ObservedAddrsChanged => {
                self.announce_addrs(&self.context.own_addr());
            }
            Output::Emit(event) => self.pending_events.push(event),
            Output::RequestKeyring(peer) => {
                self.note_keyring(KeyringHint::Elsewhere(self.with_configured(peer)));
            }
            Output::RequestTags(request) => {
                let (inputs, access) = (self.input_sender.clone(), self.context.access.clone());
                let secrets = self.dial_order(&request.source);
                let shared = secrets.iter().find(|it| it.context.has_evidence(&request.source));
                let client = shared.unwrap_or(&secrets[0]).client.clone();
                self.tasks.spawn(tracked(fetch_tags(client, request, inputs, access)));
            }
            Output::Silence { peer, is_silent } => log_silence(peer, is_silent),
            Output::Stalled(length) => {
                let millis = length.as_millis() as u64;
                info!(event = "stalled", millis, "this node was paused or overloaded");
            }
            Output::Topic(output) => self.perform_in_topic(output),
            Output::Serve(served) => self.serve(served),
            Output::Disconnect(peer) => self.topic.command(TopicCommand::Disconnect(peer)),
            Output::GraftAll => self.topic.command(TopicCommand::GraftAll),
            Output::PollLinks(at) => self.topic.command(TopicCommand::Poll(at)),
            Output::Probe(addr) => {
                let time = self.members().dial_timeout(&addr.id);
                let time = time.map_or(PROBE_TIMEOUT, |time| time.min(PROBE_TIMEOUT));
                let addr = self.context.routes.with_last_addr(addr);
                let secrets = self.dial_order(&addr.id).into_iter();
                let secrets =
                    secrets.map(|it| (it.client.clone().with_timeout(time), it.context.clone()));
                let secrets = secrets.collect();
                let can_wait = self.members().is_dialled_for(&addr.id, DialReason::Unverified);
                self.tasks.spawn(tracked(probe(secrets, addr, can_wait)));
            }
            Output::Standby(is_on_standby) => self.set_standby(is_on_standby),
            Output::SendBeacon(addr, beacon) => {
                let client =
                    self.secret(beacon.network_tag).unwrap_or(&self.secrets[0]).client.clone();
                let addr = self.context.routes.with_last_addr(self.with_configured(addr));
                let inputs = self.input_sender.clone();
                self.tasks.spawn(tracked(send_beacon(client, addr, beacon, inputs)));
            }
            Output::SyncFrom(peer) => {
                let (reconciler, pages) =
                    (self.members().reconciler(rand::random()), self.page_sender.clone());
                let secrets = self.secrets.iter().map(|it| it.context.clone()).collect();
                self.tasks.spawn(tracked(sync_if_admitted(secrets, peer, reconciler, pages)));
            }
            Output::Learned { entry, is_new } => self.learned(&entry, is_new),
            Output::Forgotten { peer, reason } => {
                let (reason, table_size) = (reason.as_str(), self.members().table_size());
                self.context.address_book.remove(&peer);
                self.note_configured(&peer);
                let network = self.context.network.tag();
                info!(event = "peer_removed", peer = %peer, reason, table_size, %network, "peer removed");
            }
            Output::ReserveSeq(seq) => self.unreserved = Some(seq),
            // `finish_import` reports verdicts, and the core makes the connections.
            Output::Judged(_) | Output::Connect(_) => {}
        }
    }

    fn learned(&self, entry: &Arc<Entry>, is_new: bool) {
        self.note_listed(&entry.announcement);
        let addr = self.context.routes.with_last_addr(self.members().dialable(&entry.announcement));
        self.context.address_book.set_listed(entry, self.with_configured(addr));
        // Send a hint only for a newer keyring, because each hint wakes the trust task, which
        // then reads the whole table.
        let is_newer = |version: &u64| Some(*version) > self.members().keyring();
        if let Some(version) = entry.announcement.keyring().filter(is_newer) {
            self.note_keyring(KeyringHint::Has(entry.node_id(), version));
        }
        if is_new {
            let (peer, source) = (entry.node_id(), entry.source);
            let table_size = self.members().table_size();
            let network = self.context.network.tag();
            info!(event = "peer_added", %peer, ?source, table_size, %network, "peer added");
        }
    }

    /// Records that the author of a valid announcement has the topic id of the accepted secret whose
    /// tag it has.
    pub(crate) fn note_listed(&self, peer: &id_proto::SignedAnnouncement) {
        let secret =
            self.secret(peer.network_tag).filter(|_| self.served.rules.accepts(peer.network_tag));
        if let Some(Secret { context, .. }) = secret {
            context.evidence.note_in_topic(peer.node_id, &context.network);
        }
    }

    fn note_keyring(&self, note: KeyringHint) {
        let notes = &self.keyrings;
        // Hints from announcements are repeated, so they may fill only a quarter of the queue. That
        // leaves room for hints that are sent only once.
        if !matches!(note, KeyringHint::Has(..)) || notes.capacity() > notes.max_capacity() / 4 * 3
        {
            let _ = notes.try_send(note);
        }
    }

    async fn leave(mut self) {
        self.tasks.shutdown().await;
        self.imports.shutdown().await;
        self.publish_view(self.context.clock.now().mono);
        self.save_last().await;
        if self.members().is_isolated() && self.context.role == Role::Member {
            self.topic.finish_join().await;
        }
        self.step(Input::Leaving);
        self.write_due().await;
        self.topic.close(self.context.role).await;
    }
}

/// Yields to other tasks at every eighth message, which is after about a millisecond of processing.
/// `n` is the number of the current message.
async fn yield_periodically(n: usize) {
    if n.is_multiple_of(8) {
        tokio::task::yield_now().await;
    }
}

/// Logs a warning if the node cannot announce its configured name, because the roster reserves that
/// name for another node.
pub(crate) fn warn_if_taken(configured: Option<&str>, announced: Option<&str>) {
    if let Some(name) = configured.filter(|_| announced.is_none()) {
        warn!(target: LOG_TARGET, event = "name_taken", name, "the roster reserves this name for another node");
    }
}

fn log_silence(peer: PublicKey, is_silent: bool) {
    info!(event = "neighbour_silence", %peer, is_silent, "neighbour silent, or heard again");
}
