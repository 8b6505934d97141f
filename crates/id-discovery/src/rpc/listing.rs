//! The handler of `ListPeers` and `ListAllPeers`, and the standing that says whether a table is complete.

use std::{sync::Arc, time::Duration};

use id_core::{
    View,
    standing::{Channels, Listing},
};
use id_proto::{
    ErrorCode, IdRange, MembershipProof, MetaResponse, SignedAnnouncement, Standing,
    iroh_base::PublicKey,
};
use irpc::channel::{SendError, mpsc};
use tokio::time::{Instant, timeout};

use super::{
    Responder, SecretsHandle,
    callers::Callers,
    dispatch::{send_items, send_partial},
    handlers::not_a_member,
    is_guest,
};

/// Maximum number of entries that a node requests in a sync. Clients always request more,
/// so the requested number tells nodes and clients apart. Origin: this is the default table size.
pub(crate) const MAX_SYNC_ENTRIES: u32 = 65_536;

/// How long a response waits for a table that is filling. Origin: a join takes a few round trips, and
/// `id-cli` allows at least 5 s for a page.
const FILL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum interval between checks while a response waits for the table. The standing also depends
/// on the time, so it can change without a new view. Origin: clients poll the status at the same
/// interval.
const FILL_POLL: Duration = Duration::from_millis(100);

impl Responder {
    /// Returns whether the node has just started, and its table may still lack most of the network.
    pub fn is_joining(&self, view: &View) -> bool {
        self.search_channels().is_searching(view, self.clock.now().mono)
    }

    /// Returns the node's current standing.
    pub fn standing(&self) -> Standing {
        let view = self.view.borrow().clone();
        self.judge(&view, |it| it.standing())
    }

    /// Returns the node's standing if `view` may be incomplete, and `None` if it is complete.
    /// `view` must come from this responder, and must be the view from which the response is built.
    pub fn doubt(&self, view: &View) -> Option<Standing> {
        self.judge(view, |it| it.doubt())
    }

    /// Like [`Self::doubt`], for an answer that only the peers that `concerns` selects can change.
    /// It gets the last announcement of each peer that the node still awaits.
    #[doc(hidden)]
    pub fn doubt_about(
        &self,
        view: &View,
        concerns: impl Fn(&SignedAnnouncement) -> bool,
    ) -> Option<Standing> {
        self.judge(view, |it| it.doubt_about(concerns))
    }

    /// Returns whether such an answer has to wait, because the table is filling.
    #[doc(hidden)]
    pub fn awaits(&self, view: &View, concerns: impl Fn(&SignedAnnouncement) -> bool) -> bool {
        self.judge(view, |it| it.is_filling() && it.doubt_about(concerns).is_some())
    }

    /// Waits for at most `time` while such an answer has to wait. Returns whether it is ready.
    #[doc(hidden)]
    pub async fn is_ready_within(
        &self,
        time: Duration,
        concerns: impl Fn(&SignedAnnouncement) -> bool,
    ) -> bool {
        self.filled(time, |view| self.awaits(view, &concerns)).await.is_ok()
    }

    /// Waits up to `time` while the table is filling. Returns the table as `Ok`, or as `Err` if it
    /// is still filling.
    async fn filled(
        &self,
        time: Duration,
        is_filling: impl Fn(&View) -> bool,
    ) -> Result<Arc<View>, Arc<View>> {
        let (mut views, deadline) = (self.view.clone(), Instant::now() + time);
        let mut is_running = true;
        loop {
            let view = views.borrow_and_update().clone();
            if !is_filling(&view) {
                return Ok(view);
            }
            if !is_running || Instant::now() >= deadline {
                return Err(view);
            }
            is_running = !matches!(timeout(FILL_POLL, views.changed()).await, Ok(Err(_)));
        }
    }

    pub(super) fn judge<T>(&self, view: &View, judge: impl FnOnce(Listing<'_>) -> T) -> T {
        let (channels, now) = (self.search_channels(), self.clock.now());
        let secrets = self.secrets.get().map(SecretsHandle::current);
        judge(Listing { view, secrets: secrets.as_deref(), channels, now })
    }

    fn search_channels(&self) -> Channels {
        let [gossip, dht, mdns, dns] = self.channels.in_use().map(|(_, is_used)| is_used);
        Channels { gossip, dht_or_dns: dht || dns, mdns, dht: self.channels.dht_contact() }
    }
}

/// A caller's request for the table.
pub(super) struct TableQuery<'a> {
    node: &'a Responder,
    caller: PublicKey,
    proof: Option<MembershipProof>,
    max_entries: usize,
    /// Whether the caller gets a partial table at once.
    accepts_partial: bool,
}

impl<'a> TableQuery<'a> {
    pub(super) fn new(
        node: &'a Responder,
        caller: PublicKey,
        proof: Option<MembershipProof>,
        max_entries: u32,
    ) -> Self {
        // Nodes sync from each other while they join, and the owner's `revoke` command watches the
        // table fill. A guest reads the standing from the status.
        let accepts_partial = max_entries <= MAX_SYNC_ENTRIES
            || node.access.list().is_owner(&caller)
            || is_guest(&caller);
        Self { node, caller, proof, max_entries: max_entries as usize, accepts_partial }
    }

    /// Authorizes and charges the request. Returns `whole` as the caller gets it.
    pub(super) fn admit(
        &self,
        whole: &Arc<View>,
        callers: &Callers,
    ) -> Result<Arc<View>, MetaResponse> {
        let view = self.table_of(whole).ok_or_else(not_a_member)?;
        let is_within_limit = self.node.charge_list(self.caller, callers);
        if is_within_limit { Ok(view) } else { Err(self.node.too_many_listings()) }
    }

    fn table_of(&self, whole: &Arc<View>) -> Option<Arc<View>> {
        let tag = self.node.network.tag();
        self.node.under_secret(self.caller, whole).filter(|_| {
            (self.accepts_partial || whole.accepts(tag))
                && self.node.admits(self.caller, self.proof)
        })
    }

    /// Returns whether the table is still too short for this caller.
    pub(super) fn is_filling(&self, whole: &View) -> bool {
        !self.accepts_partial && self.node.judge(whole, |it| it.is_filling())
    }

    /// Handles `ListPeers` and `ListAllPeers`.
    pub(super) async fn list(
        &self,
        callers: &Callers,
        pages: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let whole = self.node.view.borrow().clone();
        match self.admit(&whole, callers) {
            Ok(view) if self.is_filling(&whole) => self.send_while_filling(&view, pages).await,
            Ok(view) => send_items(pages, Ok(self.entries(&view))).await,
            Err(refusal) => pages.send(refusal).await,
        }
    }

    fn entries<'v>(&self, view: &'v View) -> impl Iterator<Item = Vec<u8>> + use<'v> {
        view.encoded_entries(IdRange::ALL, self.node.clock.now().mono).take(self.max_entries)
    }

    /// Sends the entries of `view`, waits briefly for the table to fill, and sends the new ones.
    pub(super) async fn send_while_filling(
        &self,
        view: &View,
        pages: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        send_partial(pages, self.entries(view)).await?;
        let filled = self.node.filled(FILL_TIMEOUT, |whole| self.is_filling(whole)).await;
        let (Ok(later) | Err(later)) = &filled;
        // The caller may have been revoked, or its secret removed, while the response waited.
        let Some(later) = self.table_of(later) else { return pages.send(not_a_member()).await };
        let rest = arrivals(view, &later, self.node.clock.now().mono)
            .take(self.max_entries.saturating_sub(1 + view.entries.len()));
        if filled.is_ok() {
            return send_items(pages, Ok(rest)).await;
        }
        send_partial(pages, rest).await?;
        pages.send(still_filling()).await
    }
}

pub(super) fn still_filling() -> MetaResponse {
    MetaResponse::error(ErrorCode::Busy, "the node's table is still filling")
}

/// Encodes the entries of the peers that are in `later` but not in `earlier`.
fn arrivals(earlier: &View, later: &View, now: Duration) -> impl Iterator<Item = Vec<u8>> + Send {
    let new = later.entries.iter().filter(|it| earlier.entry(&it.node_id()).is_none());
    new.map(move |it| it.to_wire(now).encode())
}
