//! The events of a trial, timestamped on arrival and shared between threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use super::count::{Change, Event};

/// A handle to the events of a trial.
#[derive(Debug, Clone)]
pub(super) struct Journal {
    start: Instant,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    events: Vec<Event>,
    /// The pairs whose observer lists the subject.
    listed: BTreeSet<(usize, usize)>,
    /// The highest tag value that each observer has reported.
    tags: BTreeMap<usize, u64>,
    /// The observers whose events are incomplete, and the cause.
    gaps: BTreeMap<usize, String>,
}

impl Journal {
    pub(super) fn new() -> Self {
        Self { start: Instant::now(), state: Arc::default() }
    }

    /// Returns the seconds since the start of the trial.
    pub(super) fn now(&self) -> f64 {
        self.start.elapsed().as_secs_f64()
    }

    /// Records an event, unless it is about the observer itself or repeats a tag value.
    pub(super) fn record(&self, observer: usize, subject: usize, change: Change) {
        if observer == subject {
            return;
        }
        let mut state = self.lock();
        match change {
            Change::Up => _ = state.listed.insert((observer, subject)),
            Change::Gone => _ = state.listed.remove(&(observer, subject)),
            Change::Suspect => {}
            Change::Tag(value) if state.tags.get(&observer) >= Some(&value) => return,
            Change::Tag(value) => _ = state.tags.insert(observer, value),
        }
        state.events.push(Event { at: self.now(), observer, subject, change });
    }

    /// Records that an observer's events are incomplete from now on.
    pub(super) fn record_gap(&self, observer: usize, cause: String) {
        self.lock().gaps.entry(observer).or_insert(cause);
    }

    /// Returns one of `observers` whose events are incomplete, and the cause.
    pub(super) fn gap(&self, observers: Range<usize>) -> Option<(usize, String)> {
        let state = self.lock();
        state.gaps.range(observers).next().map(|(observer, cause)| (*observer, cause.clone()))
    }

    /// Returns whether each of the first `n_alive` members lists exactly the others of them.
    pub(super) fn is_correct(&self, n_alive: usize) -> bool {
        let state = self.lock();
        let mut listed = state.listed.range(..(n_alive, 0));
        listed.clone().count() == n_alive * (n_alive - 1)
            && listed.all(|(_, subject)| *subject < n_alive)
    }

    /// Returns whether `observer` lists exactly the other `members`.
    pub(super) fn lists(&self, observer: usize, members: &BTreeSet<usize>) -> bool {
        let state = self.lock();
        let listed = state.listed.range((observer, 0)..(observer + 1, 0)).map(|it| &it.1);
        listed.eq(members.iter().filter(|it| **it != observer))
    }

    /// Returns whether all `observers` have reported this tag value or a later one.
    pub(super) fn has_tag(&self, mut observers: Range<usize>, value: u64) -> bool {
        let state = self.lock();
        observers.all(|observer| state.tags.get(&observer) >= Some(&value))
    }

    /// Returns the events in chronological order.
    pub(super) fn events(&self) -> Vec<Event> {
        self.lock().events.clone()
    }

    /// Returns a line for each event, with times relative to `origin`.
    pub(super) fn to_text(&self, origin: f64) -> String {
        let mut text = String::new();
        for Event { at, observer, subject, change } in self.events() {
            let _ = writeln!(text, "{:.2} n{observer} {change:?} n{subject}", at - origin);
        }
        text
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_correct_with_exactly_the_live_members() {
        let journal = Journal::new();
        for observer in 0..3 {
            assert!(!journal.is_correct(3));
            (0..3).for_each(|subject| journal.record(observer, subject, Change::Up));
        }
        assert!(journal.is_correct(3));
        journal.record(0, 2, Change::Gone);
        assert!(!journal.is_correct(3) && !journal.is_correct(2));
        journal.record(1, 2, Change::Gone);
        assert!(journal.is_correct(2));
    }

    #[test]
    fn polled_tag_value_is_recorded_once() {
        let journal = Journal::new();
        [1, 1, 3, 2].into_iter().for_each(|value| journal.record(0, 2, Change::Tag(value)));
        assert_eq!(journal.events().len(), 2);
        assert!(journal.has_tag(0..1, 3) && !journal.has_tag(0..2, 1));
    }
}
