//! The task that feeds the views and events of all networks to the [`Merger`].

use std::sync::Arc;

use futures::{
    StreamExt,
    stream::{self, BoxStream, SelectAll},
};
use id_proto::NetworkTag;
use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    core::{PeerEvent, View, rotation::Merger},
    net::{Clock, Context},
    runtime::{EventSender, Instance, events::Subscribe},
};

/// The networks of a node, the one in use first.
pub(super) type Networks = Vec<Arc<Instance>>;

pub(super) struct MergerTask {
    clock: Clock,
    networks: watch::Receiver<Networks>,
    /// The updates of each network, including some that were left.
    updates: SelectAll<BoxStream<'static, Update>>,
    parts: Vec<Part>,
    view: watch::Sender<Arc<View>>,
    contexts: watch::Sender<Vec<Context>>,
    events: EventSender,
    merger: Merger,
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

impl MergerTask {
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

            view: watch::Sender::new(first.view()),
            contexts: watch::Sender::new(vec![first.context.clone()]),
            events,
            merger: Merger::new(first.view()),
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
                    self.events.subscribe(request, self.merger.peers());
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
        self.publish_view();
    }

    fn on_update(&mut self, update: Update) {
        self.publish_view();
        let events =
            update.event.into_iter().flat_map(|event| self.merger.on_event(update.of, event));
        events.for_each(|event| self.events.send(event));
    }

    /// Publishes the merged view. Called before each event, so that the view is never older.
    fn publish_view(&mut self) {
        let views = self.parts.iter_mut().map(|part| part.views.borrow_and_update().clone());
        let events = self.merger.on_views(views.collect(), self.clock.now());
        let view = self.merger.view();
        self.view.send_if_modified(|old| !Arc::ptr_eq(&std::mem::replace(old, view.clone()), view));
        events.into_iter().for_each(|event| self.events.send(event));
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
