//! The one task that owns the membership: it turns what happens into events, and performs effects.

mod addresses;
mod requests;
mod snapshot;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use futures::StreamExt;
use id_client::Client;
use id_proto::{
    PeerState, PeersPage, SignedAnnouncement, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use iroh::Watcher;
use iroh_gossip::api::Event as GossipEvent;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep_until,
};
use tracing::{info, warn};

use self::requests::{Outcome, probe, sync};
use crate::{
    core::{
        Role,
        access::AccessList,
        event::PeerEvent,
        keyring_sync::KeyringNote,
        membership::{self, Entry, Event, News, OwnFacts, Stats, View},
        overlay::{Core, Input, Output, Source},
    },
    gossip::{self, Events, Topic},
    net::context::{Context, KeyringNotes},
    rpc::{
        networks::Networks,
        operator::{Imported, Request, Verdicts},
    },
    runtime::events::{EventSender, Subscribe},
    store::data_dir::DataDir,
};

/// How long a probe may take. Origin: protocol.md.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a leave may travel before the connections close. Origin: a guess; iroh-gossip doesn't
/// say when a message has left, and a few round trips of a continent fit.
const LEAVE_LINGER: Duration = Duration::from_millis(250);
/// When they are saved first. Origin: a joiner knows its network by then.
pub(crate) const FIRST_SAVE: Duration = Duration::from_secs(5);

/// What the owner of a [`crate::Node`] asks of the actor.
#[derive(Debug)]
pub(crate) enum Command {
    SetName(Option<String>),
    SetBlobCount(u64),
    SetTags(Tags),
    /// Say that the node has this version of the network's keyring; and whether that is news to all others.
    SetKeyring(Option<u64>, bool),
    /// Look for these, who are in another network of the node, and may be in this one.
    Introduce(Vec<EndpointAddr>),
    /// Remember whom the network knew whose secret was replaced, and what was counted there.
    Inherit(Vec<(SignedAnnouncement, PeerState, Duration)>, Box<Stats>),
    /// Remember peers that are gone for so long.
    RememberGone(Duration),
    /// Forget a peer that is gone; then say whether it was known.
    Forget(PublicKey, oneshot::Sender<bool>),
    /// Have to do only with these from now on; then say so.
    SetAccess(AccessList, oneshot::Sender<()>),
    /// Join through these from now on; then say so.
    SetBootstrap(Vec<EndpointAddr>, oneshot::Sender<()>),
    /// These are the relays that the endpoint may use.
    SetRelays(Vec<RelayUrl>),
    /// Say that a turn was taken.
    Ping(oneshot::Sender<()>),
    /// Say goodbye, save, and end.
    Leave(oneshot::Sender<()>),
}

/// Where an operator says that peers are.
pub(crate) type Configured = BTreeMap<PublicKey, EndpointAddr>;

/// The addresses of each peer, all together.
pub(crate) fn by_id<'a>(peers: impl IntoIterator<Item = &'a EndpointAddr>) -> Configured {
    let mut all = Configured::new();
    for peer in peers {
        let known = all.entry(peer.id).or_insert_with(|| peer.id.into());
        known.addrs.extend(peer.addrs.iter().cloned());
    }
    all
}

/// A part of a table that was asked for.
#[derive(Debug)]
pub(crate) struct SyncPage {
    by: PublicKey,
    page: PeersPage,
    /// Whether the next page is wanted.
    go_on: oneshot::Sender<bool>,
}

/// Where inputs come from, besides the actor's own tasks.
pub(crate) struct Sources {
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) subscriptions: mpsc::Receiver<Subscribe>,
    /// Of tables that were asked for.
    pub(crate) pages: mpsc::Receiver<SyncPage>,
    /// What operators hand over.
    pub(crate) handed: mpsc::Receiver<Request>,
    /// What the ways to find peers tell.
    pub(crate) found: mpsc::Receiver<Input<'static>>,
    pub(crate) topic: Option<Events>,
}

pub(crate) struct Actor {
    pub(crate) context: Context,
    pub(crate) networks: Networks,
    pub(crate) core: Core,
    pub(crate) facts: OwnFacts,
    pub(crate) client: Client,
    pub(crate) topic: Option<Topic>,
    /// Where the endpoint can be dialled without a relay.
    pub(crate) own_addrs: BTreeSet<SocketAddr>,
    /// The relays that the endpoint may use, as far as we were told.
    pub(crate) relays: Vec<RelayUrl>,
    /// The one that it uses, or used last.
    pub(crate) relay: Option<RelayUrl>,
    /// Whom an operator names to join through.
    pub(crate) configured: Configured,
    pub(crate) view: watch::Sender<Arc<View>>,
    pub(crate) events: EventSender,
    /// Events that are told with the next view: what they say is true of it.
    pub(crate) untold: Vec<PeerEvent>,
    pub(crate) data_dir: Option<Arc<DataDir>>,
    pub(crate) shown_at: Duration,
    pub(crate) save_at: Duration,
    pub(crate) tasks: JoinSet<Outcome>,
    /// Where the pages of tables go that are asked for.
    pub(crate) told: mpsc::Sender<SyncPage>,
    /// Who wants to know where there may be a newer keyring.
    pub(crate) keyrings: Option<KeyringNotes>,
}

impl Actor {
    /// Runs until it is told to leave, or until its owner is gone. `remembered` are peers that the last run knew: they are
    /// joined through as the configured ones are.
    pub(crate) async fn run(
        mut self,
        first: Vec<membership::Effect>,
        remembered: Vec<EndpointAddr>,
        sources: Sources,
    ) {
        self.perform_all(first.into_iter().map(Output::Effect).collect());
        self.step(Input::Configured(self.configured.clone()));
        for peer in remembered {
            self.step(Input::Found { peer, source: Source::Remembered });
        }
        let goodbye = self.take_inputs(sources).await;
        self.leave().await;
        if let Some(goodbye) = goodbye {
            let _ = goodbye.send(());
        }
    }

    /// Returns whom to tell that the goodbye was said.
    async fn take_inputs(&mut self, mut sources: Sources) -> Option<oneshot::Sender<()>> {
        let mut addrs = self.context.endpoint.watch_addr().stream();
        loop {
            let deadline =
                tokio::time::Instant::from_std(self.context.clock.instant(self.deadline()));
            tokio::select! {
                command = sources.commands.recv() => match command {
                    Some(Command::Leave(goodbye)) => return Some(goodbye),
                    Some(command) => self.on_command(command),
                    None => return None,
                },
                event = next_event(&mut sources.topic) => self.on_topic(event),
                Some(page) = sources.pages.recv() => self.on_told(page),
                Some(request) = sources.handed.recv() => match request {
                    Request::Import(import) => self.on_handed(import),
                    Request::Forget(peer, done) => self.on_command(Command::Forget(peer, done)),
                },
                Some(request) = sources.subscriptions.recv() => {
                    self.show(self.context.clock.now().mono);
                    self.events.subscribe(request, self.view.borrow().entries.clone());
                }
                Some(found) = sources.found.recv() => self.step(found),
                Some(ended) = self.tasks.join_next() => self.on_ended(ended),
                Some(addr) = addrs.next() => self.on_addr(&addr),
                () = sleep_until(deadline) => self.step(Event::Tick),
            }
            self.do_what_is_due();
        }
    }

    fn deadline(&self) -> Duration {
        let show =
            (self.members().news() != News::Nothing).then_some(self.shown_at + self.view_gap());
        let next = self.core.next_deadline();
        let save = self.data_dir.is_some().then_some(self.save_at);
        [show, save].into_iter().flatten().fold(next, Duration::min)
    }

    fn members(&self) -> &membership::Membership {
        self.core.membership()
    }

    fn step<'a>(&mut self, input: impl Into<Input<'a>>) {
        let outputs = self.core.handle(input, self.context.clock.now());
        self.perform_all(outputs);
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::SetName(name) => self.change(OwnFacts { name, ..self.facts.clone() }),
            Command::SetBlobCount(blob_count) => {
                self.change(OwnFacts { blob_count, ..self.facts.clone() });
            }
            Command::SetTags(tags) => self.step(Input::Tags(tags)),
            Command::SetKeyring(version, is_news) => self.step(Input::Keyring(version, is_news)),
            Command::Introduce(peers) => {
                for peer in peers {
                    self.context.addresses.found.note(peer.clone());
                    self.step(Input::Found { peer, source: Source::Remembered });
                }
            }
            Command::Inherit(known, counted) => self.step(Input::Inherited(known, counted)),
            Command::RememberGone(time) => self.step(Input::RememberGone(time)),
            Command::Forget(peer, done) => {
                let was_known = self.members().is_gone(&peer);
                self.step(Input::Forget(peer));
                self.show(self.context.clock.now().mono);
                let _ = done.send(was_known);
            }
            Command::SetAccess(list, done) => {
                self.set_access(Arc::new(list));
                let _ = done.send(());
            }
            Command::SetBootstrap(peers, done) => {
                self.set_bootstrap(&peers);
                let _ = done.send(());
            }
            Command::SetRelays(relays) => self.set_relays(relays),
            Command::Ping(done) => {
                let _ = done.send(());
            }
            Command::Leave(_) => unreachable!("the loop ends with it"),
        }
    }

    fn change(&mut self, facts: OwnFacts) {
        self.facts = facts;
        self.step(Event::OwnChanged(self.facts.clone()));
    }

    /// Connections first: nothing that comes over them shall be heard after it.
    fn set_access(&mut self, list: Arc<AccessList>) {
        self.context.access.set(list.clone());
        self.networks.update_access();
        self.step(Event::AccessChanged(list));
        self.show(self.context.clock.now().mono);
        self.save();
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

    fn on_topic(&mut self, event: gossip::Event) {
        match event {
            gossip::Event::Gossip(event) => self.on_gossip(event),
            gossip::Event::Silent(peer) => self.on_silence(peer, true),
            gossip::Event::Heard(peer) => self.on_silence(peer, false),
            gossip::Event::Notice(peer, notice) => self.on_notice(peer, notice),
            gossip::Event::LimitReached => {
                self.step(Input::LimitReached(self.context.endpoint.id()))
            }
        }
    }

    fn on_silence(&mut self, peer: PublicKey, is_silent: bool) {
        info!(event = "neighbour_silence", %peer, is_silent, "neighbour silent, or heard again");
        self.step(Input::Silence { peer, is_silent });
    }

    fn on_gossip(&mut self, event: GossipEvent) {
        match event {
            GossipEvent::NeighborUp(peer) => {
                info!(event = "neighbour_up", peer = %peer, "neighbour up");
                self.step(Event::NeighbourUp(peer));
            }
            GossipEvent::NeighborDown(peer) => {
                info!(event = "neighbour_down", peer = %peer, "neighbour down");
                self.step(Event::NeighbourDown(peer));
            }
            GossipEvent::Received(message) => {
                let (message, from) = (&message.content, message.delivered_from);
                self.step(Event::Gossip { message, from });
            }
            GossipEvent::Lagged => self.step(Event::Lagged),
        }
    }

    fn on_told(&mut self, told: SyncPage) {
        for item in told.page.items().filter_map(Result::ok) {
            self.step(Event::Told { item, by: told.by });
        }
        let _ = told.go_on.send(self.members().wants_more_of(&told.by));
    }

    fn on_handed(&mut self, handed: Imported) {
        let (by, mut verdicts) = (handed.by, Verdicts::default());
        // What is behind a length that lies is nothing, and refused as that.
        for signed in handed.request.items().map(Result::unwrap_or_default) {
            for effect in self.core.handle(Event::Handed { signed, by }, self.context.clock.now()) {
                match effect {
                    Output::Effect(membership::Effect::Judged(verdict)) => verdicts.count(verdict),
                    other => self.perform(other),
                }
            }
        }
        // Whoever asks behind the report sees what it says, or soon does if the table is large.
        self.do_what_is_due();
        // Whoever has hung up doesn't want to know.
        let _ = handed.report.send(verdicts.report());
    }

    fn on_ended(&mut self, ended: Result<Outcome, tokio::task::JoinError>) {
        match ended {
            Ok(Outcome::Probed { peer, route, from, answer }) => {
                self.context.routes.dialled(peer, route);
                from.into_iter().for_each(|addr| self.context.routes.reached_at(peer, addr));
                self.step(Event::Probed { peer, answer });
            }
            Ok(Outcome::Synced { peer, route, end }) => {
                // One that failed says nothing of the way: the peer may have answered, and refused.
                route.into_iter().for_each(|route| self.context.routes.dialled(peer, Some(route)));
                self.step(Event::Synced { peer, end });
            }
            Err(error) => warn!(%error, "a task of the membership failed"),
        }
    }

    fn perform_all(&mut self, outputs: Vec<Output>) {
        outputs.into_iter().for_each(|output| self.perform(output));
    }

    fn perform(&mut self, output: Output) {
        use membership::Effect;
        let effect = match output {
            Output::Effect(effect) => effect,
            Output::ObservedAddrsChanged => {
                return self.announce_addrs(&self.context.endpoint.addr());
            }
            Output::Tell(event) => return self.untold.push(event),
            Output::AskForSecret(peer) => {
                return self.note_keyring(KeyringNote::Elsewhere(self.with_configured(peer)));
            }
            joining => return self.join(&joining),
        };
        match effect {
            Effect::Broadcast(message) => self.broadcast(message),
            Effect::Probe(addr) => {
                let time = self.members().dial_timeout(&addr.id).unwrap_or(PROBE_TIMEOUT);
                let addr = self.context.routes.with_last_addr(addr);
                let client = self.client.clone().with_timeout(time);
                let (endpoint, access) =
                    (self.context.endpoint.clone(), self.context.access.clone());
                self.tasks.spawn(probe(client, endpoint, addr, access));
            }
            Effect::SyncFrom(peer) => {
                let (told, access) = (self.told.clone(), self.context.access.clone());
                self.tasks.spawn(sync(self.client.clone(), peer, told, access));
            }
            Effect::Learned { entry, is_new } => self.learned(&entry, is_new),
            Effect::Forgotten { peer, reason } => {
                let (reason, table_size) = (reason.as_str(), self.members().table_size());
                self.context.address_book.remove(&peer);
                self.note_configured(&peer);
                let network = self.context.network.tag();
                info!(event = "peer_removed", peer = %peer, reason, table_size, %network, "peer removed");
            }
            Effect::ReserveSeq(seq) => self.reserve_seq(seq),
            // `on_handed` reports the one; the overlay decides on the other.
            Effect::Judged(_) | Effect::Join(_) => {}
        }
    }

    fn broadcast(&self, message: Vec<u8>) {
        if let (Role::Member, Some(topic)) = (self.context.role, &self.topic) {
            topic.broadcast(message);
        }
    }

    fn learned(&self, entry: &Entry, is_new: bool) {
        let addr = self.context.routes.with_last_addr(self.members().dialable(&entry.announcement));
        self.context.address_book.set(self.with_configured(addr));
        if let Some(version) = entry.announcement.keyring() {
            self.note_keyring(KeyringNote::Has(entry.node_id(), version));
        }
        if is_new {
            let (peer, source) = (entry.node_id(), entry.source);
            let table_size = self.members().table_size();
            let network = self.context.network.tag();
            info!(event = "peer_added", %peer, ?source, table_size, %network, "peer added");
        }
    }

    fn note_keyring(&self, note: KeyringNote) {
        if let Some(notes) = &self.keyrings {
            // If there are too many at once, one of them is enough.
            let _ = notes.try_send(note);
        }
    }

    fn reserve_seq(&self, seq: u64) {
        let reserved = self.data_dir.as_ref().map(|dir| dir.reserve_seq(seq));
        if let Some(Err(error)) = reserved {
            warn!(%error, "can't reserve sequence numbers: after a clock step back, a restart may go unheard");
        }
    }

    async fn leave(mut self) {
        self.tasks.shutdown().await;
        self.show(self.context.clock.now().mono);
        self.save();
        self.step(Event::Leaving);
        if let Some(topic) = self.topic.take() {
            topic.flush().await;
            if !self.members().is_isolated() && self.context.role == Role::Member {
                tokio::time::sleep(LEAVE_LINGER).await;
            }
            topic.shutdown().await;
        }
    }
}

/// The next event of the topic. Never, if there is no topic or gossip has ended.
async fn next_event(topic: &mut Option<Events>) -> gossip::Event {
    if let Some(events) = topic {
        if let Some(event) = events.recv().await {
            return event;
        }
        warn!("gossip has ended");
        *topic = None;
    }
    std::future::pending().await
}
