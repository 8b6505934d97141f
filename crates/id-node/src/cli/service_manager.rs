//! Notifications to the service manager, by systemd's `sd_notify` protocol.

use std::{
    future::pending,
    io::{self, Write},
    sync::LazyLock,
    time::Duration,
};

use id_discovery::daemon::membership::View;
use id_terminal::OutputQueue;
use sd_notify::NotifyState;
use tokio::{
    sync::watch::Receiver,
    time::{MissedTickBehavior, interval, sleep},
};
use tracing::warn;

use super::reload::Outcome;
use crate::Node;

/// Minimum interval between status lines. Origin: a guess; people read them.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// The queue of notifications, if there is a service manager. A send blocks while its socket is full.
static QUEUE: LazyLock<Option<OutputQueue>> = LazyLock::new(|| {
    std::env::var_os("NOTIFY_SOCKET").map(|_| OutputQueue::spawn(Socket, |_| String::new()))
});

/// Reports that the node is serving, so that dependent units start.
pub(crate) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// Reports the start of a reload; [`ready`] reports its end.
pub(crate) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => warn!(%error, "can't read the monotonic clock to notify the service manager"),
    }
}

/// Reports the start of the shutdown.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("saying goodbye")]);
    QUEUE.as_ref().map(OutputQueue::flush_briefly);
}

/// Sends status lines and watchdog keep-alives. Cancel safe.
pub(crate) async fn watch(node: &Node, reloads: Receiver<Outcome>) -> ! {
    tokio::select! {
        never = report_status(node, reloads) => never,
        never = feed_watchdog(node) => never,
    }
}

async fn report_status(node: &Node, mut reloads: Receiver<Outcome>) -> ! {
    let (mut views, mut last) = (node.discovery().watch(), String::new());
    if QUEUE.is_none() {
        pending::<!>().await;
    }
    loop {
        let now = status(&views.borrow_and_update()) + &reload_status(&reloads.borrow_and_update());
        if now != last {
            notify(&[NotifyState::Status(&now)]);
            last = now;
        }
        sleep(STATUS_INTERVAL).await;
        let changed = tokio::select! {
            changed = views.changed() => changed,
            changed = reloads.changed() => changed,
        };
        if changed.is_err() {
            pending::<!>().await;
        }
    }
}

/// Sends a keep-alive only after the membership actor responds, so that a stuck actor trips the
/// watchdog.
async fn feed_watchdog(node: &Node) -> ! {
    let Some(timeout) = sd_notify::watchdog_enabled().filter(|timeout| !timeout.is_zero()) else {
        pending::<!>().await;
    };
    // Origin: sd_watchdog_enabled(3).
    while_responsive(
        timeout / 2,
        async || node.discovery().turn().await,
        || notify(&[NotifyState::Watchdog]),
    )
    .await
}

/// Calls `send` once per `period`, each time after `responds` has returned true.
async fn while_responsive(
    period: Duration,
    responds: impl AsyncFn() -> bool,
    send: impl Fn(),
) -> ! {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if responds().await {
            send();
        }
    }
}

fn status(view: &View) -> String {
    let peers = counted(view.entries.len(), "peer");
    match view.neighbours.len() {
        0 if view.isolated => format!("{peers}, no neighbour"),
        0 => peers,
        n => format!("{peers}, {}", counted(n, "neighbour")),
    }
}

/// Returns the end of the status line if the node does not have the settings in its files.
fn reload_status(outcome: &Outcome) -> String {
    match (&outcome.error, outcome.restart_needed.join(", ")) {
        // A line end would begin another variable of the protocol.
        (Some(error), _) => {
            format!(
                "; reload failed, the old settings stay: {}",
                error.replace(char::is_control, " ")
            )
        }
        (None, keys) if keys.is_empty() => String::new(),
        (None, keys) => format!("; restart to apply {keys}"),
    }
}

fn counted(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

/// Queues a notification.
fn notify(states: &[NotifyState<'_>]) {
    if let Some(queue) = &*QUEUE {
        let lines: Vec<_> = states.iter().map(ToString::to_string).collect();
        queue.push(lines.join("\n").as_bytes());
    }
}

/// The service manager's socket. Each write is one notification, and a failure is only logged.
struct Socket;

impl Write for Socket {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        if let Err(error) =
            sd_notify::notify(&[NotifyState::Custom(&String::from_utf8_lossy(message))])
        {
            warn!(%error, "can't notify the service manager");
        }
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn stuck_actor_stops_watchdog_keep_alives() {
        let (n_turns, n_sent, stuck) = (Cell::new(0), Cell::new(0), Notify::new());
        let responds = async || {
            n_turns.update(|n| n + 1);
            if n_turns.get() > 3 {
                stuck.notify_one();
                pending::<()>().await;
            }
            n_turns.get() != 2
        };
        let period = Duration::from_millis(1);
        tokio::select! {
            never = while_responsive(period, responds, || n_sent.update(|n| n + 1)) => never,
            () = async { stuck.notified().await; sleep(period * 20).await } => {}
        }
        assert_eq!(n_sent.get(), 2);
    }
}
