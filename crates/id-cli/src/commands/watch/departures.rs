//! Follows the gone peers of this machine's node, which notices a crash long before the next round.

use std::time::Duration;

use id_client::{AskError, Client, id_proto::iroh_base::EndpointAddr};
use id_render::Absence;
use tokio::time::sleep;

use crate::commands::node_state::{absence, counter};

/// Origin: a tenth of the time in which a node detects a crash.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Departures {
    /// The numbers of listed and gone peers at the last query.
    counts: Option<(u64, u64)>,
}

impl Departures {
    /// Waits until the gone peers may have changed, and returns them. Cancel safe.
    pub(super) async fn changed(
        &mut self,
        client: impl Fn() -> Client,
        node: &EndpointAddr,
    ) -> Absence {
        loop {
            match self.poll(&client(), node).await {
                Ok(absence) => return absence,
                // The rounds report a node that does not respond.
                Err(_) => sleep(POLL_INTERVAL * 4).await,
            }
        }
    }

    async fn poll(&mut self, client: &Client, node: &EndpointAddr) -> Result<Absence, AskError> {
        let session = client.connect(node.clone()).await?;
        loop {
            sleep(POLL_INTERVAL).await;
            let status = session.status().await?;
            let counts = Some((status.table_size, counter(&status, "gone")));
            if counts != self.counts {
                let absence = absence(client.clone(), node.clone()).await?;
                self.counts = counts;
                return Ok(absence);
            }
        }
    }
}
