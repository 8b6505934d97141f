//! Passes the pages of a sync to the core, and pauses the sync while the core samples its table.

use id_proto::{IdRange, iroh_base::PublicKey};
use tokio::sync::oneshot;

use super::{Actor, share_thread};
use crate::core::{membership::Event, overlay::Input};

/// A page of a peer's table, received during a sync.
#[derive(Debug)]
pub(crate) struct SyncPage {
    pub(super) by: PublicKey,
    /// The ranges in which both tables are equal.
    pub(super) matching: Vec<IdRange>,
    pub(super) entries: Vec<Vec<u8>>,
    /// The channel for whether to fetch the next page.
    pub(super) wants_more: oneshot::Sender<bool>,
}

impl Actor {
    pub(super) async fn on_sync_page(&mut self, sync: SyncPage) {
        if !sync.matching.is_empty() {
            self.step(Input::Matching { by: sync.by, ranges: sync.matching });
        }
        for (n, item) in (1..).zip(&sync.entries) {
            share_thread(n).await;
            self.step(Event::Told { item, by: sync.by });
        }
        match self.members().pauses_sync(&sync.by) {
            true => self.paused_sync = Some((sync.by, sync.wants_more)),
            false => drop(sync.wants_more.send(self.members().wants_more_of(&sync.by))),
        }
    }

    /// Lets a paused sync continue, once its sample is complete.
    pub(super) fn resume_sync(&mut self) {
        let members = self.core.membership();
        if let Some((by, wants_more)) = self.paused_sync.take_if(|(by, _)| !members.pauses_sync(by))
        {
            let _ = wants_more.send(members.wants_more_of(&by));
        }
    }
}
