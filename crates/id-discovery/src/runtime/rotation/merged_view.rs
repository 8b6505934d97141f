//! The networks that a node is in while its secret is being changed, shown as one: one view, and each event once.

use std::{collections::BTreeSet, sync::Arc};

use futures::{
    StreamExt,
    stream::{self, BoxStream, SelectAll},
};
use id_proto::{NetworkTag, PeerState, iroh_base::PublicKey};
use tokio::sync::{mpsc, watch};

use crate::{
    core::{
        event::{Peer, PeerEvent},
        membership::View,
    },
    net::clock::Clock,
    runtime::{
        events::{EventSender, Subscribe},
        instance::Instance,
    },
};

/// The networks that a node is in, the one whose secret is used first.
pub(super) type Networks = Vec<Arc<Instance>>;

/// Makes one of several networks.
pub(super) struct Presenter {
    clock: Clock,
    networks: watch::Receiver<Networks>,
    /// What is heard of each, also of some that were left.
    news: SelectAll<BoxStream<'static, News>>,
    parts: Vec<Part>,
    /// The views of which the last one was made.
    shown: Vec<Arc<View>>,
    view: watch::Sender<Arc<View>>,
    events: EventSender,
    filter: EventFilter,
}

/// A network, and its last view.
#[derive(Debug)]
struct Part {
    tag: NetworkTag,
    views: watch::Receiver<Arc<View>>,
}

/// What is heard of a network.
struct News {
    of: NetworkTag,
    /// None, if only its view has changed.
    event: Option<PeerEvent>,
}

impl Presenter {
    /// The other end is a view of all networks, as it changes.
    pub(super) fn new(
        clock: Clock,
        mut networks: watch::Receiver<Networks>,
    ) -> (Self, watch::Receiver<Arc<View>>) {
        let first = networks.borrow()[0].view();
        let (view, views) = watch::channel(first);
        networks.mark_changed();
        let presenter = Self {
            clock,
            networks,
            news: SelectAll::new(),
            parts: Vec::new(),
            shown: Vec::new(),
            view,
            events: EventSender::default(),
            filter: EventFilter::default(),
        };
        (presenter, views)
    }

    /// Runs until nobody changes the networks any more.
    pub(super) async fn run(mut self, mut subscriptions: mpsc::Receiver<Subscribe>) {
        loop {
            tokio::select! {
                biased;
                changed = self.networks.changed() => match changed {
                    Ok(()) => self.on_networks_changed(),
                    Err(_) => return,
                },
                Some(request) = subscriptions.recv() => {
                    self.show();
                    self.events.subscribe(request, self.view.borrow().entries.clone());
                }
                Some(news) = self.news.next() => self.on_news(news),
            }
        }
    }

    fn on_networks_changed(&mut self) {
        let networks = self.networks.borrow_and_update().clone();
        let mut before = std::mem::take(&mut self.parts);
        for network in &networks {
            let tag = network.network().tag();
            let known = before.iter().position(|part| part.tag == tag);
            let part = known.map(|at| before.remove(at)).unwrap_or_else(|| {
                self.news.push(news_of(network));
                Part { tag, views: network.watch() }
            });
            self.parts.push(part);
        }
        let left: Vec<_> = before.iter().map(|part| part.views.borrow().clone()).collect();
        self.show();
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

    fn on_news(&mut self, news: News) {
        self.show();
        let Some(place) = self.parts.iter().position(|part| part.tag == news.of) else { return };
        if let Some(PeerEvent::Missed(_)) = news.event {
            // Who is told so looks who is there.
            let view = self.view.borrow().clone();
            self.filter.here = view.entries.iter().map(|entry| entry.node_id()).collect();
        }
        let event = news.event.and_then(|event| self.filter.pass(event, place, &self.shown));
        event.into_iter().for_each(|event| self.events.send(event));
    }

    /// What an event says is true of the view by then.
    fn show(&mut self) {
        let parts = self.parts.iter_mut();
        let views: Vec<_> = parts.map(|part| part.views.borrow_and_update().clone()).collect();
        let is_same = |(one, other)| Arc::ptr_eq(one, other);
        if views.len() == self.shown.len() && views.iter().zip(&self.shown).all(is_same) {
            return;
        }
        if let Some((first, others)) = views.split_first() {
            self.view.send_replace(first.united(others));
        }
        self.shown = views;
    }
}

/// The views of a network and its events, until it ends.
fn news_of(network: &Instance) -> BoxStream<'static, News> {
    let of = network.network().tag();
    let views = stream::unfold(network.watch(), move |mut views| async move {
        views.changed().await.ok()?;
        Some((News { of, event: None }, views))
    });
    let events = network.events().map(move |event| News { of, event: Some(event) });
    stream::select(views, events).boxed()
}

/// Says which events of several networks are news.
#[derive(Debug, Default)]
struct EventFilter {
    /// Whom programs were told to be there.
    here: BTreeSet<PublicKey>,
}

impl EventFilter {
    /// What an event of the network at `place` means to who sees all of them as one.
    fn pass(&mut self, event: PeerEvent, place: usize, views: &[Arc<View>]) -> Option<PeerEvent> {
        let is_elsewhere = |is_there: fn(&View, &PublicKey) -> bool, peer: &Peer| {
            let others = views.iter().enumerate().filter(|(other, _)| *other != place);
            others.map(|(_, view)| view).any(|view| is_there(view, &peer.id))
        };
        let has = |view: &View, peer: &PublicKey| view.entry(peer).is_some();
        let is_news = match &event {
            PeerEvent::Up(peer) => self.here.insert(peer.id),
            PeerEvent::Back(peer) => {
                self.here.insert(peer.id) || !is_elsewhere(View::has_unsuspected, peer)
            }
            PeerEvent::Changed(peer) => views[..place].iter().all(|view| !has(view, &peer.id)),
            PeerEvent::Suspect(peer) => !is_elsewhere(View::has_unsuspected, peer),
            PeerEvent::Left(peer) | PeerEvent::Lost(peer) => {
                !is_elsewhere(has, peer) && (self.here.remove(&peer.id) || views.len() == 1)
            }
            PeerEvent::Missed(_) | PeerEvent::Unreachable(_) => true,
        };
        is_news.then_some(event)
    }
}
