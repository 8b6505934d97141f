//! Delay after which a slow dial frees its concurrency slot: 1.5 × the average connect time.

use std::time::Duration;

/// An estimator of the time after which a dial counts as slow.
#[derive(Debug, Default)]
pub(super) struct SlowDialThreshold {
    /// The moving average of connect times.
    average: Option<Duration>,
}

impl SlowDialThreshold {
    /// Origin: twice the time of 16 concurrent handshakes on two cores.
    const MIN: Duration = Duration::from_millis(50);
    /// Origin: a dial has sent its handshake three times by then.
    const MAX: Duration = Duration::from_secs(1);
    /// The value before the first sample. Origin: a round trip around the world.
    const INITIAL: Duration = Duration::from_millis(300);

    pub(super) fn get(&self) -> Duration {
        let longer = |average: Duration| (average * 3 / 2).clamp(Self::MIN, Self::MAX);
        self.average.map_or(Self::INITIAL, longer)
    }

    /// Adds a sample to the exponential moving average, with weight 1/8.
    pub(super) fn record(&mut self, time: Duration) {
        self.average = Some(self.average.map_or(time, |average| (average * 7 + time) / 8));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn threshold_tracks_average_within_bounds() {
        let mut slow_dial = SlowDialThreshold::default();
        assert_eq!(slow_dial.get(), millis(300));
        slow_dial.record(millis(80));
        assert_eq!(slow_dial.get(), millis(120));
        slow_dial.record(millis(160));
        assert_eq!(slow_dial.get(), millis(135));
        (0..100).for_each(|_| slow_dial.record(millis(1)));
        assert_eq!(slow_dial.get(), millis(50));
        (0..100).for_each(|_| slow_dial.record(millis(5000)));
        assert_eq!(slow_dial.get(), millis(1000));
    }
}
