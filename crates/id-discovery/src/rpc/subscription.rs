//! Subscriptions to the actor's events: the one source of `Discovery::events` and of `Watch`.

use std::sync::Arc;

use id_core::View;
use id_proto::PeerEvent;
use tokio::sync::{broadcast, oneshot};

/// A request to start or to renew a subscription.
#[derive(Debug)]
pub(crate) struct Subscribe {
    /// The events of the subscription to renew.
    pub(crate) events: Option<broadcast::Receiver<PeerEvent>>,
    pub(crate) reply: oneshot::Sender<Subscription>,
}

/// A view, and the events that follow it.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) view: Arc<View>,
    pub(crate) events: broadcast::Receiver<PeerEvent>,
    /// The number of unread `events` that precede the view. Only a renewal has any.
    pub(crate) n_older: usize,
}

impl Subscribe {
    /// Returns a request, and the channel of its response.
    pub(crate) fn new(
        events: Option<broadcast::Receiver<PeerEvent>>,
    ) -> (Self, oneshot::Receiver<Subscription>) {
        let (reply, response) = oneshot::channel();
        (Self { events, reply }, response)
    }

    /// Responds with `view`, which must reflect exactly the events that `sender` has sent.
    pub(crate) fn accept(self, view: Arc<View>, sender: &broadcast::Sender<PeerEvent>) {
        let events = self.events.unwrap_or_else(|| sender.subscribe());
        // An error means that the subscriber has gone.
        let _ = self.reply.send(Subscription { view, n_older: events.len(), events });
    }
}
