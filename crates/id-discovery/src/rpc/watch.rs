//! The handler of `Watch`, which sends a subscription to a caller.
//!
//! Events do not cover the node's standing, so a new snapshot follows whenever that changes.

use std::{
    convert::Infallible,
    mem,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use id_core::{View, membership::stated};
use id_proto::{
    ErrorCode, MembershipProof, MetaResponse, Peer, PeerEvent, PeersPage, WatchItem, WatchRequest,
    iroh_base::PublicKey, limits::MAX_SECRETS,
};
use irpc::channel::{SendError, mpsc};
use tokio::{
    sync::{
        Semaphore,
        broadcast::{
            Receiver,
            error::{RecvError, TryRecvError},
        },
    },
    time::{MissedTickBehavior, interval},
};

use super::{
    Responder,
    callers::{Busy, Callers},
    dispatch::send_page,
    handlers::not_a_member,
    networks::Networks,
    subscription::{Subscribe, Subscription},
};

/// Interval between heartbeats. Origin: protocol.md.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Most gone peers in a snapshot. Origin: clients request as many with `States`.
const MAX_GONE: usize = 4096;

/// Most concurrent watchers, and as many again for the owner of the data directory. Origin: a guess;
/// each costs a page and a pass over each event.
pub(super) const MAX_WATCHERS: usize = 64;

/// The limits on watchers. The owner has slots of its own, which other callers cannot take.
#[derive(Debug, Clone)]
pub(crate) struct WatchSlots(Arc<[Semaphore; 2]>);

impl Default for WatchSlots {
    fn default() -> Self {
        Self(Arc::new([(); 2].map(|()| Semaphore::new(MAX_WATCHERS))))
    }
}

/// Serves `Watch` until the caller is no longer admitted, stalls or hangs up.
pub(super) async fn watch(
    (caller, callers): (PublicKey, &Callers),
    (node, networks): (&Responder, &Networks),
    request: &WatchRequest,
    pages: &mpsc::Sender<MetaResponse>,
) -> Result<(), SendError> {
    let mut watcher = Watcher {
        node,
        networks,
        caller,
        request,
        pages,
        page: PeersPage::default(),
        doubt: None,
        own_seq: 0,
    };
    let Err(end) = watcher.run(callers).await;
    match end {
        End::Refused(error) => send_page(pages, error).await,
        End::Failed(error) => Err(error),
    }
}

/// The reason for which a stream ends.
enum End {
    Refused(MetaResponse),
    Failed(SendError),
}

impl End {
    fn stopping() -> Self {
        Self::Refused(MetaResponse::error(ErrorCode::Internal, "the node is shutting down"))
    }
}

/// The responder of the caller's secret, and the table as it serves it.
struct Access {
    node: Arc<Responder>,
    view: Arc<View>,
}

struct Watcher<'a> {
    node: &'a Responder,
    networks: &'a Networks,
    caller: PublicKey,
    request: &'a WatchRequest,
    pages: &'a mpsc::Sender<MetaResponse>,
    /// The unsent items of the current run.
    page: PeersPage,
    /// The node's doubt in the last snapshot, or `None` if a new one is due.
    doubt: Option<Option<&'static str>>,
    /// The sequence number of the node's own announcement that was last sent.
    own_seq: u64,
}

impl Watcher<'_> {
    async fn run(&mut self, callers: &Callers) -> Result<Infallible, End> {
        self.check_access()?;
        if !self.node.charge_list(self.caller, callers) {
            return Err(End::Refused(self.node.too_many_listings()));
        }
        let is_owner = self.node.access.list().is_owner(&self.caller);
        let Ok(_slot) = callers.watch_slots.0[usize::from(is_owner)].try_acquire() else {
            self.node.busy.count(Busy::Listing);
            return Err(End::Refused(MetaResponse::error(ErrorCode::Busy, "too many watchers")));
        };
        loop {
            let Subscription { view, events, .. } = self.subscribe(None).await?;
            self.doubt = None;
            self.send_state(&view).await?;
            let n_missed = self.follow(events).await?;
            self.push(&WatchItem::Missed(n_missed).encode()).await?;
            self.end_run().await?;
        }
    }

    async fn subscribe(&self, events: Option<Receiver<PeerEvent>>) -> Result<Subscription, End> {
        let (request, response) = Subscribe::new(events);
        self.node.subscriptions.send(request).await.map_err(|_| End::stopping())?;
        response.await.map_err(|_| End::stopping())
    }

    /// Sends `events` until the subscription overflows, and returns the number of dropped ones.
    async fn follow(&mut self, mut events: Receiver<PeerEvent>) -> Result<u64, End> {
        let (mut views, mut heartbeat) = (self.node.view.clone(), interval(HEARTBEAT_INTERVAL));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        heartbeat.reset();
        let mut newest_own = views.borrow().own.seq;
        loop {
            let (first, n_more, view) = tokio::select! {
                event = events.recv() => match event {
                    Ok(event) => (Some(event), events.len(), None),
                    Err(RecvError::Lagged(n)) => return Ok(n + events.len() as u64),
                    Err(RecvError::Closed) => return Err(End::stopping()),
                },
                // The renewal passes through the actor, so a hung node sends no heartbeat.
                _ = heartbeat.tick() => {
                    let renewed = self.subscribe(Some(events)).await?;
                    events = renewed.events;
                    (None, renewed.n_older, Some(renewed.view))
                }
                changed = views.changed() => {
                    changed.map_err(|_| End::stopping())?;
                    let seq = views.borrow_and_update().own.seq;
                    if mem::replace(&mut newest_own, seq) != seq {
                        heartbeat.reset_immediately();
                    }
                    continue;
                }
            };
            let mut batch = Vec::from_iter(first);
            for _ in 0..n_more {
                match events.try_recv() {
                    Ok(event) => batch.push(event),
                    Err(TryRecvError::Lagged(n)) => {
                        return Ok(n + (batch.len() + events.len()) as u64);
                    }
                    Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                }
            }
            self.send_events(batch).await?;
            if let Some(view) = view {
                self.send_state(&view).await?;
            }
        }
    }

    async fn send_events(&mut self, events: Vec<PeerEvent>) -> Result<(), End> {
        if events.is_empty() {
            return Ok(());
        }
        for event in events {
            if let Some(peer) = event.peer() {
                self.push_peer(event.name(), peer).await?;
            }
        }
        self.end_run().await
    }

    /// Sends a snapshot of `view` if one is due, or else a heartbeat with the node's own change. All
    /// events that precede `view` must have been sent, and no later one.
    async fn send_state(&mut self, view: &Arc<View>) -> Result<(), End> {
        let Access { node, view } = self.access(view)?;
        let doubt = Some(node.doubt(&view).map(|it| it.state.as_str()));
        let has_changed = mem::replace(&mut self.own_seq, view.own.seq) != view.own.seq;
        if mem::replace(&mut self.doubt, doubt) != doubt {
            self.push_snapshot(&node, &view).await?;
        } else if has_changed {
            self.push_peer("changed", &Peer::new(view.own.clone())).await?;
        }
        self.end_run().await
    }

    async fn push_snapshot(&mut self, node: &Responder, view: &View) -> Result<(), End> {
        let status = node.status_report(self.caller, view).encode();
        self.push(&WatchItem::Status(&status).encode()).await?;
        self.push_peer("", &Peer::new(view.own.clone())).await?;
        if !view.entries.is_empty() {
            // A caller on a slow link would take the wait for a full first page for silence.
            self.page.more = true;
            self.end_run().await?;
        }
        for entry in view.entries.iter().filter(|it| !it.is_held()) {
            self.push_peer("", &view.peer(entry)).await?;
        }
        for peer in self.gone(view) {
            self.push_peer("", &peer).await?;
        }
        Ok(())
    }

    fn gone(&self, view: &View) -> Vec<Peer> {
        let now = self.node.clock.now();
        let gone =
            stated(view, now.mono).filter(|it| !it.state.is_present()).take(MAX_GONE).map(|it| {
                let since = UNIX_EPOCH + now.unix.saturating_sub(it.gone_for);
                Peer::new(it.entry.announcement).in_state(it.state, Some(since))
            });
        gone.collect()
    }

    async fn push_peer(&mut self, event: &str, peer: &Peer) -> Result<(), End> {
        let now = UNIX_EPOCH + self.node.clock.now().unix;
        let gone_for = peer.gone_since().and_then(|since| now.duration_since(since).ok());
        let announcement = peer.announcement();
        let tags = if peer.has_all_tags() { announcement.tag_set() } else { None };
        let item = WatchItem::Peer {
            event,
            state: peer.state().as_str(),
            gone_for_ms: gone_for.map_or(0, |it| it.as_millis() as u64),
            announcement: announcement.bytes(),
            tags: tags.map_or(&[], |it| it.bytes()),
        };
        self.push(&item.encode()).await
    }

    async fn push(&mut self, item: &[u8]) -> Result<(), End> {
        if !self.page.push(item) {
            self.page.more = true;
            self.end_run().await?;
            let fits = self.page.push(item);
            debug_assert!(fits, "an empty page has room for any item");
        }
        Ok(())
    }

    /// Sends the page, if the caller is still admitted. That ends the run, unless `more` is set.
    async fn end_run(&mut self) -> Result<(), End> {
        self.check_access()?;
        let page = MetaResponse::Peers(mem::take(&mut self.page));
        send_page(self.pages, page).await.map_err(End::Failed)
    }

    fn check_access(&self) -> Result<(), End> {
        let view = self.node.view.borrow().clone();
        self.access(&view).map(drop)
    }

    /// Authorizes the caller as for a list, by the first of its secrets that the node accepts.
    fn access(&self, view: &Arc<View>) -> Result<Access, End> {
        let others = self.request.more_proofs.iter().take(MAX_SECRETS).map(Some);
        let mut proofs = std::iter::once(self.request.proof.as_ref()).chain(others);
        proofs.find_map(|it| self.access_by(view, it)).ok_or_else(|| End::Refused(not_a_member()))
    }

    fn access_by(&self, whole: &Arc<View>, proof: Option<&MembershipProof>) -> Option<Access> {
        let node = self.networks.responder_for(&self.caller, proof)?;
        // The endpoint may be in several networks.
        if !node.view.same_channel(&self.node.view) || !node.admits(self.caller, proof.copied()) {
            return None;
        }
        let view = node.under_secret(self.caller, whole)?;
        let is_accepted = Arc::ptr_eq(&view, whole) || whole.accepts(node.network.tag());
        is_accepted.then_some(Access { node, view })
    }
}
