//! The result of a scenario, and its comparison with the scenario's bound.

use std::{fmt, time::Duration};

use id_harness::figures::Row;
use serde::{Deserialize, Serialize};

use super::catalog::Scenario;

/// The result of one run of a scenario.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    pub(crate) figure: Figure,
    /// Secondary times that exceeded their own bounds.
    overruns: Vec<String>,
    /// Details for the reader.
    pub note: String,
    /// The figures that docs/internals/benchmarks.md publishes.
    pub rows: Vec<Row>,
}

/// The main measurement of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Figure {
    /// All checks passed, and the awaited event took this long.
    Seconds(f64),
    /// The number of violations.
    Count(u64),
    /// A wait reached its deadline, which lies well beyond the bound.
    TimedOut,
    /// A check was violated, or the scenario couldn't be carried out.
    Failed,
}

/// The requirement on a scenario's figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bound {
    /// The median time is at most this, which follows from the protocol's timers.
    Within(Duration),
    /// The median time is at most this, but depends on the processor's speed. Only benchmarks
    /// enforce the bound.
    Speed(Duration),
    /// Every run must count zero violations.
    None,
    /// The figure is only reported.
    Open,
}

/// The judgement of all runs of a scenario, with the figure that decided it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Verdict {
    Pass(f64),
    /// The only fault is a measured time above its bound.
    Slow(f64),
    Fail(Option<f64>),
    /// The scenario has no bound.
    Seen(Option<f64>),
}

impl Finding {
    fn new(figure: Figure, note: impl Into<String>) -> Self {
        Self { figure, overruns: Vec::new(), note: note.into(), rows: Vec::new() }
    }

    /// Reports that all checks passed, and that the awaited event came after `took`.
    pub(crate) fn took(took: Duration) -> Self {
        Self::new(Figure::Seconds(took.as_secs_f64()), "")
    }

    /// Reports a number of violations.
    pub(crate) fn count(count: usize) -> Self {
        Self::new(Figure::Count(count as u64), "")
    }

    /// Reports a wait that reached its deadline.
    pub(crate) fn timed_out(note: impl Into<String>) -> Self {
        Self::new(Figure::TimedOut, note)
    }

    /// Reports a violated check.
    pub(crate) fn failed(note: impl Into<String>) -> Self {
        Self::new(Figure::Failed, note)
    }

    /// Raises a measured time to at least `took`.
    pub(crate) fn at_least(mut self, took: Duration) -> Self {
        if let Figure::Seconds(seconds) = &mut self.figure {
            *seconds = seconds.max(took.as_secs_f64());
        }
        self
    }

    /// Compares a secondary time with its own bound.
    pub(crate) fn also_within(mut self, name: &str, took: Duration, bound: Duration) -> Self {
        if took > bound {
            self.overruns.push(format!("{name} took {took:.3?}, at most {bound:?}"));
        }
        self
    }

    /// Appends a line to the note.
    pub(crate) fn noting(self, note: impl Into<String>) -> Self {
        let note = format!("{}\n{}", self.note, note.into());
        Self { note: note.trim().to_owned(), ..self }
    }

    /// Appends published figures.
    pub(crate) fn with_rows(mut self, rows: impl IntoIterator<Item = Row>) -> Self {
        self.rows.extend(rows);
        self
    }

    /// Returns the measured time or count.
    pub fn value(&self) -> Option<f64> {
        match self.figure {
            Figure::Seconds(seconds) => Some(seconds),
            Figure::Count(count) => Some(count as f64),
            Figure::TimedOut | Figure::Failed => None,
        }
    }

    /// Formats the figure and any overruns.
    pub(crate) fn summary(&self) -> String {
        let figure = match self.figure {
            Figure::Seconds(seconds) => format!("{seconds:.3} s"),
            Figure::Count(count) => count.to_string(),
            Figure::TimedOut => "timed out".to_owned(),
            Figure::Failed => "failed".to_owned(),
        };
        self.overruns.iter().fold(figure, |text, overrun| format!("{text} ({overrun})"))
    }
}

impl Verdict {
    /// Judges times by their median. A violation or timeout in any one run fails the scenario.
    pub(crate) fn of(bound: Bound, findings: &[Finding]) -> Self {
        let mut values: Vec<f64> =
            findings.iter().map(|run| run.value().unwrap_or(f64::INFINITY)).collect();
        values.sort_by(f64::total_cmp);
        let value = if bound == Bound::None { values.last() } else { values.get(values.len() / 2) };
        let value = value.copied().filter(|value| value.is_finite());
        let is_fault = |run: &Finding| match run.figure {
            Figure::Failed => true,
            Figure::TimedOut | Figure::Count(1..) => bound != Bound::Open,
            Figure::Seconds(_) | Figure::Count(0) => false,
        };
        if findings.iter().any(is_fault) {
            return Self::Fail(value);
        }
        let has_overrun = findings.iter().any(|run| !run.overruns.is_empty());
        match (bound, value) {
            (Bound::Open, value) => Self::Seen(value),
            (_, Some(value)) if has_overrun => Self::Slow(value),
            (Bound::Within(limit) | Bound::Speed(limit), Some(time))
                if time > limit.as_secs_f64() =>
            {
                Self::Slow(time)
            }
            (Bound::Within(_) | Bound::Speed(_), Some(time)) => Self::Pass(time),
            (Bound::None, Some(0.0)) => Self::Pass(0.0),
            (_, value) => Self::Fail(value),
        }
    }

    /// Turns `Slow` into `Seen` if `bound` is a `Bound::Speed`, which only benchmarks enforce.
    pub(crate) fn without_speed(self, bound: Bound) -> Self {
        match (self, bound) {
            (Self::Slow(time), Bound::Speed(_)) => Self::Seen(Some(time)),
            (verdict, _) => verdict,
        }
    }

    /// Returns whether the scenario missed a requirement.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self, Self::Slow(_) | Self::Fail(_))
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Within(limit) => write!(f, "at most {limit:?}"),
            Self::Speed(limit) => write!(f, "benchmark: at most {limit:?}"),
            Self::None => f.write_str("none"),
            Self::Open => f.write_str("no promise"),
        }
    }
}

/// Formats the verdict, followed by the notes of all runs.
pub(crate) fn lines(scenario: &Scenario, findings: &[Finding], verdict: &Verdict) -> String {
    let (word, value) = match *verdict {
        Verdict::Pass(value) => ("PASS", Some(value)),
        Verdict::Slow(value) => ("SLOW", Some(value)),
        Verdict::Fail(value) => ("FAIL", value),
        Verdict::Seen(value) => ("SEEN", value),
    };
    let Scenario { name, bound, shows, .. } = scenario;
    let value = match value {
        None => "-".to_owned(),
        Some(count) if *bound == Bound::None => count.to_string(),
        Some(seconds) => format!("{seconds:.3} s"),
    };
    let mut lines = vec![format!("{word} {name:<18} {value:>9}  ({bound})  {shows}")];
    if findings.len() > 1 || verdict.is_failure() {
        let runs: Vec<String> = findings.iter().map(Finding::summary).collect();
        lines.push(format!("runs: {}", runs.join(", ")));
    }
    let mut notes: Vec<&str> = findings.iter().map(|finding| finding.note.as_str()).collect();
    notes.dedup();
    lines.extend(notes.into_iter().flat_map(str::lines).map(str::to_owned));
    lines.extend(findings.iter().flat_map(|it| &it.rows).map(|row| row.join(" | ")));
    lines.join("\n       ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Bound = Bound::Within(Duration::from_secs(2));

    fn seconds(seconds: u64) -> Finding {
        Finding::took(Duration::from_secs(seconds))
    }

    #[test]
    fn median_time_decides() {
        assert_eq!(Verdict::of(BOUND, &[9, 1, 2].map(seconds)), Verdict::Pass(2.0));
        assert_eq!(Verdict::of(BOUND, &[9, 1, 3].map(seconds)), Verdict::Slow(3.0));
    }

    #[test]
    fn tests_waive_speed_bounds_but_not_deadlines_or_timeouts() {
        let speed = Bound::Speed(Duration::from_secs(2));
        let fails = |bound, run| Verdict::of(bound, &[run]).without_speed(bound).is_failure();
        assert!(Verdict::of(speed, &[seconds(3)]).is_failure() && !fails(speed, seconds(3)));
        assert!(fails(BOUND, seconds(3)) && fails(speed, Finding::timed_out("")));
    }

    #[test]
    fn secondary_time_above_its_bound_is_slow() {
        let goodbye = |secs| {
            seconds(1).also_within("goodbye", Duration::from_secs(secs), Duration::from_secs(1))
        };
        assert_eq!(Verdict::of(BOUND, &[goodbye(1)]), Verdict::Pass(1.0));
        assert_eq!(Verdict::of(BOUND, &[goodbye(2)]), Verdict::Slow(1.0));
    }

    #[test]
    fn one_timeout_or_violation_fails_all_runs() {
        for fault in [Finding::timed_out(""), Finding::failed("")] {
            let runs = [seconds(3), seconds(3), fault];
            assert_eq!(Verdict::of(BOUND, &runs), Verdict::Fail(Some(3.0)));
        }
    }

    #[test]
    fn median_does_not_hide_a_counted_violation() {
        assert_eq!(Verdict::of(Bound::None, &[0, 0].map(Finding::count)), Verdict::Pass(0.0));
        let runs = [0, 1, 0].map(Finding::count);
        assert_eq!(Verdict::of(Bound::None, &runs), Verdict::Fail(Some(1.0)));
    }

    #[test]
    fn open_bound_tolerates_timeouts_but_not_failures() {
        assert_eq!(Verdict::of(Bound::Open, &[seconds(9)]), Verdict::Seen(Some(9.0)));
        assert_eq!(Verdict::of(Bound::Open, &[Finding::timed_out("")]), Verdict::Seen(None));
        assert_eq!(Verdict::of(Bound::Open, &[Finding::failed("")]), Verdict::Fail(None));
    }
}
