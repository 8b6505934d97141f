//! Limits the rate of incoming joins according to this node's load, so that it can finish the joins
//! that it has accepted. The load is measured as lag: how late a timer fires.
//!
//! A join begins with a handshake that only reads the node's key, or with one that asks for admission to
//! the roster. Three more connections and a table follow. If a node accepted more joins than it can
//! serve, all would time out and retry.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// Number of slots, and so of joins that may begin at the same time. Origin: a guess; it allows 80
/// joins a second on an idle machine.
const N_SLOTS: usize = 4;
/// How long the load is sampled after a join has begun. Origin: the handshakes of a join take this
/// long on a local network.
const SAMPLE_TIME: Duration = Duration::from_millis(50);
/// The lag up to which joins are not slowed. Origin: this is a few turns of the scheduler, and
/// below the 40 ms of lag at which the failure detector extends its timeouts.
const TOLERATED_LAG: Duration = Duration::from_millis(15);
/// A join keeps its slot for this multiple of the lag in excess of `TOLERATED_LAG`. Origin: a
/// guess; with about 100 ms of excess lag, one join a second is admitted.
const LAG_FACTOR: u32 = 40;
/// How long a join waits for a slot. Origin: the joiner has then repeated its first packet at
/// most once.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The number of samples in the moving average of the lag. Origin: the load of a join lasts for
/// seconds, and with a shorter memory the node admits the waiting joiners in bursts.
const N_SAMPLES: u32 = 24;
/// The half-life of the measured lag while no join is sampled. Origin: a guess; even the greatest
/// lag is then forgotten in about a minute.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// Maximum time for which a join keeps its slot. Origin: this admits one join a second, however
/// busy the node is.
const MAX_HOLD: Duration = Duration::from_secs(N_SLOTS as u64);
/// Upper limit of a single lag sample. Origin: a guess; a single long pause does not indicate
/// overload.
const MAX_SAMPLE: Duration = Duration::from_millis(250);
/// Maximum number of joins that wait for a slot. Origin: it equals the limit on pending handshakes.
const MAX_WAITING: usize = 256;
/// The lag below which a join is admitted even if it gets no slot. Otherwise a light flood of
/// handshakes could lock real joiners out. Origin: this is twice the time that a handshake takes.
const MIN_LAG_TO_REFUSE: Duration = Duration::from_millis(3);
/// How late a timer of an idle node may be.
const TIMER_RESOLUTION: Duration = Duration::from_millis(if cfg!(windows) { 16 } else { 2 });

#[derive(Debug)]
pub(crate) struct Joins {
    slots: Arc<Semaphore>,
    waiting: Semaphore,
    /// The tasks that hold the slots.
    holds: Mutex<JoinSet<()>>,
    /// The moving average of how late the samples ended, and the time of the last sample.
    lag: Mutex<(Duration, Instant)>,
}

impl Joins {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            slots: Arc::new(Semaphore::new(N_SLOTS)),
            waiting: Semaphore::new(MAX_WAITING),
            holds: Mutex::default(),
            lag: Mutex::new((Duration::ZERO, Instant::now())),
        })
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
        let lag = (self.lag() * (N_SAMPLES - 1) + sample.min(MAX_SAMPLE)) / N_SAMPLES;
        *self.lock() = (lag, Instant::now());
        lag
    }

    /// Waits for a slot, and returns whether the join may begin. A separate task holds the slot, so
    /// the joiner cannot influence how long it is held.
    pub(crate) async fn admit(self: &Arc<Self>) -> bool {
        let slot = match self.waiting.try_acquire() {
            Ok(_waiting) => timeout(MAX_WAIT, self.slots.clone().acquire_owned()).await.ok(),
            Err(_) => None,
        };
        let Some(slot) = slot else { return self.lag() < MIN_LAG_TO_REFUSE };
        let (joins, due) = (Arc::downgrade(self), Instant::now() + SAMPLE_TIME + TIMER_RESOLUTION);
        let mut holds = self.holds.lock().unwrap_or_else(PoisonError::into_inner);
        while holds.try_join_next().is_some() {}
        holds.spawn(async move {
            sleep(SAMPLE_TIME).await;
            let lag = joins.upgrade().map(|it| it.record(due.elapsed())).unwrap_or_default();
            sleep(MAX_HOLD.min(lag.saturating_sub(TOLERATED_LAG) * LAG_FACTOR)).await;
            drop(slot);
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slight_lag_slows_no_join() {
        let joins = Joins::new();
        for _ in 0..10 {
            (0..4 * N_SAMPLES).for_each(|_| _ = joins.record(TOLERATED_LAG));
            let verdicts = join_all((0..20).map(|_| joins.admit())).await;
            assert!(verdicts.into_iter().all(|it| it));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lagging_node_refuses_joins_until_it_has_recovered() {
        let joins = Joins::new();
        let n_admitted = async |n| {
            let verdicts = join_all((0..n).map(|_| joins.admit())).await;
            drop(joins.slots.acquire_many(N_SLOTS as u32).await);
            verdicts.into_iter().filter(|it| *it).count()
        };
        assert_eq!(n_admitted(1000).await, 1000);
        (0..N_SAMPLES).for_each(|_| _ = joins.record(Duration::from_secs(1)));
        assert_eq!(n_admitted(20).await, N_SLOTS);
        for _ in 0..N_SAMPLES {
            assert_eq!(n_admitted(20).await, N_SLOTS, "a short calm admits no burst");
            joins.record(Duration::from_millis(100) + 5 * TOLERATED_LAG);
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
