//! The task that owns the core: it turns I/O into inputs, and performs the outputs.

mod addresses;
mod imports;
mod requests;
mod snapshot;
mod sync_pages;
mod topics;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, future::join_all};
use id_core::{
    KeyringHint, View,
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
    requests::{Outcome, fetch_tags, if_admitted, probe, send_beacon, sync},
    topics::{JoinedTopic, next_event},
};
pub(crate) use self::{
    sync_pages::SyncPage,
    topics::{Published, ServedSecrets},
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
    pub(crate) topics: Vec<JoinedTopic>,
    pub(crate) published: Published,
    /// The template for the responders of all topics. It holds the fields that do not depend on the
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
            for topic in self.topics.iter_mut().filter_map(|it| it.gossip.as_mut()) {
                topic.send_queued().await;
            }
            let deadline =
                tokio::time::Instant::from_std(self.context.clock.instant(self.deadline()));
            tokio::select! {
                command = sources.commands.recv() => match command {
                    Some(Command::Leave(goodbye)) => return Some(goodbye),
                    Some(command) => self.on_command(command).await,
                    None => return None,
                },
                (tag, event) = next_event(&mut self.topics) => {
                    self.on_topic(tag, event);
                    self.on_queued().await;
                }
                Ok(()) = self.seeds.changed() => self.set_seeds(&self.seeds.borrow().clone()),
                Some(page) = sources.pages.recv() => self.on_sync_page(page).await,
                Some(request) = sources.operator_requests.recv(), if self.has_room_for_import() => match request {
                    Request::Import(import) => self.on_import(import),
                    Request::Beacon { tag, signed, by } => self.step_in(tag, Input::Beacon { signed: &signed, by }),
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

    fn step_in(&mut self, tag: NetworkTag, input: Input<'_>) {
        let outputs = self.core.handle_in(tag, input, self.context.clock.now());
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
            // Send the notice in all topics, because the link in any one of them may be about to
            // close.
            Command::Notify(peer, notice) => {
                self.command_all(|| TopicCommand::Notify(peer, notice.clone()))
            }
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
        let queued = self.topics.iter_mut().map(|it| (it.tag(), it.take_queued()));
        for (tag, events) in queued.collect::<Vec<_>>() {
            for (n, event) in (1..).zip(events) {
                self.on_topic(tag, event);
                yield_periodically(n).await;
            }
        }
    }

    fn on_topic(&mut self, tag: NetworkTag, event: gossip::Event) {
        match event {
            gossip::Event::Gossip(event) => self.on_gossip(tag, event),
            gossip::Event::Links(at, links) => self.step_in(tag, Input::Links(at, links)),
            gossip::Event::LinkLost(peer) => {
                log_silence(peer, true);
                self.step_in(tag, Input::LinkLost(peer));
            }
            gossip::Event::Notice(peer, notice) => self.on_notice(tag, peer, notice),
            gossip::Event::LimitReached => {
                self.step(Input::LimitReached(self.context.endpoint.id()))
            }
        }
    }

    fn on_gossip(&mut self, tag: NetworkTag, event: GossipEvent) {
        match event {
            GossipEvent::NeighborUp(peer) => {
                info!(event = "neighbour_up", peer = %peer, "neighbour up");
                self.step_in(tag, Input::NeighbourUp(peer));
            }
            GossipEvent::NeighborDown(peer) => {
                info!(event = "neighbour_down", peer = %peer, "neighbour down");
                self.step_in(tag, Input::NeighbourDown(peer));
            }
            GossipEvent::Received(message) => {
                let (message, from) = (&message.content, message.delivered_from);
                self.step_in(tag, Input::Gossip { message, from });
            }
            GossipEvent::Lagged => self.step(Input::Lagged),
        }
    }

    fn on_task_ended(&mut self, ended: Result<Outcome, tokio::task::JoinError>) {
        match ended {
            Ok(Outcome::Probed { tag, peer, route, from, answer }) => {
                self.context.routes.dialled(peer, route);
                from.into_iter().for_each(|addr| self.context.routes.reached_at(peer, addr));
                self.step_in(tag, Input::Probed { peer, answer });
            }
            Ok(Outcome::Synced { tag, peer, route, end }) => {
                // A failed sync reveals nothing about the route: the peer may have refused it.
                route.into_iter().for_each(|route| self.context.routes.dialled(peer, Some(route)));
                self.step_in(tag, Input::Synced { peer, end });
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
                let client = self.dial_order(&request.source).swap_remove(0).0;
                self.tasks.spawn(tracked(fetch_tags(client, request, inputs, access)));
            }
            Output::Silence { peer, is_silent } => log_silence(peer, is_silent),
            Output::Stalled(length) => {
                let millis = length.as_millis() as u64;
                info!(event = "stalled", millis, "this node was paused or overloaded");
            }
            Output::In(tag, output) => self.perform_in(tag, output),
            Output::Topics(plans) => self.set_topics(&plans),
            Output::Disconnect(peer) => self.command_all(|| TopicCommand::Disconnect(peer)),
            Output::GraftAll => self.command_all(|| TopicCommand::GraftAll),
            Output::PollLinks(at) => self.command_all(|| TopicCommand::Poll(at)),
            Output::Probe(addr) => {
                let time = self.members().dial_timeout(&addr.id);
                let time = time.map_or(PROBE_TIMEOUT, |time| time.min(PROBE_TIMEOUT));
                let addr = self.context.routes.with_last_addr(addr);
                let secrets = self.dial_order(&addr.id).into_iter();
                let secrets = secrets.map(|(client, context)| (client.with_timeout(time), context));
                let can_wait = self.members().is_dialled_for(&addr.id, DialReason::Unverified);
                self.tasks.spawn(tracked(probe(secrets.collect(), addr, can_wait)));
            }
            Output::Standby(is_on_standby) => self.set_standby(is_on_standby),
            Output::SendBeacon(addr, beacon) => {
                let topic = self.topic(beacon.network_tag).unwrap_or(&self.topics[0]);
                let addr = self.context.routes.with_last_addr(self.with_configured(addr));
                let inputs = self.input_sender.clone();
                self.tasks.spawn(tracked(send_beacon(topic.client.clone(), addr, beacon, inputs)));
            }
            Output::SyncFrom(peer) => {
                let (tag, reconciler) = self.members().reconciler(rand::random());
                let topic = self.topic(tag).unwrap_or(&self.topics[0]);
                let (client, context) = (topic.client.clone(), topic.context.clone());
                let syncing = sync(
                    client,
                    (tag, context.access.clone()),
                    peer,
                    reconciler,
                    self.page_sender.clone(),
                );
                self.tasks.spawn(tracked(if_admitted(context, peer, Box::pin(syncing))));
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

    /// Returns the secrets with which to dial `peer`, in order. There is at least one.
    fn dial_order(&self, peer: &PublicKey) -> Vec<(id_client::Client, Context)> {
        let topics =
            self.members().topics_to_dial(peer).into_iter().filter_map(|tag| self.topic(tag));
        let mut topics: Vec<_> = topics.filter(|it| it.context.access.admits(peer)).collect();
        topics.extend(topics.is_empty().then(|| &self.topics[0]));
        topics.into_iter().map(|it| (it.client.clone(), it.context.clone())).collect()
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

    /// Records that the author of an announcement knows the id of the topic in which it was made.
    pub(crate) fn note_listed(&self, peer: &id_proto::SignedAnnouncement) {
        if let Some(JoinedTopic { context, .. }) = self.topic(peer.network_tag) {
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
        if self.members().is_isolated() {
            join_all(self.topics.iter_mut().map(JoinedTopic::finish_join)).await;
        }
        self.step(Input::Leaving);
        self.write_due().await;
        join_all(self.topics.drain(..).map(JoinedTopic::close)).await;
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
        warn!(target: topics::LOG_TARGET, event = "name_taken", name, "the roster reserves this name for another node");
    }
}

fn log_silence(peer: PublicKey, is_silent: bool) {
    info!(event = "neighbour_silence", %peer, is_silent, "neighbour silent, or heard again");
}
