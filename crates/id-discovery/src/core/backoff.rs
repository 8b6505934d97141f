//! Exponential backoff with jitter.

use std::time::Duration;

/// The first wait. Origin: a node that is started a moment before its bootstrap node.
pub(crate) const FIRST: Duration = Duration::from_secs(1);
/// The longest wait. Origin: with the longest spread, a default announce interval.
const LONGEST: Duration = Duration::from_secs(20);

/// The waits between attempts, while there is need of them.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    due: Option<Duration>,
    n_attempts: u32,
}

impl Backoff {
    /// There is need, and the first attempt is being made at `now`.
    pub(crate) fn new(now: Duration) -> Self {
        Self { due: Some(now + FIRST), n_attempts: 1 }
    }

    /// When to try again; `None` while there is no need.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.due
    }

    /// How many attempts were made since there is need.
    pub(crate) fn n_attempts(&self) -> u32 {
        self.n_attempts
    }

    /// Notes whether there is need. If it is new, the first attempt is due after `patience`.
    pub(crate) fn observe(&mut self, is_needed: bool, now: Duration, patience: Duration) {
        match (is_needed, self.due) {
            (true, None) => *self = Self { due: Some(now + patience), n_attempts: 0 },
            (false, Some(_)) => self.due = None,
            _ => {}
        }
    }

    /// Moves the next attempt forward to `at`, if one is planned for later.
    pub(crate) fn hurry(&mut self, at: Duration) {
        self.due = self.due.map(|due| due.min(at));
    }

    /// Notes an attempt. `spread` within 0..1 keeps nodes that lost the same peer out of step.
    pub(crate) fn attempted(&mut self, now: Duration, spread: f64) {
        let wait = FIRST.saturating_mul(1 << self.n_attempts.saturating_sub(1).min(16));
        self.n_attempts = self.n_attempts.saturating_add(1);
        self.due = Some(now + spread_out(wait.min(LONGEST), spread));
    }
}

/// Half of `wait` to one and a half of it.
pub(crate) fn spread_out(wait: Duration, spread: f64) -> Duration {
    wait.mul_f64(0.5 + spread.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: Duration = Duration::from_secs(100);

    #[test]
    fn waits_double_up_to_the_longest() {
        let mut backoff = Backoff::new(T);
        let mut waits = Vec::new();
        for _ in 0..8 {
            let now = backoff.due().unwrap();
            backoff.attempted(now, 0.5);
            waits.push((backoff.due().unwrap() - now).as_secs());
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 20, 20, 20]);
    }

    #[test]
    fn new_need_begins_anew_after_some_patience() {
        let mut backoff = Backoff::new(T);
        backoff.attempted(T, 0.0);
        backoff.observe(false, T, FIRST);
        assert_eq!(backoff.due(), None);
        backoff.observe(true, 2 * T, FIRST);
        assert_eq!((backoff.due(), backoff.n_attempts()), (Some(2 * T + FIRST), 0));
        backoff.observe(true, 3 * T, FIRST);
        assert_eq!(backoff.due(), Some(2 * T + FIRST), "it isn't put off");
    }
}
