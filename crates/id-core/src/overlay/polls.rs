//! Times the polls of the failure detector. A late poll reveals that this node has stalled.

use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Polls {
    /// The time of the last poll and the interval, while polls are needed.
    schedule: Option<(Duration, Duration)>,
}

impl Polls {
    pub(super) fn due(&self) -> Option<Duration> {
        self.schedule.map(|(last, interval)| last + interval)
    }

    /// Returns whether to poll now, and then schedules the next poll.
    pub(super) fn is_due(&mut self, interval: Option<Duration>, now: Duration) -> bool {
        let is_due = interval.is_some() && self.due().is_some_and(|due| now >= due);
        let last = self.schedule.filter(|_| !is_due).map_or(now, |(last, _)| last);
        self.schedule = interval.map(|interval| (last, interval));
        is_due
    }

    /// Returns the length of a stall: the timer, or the response to a poll that was `requested_at`,
    /// is late by more than an interval.
    pub(super) fn stall(&self, requested_at: Option<Duration>, now: Duration) -> Option<Duration> {
        let (last, interval) = self.schedule?;
        let due = requested_at.unwrap_or(last + interval);
        now.checked_sub(due).filter(|late| *late > interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn late_timer_or_response_is_a_stall() {
        let mut polls = Polls::default();
        assert_eq!(polls.stall(None, secs(100)), None, "no poll was due");
        assert!(!polls.is_due(Some(secs(2)), secs(100)));
        assert_eq!([104, 105].map(|now| polls.stall(None, secs(now))), [None, Some(secs(3))]);
        assert!(polls.is_due(Some(secs(2)), secs(105)));
        assert_eq!(polls.stall(None, secs(105)), None);
        assert_eq!(polls.stall(Some(secs(102)), secs(106)), Some(secs(4)));
        assert!(!polls.is_due(None, secs(107)) && polls.due().is_none());
    }
}
