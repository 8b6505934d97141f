//! Passes the pages of a sync to the core, and pauses the sync while the core dials a sample of the
//! received peers.

use std::time::Duration;

use id_core::{SecretRules, overlay::Input};
use id_proto::{IdRange, NetworkTag, iroh_base::PublicKey};
use tokio::{sync::oneshot, time::Instant};

use super::{Actor, yield_periodically};

/// After each page, a throttled sync waits for this multiple of the time that the page took to
/// process. Origin: ten flooded nodes then leave most of two cores free for queries.
const PAGE_DELAY_FACTOR: u32 = 15;
/// Maximum delay between the pages of a throttled sync. Origin: this is a tenth of the peer's
/// timeout for sending a page.
const MAX_PAGE_DELAY: Duration = Duration::from_secs(2);

/// A page of a peer's table, received during a sync.
#[derive(Debug)]
pub(crate) struct SyncPage {
    /// The secrets that the peer has proved. There is at least one.
    pub(super) proved: Vec<NetworkTag>,
    pub(super) by: PublicKey,
    /// The ranges in which both tables are equal.
    pub(super) matching: Vec<IdRange>,
    pub(super) entries: Vec<Vec<u8>>,
    /// The channel for the delay before the next page, or `None` to stop.
    pub(super) wants_more: WantsMore,
}

pub(crate) type WantsMore = oneshot::Sender<Option<Duration>>;

impl Actor {
    pub(super) async fn on_sync_page(&mut self, sync: SyncPage) {
        let started = Instant::now();
        if !sync.matching.is_empty() {
            self.step_under(sync.proved[0], Input::Matching { by: sync.by, ranges: sync.matching });
        }
        for (n, item) in (1..).zip(&sync.entries) {
            yield_periodically(n).await;
            self.step_under(
                SecretRules::carrier_of(item, &sync.proved),
                Input::Told { item, by: sync.by },
            );
        }
        let rest = match self.members().throttles_sync(&sync.by) {
            true => MAX_PAGE_DELAY.min(started.elapsed() * PAGE_DELAY_FACTOR),
            false => Duration::ZERO,
        };
        match self.members().pauses_sync(&sync.by) {
            true => self.paused_sync = Some((sync.by, sync.wants_more)),
            false => {
                let _ =
                    sync.wants_more.send(self.members().wants_more_of(&sync.by).then_some(rest));
            }
        }
    }

    /// Resumes a paused sync once the dials of its sample have ended.
    pub(super) fn resume_sync(&mut self) {
        let members = self.core.membership();
        if let Some((by, wants_more)) = self.paused_sync.take_if(|(by, _)| !members.pauses_sync(by))
        {
            let _ = wants_more.send(members.wants_more_of(&by).then_some(Duration::ZERO));
        }
    }
}
