//! The handler of `Watch`, which sends a subscription to a caller.
//!
//! Events do not cover all that a list shows: the node's standing, and the peers that a change of
//! the secret reveals or hides. A new snapshot follows whenever those change.

use std::{
    convert::Infallible,
    mem,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use id_core::{View, membership::stated};
use id_proto::{
    ErrorCode, MembershipProof, MetaResponse, NetworkTag, Peer, PeerEvent, PeersPage, WatchItem,
    WatchRequest, iroh_base::PublicKey, limits::MAX_SECRETS,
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
        former: request.former(),
        pages,
        page: PeersPage::default(),
        recent: Vec::new(),
        outline: None,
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

/// The part of the table that one of the caller's secrets permits.
struct Part {
    node: Arc<Responder>,
    view: Arc<View>,
}

/// The facts about a list that change without an event.
#[derive(PartialEq, Eq)]
struct Outline {
    doubt: Option<&'static str>,
    has_filling_topic: bool,
    /// For each of the caller's secrets, the numbers of peers under other and under removed ones.
    omitted: Vec<(usize, usize)>,
}

impl Outline {
    fn of(whole: &View, parts: &[Part]) -> Self {
        let omitted = parts.iter().map(|part| {
            let tags = || whole.omitted_in(part.node.network.tag());
            (tags().count(), tags().filter(|it| !whole.accepts(*it)).count())
        });
        Self {
            doubt: parts[0].node.doubt(whole).map(|it| it.state.as_str()),
            has_filling_topic: whole.has_filling_topic(),
            omitted: omitted.collect(),
        }
    }
}

struct Watcher<'a> {
    node: &'a Responder,
    networks: &'a Networks,
    caller: PublicKey,
    request: &'a WatchRequest,
    former: Vec<NetworkTag>,
    pages: &'a mpsc::Sender<MetaResponse>,
    /// The unsent items of the current run.
    page: PeersPage,
    /// The parts at the last heartbeat, which still have the peers that have gone since.
    recent: Vec<Part>,
    /// That of the last snapshot, or `None` if a new one is due.
    outline: Option<Outline>,
    /// The sequence number of the node's own announcement that was last sent.
    own_seq: u64,
}

impl Watcher<'_> {
    async fn run(&mut self, callers: &Callers) -> Result<Infallible, End> {
        self.current_parts()?;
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
            self.outline = None;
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

    /// Sends the events of the peers that the caller may list.
    async fn send_events(&mut self, events: Vec<PeerEvent>) -> Result<(), End> {
        if events.is_empty() {
            return Ok(());
        }
        let whole = self.node.view.borrow().clone();
        let parts = self.parts(&whole)?;
        let sees_all = Arc::ptr_eq(&parts[0].view, &whole);
        for event in events {
            let Some(peer) = event.peer() else { continue };
            match if sees_all { Some(peer.clone()) } else { self.as_listed(peer, &parts) } {
                Some(peer) => self.push_peer(event.name(), &peer).await?,
                None => self.outline = None,
            }
        }
        self.end_run().await
    }

    /// Returns `peer` with an announcement under one of the caller's secrets, if it has one.
    fn as_listed(&self, peer: &Peer, parts: &[Part]) -> Option<Peer> {
        let listed = parts.iter().chain(&self.recent).find_map(|Part { view, .. }| {
            let present = view.entry(&peer.id).map(|it| &it.announcement);
            present.or_else(|| view.last_announcement(&peer.id))
        })?;
        if listed.network_tag == peer.announcement().network_tag {
            return Some(peer.clone());
        }
        Some(Peer::new(listed.clone()).in_state(peer.state(), peer.gone_since()))
    }

    /// Sends a snapshot of `whole` if one is due, or else a heartbeat with the node's own change.
    /// All events that precede `whole` must have been sent, and no later one.
    async fn send_state(&mut self, whole: &Arc<View>) -> Result<(), End> {
        let parts = self.parts(whole)?;
        let (outline, own) = (Some(Outline::of(whole, &parts)), &parts[0].view.own);
        let has_changed = mem::replace(&mut self.own_seq, own.seq) != own.seq;
        if self.outline != outline {
            self.outline = outline;
            self.push_snapshot(whole, &parts).await?;
        } else if has_changed {
            self.push_peer("changed", &Peer::new(own.clone())).await?;
        }
        self.recent = parts;
        self.end_run().await
    }

    async fn push_snapshot(&mut self, whole: &Arc<View>, parts: &[Part]) -> Result<(), End> {
        let Part { node, view } = &parts[0];
        // Like `Status`, this also counts the peers whose tags the caller has not named.
        let counted = node.part_for(self.caller, whole, |_| true).unwrap_or_else(|| view.clone());
        let status = node.status_report(self.caller, &counted, whole).encode();
        self.push(&WatchItem::Status(&status).encode()).await?;
        self.push_peer("", &Peer::new(view.own.clone())).await?;
        if !view.entries.is_empty() {
            // A caller on a slow link would take the wait for a full first page for silence.
            self.page.more = true;
            self.end_run().await?;
        }
        for (nth, Part { view, .. }) in parts.iter().enumerate() {
            for entry in &view.entries {
                let is_sent =
                    parts[..nth].iter().any(|it| it.view.entry(&entry.node_id()).is_some());
                if !is_sent && !entry.is_held() {
                    self.push_peer("", &view.peer(entry)).await?;
                }
            }
        }
        for peer in self.gone(parts) {
            self.push_peer("", &peer).await?;
        }
        Ok(())
    }

    fn gone(&self, parts: &[Part]) -> Vec<Peer> {
        let now = self.node.clock.now();
        let all = parts.iter().flat_map(|it| stated(&it.view, now.mono));
        let gone = all.filter(|it| !it.state.is_present()).take(MAX_GONE).map(|it| {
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
        self.current_parts()?;
        let page = MetaResponse::Peers(mem::take(&mut self.page));
        send_page(self.pages, page).await.map_err(End::Failed)
    }

    fn current_parts(&self) -> Result<Vec<Part>, End> {
        let whole = self.node.view.borrow().clone();
        self.parts(&whole)
    }

    /// Authorizes the caller as for a list, and returns the parts of `whole` that it may see. The
    /// first is that of its main secret.
    fn parts(&self, whole: &Arc<View>) -> Result<Vec<Part>, End> {
        let first = self.part(whole, self.request.proof.as_ref());
        let others = self.request.more_proofs.iter().take(MAX_SECRETS);
        let mut parts = vec![first.ok_or_else(|| End::Refused(not_a_member()))?];
        for part in others.filter_map(|proof| self.part(whole, Some(proof))) {
            if parts.iter().all(|it| !Arc::ptr_eq(&it.node, &part.node)) {
                parts.push(part);
            }
        }
        Ok(parts)
    }

    fn part(&self, whole: &Arc<View>, proof: Option<&MembershipProof>) -> Option<Part> {
        let node = self.networks.responder_for(&self.caller, proof)?;
        // The endpoint may be in several networks.
        if !node.view.same_channel(&self.node.view) || !node.admits(self.caller, proof.copied()) {
            return None;
        }
        let view = node.part_for(self.caller, whole, |it| self.former.contains(&it))?;
        let is_accepted = Arc::ptr_eq(&view, whole) || whole.accepts(node.network.tag());
        is_accepted.then_some(Part { node, view })
    }
}
