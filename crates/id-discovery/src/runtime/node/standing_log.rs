//! Logs the changes of the node's standing.

use std::time::Duration;

use id_proto::{Standing, StandingState};
use tracing::{info, warn};

/// Time for which an isolation must last to be logged, and the interval of checks while joining.
/// Origin: a node whose last neighbour has left finds another within a few dials.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct StandingLog {
    logged: Option<StandingState>,
    isolated_since: Option<Duration>,
    /// When to call [`Self::observe`] even if nothing happens.
    pub(super) due: Option<Duration>,
}

impl StandingLog {
    pub(super) fn observe(&mut self, standing: &Standing, now: Duration) {
        let is_isolated = standing.state == StandingState::Isolated;
        self.isolated_since = is_isolated.then(|| self.isolated_since.unwrap_or(now));
        self.due = match standing.state {
            StandingState::Joining => Some(now + SETTLE_TIME),
            _ => self.isolated_since.map(|since| since + SETTLE_TIME).filter(|at| now < *at),
        };
        if self.due.is_some() || self.logged == Some(standing.state) {
            return;
        }
        // The end of a fault must be as visible as its start.
        let was_fault = self.logged.replace(standing.state).is_some_and(StandingState::is_fault);
        let state = standing.state.as_str();
        match was_fault || standing.state.is_fault() {
            true => warn!(event = "standing", state, "{standing}"),
            false => info!(event = "standing", state, "{standing}"),
        }
    }
}
