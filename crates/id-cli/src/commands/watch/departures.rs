//! Follows the gone peers of this machine's node, which notices a crash long before the next round.

use std::time::Duration;

use id_client::{AskError, Client, id_proto::iroh_base::EndpointAddr};
use id_render::Absence;
use tokio::time::{Instant, sleep_until};

use crate::commands::node_state::{absence, counter};

/// Origin: a tenth of the time in which a node detects a crash.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Departures {
    /// The numbers of listed and gone peers at the last query.
    counts: Option<(u64, u64)>,
    /// The time of the next query. It survives a cancellation, or short rounds would prevent all.
    due: Instant,
}

impl Departures {
    pub(super) fn new() -> Self {
        Self { counts: None, due: Instant::now() + POLL_INTERVAL }
    }

    /// Waits until the gone peers may have changed, and returns them. Cancel safe.
    pub(super) async fn changed(
        &mut self,
        client: impl Fn() -> Client,
        node: &EndpointAddr,
    ) -> Absence {
        loop {
            sleep_until(self.due).await;
            match self.poll(&client(), node).await {
                Ok(absence) => return absence,
                // The rounds report a node that does not respond.
                Err(_) => self.due = Instant::now() + POLL_INTERVAL * 4,
            }
        }
    }

    async fn poll(&mut self, client: &Client, node: &EndpointAddr) -> Result<Absence, AskError> {
        let session = client.connect(node.clone()).await?;
        loop {
            let status = session.status().await?;
            self.due = Instant::now() + POLL_INTERVAL;
            let counts = Some((status.table_size, counter(&status, "gone")));
            if counts != self.counts {
                let absence = absence(client.clone(), node.clone()).await?;
                self.counts = counts;
                return Ok(absence);
            }
            sleep_until(self.due).await;
        }
    }
}
