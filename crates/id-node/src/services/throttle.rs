//! Limits the rate of an action, both for each subject and in total. Sans-IO.

use std::{collections::BTreeMap, time::Duration};

use id_discovery::daemon::{Bucket, Rate};

/// A rate limiter in which one subject's retries cannot use up the budget of the others.
#[derive(Debug)]
pub(super) struct Throttle<K> {
    rate: Rate,
    /// The shortest interval between two actions for one subject.
    interval: Duration,
    bucket: Bucket,
    /// The time of each recent action. The rate bounds their number.
    recent: BTreeMap<K, Duration>,
}

impl<K: Ord> Throttle<K> {
    pub(super) fn new(rate: Rate, interval: Duration) -> Self {
        Self { rate, interval, bucket: Bucket::default(), recent: BTreeMap::new() }
    }

    /// Records an action for `subject`, and returns `true`, if it is within the limits.
    pub(super) fn admits(&mut self, subject: K, now: Duration) -> bool {
        self.recent.retain(|_, at| now < *at + self.interval);
        let is_admitted = !self.recent.contains_key(&subject) && self.bucket.take(self.rate, now);
        if is_admitted {
            self.recent.insert(subject, now);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_leave_the_budget_to_others() {
        let (rate, interval) =
            (Rate { burst: 8, gap: Duration::from_secs(1) }, Duration::from_secs(3));
        let mut throttle = Throttle::new(rate, interval);
        assert_eq!((0..1000).filter(|_| throttle.admits(0, Duration::ZERO)).count(), 1);
        assert_eq!((1..1000).filter(|n| throttle.admits(*n, Duration::ZERO)).count(), 7);
        assert!(throttle.admits(0, interval));
        assert_eq!(throttle.recent.len(), 1);
    }
}
