//! Merges the networks of a node into one view and one event stream, without duplicate events.

mod present;

use std::sync::Arc;

use futures::{
    StreamExt,
    stream::{self, BoxStream, SelectAll},
};
use id_proto::{NetworkTag, PeerState, iroh_base::PublicKey};
use tokio::sync::{mpsc, oneshot, watch};

use self::present::Present;
use crate::{
    core::{Peer, PeerEvent, View},
    net::{Clock, Context},
    runtime::{EventSender, Instance, events::Subscribe},
};

/// The networks of a node, the one in use first.
pub(super) type Networks = Vec<Arc<Instance>>;

/// The task that merges them.
pub(super) struct Merger {
    clock: Clock,
    networks: watch::Receiver<Networks>,
    /// The updates of each network, including some that were left.
    updates: SelectAll<BoxStream<'static, Update>>,
    parts: Vec<Part>,
    /// The views from which the current one was merged.
    shown: Vec<Arc<View>>,
    view: watch::Sender<Arc<View>>,
    contexts: watch::Sender<Vec<Context>>,
    events: EventSender,
    filter: EventFilter,
}

/// A network and its latest view.
#[derive(Debug)]
struct Part {
    tag: NetworkTag,
    views: watch::Receiver<Arc<View>>,
}

/// An update from one network.
struct Update {
    of: NetworkTag,
    /// `None` if only the view has changed.
    event: Option<PeerEvent>,
}

impl Merger {
    pub(super) fn new(
        clock: Clock,
        mut networks: watch::Receiver<Networks>,
        events: EventSender,
    ) -> Self {
        let first = networks.borrow()[0].clone();
        networks.mark_changed();
        Self {
            clock,
            networks,
            updates: SelectAll::new(),
            parts: Vec::new(),
            shown: Vec::new(),
            view: watch::Sender::new(first.view()),
            contexts: watch::Sender::new(vec![first.context.clone()]),
            events,
            filter: EventFilter::default(),
        }
    }

    /// Returns a receiver of merged views.
    pub(super) fn views(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Returns a receiver of the current networks. It does not keep their tasks alive.
    pub(super) fn contexts(&self) -> watch::Receiver<Vec<Context>> {
        self.contexts.subscribe()
    }

    /// Runs until the sender of `networks` is dropped.
    pub(super) async fn run(
        mut self,
        mut subscriptions: mpsc::Receiver<Subscribe>,
        mut flushes: mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        loop {
            tokio::select! {
                biased;
                changed = self.networks.changed() => match changed {
                    Ok(()) => self.on_networks_changed(),
                    Err(_) => return,
                },
                Some(request) = subscriptions.recv() => {
                    self.events.subscribe(request, self.filter.here.peers().collect());
                }
                Some(done) = flushes.recv() => {
                    self.publish_view();
                    let _ = done.send(());
                }
                Some(update) = self.updates.next() => self.on_update(update),
            }
        }
    }

    fn on_networks_changed(&mut self) {
        let networks = self.networks.borrow_and_update().clone();
        self.contexts.send_replace(networks.iter().map(|it| it.context.clone()).collect());
        let mut before = std::mem::take(&mut self.parts);
        for network in &networks {
            let tag = network.network().tag();
            let known = before.iter().position(|part| part.tag == tag);
            let part = known.map(|at| before.remove(at)).unwrap_or_else(|| {
                self.updates.push(updates_of(network));
                Part { tag, views: network.watch() }
            });
            self.parts.push(part);
        }
        let left: Vec<_> = before.iter().map(|part| part.views.borrow().clone()).collect();
        self.publish_view();
        let view = self.view.borrow().clone();
        for entry in left.iter().flat_map(|view| &view.entries) {
            let peer = entry.node_id();
            if view.entry(&peer).is_none() && self.filter.here.remove(&peer) {
                let since = Some(self.clock.now().unix);
                let peer = Peer::new(entry.clone()).in_state(PeerState::Lost, since);
                self.events.send(PeerEvent::Lost(peer));
            }
        }
    }

    fn on_update(&mut self, update: Update) {
        self.publish_view();
        let Some(place) = self.parts.iter().position(|part| part.tag == update.of) else { return };
        if let Some(PeerEvent::Missed(_)) = update.event {
            // A subscriber that receives `Missed` reads the view to catch up.
            let view = self.view.borrow().clone();
            self.filter.here = Present::default();
            view.visible().for_each(|entry| self.filter.here.set(&view.peer(entry)));
        }
        let event = update.event.and_then(|event| self.filter.pass(event, place, &self.shown));
        event.into_iter().for_each(|event| self.events.send(event));
    }

    /// Publishes the merged view. Called before each event, so that the view is never older.
    fn publish_view(&mut self) {
        let parts = self.parts.iter_mut();
        let views: Vec<_> = parts.map(|part| part.views.borrow_and_update().clone()).collect();
        let is_same = |(one, other)| Arc::ptr_eq(one, other);
        if views.len() == self.shown.len() && views.iter().zip(&self.shown).all(is_same) {
            return;
        }
        if let Some((first, others)) = views.split_first() {
            let view = first.united(others);
            self.filter.here.refresh(&view.entries);
            self.view.send_replace(view);
        }
        self.shown = views;
    }
}

/// Returns the view changes and events of a network, until it stops.
fn updates_of(network: &Instance) -> BoxStream<'static, Update> {
    let of = network.network().tag();
    let views = stream::unfold(network.watch(), move |mut views| async move {
        views.changed().await.ok()?;
        Some((Update { of, event: None }, views))
    });
    let events = network.events().map(move |event| Update { of, event: Some(event) });
    stream::select(views, events).boxed()
}

/// A filter for events that other networks have made redundant.
#[derive(Debug, Default)]
struct EventFilter {
    /// The peers that subscribers know as present. A new subscriber starts with these, and not with
    /// the view, which is ahead of the events.
    here: Present,
}

impl EventFilter {
    /// Returns the event of the network at index `place` if it changes the merged state.
    fn pass(&mut self, event: PeerEvent, place: usize, views: &[Arc<View>]) -> Option<PeerEvent> {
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
