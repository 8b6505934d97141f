//! Subscriptions to peer events.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Weak},
};

use id_discovery::PeerEvents;

use crate::{
    peer::{Peer, PeerState, listed},
    process::run,
};

/// The kind of a peer event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, uniffi::Enum)]
pub enum EventKind {
    /// The peer joined, or was already listed at the time of subscription.
    Up,
    /// The peer changed its name, addresses or tags.
    Changed,
    /// A neighbour of the peer suspects that it has failed.
    Suspect,
    /// A suspected or lost peer is alive.
    Back,
    /// The peer left gracefully.
    Left,
    /// The peer disappeared without announcing its leave. Its state has the reason.
    Lost,
}

/// A change in the state of a peer.
#[derive(Debug, Clone, PartialEq, Eq, uniffi::Record)]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The affected peer.
    pub peer: Peer,
}

/// A subscription to peer events.
#[derive(Debug, uniffi::Object)]
pub struct Events(tokio::sync::Mutex<EventState>);

#[derive(Debug)]
struct EventState {
    events: PeerEvents,
    inner: Weak<id_discovery::Discovery>,
    /// The listed peers, according to the events returned so far.
    known: HashMap<String, Peer>,
    /// Events synthesized after the subscription lagged.
    pending: VecDeque<Event>,
}

impl Events {
    pub(crate) fn new(discovery: &Arc<id_discovery::Discovery>) -> Self {
        let state = EventState {
            events: discovery.events(),
            inner: Arc::downgrade(discovery),
            known: HashMap::new(),
            pending: VecDeque::new(),
        };
        Self(state.into())
    }
}

#[uniffi::export]
impl Events {
    /// Returns the next event, or `None` after the node has left.
    pub async fn next(&self) -> Option<Event> {
        run(async { self.0.lock().await.next().await }).await
    }
}

impl EventState {
    async fn next(&mut self) -> Option<Event> {
        use id_discovery::PeerEvent;
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Some(event);
            }
            let (kind, peer) = match self.events.next().await? {
                PeerEvent::Up(peer) => (EventKind::Up, peer),
                PeerEvent::Changed(peer) => (EventKind::Changed, peer),
                PeerEvent::Suspect(peer) => (EventKind::Suspect, peer),
                PeerEvent::Back(peer) => (EventKind::Back, peer),
                PeerEvent::Left(peer) => (EventKind::Left, peer),
                PeerEvent::Lost(peer) => (EventKind::Lost, peer),
                PeerEvent::Missed(_) => {
                    self.catch_up(listed(&*self.inner.upgrade()?));
                    continue;
                }
                _ => continue,
            };
            let peer = Peer::from(&peer);
            match kind {
                EventKind::Left | EventKind::Lost => drop(self.known.remove(&peer.id)),
                _ => drop(self.known.insert(peer.id.clone(), peer.clone())),
            }
            return Some(Event { kind, peer });
        }
    }

    /// Queues events for the differences between the known peers and `now`.
    fn catch_up(&mut self, now: Vec<Peer>) {
        let now: HashMap<_, _> = now.into_iter().map(|peer| (peer.id.clone(), peer)).collect();
        let before = std::mem::replace(&mut self.known, now);
        let gone = before.values().filter(|peer| !self.known.contains_key(&peer.id));
        let gone = gone.map(|peer| (EventKind::Lost, peer));
        let here = self.known.values().filter_map(|peer| match before.get(&peer.id) {
            None => Some((EventKind::Up, peer)),
            Some(known) if known.state != peer.state => match peer.state {
                PeerState::Suspected => Some((EventKind::Suspect, peer)),
                _ => Some((EventKind::Back, peer)),
            },
            Some(known) if known != peer => Some((EventKind::Changed, peer)),
            Some(_) => None,
        });
        let missed = gone.chain(here).map(|(kind, peer)| Event { kind, peer: peer.clone() });
        self.pending.extend(missed);
    }
}
