//! Delivers peer events to subscribers, in order and with a count of any that were dropped.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{Stream, StreamExt, stream};
use id_core::View;
use id_proto::PeerEvent;
use tokio::sync::{
    broadcast::{self, error::RecvError},
    mpsc,
};

use crate::{
    net::peer_ip::seen_from_here,
    rpc::subscription::{Subscribe, Subscription},
};

/// Maximum number of events queued per subscriber. Origin: a guess at the joins in one second of a
/// large network.
const MAX_QUEUED: usize = 1024;

/// A [`Stream`] of [`PeerEvent`]s, returned by [`Discovery::events`](crate::Discovery::events).
///
/// The subscription starts with that call, with one [`PeerEvent::Up`] for each current peer. The
/// stream ends when discovery does.
pub struct PeerEvents(Pin<Box<dyn Stream<Item = PeerEvent> + Send + Sync>>);

impl PeerEvents {
    pub(crate) fn new(requests: mpsc::Sender<Subscribe>) -> Self {
        let (request, response) = Subscribe::new(None);
        let unsent = requests.try_send(request).err().map(|error| error.into_inner());
        let subscribe = async move {
            if let Some(request) = unsent {
                requests.send(request).await.ok()?;
            }
            let Subscription { view, events, .. } = response.await.ok()?;
            let peers: Vec<_> = view.visible().map(|it| view.peer(it)).collect();
            let current = stream::iter(peers).map(PeerEvent::Up);
            Some(current.chain(stream::unfold(
                events,
                async |mut events| match events.recv().await {
                    Ok(event) => Some((event, events)),
                    Err(RecvError::Lagged(n)) => Some((PeerEvent::Missed(n), events)),
                    Err(RecvError::Closed) => None,
                },
            )))
        };
        let events = stream::once(subscribe).flat_map(stream::iter).flatten();
        Self(Box::pin(events.map(|event| event.map_peer(seen_from_here)).fuse()))
    }

    /// Returns the next event, or `None` once discovery has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<PeerEvent> {
        self.0.next().await
    }
}

impl Stream for PeerEvents {
    type Item = PeerEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PeerEvent>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for PeerEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerEvents").finish_non_exhaustive()
    }
}

/// The sending side of all subscriptions.
#[derive(Debug, Clone)]
pub(crate) struct EventSender(broadcast::Sender<PeerEvent>);

impl Default for EventSender {
    fn default() -> Self {
        Self(broadcast::Sender::new(MAX_QUEUED))
    }
}

impl EventSender {
    /// Returns a sender that does not keep the subscriptions open.
    pub(crate) fn downgrade(&self) -> broadcast::WeakSender<PeerEvent> {
        self.0.downgrade()
    }

    pub(crate) fn send(&self, event: PeerEvent) {
        // An error means that there is no subscriber.
        let _ = self.0.send(event);
    }

    /// Starts or renews a subscription at `view`, which reflects all events that were sent.
    pub(crate) fn subscribe(&self, request: Subscribe, view: Arc<View>) {
        request.accept(view, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use id_core::membership::{Entry, Moment};
    use id_proto::{Network, PeerAnnouncement, SignedAnnouncement, Source, iroh_base::SecretKey};

    use super::*;
    use crate::rpc::synthetic::responder_of;

    /// Returns a view with peer 1.
    fn view() -> Arc<View> {
        responder_of(entry(0).announcement.clone(), vec![entry(1)]).view.borrow().clone()
    }

    fn entry(seed: u8) -> Arc<Entry> {
        let key = SecretKey::from_bytes(&[seed; 32]);
        let announcement = PeerAnnouncement {
            node_id: key.public(),
            name: None,
            blob_count: 0,
            timestamp_secs: 0,
            seq: 0,
            network_tag: Network::public().tag(),
            interval_secs: 30,
            addrs: Vec::new(),
            agent: "test".to_owned(),
        };
        let announcement = SignedAnnouncement::sign(announcement, &key).unwrap();
        let heard = Moment::before(Duration::ZERO, Duration::ZERO);
        Arc::new(Entry::new(announcement, Source::Gossip, key.public(), heard))
    }

    #[tokio::test]
    async fn current_peers_come_first_and_lag_is_reported() {
        let sender = EventSender::default();
        sender.send(PeerEvent::Up(entry(1).peer()));
        let (subscribe, mut requests) = mpsc::channel(1);
        let mut events = PeerEvents::new(subscribe);
        let answering = async {
            sender.subscribe(requests.recv().await.unwrap(), view());
            for _ in 0..MAX_QUEUED + 7 {
                sender.send(PeerEvent::Changed(entry(2).peer()));
            }
        };
        let (first, ()) = futures::join!(events.next(), answering);
        assert!(matches!(first, Some(PeerEvent::Up(peer)) if peer.id == entry(1).node_id()));
        assert!(matches!(events.next().await, Some(PeerEvent::Missed(7))));
        drop(sender);
        let rest: Vec<_> = events.by_ref().collect().await;
        assert_eq!(rest.len(), MAX_QUEUED);
        assert!(rest.iter().all(|event| matches!(event, PeerEvent::Changed(_))));
        assert!(events.next().await.is_none());
    }

    #[tokio::test]
    async fn cancelled_first_poll_loses_no_event() {
        let (subscribe, mut requests) = mpsc::channel(1);
        let mut events = PeerEvents::new(subscribe);
        assert!(futures::poll!(std::pin::pin!(events.next())).is_pending());
        EventSender::default().subscribe(requests.recv().await.unwrap(), view());
        assert!(matches!(events.next().await, Some(PeerEvent::Up(_))));
    }

    #[tokio::test]
    async fn stream_is_empty_after_discovery_has_ended() {
        let (subscribe, requests) = mpsc::channel(1);
        drop(requests);
        assert!(PeerEvents::new(subscribe).next().await.is_none());
    }
}
