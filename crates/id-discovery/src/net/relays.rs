//! Speeds up failover to another relay.
//!
//! iroh measures its relays every 20 to 26 s, and changes its home relay only then. A node that
//! depends on a relay is isolated in the meantime.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use id_core::{View, with_jitter};
use id_proto::iroh_base::RelayUrl;
use iroh::{Endpoint, Watcher, endpoint::RelayStatus};
use tokio::{sync::watch, time::sleep_until};
use tracing::warn;

use crate::net::{Clock, interfaces::NameServers};

/// Time without a relay before the first measurement. Origin: iroh reconnects to a working relay
/// within two round trips.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of consecutive measurements, with doubling delays; iroh's own schedule applies
/// afterwards. Origin: one measurement sends a thousand queries to a name server that refuses them.
const MAX_IN_A_ROW: u32 = 4;

/// Runs until the node stops. `relays` are the endpoint's configured relays, if known.
pub(crate) async fn keep_connected(
    endpoint: Endpoint,
    clock: Clock,
    mut view: watch::Receiver<Arc<View>>,
    mut relays: watch::Receiver<Vec<RelayUrl>>,
) {
    let Ok(resolver) = endpoint.dns_resolver().cloned() else { return };
    let mut names = NameServers::new();
    let mut statuses = std::pin::pin!(endpoint.home_relay_status().stream());
    let is_isolated = view.borrow().isolated;
    let mut need = Schedule { is_isolated, ..Schedule::default() };
    let mut is_denied = false;
    loop {
        let due = need.due.map(|due| clock.instant(due).into());
        tokio::select! {
            Some(statuses) = statuses.next() => {
                need.has_relays |= !statuses.is_empty();
                need.on_status(statuses.iter().find(|it| it.is_connected()).map(RelayStatus::url));
                is_denied = !need.is_connected && (is_denied || warn_if_denied(&statuses));
            }
            changed = view.changed() => match changed {
                Ok(()) => need.on_view(view.borrow_and_update().isolated, clock.now().mono),
                Err(_) => return,
            },
            Ok(()) = relays.changed() => {
                need.has_relays |= !relays.borrow_and_update().is_empty();
            }
            () = names.changed(&resolver), if need.has_relays => need.again(clock.now().mono),
            () = sleep_until(due.unwrap_or_else(|| clock.instant(Duration::ZERO).into())), if due.is_some() => {
                need.measured(clock.now().mono, rand::random());
                measure(&endpoint).await;
            }
        }
        need.update(clock.now().mono);
    }
}

/// Logs a relay's refusal, and returns whether there is one.
fn warn_if_denied(statuses: &[RelayStatus]) -> bool {
    let denied = statuses.iter().find(|status| status.auth_denied_reason().is_some());
    let Some(relay) = denied.map(RelayStatus::url) else { return false };
    let advice = match id_proto::hub::Hub::of_url(relay) {
        Some(_) => "the hub's log has the reason",
        None => "check the relay token",
    };
    warn!(event = "relay_denied", %relay, "the relay denies access: {advice}");
    true
}

/// Makes iroh measure all relays. It does so on every `remove_relay`, even of an unknown relay.
async fn measure(endpoint: &Endpoint) {
    let unknown: RelayUrl = "https://relay.invalid".parse().expect("a URL");
    endpoint.remove_relay(&unknown).await;
}

/// The schedule of measurements. Time and randomness are arguments.
#[derive(Debug, Default)]
struct Schedule {
    has_relays: bool,
    is_connected: bool,
    /// The relay that was connected last.
    home: Option<RelayUrl>,
    is_isolated: bool,
    due: Option<Duration>,
    n_measured: u32,
}

impl Schedule {
    /// Cancels the pending measurement once another relay has connected. iroh has just chosen that
    /// one, and measuring again could change it again. After a start or a reconnection, the
    /// measurement remains, because the line may have come up during iroh's own.
    fn on_status(&mut self, connected: Option<&RelayUrl>) {
        self.is_connected = connected.is_some();
        let Some(relay) = connected else { return };
        if self.home.replace(relay.clone()).is_some_and(|before| before != *relay) {
            self.due = None;
        }
    }

    /// Measures at once when the node becomes isolated: a dead relay appears connected for another
    /// 20 s.
    fn on_view(&mut self, is_isolated: bool, now: Duration) {
        let was_isolated = std::mem::replace(&mut self.is_isolated, is_isolated);
        if is_isolated && !was_isolated && self.has_relays {
            self.due = Some(now);
        }
    }

    /// Restarts the schedule after the resolver configuration has changed.
    fn again(&mut self, now: Duration) {
        if !self.is_connected {
            (self.due, self.n_measured) = (Some(now), 0);
        }
    }

    fn measured(&mut self, now: Duration, spread: f64) {
        self.n_measured = (self.n_measured + 1).min(MAX_IN_A_ROW);
        let wait = RECONNECT_TIMEOUT * 2_u32.pow(self.n_measured);
        self.due = self.wants_more().then(|| now + with_jitter(wait, spread));
    }

    fn update(&mut self, now: Duration) {
        if self.is_connected {
            self.n_measured = 0;
        } else if self.has_relays && self.wants_more() {
            self.due = self.due.or(Some(now + RECONNECT_TIMEOUT));
        }
    }

    fn wants_more(&self) -> bool {
        !self.is_connected && self.n_measured < MAX_IN_A_ROW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: Duration = Duration::from_secs(1000);
    const SECOND: Duration = Duration::from_secs(1);

    fn connected() -> Schedule {
        Schedule { has_relays: true, is_connected: true, ..Schedule::default() }
    }

    #[test]
    fn relay_loss_triggers_bounded_measurements() {
        let mut need = connected();
        need.update(T);
        assert_eq!(need.due, None);
        need.is_connected = false;
        need.update(T);
        let mut waits = vec![(need.due.unwrap() - T).as_secs()];
        while let Some(now) = need.due {
            need.measured(now, 0.5);
            need.update(now);
            waits.extend(need.due.map(|due| (due - now).as_secs()));
        }
        assert_eq!(waits, [1, 2, 4, 8]);
        need.is_connected = true;
        need.update(T);
        assert_eq!((need.due, need.n_measured), (None, 0));
    }

    #[test]
    fn change_of_the_home_relay_triggers_no_measurement() {
        let [a, b]: [RelayUrl; 2] =
            ["https://a.example", "https://b.example"].map(|it| it.parse().unwrap());
        let mut need = Schedule { has_relays: true, ..Schedule::default() };
        let mut is_measured_after_gap = |relay| {
            for connected in [None, Some(relay)] {
                need.on_status(connected);
                need.update(T);
            }
            need.due.take().is_some()
        };
        assert!(is_measured_after_gap(&a), "a start");
        assert!(!is_measured_after_gap(&b), "a change");
        assert!(is_measured_after_gap(&b), "a reconnection");
        assert!(!is_measured_after_gap(&a), "a change back");
    }

    #[test]
    fn isolation_triggers_one_measurement() {
        let mut need = connected();
        need.on_view(true, T);
        assert_eq!(need.due, Some(T));
        need.measured(T, 0.5);
        need.on_view(true, T + SECOND);
        assert_eq!(need.due, None);
    }

    #[test]
    fn node_without_relays_measures_nothing() {
        let mut need = Schedule::default();
        need.on_view(true, T);
        need.update(T);
        assert_eq!(need.due, None);
    }

    #[test]
    fn resolver_change_triggers_a_measurement() {
        let mut need = connected();
        need.again(T);
        assert_eq!(need.due, None);
        need.is_connected = false;
        need.update(T);
        need.again(T);
        assert_eq!(need.due, Some(T));
    }
}
