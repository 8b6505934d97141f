//! Paces new joins by the load of this node, so that it finishes the ones that it has started.
//!
//! A join by address begins with a handshake that only reads the node's key. Three more connections
//! and a table follow. If a node accepted more joins than it can serve, all would time out and retry.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

/// Number of joins that may begin together. Origin: a guess; 80 a second on an idle machine.
const MAX_BEGINNING: usize = 4;
/// How long the load is sampled after a join has begun. Origin: its handshakes on a local network.
const SAMPLE_TIME: Duration = Duration::from_millis(50);
/// A join keeps its slot for this multiple of the node's lag. Origin: 500 nodes on two cores.
const LAG_FACTOR: u32 = 40;
/// The number of samples in the moving average of the lag. Origin: the load of a join lasts for
/// seconds, and with a shorter memory the node admits the waiting joiners in bursts.
const N_SAMPLES: u32 = 24;
/// The lag halves in this time while no join waits. Origin: a guess; the greatest lag is then
/// forgotten in about a minute.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// The longest that a join keeps its slot. Origin: one join a second, however busy the node is.
const MAX_HOLD: Duration = Duration::from_secs(MAX_BEGINNING as u64);
/// How long a join waits for a slot. Origin: its first packet is repeated after a second.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// Origin: the limit on pending handshakes.
const MAX_WAITING: usize = 256;
/// A node with less lag refuses no join, or a light flood could shut joiners out. Origin: twice the
/// time of a handshake.
const MIN_LAG: Duration = Duration::from_millis(3);
/// How late a timer of an idle node may be.
const TIMER_RESOLUTION: Duration = Duration::from_millis(if cfg!(windows) { 16 } else { 2 });

#[derive(Debug)]
pub(super) struct Joins {
    slots: Semaphore,
    waiting: Semaphore,
    /// The moving average of how late the samples ended, and the time of the last sample.
    lag: Mutex<(Duration, Instant)>,
}

impl Joins {
    pub(super) fn new() -> Self {
        Self {
            slots: Semaphore::new(MAX_BEGINNING),
            waiting: Semaphore::new(MAX_WAITING),
            lag: Mutex::new((Duration::ZERO, Instant::now())),
        }
    }

    fn lock(&self) -> MutexGuard<'_, (Duration, Instant)> {
        self.lag.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lag(&self) -> Duration {
        let (lag, sampled_at) = *self.lock();
        let idle = sampled_at.elapsed().saturating_sub(MAX_HOLD);
        lag.mul_f64(0.5_f64.powf(idle.div_duration_f64(HALF_LIFE)))
    }

    fn record(&self, sample: Duration) -> Duration {
        let lag = (self.lag() * (N_SAMPLES - 1) + sample.min(MAX_WAIT / 2)) / N_SAMPLES;
        *self.lock() = (lag, Instant::now());
        lag
    }

    /// Waits for a slot, and returns the future that frees it. The caller cannot prolong that.
    pub(super) async fn admit(&self) -> Option<impl Future<Output = ()>> {
        let slot = match self.waiting.try_acquire() {
            Ok(_waiting) => timeout(MAX_WAIT, self.slots.acquire()).await.ok(),
            Err(_) => None,
        };
        if slot.is_none() && self.lag() >= MIN_LAG {
            return None;
        }
        let due = Instant::now() + SAMPLE_TIME + TIMER_RESOLUTION;
        Some(async move {
            let Some(_slot) = slot else { return };
            sleep(SAMPLE_TIME).await;
            sleep(MAX_HOLD.min(self.record(due.elapsed()) * LAG_FACTOR)).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lagging_node_refuses_joins_until_it_has_recovered() {
        let joins = Joins::new();
        let join = async || {
            joins.admit().await?.await;
            Some(())
        };
        let n_admitted = async |n| join_all((0..n).map(|_| join())).await.iter().flatten().count();
        assert_eq!(n_admitted(1000).await, 1000);
        (0..N_SAMPLES).for_each(|_| _ = joins.record(Duration::from_secs(1)));
        assert_eq!(n_admitted(20).await, MAX_BEGINNING);
        for _ in 0..N_SAMPLES {
            assert_eq!(n_admitted(20).await, MAX_BEGINNING, "a short calm admits no burst");
            joins.record(Duration::from_millis(100));
        }
        for _ in 0..4 * N_SAMPLES {
            assert_eq!(n_admitted(1).await, 1);
        }
        assert_eq!(n_admitted(20).await, 20);
        (0..N_SAMPLES).for_each(|_| _ = joins.record(Duration::from_secs(1)));
        tokio::time::advance(Duration::from_secs(90)).await;
        assert_eq!(n_admitted(20).await, 20, "an idle node forgets its lag");
    }
}
