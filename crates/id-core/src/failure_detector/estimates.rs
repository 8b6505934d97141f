//! The measurements that extend timeouts: delay and packet loss.

use std::time::Duration;

use super::FailureTimeout;

/// For how many steps a delay is remembered. Origin: a guess; a minute by default, so that a
/// pause that recurs every half minute stays known.
const PEAK_STEPS: u32 = 60;
/// The longest timeout that a delay can cause, in steps. Origin: twice the failure timeout.
pub(crate) const MAX_DELAY_STEPS: u32 = 10;
/// A timeout allows this multiple of a recent delay.
const DELAY_MARGIN: u32 = 2;
/// A delay of this share of the peak renews it.
const RENEWING_PERCENT: u32 = 75;
/// The bounds of the loss estimate, which keep its logarithm finite.
const MIN_LOSS: f64 = 0.01;
const MAX_LOSS: f64 = 0.9;
/// The time constant of the loss estimate, in steps. Origin: a lossy link carries about 30 packets
/// in that time.
const LOSS_STEPS: f64 = 8.0;
/// Packets that count as delivered in addition, so that one lost packet is not a high rate.
const PRIOR_PACKETS: f64 = 2.0;
/// The accepted probability that loss alone leaves a ping unanswered. Origin: a hundred nodes then
/// raise a false suspicion every few minutes, which the suspect refutes.
const FALSE_SILENCE: f64 = 1e-5;
/// The attempts within an unextended timeout. Origin: five polls, and at least three
/// retransmissions by QUIC at a round trip of 80 ms.
const ATTEMPTS: f64 = 8.0;
/// Maximum factor by which loss extends timeouts. Origin: reached at 55 % loss; it keeps the
/// default below iroh's idle timeout.
pub(super) const MAX_SLOWDOWN: f64 = 6.0;

/// The longest recent delay after which a peer responded after all.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeakDelay {
    timeout: Duration,
    until: Duration,
}

impl PeakDelay {
    pub(crate) fn record(&mut self, delay: Duration, timeout: FailureTimeout, now: Duration) {
        let needed = (delay * DELAY_MARGIN).min(timeout.step() * MAX_DELAY_STEPS);
        if needed * 100 >= self.timeout(now) * RENEWING_PERCENT {
            let until = now + timeout.step() * PEAK_STEPS;
            *self = Self { timeout: needed.max(self.timeout(now)), until };
        }
    }

    /// Returns the timeout that tolerates the delay: twice its length.
    pub(crate) fn timeout(&self, now: Duration) -> Duration {
        if now < self.until { self.timeout } else { Duration::ZERO }
    }

    /// Returns when the delay is forgotten.
    pub(crate) fn until(&self) -> Duration {
        self.until
    }
}

/// A moving average of a link's packet loss.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Loss {
    sent: f64,
    lost: f64,
}

impl Loss {
    /// Adds the packets of the last `n_steps`.
    pub(super) fn record(&mut self, sent: u64, lost: u64, n_steps: f64) {
        let kept = (-n_steps / LOSS_STEPS).exp();
        self.sent = self.sent * kept + sent as f64;
        self.lost = self.lost * kept + lost as f64;
    }

    /// Returns the factor by which a timeout must grow to be as reliable as without loss.
    pub(super) fn slowdown(&self) -> f64 {
        // A packet is found lost some time after it was sent, so the ratio may exceed one.
        let loss = (self.lost / (self.sent + PRIOR_PACKETS)).clamp(MIN_LOSS, MAX_LOSS);
        let round_trip_fails = 1.0 - (1.0 - loss).powi(2);
        (FALSE_SILENCE.ln() / round_trip_fails.ln() / ATTEMPTS).clamp(1.0, MAX_SLOWDOWN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn peak_is_doubled_capped_and_forgotten() {
        let (mut peak, timeout) = (PeakDelay::default(), FailureTimeout::default());
        peak.record(secs(4), timeout, secs(0));
        peak.record(secs(1), timeout, secs(30));
        assert_eq!([59, 60].map(|now| peak.timeout(secs(now))), [secs(8), secs(0)]);
        peak.record(secs(3), timeout, secs(50));
        assert_eq!(peak.timeout(secs(109)), secs(8), "a similar delay renews it");
        peak.record(secs(100), timeout, secs(100));
        assert_eq!(peak.timeout(secs(100)), secs(10));
    }

    #[test]
    fn slowdown_grows_with_loss_and_decays() {
        let slowdown = |lost| {
            let mut loss = Loss::default();
            loss.record(1000, lost, 0.0);
            (loss.slowdown() * 10.0).round() as u32
        };
        assert_eq!([0, 100, 200, 300, 500, 2000].map(slowdown), [10, 10, 14, 21, 50, 60]);
        let mut loss = Loss::default();
        loss.record(30, 15, 0.0);
        (0..20).for_each(|_| loss.record(2, 0, 1.0));
        assert_eq!(loss.slowdown(), 1.0);
    }
}
