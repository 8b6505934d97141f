//! Merges the networks of a node into one view, and one stream of events that replays to that view.

mod present;

use std::sync::Arc;

use id_proto::{NetworkTag, PeerState, iroh_base::PublicKey};

use self::present::Present;
use crate::core::{Now, Peer, PeerEvent, View, membership::Entry};

#[derive(Debug)]
pub(crate) struct Merger {
    /// The view of each network, the one in use first.
    parts: Vec<Arc<View>>,
    view: Arc<View>,
    /// The peers that subscribers know as present. The view is ahead of the events.
    here: Present,
    /// The peers that have gone from an old network, and stay listed while the new one awaits them.
    in_transit: Vec<Arc<Entry>>,
}

impl Merger {
    pub(crate) fn new(view: Arc<View>) -> Self {
        Self { parts: vec![view.clone()], view, here: Present::default(), in_transit: Vec::new() }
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
        let in_transit = self.find_in_transit(first, others);
        self.view = first.united(others, &in_transit);
        let was_in_transit = std::mem::replace(&mut self.in_transit, in_transit);
        self.here.refresh(&self.view.entries);
        let before = std::mem::replace(&mut self.parts, parts);
        // The events of a peer in transit were dropped, and the last ones of a network that was
        // left never arrive.
        let unreported: Vec<_> = match before.iter().map(tag).eq(self.parts.iter().map(tag)) {
            true if was_in_transit.is_empty() => return Vec::new(),
            true => was_in_transit.iter().filter_map(|it| self.here.get(&it.node_id())).collect(),
            false => self.here.peers().collect(),
        };
        let missing = unreported.into_iter().filter(|peer| self.shown(&peer.id).is_none());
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

    /// Returns the listed peers that no network lists any more, but that may be on their way.
    fn find_in_transit(&self, new: &View, others: &[Arc<View>]) -> Vec<Arc<Entry>> {
        let gone = others.iter().flat_map(|old| {
            let peers = old.gone_unsorted().map(|it| it.entry.node_id());
            peers.filter(|peer| old.is_in_transit(peer, new))
        });
        let gone = gone.filter(|peer| others.iter().all(|it| it.entry(peer).is_none()));
        gone.filter_map(|peer| self.view.entry(&peer).cloned()).collect()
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
