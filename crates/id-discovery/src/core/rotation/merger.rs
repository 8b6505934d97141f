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
        let left = before.iter().filter(|old| self.parts.iter().all(|it| tag(it) != tag(old)));
        let lost = left.flat_map(|view| &view.entries).filter(|entry| {
            self.view.entry(&entry.node_id()).is_none() && self.here.remove(&entry.node_id())
        });
        let lost = lost.map(|it| Peer::new(it.clone()).in_state(PeerState::Lost, Some(now.unix)));
        lost.map(PeerEvent::Lost).collect()
    }

    /// Handles an event of the network `of`, whose view must be at least as new.
    pub(crate) fn on_event(&mut self, of: NetworkTag, event: PeerEvent) -> Option<PeerEvent> {
        let (views, place) = (&self.parts, self.parts.iter().position(|it| tag(it) == of)?);
        if let PeerEvent::Missed(_) = event {
            // A subscriber that receives `Missed` reads the view to catch up.
            self.here = Present::default();
            self.view.visible().for_each(|entry| self.here.set(&self.view.peer(entry)));
        }
        let is_elsewhere = |is_there: fn(&View, &PublicKey) -> bool, peer: &Peer| {
            let others = views.iter().enumerate().filter(|(other, _)| *other != place);
            others.map(|(_, view)| view).any(|view| is_there(view, &peer.id))
        };
        let has = |view: &View, peer: &PublicKey| view.entry(peer).is_some_and(|it| !it.is_held());
        let is_new = match &event {
            PeerEvent::Up(peer) => !self.here.contains(&peer.id),
            PeerEvent::Back(peer) => {
                !self.here.contains(&peer.id) || !is_elsewhere(View::has_unsuspected, peer)
            }
            PeerEvent::Changed(peer) => views[..place].iter().all(|view| !has(view, &peer.id)),
            PeerEvent::Suspect(peer) => !is_elsewhere(View::has_unsuspected, peer),
            PeerEvent::Left(peer) | PeerEvent::Lost(peer) => {
                !is_elsewhere(has, peer) && (self.here.remove(&peer.id) || views.len() == 1)
            }
            PeerEvent::Missed(_) | PeerEvent::Unreachable(_) => true,
        };
        match &event {
            PeerEvent::Up(peer) | PeerEvent::Back(peer) if is_new => self.here.set(peer),
            PeerEvent::Changed(peer) | PeerEvent::Suspect(peer)
                if is_new && self.here.contains(&peer.id) =>
            {
                self.here.set(peer);
            }
            _ => {}
        }
        is_new.then_some(event)
    }
}

fn tag(view: &Arc<View>) -> NetworkTag {
    view.own.network_tag
}
