//! Exponential backoff with jitter.

use std::time::Duration;

use crate::timings::RECONNECT;

/// The number of initial attempts, which all get the full timeout. Origin: these attempts take
/// about a minute.
pub(crate) const QUICK_ATTEMPTS: u32 = 6;
/// After the initial attempts, one in this many gets the full timeout. Origin: a guess; the full
/// attempts add a quarter to the traffic of the brief ones.
pub(crate) const FULL_TIMEOUT_EVERY: u32 = 8;

/// Returns whether attempt number `n` to dial an unresponsive peer may use a short timeout.
///
/// During a full dial of ten seconds, QUIC sends a dozen full-size packets to each address. Most of
/// them are unnecessary, because the next attempt also acts as a retransmission. An occasional full
/// dial still finds a peer whose path or address lookup is slow.
pub fn is_brief(n: u32) -> bool {
    n > QUICK_ATTEMPTS && !n.is_multiple_of(FULL_TIMEOUT_EVERY)
}

/// The retry schedule of an operation. Idle while no retry is needed.
#[derive(Debug, Default)]
pub struct Backoff {
    due: Option<Duration>,
    n_attempts: u32,
}

impl Backoff {
    /// Starts a schedule whose first attempt is made at `now`.
    pub(crate) fn new(now: Duration) -> Self {
        Self { due: Some(now + RECONNECT.first_backoff), n_attempts: 1 }
    }

    /// Returns the time of the next attempt, or `None` while idle.
    pub fn due(&self) -> Option<Duration> {
        self.due
    }

    /// Returns the number of attempts since the schedule was last idle.
    pub(crate) fn n_attempts(&self) -> u32 {
        self.n_attempts
    }

    /// Starts or stops the schedule. A new schedule makes its first attempt after `delay`.
    pub fn observe(&mut self, is_needed: bool, now: Duration, delay: Duration) {
        match (is_needed, self.due) {
            (true, None) => *self = Self { due: Some(now + delay), n_attempts: 0 },
            (false, Some(_)) => self.due = None,
            _ => {}
        }
    }

    /// Moves the next attempt forward to `at`, if one is planned for later.
    pub(crate) fn hurry(&mut self, at: Duration) {
        self.due = self.due.map(|due| due.min(at));
    }

    /// Records an attempt. `spread`, in 0..1, desynchronises nodes that lost the same peer.
    pub fn attempted(&mut self, now: Duration, spread: f64) {
        let wait =
            RECONNECT.first_backoff.saturating_mul(1 << self.n_attempts.saturating_sub(1).min(16));
        self.n_attempts = self.n_attempts.saturating_add(1);
        self.due = Some(now + with_jitter(wait.min(RECONNECT.max_backoff), spread));
    }
}

/// Scales `wait` by a factor from 0.5 to 1.5, for `spread` in 0..1.
pub fn with_jitter(wait: Duration, spread: f64) -> Duration {
    wait.mul_f64(0.5 + spread.clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: Duration = Duration::from_secs(100);

    #[test]
    fn delay_doubles_up_to_the_maximum() {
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
    fn restart_resets_the_delay() {
        let mut backoff = Backoff::new(T);
        backoff.attempted(T, 0.0);
        backoff.observe(false, T, RECONNECT.first_backoff);
        assert_eq!(backoff.due(), None);
        backoff.observe(true, 2 * T, RECONNECT.first_backoff);
        assert_eq!(
            (backoff.due(), backoff.n_attempts()),
            (Some(2 * T + RECONNECT.first_backoff), 0)
        );
        backoff.observe(true, 3 * T, RECONNECT.first_backoff);
        assert_eq!(backoff.due(), Some(2 * T + RECONNECT.first_backoff), "it isn't put off");
    }
}
