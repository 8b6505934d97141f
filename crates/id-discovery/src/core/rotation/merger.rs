//! Merges the networks of a node into one view, and one stream of events that replays to that view.

mod present;

use std::sync::Arc;

use id_proto::{NetworkTag, PeerState, iroh_base::PublicKey};

use self::present::Present;
use crate::core::{Now, Peer, PeerEvent, View};

#[derive(Debug)]
pub(crate) struct Merger {
    /// The view of each network, the one in use first.
    parts: Vec<Arc<View>>,
    view: Arc<View>,
    /// The peers that subscribers know as present. The view is ahead of the events.
    here: Present,
}

impl Merger {
    pub(crate) fn new(view: Arc<View>) -> Self {
        Self { parts: vec![view.clone()], view, here: Present::default() }
    }

    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns the peers with which a new subscription starts.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.here.peers().collect()
    }

    /// Takes the current view of each network. Returns the events that a change of networks causes.
    pub(crate) fn on_views(&mut self, parts: Vec<Arc<View>>, now: Now) -> Vec<PeerEvent> {
        let is_same = parts.iter().map(Arc::as_ptr).eq(self.parts.iter().map(Arc::as_ptr));
        let Some((first, others)) = parts.split_first().filter(|_| !is_same) else {
            return Vec::new();
        };
        self.view = first.united(others);
        self.here.refresh(&self.view.entries);
        let before = std::mem::replace(&mut self.parts, parts);
        if before.iter().map(tag).eq(self.parts.iter().map(tag)) {
            return Vec::new();
        }
        // The last events of a network that was left never arrive.
        let missing = self.here.peers().filter(|peer| self.shown(&peer.id).is_none());
        let departure = |peer: Peer| {
            let views = before.iter().chain(&self.parts);
            let mut states = views.filter_map(|view| Some(view.absent(&peer.id)?.state));
            match states.find(|it| matches!(it, PeerState::Left | PeerState::Revoked)) {
                Some(PeerState::Left) => {
                    PeerEvent::Left(peer.in_state(PeerState::Left, Some(now.unix)))
                }
                state => {
                    PeerEvent::Lost(peer.in_state(state.unwrap_or(PeerState::Lost), Some(now.unix)))
                }
            }
        };
        let changes = self.view.visible().flat_map(|it| self.changes(self.view.peer(it), false));
        self.emit(missing.map(departure).chain(changes).collect())
    }

    /// Handles an event of the network `of`, whose view must be at least as new.
    pub(crate) fn on_event(&mut self, of: NetworkTag, event: PeerEvent) -> Vec<PeerEvent> {
        let Some(peer) = event.subject() else {
            if let PeerEvent::Missed(_) = event {
                // A subscriber that receives `Missed` reads the view to catch up.
                self.here = Present::default();
                self.view.visible().for_each(|entry| self.here.set(&self.view.peer(entry)));
            }
            return vec![event];
        };
        let (is_here, is_back) =
            (self.here.get(&peer.id).is_some(), matches!(event, PeerEvent::Back(_)));
        let is_alone = self.parts.iter().map(tag).eq([of]);
        let events = match (&event, self.shown(&peer.id)) {
            // With several networks, an event only says which peer to look at.
            (_, Some(shown)) if !is_alone => self.changes(shown, is_back),
            (PeerEvent::Left(_) | PeerEvent::Lost(_), _) if is_here => vec![event],
            (PeerEvent::Left(_) | PeerEvent::Back(_), _) if is_alone => vec![event],
            (PeerEvent::Lost(_), _) => Vec::new(),
            _ if is_alone => self.changes(peer.clone(), false),
            _ => Vec::new(),
        };
        self.emit(events)
    }

    fn shown(&self, peer: &PublicKey) -> Option<Peer> {
        self.view.entry(peer).filter(|it| !it.is_held()).map(|entry| self.view.peer(entry))
    }

    fn changes(&self, peer: Peer, was_lost: bool) -> Vec<PeerEvent> {
        PeerEvent::between(self.here.get(&peer.id).as_ref(), peer, was_lost)
    }

    /// Applies the events as a subscriber would, and returns them.
    fn emit(&mut self, events: Vec<PeerEvent>) -> Vec<PeerEvent> {
        for peer in events.iter().filter_map(PeerEvent::subject) {
            if peer.state().is_present() { self.here.set(peer) } else { self.here.remove(&peer.id) }
        }
        events
    }
}

fn tag(view: &Arc<View>) -> NetworkTag {
    view.own.network_tag
}
