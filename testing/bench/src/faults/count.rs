//! Reduction of membership events to figures. No I/O; times are seconds since a trial's start.
//!
//! A pair is an observer and the member that its events are about, the subject.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde::{Deserialize, Serialize};

/// A report of one member about another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Event {
    pub(super) at: f64,
    pub(super) observer: usize,
    pub(super) subject: usize,
    pub(super) change: Change,
}

/// The content of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Up,
    Suspect,
    /// `lost` or `left` in id, whatever the state; `failed` or `left` in Serf.
    Gone,
    /// The subject's tag has this value.
    Tag(u64),
}

/// A fault's members and times.
#[derive(Debug, Clone)]
pub(super) struct Window {
    pub(super) n_members: usize,
    pub(super) faulty: Range<usize>,
    pub(super) start: f64,
    /// The start of the fault's second round, if it repeats.
    pub(super) second_round: Option<f64>,
}

/// The median and maximum of some durations, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Spread {
    pub(super) median: f64,
    pub(super) max: f64,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        Some(Self { max: *values.last()?, median: values[values.len() / 2] })
    }
}

/// The removals since the start of a fault. A removal is a pair's transition to gone.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Counts {
    /// All removals.
    pub(super) n_removals: usize,
    /// Removals of a healthy member by a healthy one.
    pub(super) n_false: usize,
    /// Removals of a healthy member by a faulty one.
    pub(super) n_false_at_faulty: usize,
    /// Flaps, which are removals of a faulty member by a healthy one: the mean over such pairs.
    pub(super) mean_flaps: f64,
    /// The most flaps of any pair.
    pub(super) max_flaps: usize,
    /// Flaps since the start of the second round.
    pub(super) n_late_flaps: usize,
    /// Time until every healthy member had removed every faulty one; `None` if one never did.
    pub(super) detection: Option<f64>,
}

/// Counts the removals in `events`, which are in chronological order.
pub(super) fn count(events: &[Event], window: &Window) -> Counts {
    let mut counts = Counts::default();
    let mut flaps = BTreeMap::<_, Vec<f64>>::new();
    for event in removals(events).filter(|event| event.at >= window.start) {
        counts.n_removals += 1;
        match (window.faulty.contains(&event.observer), window.faulty.contains(&event.subject)) {
            (false, false) => counts.n_false += 1,
            (true, false) => counts.n_false_at_faulty += 1,
            (false, true) => {
                flaps.entry((event.observer, event.subject)).or_default().push(event.at)
            }
            (true, true) => {}
        }
    }
    let n_pairs = window.faulty.len() * (window.n_members - window.faulty.len());
    let times = || flaps.values().flatten();
    let is_late = |at: &&f64| window.second_round.is_some_and(|start| **at >= start);
    let slowest = flaps.values().map(|times| times[0] - window.start).reduce(f64::max);
    Counts {
        mean_flaps: times().count() as f64 / n_pairs.max(1) as f64,
        max_flaps: flaps.values().map(Vec::len).max().unwrap_or(0),
        n_late_flaps: times().filter(is_late).count(),
        detection: slowest.filter(|_| flaps.len() == n_pairs),
        ..counts
    }
}

/// Returns the events that report a subject gone which the observer did not yet consider gone.
fn removals(events: &[Event]) -> impl Iterator<Item = &Event> {
    let mut gone = BTreeSet::new();
    events.iter().filter(move |event| {
        let pair = (event.observer, event.subject);
        if event.change == Change::Up {
            gone.remove(&pair);
        }
        event.change == Change::Gone && gone.insert(pair)
    })
}

/// Returns the times until all observers had each tag value or a later one.
///
/// Value `n` was set at `set_at[n - 1]`. Returns `None` if an observer never got the last value.
pub(super) fn tag_delays(
    events: &[Event],
    observers: Range<usize>,
    set_at: &[f64],
) -> Option<Spread> {
    let arrival = |observer, value| {
        let has_value = |event: &&Event| {
            event.observer == observer && matches!(event.change, Change::Tag(n) if n >= value)
        };
        events.iter().find(has_value).map(|event| event.at)
    };
    let delay = |(value, set_at): (u64, &f64)| {
        let mut arrivals = observers.clone().map(|observer| arrival(observer, value));
        arrivals.try_fold(0.0, |delay: f64, at| Some(delay.max(at? - set_at)))
    };
    Spread::of((1..).zip(set_at).map(delay).collect::<Option<_>>()?)
}

#[cfg(test)]
mod tests {
    use super::{Change::*, *};

    /// Members 0 and 1 are healthy, and 2 and 3 are faulty from second 10.
    const WINDOW: Window = Window { n_members: 4, faulty: 2..4, start: 10.0, second_round: None };

    fn events(events: &[(f64, usize, Change, usize)]) -> Vec<Event> {
        let event = |&(at, observer, change, subject)| Event { at, observer, subject, change };
        events.iter().map(event).collect()
    }

    #[test]
    fn removals_are_classified_by_both_members() {
        let events = events(&[
            (11.0, 0, Gone, 1),
            (11.0, 2, Gone, 0),
            (11.0, 3, Gone, 0),
            (11.0, 0, Gone, 2),
            (11.0, 2, Gone, 3),
        ]);
        let counts = count(&events, &WINDOW);
        assert_eq!((counts.n_removals, counts.n_false, counts.n_false_at_faulty), (5, 1, 2));
        assert_eq!((counts.mean_flaps, counts.max_flaps), (0.25, 1));
    }

    #[test]
    fn removal_counts_again_only_after_a_return() {
        let mut log = vec![(11.0, 0, Gone, 1), (12.0, 0, Suspect, 1), (13.0, 0, Gone, 1)];
        assert_eq!(count(&events(&log), &WINDOW).n_false, 1);
        log.extend([(14.0, 0, Up, 1), (15.0, 0, Gone, 1)]);
        assert_eq!(count(&events(&log), &WINDOW).n_false, 2);
    }

    #[test]
    fn suspicions_and_earlier_removals_do_not_count() {
        let events = events(&[(9.0, 0, Gone, 1), (11.0, 0, Gone, 1), (11.0, 1, Suspect, 0)]);
        assert_eq!(count(&events, &WINDOW), Counts::default());
    }

    #[test]
    fn detection_is_the_slowest_first_removal() {
        let events = events(&[
            (12.0, 0, Gone, 2),
            (13.0, 0, Gone, 3),
            (13.0, 1, Gone, 2),
            (14.0, 0, Up, 2),
            (15.5, 1, Gone, 3),
            (19.0, 0, Gone, 2),
        ]);
        assert_eq!(count(&events, &WINDOW).detection, Some(5.5));
        assert_eq!(count(&events[..4], &WINDOW).detection, None);
    }

    #[test]
    fn flaps_from_the_second_round_are_late() {
        let events =
            events(&[(17.0, 0, Gone, 2), (18.0, 0, Up, 2), (24.0, 0, Gone, 2), (25.0, 1, Gone, 2)]);
        let counts = count(&events, &Window { second_round: Some(20.0), ..WINDOW });
        assert_eq!((counts.mean_flaps, counts.max_flaps, counts.n_late_flaps), (0.75, 2, 2));
    }

    #[test]
    fn later_tag_value_stands_in_for_a_skipped_one() {
        let events = events(&[
            (1.25, 0, Tag(1), 2),
            (2.25, 0, Tag(2), 2),
            (2.5, 1, Tag(2), 2),
            (3.25, 0, Tag(3), 2),
            (3.25, 1, Tag(3), 2),
        ]);
        let set_at = [1.0, 2.0, 3.0];
        assert_eq!(tag_delays(&events, 0..2, &set_at), Some(Spread { median: 0.5, max: 1.5 }));
        assert_eq!(tag_delays(&events[..4], 0..2, &set_at), None);
    }
}
