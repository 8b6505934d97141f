//! Local health, after Lifeguard: how far this node can trust its own observations.

use std::time::Duration;

use super::{FailureTimeout, estimates::MAX_SLOWDOWN};

/// The longest hold after a local fault, in steps of the failure timeout. During a hold, the node
/// suspects and removes no peer. Origin: after an outage of a relay, its clients reconnect up to
/// 10.3 s apart.
const MAX_HOLD_STEPS: u32 = 15;
/// The ratio of a hold's length to the length of the local fault that caused it.
const HOLD_FACTOR: u32 = 2;
/// The longest time for which a lasting overload postpones work without a break, in steps.
const MAX_OVERLOAD_STEPS: u32 = 2 * MAX_HOLD_STEPS;
/// Two stalls within this many steps of each other indicate overload. Origin: five steps equal the
/// default failure timeout.
const REPEATED_STALL_STEPS: u32 = 5;
/// The number of polls in the moving average of the lag. A single late poll raises the load by at
/// most 1.
const LAG_SAMPLES: f64 = 8.0;
/// The slowdown at which optional dials are rate limited. A load this high also indicates overload.
/// Origin: it corresponds to 30 % packet loss. At 50 % loss, a handshake costs several times its
/// usual 8 kB, and most handshakes fail.
const HEAVY_SLOWDOWN: f64 = 2.0;
/// The interval between optional dials under heavy packet loss. Origin: a guess; the dials then
/// cost a few hundred bytes a second.
const OPTIONAL_DIAL_GAP: Duration = Duration::from_secs(120);

/// The number of times that a broadcast waits for a processor on its way through the network. All
/// these waits together must fit into one step. Origin: it waits twice at each level of Plumtree's
/// tree, in a network of hundreds of nodes.
const WAITS_PER_STEP: f64 = 25.0;
/// The load at which a node is considered to be lagging. Origin: a single pause raises the load to
/// about 1, and must stay below this threshold.
const LAGGING_LOAD: f64 = 1.25;

#[derive(Debug)]
pub(crate) struct LocalHealth {
    /// When the current isolation began.
    isolated_since: Option<Duration>,
    /// The end of the hold after a stall.
    held_until: Duration,
    /// The end of the hold after an isolation.
    outage_until: Duration,
    /// The end of the last stall.
    stalled_at: Option<Duration>,
    overloaded_since: Duration,
    overloaded_until: Duration,
    slowdown: f64,
    /// The moving average of how late polls are, in steps.
    lag: f64,
    /// The median of the links' request timeouts. A delay on most links is probably caused by this
    /// node's own uplink.
    pub(crate) delay: Duration,
    /// Under heavy loss, when the next optional dial may start.
    optional_dial_at: Option<Duration>,
}

impl Default for LocalHealth {
    fn default() -> Self {
        Self {
            isolated_since: None,
            held_until: Duration::ZERO,
            outage_until: Duration::ZERO,
            stalled_at: None,
            overloaded_since: Duration::ZERO,
            overloaded_until: Duration::ZERO,
            slowdown: 1.0,
            lag: 0.0,
            delay: Duration::ZERO,
            optional_dial_at: None,
        }
    }
}

impl LocalHealth {
    /// Returns the end of the hold, during which the node suspects and removes no peer. After a
    /// local fault the node's knowledge is out of date, and peers that shared the fault may still
    /// be recovering.
    pub(crate) fn held_until(&self) -> Duration {
        self.held_until.max(self.outage_until)
    }

    /// Returns whether a peer's silence is evidence against that peer.
    pub(crate) fn is_healthy(&self, now: Duration) -> bool {
        self.isolated_since.is_none() && now >= self.held_until()
    }

    /// Returns the factor by which packet loss on most links, or a busy processor, extends all
    /// timeouts.
    pub(crate) fn slowdown(&self) -> f64 {
        self.slowdown.max(self.load())
    }

    /// Returns the part of [`Self::slowdown`] that is due to a busy processor. Periodic work slows
    /// down by it.
    pub(crate) fn load(&self) -> f64 {
        (self.lag * WAITS_PER_STEP).clamp(1.0, MAX_SLOWDOWN)
    }

    /// Returns whether polls have been late for longer than a single pause explains.
    pub(crate) fn is_lagging(&self) -> bool {
        self.load() >= LAGGING_LOAD
    }

    /// Returns from when the node may dial for verification or anti-entropy.
    pub(crate) fn optional_dial_at(&self) -> Duration {
        self.optional_dial_at.unwrap_or_default().max(self.overloaded_until)
    }

    /// Returns the time before which the node starts no challenge, redial or optional dial. An
    /// overloaded node probably misses responses because of its own backlog, and this work would
    /// lengthen the backlog.
    pub(crate) fn overloaded_until(&self) -> Duration {
        self.overloaded_until
    }

    /// Records a stall. One that begins soon after another indicates overload, not a pause.
    pub(super) fn on_stall(&mut self, length: Duration, timeout: FailureTimeout, now: Duration) {
        let (began, span) = (now.saturating_sub(length), timeout.step() * REPEATED_STALL_STEPS);
        if self.stalled_at.replace(now).is_some_and(|at| (at..at + span).contains(&began)) {
            self.on_overload(span, timeout, now);
        }
        self.held_until = self.held_until.max(now + hold(length, timeout));
    }

    /// Records how late a poll is. Every node of a large network handles the same broadcasts, so
    /// the other nodes probably lag as much as this one. A single pause has no effect.
    pub(super) fn on_lag(&mut self, late: Duration, timeout: FailureTimeout, now: Duration) {
        // Use at least the default step. With a shorter one, the coarse timers of some systems
        // would be mistaken for lag.
        let step = timeout.max(FailureTimeout::default()).step();
        self.lag += (late.div_duration_f64(step).min(LAG_SAMPLES / WAITS_PER_STEP) - self.lag)
            / LAG_SAMPLES;
        if self.lag * WAITS_PER_STEP >= HEAVY_SLOWDOWN {
            self.on_overload(timeout.silence(), timeout, now);
        }
    }

    /// Postpones work by `span`. If the overload lasts, work is still allowed for one step after
    /// every `MAX_OVERLOAD_STEPS` steps.
    fn on_overload(&mut self, span: Duration, timeout: FailureTimeout, now: Duration) {
        if now > self.overloaded_until + timeout.step() {
            self.overloaded_since = now;
        }
        let limit = self.overloaded_since + timeout.step() * MAX_OVERLOAD_STEPS;
        self.overloaded_until = self.overloaded_until.max(limit.min(now + span));
    }

    pub(super) fn on_optional_dial(&mut self, now: Duration) {
        self.optional_dial_at = self.optional_dial_at.map(|_| now + OPTIONAL_DIAL_GAP);
    }

    pub(super) fn set_slowdown(&mut self, slowdown: f64, now: Duration) {
        self.slowdown = slowdown;
        let at = self.optional_dial_at.unwrap_or(now + OPTIONAL_DIAL_GAP);
        self.optional_dial_at = (slowdown >= HEAVY_SLOWDOWN).then_some(at);
    }

    /// Records an isolation that has just ended.
    pub(super) fn on_outage(&mut self, length: Duration, timeout: FailureTimeout, now: Duration) {
        self.outage_until = self.outage_until.max(now + hold(length, timeout));
    }

    /// Shortens the hold after an isolation, so that it ends no later than `at`.
    pub(super) fn end_outage_by(&mut self, at: Duration) {
        self.outage_until = self.outage_until.min(at);
    }

    /// Records whether the node is isolated. Returns the length of an isolation that has ended.
    pub(super) fn set_isolated(&mut self, is_isolated: bool, now: Duration) -> Option<Duration> {
        if is_isolated {
            self.isolated_since.get_or_insert(now);
            return None;
        }
        self.isolated_since.take().map(|since| now.saturating_sub(since))
    }
}

/// Returns the length of the hold after a local fault of this `length`.
fn hold(length: Duration, timeout: FailureTimeout) -> Duration {
    (length * HOLD_FACTOR).min(timeout.step() * MAX_HOLD_STEPS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_lag_extends_timeouts_and_rations_work() {
        let (mut health, timeout) = (LocalHealth::default(), FailureTimeout::default());
        health.on_lag(Duration::from_secs(60), timeout, Duration::ZERO);
        assert!(health.slowdown() < 1.01, "a single pause");
        let may_work = |now: &Duration| {
            health.on_lag(Duration::from_millis(120), timeout, *now);
            *now >= health.overloaded_until()
        };
        let times: Vec<_> =
            (1..100).map(Duration::from_secs).filter(may_work).map(|it| it.as_secs()).collect();
        assert_eq!(times, [1, 2, 3, 4, 5, 36, 37, 68, 69]);
        assert!((health.slowdown() - 3.0).abs() < 0.01);
    }
}
