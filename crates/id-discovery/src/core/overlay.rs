//! The overlay: whom to join, when, and how. The one place that decides it.
//!
//! Sans-IO, as [`crate::core::membership`] is, which it asks who is there. Sources name peers ([`Input::Found`]): flags,
//! tickets, the DNS, the DHT, the local network, the last run. What is to be done comes out as
//! [`Output`]s. Time is an argument, and so is the seed of what is random.
//!
//! - A node without neighbours joins whomever it was told of, a few at a time, and asks those in its table
//!   whether they are there ([`Candidates`], [`Backoff`]).
//! - A node with few neighbours asks for more ([`NeighbourSearch`]). It never joins anew: each join makes up
//!   to ten others change their neighbours.
//! - Whoever isn't heard is looked for at all relays of ours, not only at the one where it was last: a relay may be
//!   gone for good. A node that has moved to another relay itself gives up connections that are silent, and begins anew.
//! - A node with neighbours asks those that it was told of and doesn't hear, in turn. Who answers belongs
//!   to another part of the network, and one link makes the two parts one. Peers that fell silent are
//!   asked by [`crate::core::reconnect::PartitionHealer`].

mod observed;
mod search;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use id_client::FailKind;
use id_proto::{
    PeerState, SignedAnnouncement, Tags, UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use self::{
    observed::{ObservedAddrs, Report},
    search::NeighbourSearch,
};
use crate::core::{
    backoff::{Backoff, FIRST},
    event::PeerEvent,
    membership::{DialReason, Effect, Event, Membership, Now, RemovalReason, Stats, View},
    rate_limit::{Bucket, Rate},
    reconnect::Candidates,
};

/// The size of HyParView's active view. Origin: iroh-gossip's, from the HyParView paper, p. 9.
pub(crate) const ACTIVE_VIEW: usize = 5;
/// Most peers of the table that an isolated node asks at once whether they are there. Origin: one in two
/// may be dead, and one that lives is enough.
const MAX_ASKED: usize = 16;
/// How many peers that answered an isolated node joins. Origin: one is enough and may go at once; each
/// join costs up to ten others a neighbour.
const JOINS: Rate = Rate { burst: 3, gap: Duration::from_secs(1) };

/// For how long after this node has moved to another relay its connections may be such as lead through the old one.
/// Origin: QUIC gives them up after 30 s of silence.
const MOVED_FOR: Duration = Duration::from_secs(30);

/// How a peer came to be known, besides by the topic itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// Our operator names it: by a flag, a ticket or the configuration.
    Configured,
    /// A name in the DNS that our operator names.
    Dns,
    /// The last run knew it.
    Remembered,
    /// It is on the local network.
    Mdns,
    /// A record in the DHT names it; whether it is in our part of the network was judged by the record.
    Dht,
}

/// What happens to a node. Programs know a part of it, as [`Event`].
#[derive(Debug)]
pub(crate) enum Input<'a> {
    /// What the membership takes in.
    Event(Event<'a>),
    /// The connection to a neighbour has been silent for too long, or isn't any more.
    Silence { peer: PublicKey, is_silent: bool },
    /// A source names a peer.
    Found { peer: EndpointAddr, source: Source },
    /// It names the peer no more.
    Gone { peer: PublicKey, source: Source },
    /// These are the peers that our operator names, instead of those before.
    Configured(BTreeMap<PublicKey, EndpointAddr>),
    /// The node has these tags from now on.
    Tags(Tags),
    /// The node has this version of the network's keyring from now on, and whether it is the first one.
    Keyring(Option<u64>, bool),
    /// Whom the network knew whose secret was replaced, their states, and how long ago each went; and what
    /// was counted there.
    Inherited(Vec<(SignedAnnouncement, PeerState, Duration)>, Box<Stats>),
    /// Peers that are gone are remembered for so long.
    RememberGone(Duration),
    /// The operator doesn't want to see this one any more.
    Forget(PublicKey),
    /// Our own endpoint may use these relays.
    Relays(Vec<RelayUrl>),
    /// It uses another relay than before.
    RelayChanged,
    /// It has an address that it hadn't: the line may be back.
    AddressGained,
    /// The endpoint's direct addresses.
    OwnAddrs(BTreeSet<SocketAddr>),
    /// A neighbour sees this node at `addr`.
    Observed { by: PublicKey, addr: SocketAddr, was_dialled: bool },
    /// A neighbour names peers that probably accept connections.
    Referral(Vec<PublicKey>),
    /// This node or a peer has refused a request at its neighbour limit.
    LimitReached(PublicKey),
}

impl<'a> From<Event<'a>> for Input<'a> {
    fn from(event: Event<'a>) -> Self {
        Self::Event(event)
    }
}

/// How a request for a place among a peer's neighbours is treated, as HyParView has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// It can't be refused; a neighbour has to go for it if there are five.
    High,
    /// It is refused if there is no free place.
    Low,
}

/// Whether a node has neighbours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connectivity {
    /// It has none, and nothing to lose by trying everyone.
    Isolated,
    /// It has some, and joins only those who are in another part of the network.
    Connected,
}

/// What is to be done.
#[derive(Debug)]
pub(crate) enum Output {
    /// What the membership wants, but for joining.
    Effect(Effect),
    /// Enter the topic through this peer.
    Join(PublicKey),
    /// Ask this peer for a place among its neighbours.
    RequestNeighbour(PublicKey, Priority),
    /// Give up the connection to this neighbour: it is dead, or the connection is.
    Disconnect(PublicKey),
    /// Tell programs of it.
    Tell(PeerEvent),
    /// This peer answers from another network: it may know a secret that has replaced ours.
    AskForSecret(EndpointAddr),
    /// Announce [`Core::observed_addrs`] anew.
    ObservedAddrsChanged,
}

/// All that one node decides about others in one network: the membership, and the overlay that it lives on.
#[derive(Debug)]
pub(crate) struct Core {
    membership: Membership,
    rng: StdRng,
    candidates: Candidates,
    /// While there is no neighbour.
    isolated: Backoff,
    /// While there are few.
    few: NeighbourSearch,
    observed: ObservedAddrs,
    joins: Bucket,
    /// Until when a silent connection may be one through the relay that we had before.
    moved_until: Duration,
    /// What is to be done for the input that is being taken in.
    outputs: Vec<Output>,
}

impl Core {
    pub(crate) fn new(membership: Membership, seed: u64, now: Duration) -> Self {
        Self {
            membership,
            rng: StdRng::seed_from_u64(seed),
            candidates: Candidates::default(),
            isolated: Backoff::new(now),
            few: NeighbourSearch::default(),
            observed: ObservedAddrs::default(),
            joins: Bucket::default(),
            moved_until: Duration::ZERO,
            outputs: Vec::new(),
        }
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the outer addresses to announce besides the endpoint's own.
    pub(crate) fn observed_addrs(&self) -> BTreeSet<SocketAddr> {
        self.observed.select()
    }

    pub(crate) fn view(&mut self) -> View {
        self.membership.view()
    }

    /// Takes in what happens. The outputs are to be performed in their order.
    pub(crate) fn handle<'a>(&mut self, input: impl Into<Input<'a>>, now: Now) -> Vec<Output> {
        match input.into() {
            Input::Event(Event::Probed { peer, answer }) => self.on_probed(peer, answer, now),
            Input::Event(event @ Event::NeighbourDown(peer)) => {
                self.few.on_neighbour_down(peer, now.mono);
                self.membership.take_in(event, now);
            }
            Input::Event(event) => self.membership.take_in(event, now),
            Input::Silence { peer, is_silent } => self.membership.on_silence(peer, is_silent, now),
            Input::Found { peer, source } => self.on_found(peer, source, now.mono),
            Input::Gone { peer, source } => self.candidates.remove(&peer, source),
            Input::Configured(peers) => {
                self.candidates.set_configured(&peers, now.mono);
                let peers = peers.into_keys().collect();
                self.membership.take_in(Event::ConfiguredChanged(peers), now);
            }
            Input::Tags(tags) => self.membership.set_tags(tags, now),
            Input::Keyring(version, is_news) => self.membership.set_keyring(version, is_news, now),
            Input::Inherited(known, counted) => self.membership.inherit(known, &counted, now),
            Input::RememberGone(time) => self.membership.remember_gone(time, now),
            Input::Forget(peer) => self.membership.forget(&peer, now),
            Input::Relays(relays) => self.membership.set_relays(relays),
            Input::RelayChanged => self.moved_until = now.mono + MOVED_FOR,
            Input::AddressGained if self.membership.is_cut_off() => self.begin_anew(now.mono),
            Input::AddressGained => {}
            Input::OwnAddrs(addrs) => self.observed.set_own(addrs),
            Input::Observed { by, addr, was_dialled } => self.on_observed(by, addr, was_dialled),
            Input::Referral(peers) => peers.into_iter().for_each(|it| self.few.hint(it, now.mono)),
            Input::LimitReached(by) => self.membership.note_neighbour_limit(by, now.mono),
        }
        self.perform_effects(now.mono);
        self.do_what_is_due(now.mono);
        self.perform_effects(now.mono);
        let dead = self.membership.take_dead_links().into_iter().map(Output::Disconnect);
        self.outputs.extend(dead);
        let events = self.membership.take_events().into_iter().map(Output::Tell);
        self.outputs.extend(events);
        let elsewhere = self.membership.take_found_elsewhere();
        self.outputs.extend(elsewhere.into_iter().map(Output::AskForSecret));
        std::mem::take(&mut self.outputs)
    }

    /// When [`Event::Tick`] is due, if nothing happens before.
    pub(crate) fn next_deadline(&self) -> Duration {
        let is_in_use = self.membership.is_in_topic();
        let due = [self.candidates.due(), self.isolated.due(), self.few.due()];
        let due = due.into_iter().flatten().filter(|_| is_in_use);
        due.fold(self.membership.next_deadline(), Duration::min)
    }

    /// What the membership wants, with what the overlay makes of it.
    fn perform_effects(&mut self, now: Duration) {
        for effect in self.membership.take_effects() {
            match effect {
                // A peer that we had lost answered, or anybody while we are isolated.
                Effect::Join(peer) => self.connect(peer, now),
                Effect::Forgotten { peer, reason: RemovalReason::ProbeFailed }
                    if self.membership.neighbours().contains(&peer) =>
                {
                    self.outputs.extend([Output::Effect(effect), Output::Disconnect(peer)]);
                }
                effect => {
                    if let Effect::Forgotten { peer, reason: RemovalReason::Left } = &effect {
                        self.candidates.left(peer, now);
                    }
                    self.outputs.push(Output::Effect(effect));
                }
            }
        }
    }

    fn on_observed(&mut self, by: PublicKey, addr: SocketAddr, was_dialled: bool) {
        let is_trusted = self.membership.is_private() || self.membership.is_configured(&by);
        // A relay reports the outer address, so there is no need for the word of strangers.
        if !is_trusted && self.membership.announces_relay() {
            return;
        }
        let before = self.observed.select();
        self.observed.on_report(Report { by, addr, was_dialled, is_trusted });
        if self.observed.select() != before {
            self.outputs.push(Output::ObservedAddrsChanged);
        }
    }

    fn on_found(&mut self, peer: EndpointAddr, source: Source, now: Duration) {
        // The record that names it was compared with what we hear.
        if source == Source::Dht && !self.membership.is_isolated() {
            self.outputs.push(Output::RequestNeighbour(peer.id, Priority::High));
        } else {
            self.candidates.add(peer, source, now, self.rng.random());
        }
    }

    /// A candidate that answers and isn't heard is in another part of the network: one link makes it ours.
    fn on_probed(
        &mut self,
        peer: PublicKey,
        answer: Result<UnverifiedAnnouncement, FailKind>,
        now: Now,
    ) {
        let members = &mut self.membership;
        let is_elsewhere =
            members.is_dialled_for(&peer, DialReason::Named) && !members.hears(&peer, now.mono);
        let error = answer.as_ref().err().copied();
        members.take_in(Event::Probed { peer, answer }, now);
        if !is_elsewhere || members.is_isolated() {
            return;
        }
        let priority = match error {
            None if members.was_answered(&peer, now.mono) => {
                members.note_other_part(peer, now);
                Priority::High
            }
            // It is there and speaks nothing but gossip, so nobody can say in which part it is.
            Some(FailKind::Refused | FailKind::Unsupported) => Priority::Low,
            _ => return,
        };
        self.perform_effects(now.mono);
        self.outputs.push(Output::RequestNeighbour(peer, priority));
    }

    fn do_what_is_due(&mut self, now: Duration) {
        let members = &self.membership;
        if !members.is_in_topic() {
            return;
        }
        let is_isolated = members.n_heard() == 0;
        let connectivity =
            if is_isolated { Connectivity::Isolated } else { Connectivity::Connected };
        self.candidates.observe(connectivity, now);
        self.isolated.observe(is_isolated, now, Duration::ZERO);
        if is_isolated && now < self.moved_until {
            self.begin_anew(now);
        }
        self.check_for_island(now);
        self.try_candidates(connectivity, now);
        if self.isolated.due().is_some_and(|due| now >= due) {
            self.isolated.attempted(now, self.rng.random());
            self.ask_the_table(now);
        }
        self.membership.set_confined(self.few.is_exhausted());
        let requests = self.few.poll(&self.membership, &mut self.rng, now).into_iter();
        self.outputs
            .extend(requests.map(|(peer, priority)| Output::RequestNeighbour(peer, priority)));
    }

    /// Nodes that start together may have met only each other. Once the first table has arrived, the
    /// candidates that it lacks are tried at once, and the join isn't complete until they are listed.
    fn check_for_island(&mut self, now: Duration) {
        let members = &mut self.membership;
        let n_nodes = members.has_synced().then(|| members.table_size() + 1);
        self.candidates.observe_table(n_nodes, now, || self.rng.random());
        let is_listed = |peer: &PublicKey| members.is_listed(peer, now);
        let is_pending = self.candidates.is_join_pending(is_listed, now);
        members.set_join_pending(is_pending);
    }

    /// Looks for everybody from the new relay or address. iroh sends a new dial only where an old connection leads, so
    /// those go first.
    fn begin_anew(&mut self, now: Duration) {
        self.moved_until = Duration::ZERO;
        let neighbours = self.membership.neighbours().iter();
        self.outputs.extend(neighbours.map(|peer| Output::Disconnect(*peer)));
        self.membership.forget_dials();
        self.isolated = Backoff::default();
        self.isolated.observe(true, now, Duration::ZERO);
        self.candidates.begin_anew(now);
    }

    fn try_candidates(&mut self, connectivity: Connectivity, now: Duration) {
        let is_heard = |peer: &PublicKey| self.membership.hears(peer, now);
        for peer in self.candidates.take_due(now, is_heard, || self.rng.random()) {
            let (id, n_said) = (peer.id, peer.addrs.len());
            let addr = self.membership.search_addr(peer);
            if connectivity == Connectivity::Connected {
                self.membership.dial(addr, DialReason::Named, now);
                continue;
            }
            // Unasked, for it may speak nothing but gossip.
            self.outputs.push(Output::Join(id));
            // If nothing comes of that, it may be in another network, or at another relay.
            let may_be_elsewhere = self.membership.is_configured(&id) || addr.addrs.len() > n_said;
            if self.isolated.n_attempts() > 1 && may_be_elsewhere {
                self.membership.dial(addr, DialReason::Isolated, now);
            }
        }
    }

    /// Most may be gone, and who answers is known to be there.
    fn ask_the_table(&mut self, now: Duration) {
        // Behind NAT, only the few that have answered before may be reachable.
        let verified = self.membership.entries().filter(|entry| entry.verified.is_some());
        let mut asked = verified.sample(&mut self.rng, MAX_ASKED / 2);
        let others = self
            .membership
            .entries()
            .filter(|entry| asked.iter().all(|it| it.node_id() != entry.node_id()));
        asked.extend(others.sample(&mut self.rng, MAX_ASKED - asked.len()));
        let addrs = asked.into_iter().map(|entry| self.membership.dialable(&entry.announcement));
        for addr in addrs.map(|addr| self.membership.search_addr(addr)).collect::<Vec<_>>() {
            self.membership.dial(addr, DialReason::Isolated, now);
        }
    }

    /// Makes a neighbour of a peer that is known to be in reach and in no part of ours.
    fn connect(&mut self, peer: PublicKey, now: Duration) {
        if !self.membership.is_isolated() {
            self.outputs.push(Output::RequestNeighbour(peer, Priority::High));
        } else if !self.membership.was_refused_by(&peer) && self.joins.take(JOINS, now) {
            self.outputs.push(Output::Join(peer));
        }
    }
}
