//! The figures of each case, their targets, and their layout in the report.

use id_harness::figures::{self, runs};

use super::{
    case::{Case, Fault, SETTINGS, Scenario, Setting, System},
    runner::Measurement,
    trial::{Figures, Outcome},
};
use crate::Report;

/// A figure of a case.
#[derive(Debug)]
struct Row {
    label: &'static str,
    decimals: usize,
    /// Reads the figure from a trial's phases. It is infinite for an event that never happened.
    value: fn(&[Figures]) -> Option<f64>,
    target: Target,
}

/// A requirement on id's figure.
#[derive(Debug, Clone, Copy)]
enum Target {
    None,
    /// An upper bound for every run.
    AtMost(f64),
    /// The mean of the runs is at most Serf's.
    Serf,
}

const FALSE_EVENTS: Row = Row::new("false events", 0, |it| Some(it[0].counts.n_false as f64));
const FALSE_AT_FAULTY: Row =
    Row::new("false events at faulty members", 0, |it| Some(it[0].counts.n_false_at_faulty as f64));
const FLAPS: Row = Row::new("flaps per pair", 2, |it| Some(it[0].counts.mean_flaps));
const MAX_FLAPS: Row =
    Row::new("most flaps of one pair", 0, |it| Some(it[0].counts.max_flaps as f64));
const LATE_FLAPS: Row =
    Row::new("flaps after the first pause", 0, |it| Some(it[0].counts.n_late_flaps as f64));
const STILL_READY: Row =
    Row::new("members not shown as isolated", 0, |it| Some(it[0].n_still_ready? as f64));
const TRAFFIC: Row = Row::new("traffic per member, kB/s", 1, |it| Some(it[0].kb_per_s));
const RECOVERY: Row = Row::new("lists correct again after, s", 1, |it| or_never(it[0].recovery));
const DETECTION: Row =
    Row::new("known to all after, s", 2, |it| or_never(it.last()?.counts.detection));
const TAG_MEDIAN: Row =
    Row::new("tag delay, median, s", 2, |it| or_never(it[0].tag_delays.map(|it| it.median)));
const TAG_MAX: Row =
    Row::new("tag delay, longest, s", 2, |it| or_never(it[0].tag_delays.map(|it| it.max)));
/// No member fails in the plot's mix, so every removal is false.
const REMOVALS: Row = Row::new("false events", 0, |it| {
    Some(it.iter().map(|figures| figures.counts.n_removals as f64).sum())
});

/// The figures of docs/internals/benchmarks.md, with the description of their faults.
const PUBLISHED: [(Case, &str, Row); 8] = [
    (Case::Crash, "a crash:", DETECTION),
    (Case::Deaf, "two members receive nothing:", DETECTION),
    (Case::Blackout, "no packets for 8 s:", FALSE_EVENTS),
    (Case::Loss, "50 % loss for 60 s:", FALSE_EVENTS),
    (Case::Loss, "…", TRAFFIC),
    (Case::LongPauses, "a quarter repeatedly stop for 6 s:", FLAPS),
    (Case::Tags, "a tag changes every second:", TAG_MEDIAN),
    (Case::Tags, "…", TRAFFIC),
];

pub(super) fn published_cases() -> Vec<Case> {
    let mut cases = PUBLISHED.map(|it| it.0).to_vec();
    cases.dedup();
    cases
}

pub(super) fn published(measurements: &[Measurement]) -> Vec<figures::Row> {
    let row = |(case, fault, row): &(Case, &str, Row)| {
        let it = measurements.iter().find(|it| it.scenario.case == *case)?;
        Some([format!("{fault} {}", row.label), row.cell(&it.id), row.cell(&it.serf)])
    };
    PUBLISHED.iter().filter_map(row).collect()
}

fn rows(scenario: &Scenario) -> Vec<Row> {
    let (no_false, none_at_faulty) = (FALSE_EVENTS.at_most(0.0), FALSE_AT_FAULTY.at_most(0.0));
    match scenario.case {
        Case::Blackout | Case::Relay => vec![no_false, STILL_READY.at_most(0.0), RECOVERY],
        Case::Loss => {
            vec![Row { target: Target::Serf, ..FALSE_EVENTS }, TRAFFIC.at_most(5.0), RECOVERY]
        }
        Case::ShortPauses => vec![no_false, none_at_faulty, FLAPS.at_most(0.0)],
        Case::LongPauses => {
            vec![no_false, none_at_faulty, FLAPS, MAX_FLAPS.at_most(1.0), LATE_FLAPS.at_most(0.0)]
        }
        Case::Deaf => vec![DETECTION.at_most(8.0), FALSE_EVENTS, FALSE_AT_FAULTY, RECOVERY],
        Case::Bloat => vec![FLAPS.at_most(0.0), FALSE_EVENTS, FALSE_AT_FAULTY],
        Case::Tags => vec![TAG_MEDIAN.at_most(0.5), TAG_MAX, TRAFFIC],
        Case::Crash if scenario.n_members == 2 => vec![DETECTION.at_most(6.0)],
        Case::Crash => vec![DETECTION.at_most(5.5), FALSE_EVENTS],
        Case::Fastest => vec![no_false, TRAFFIC, DETECTION.at_most(1.5)],
        Case::Plot if scenario.has(Fault::Crash) => vec![DETECTION],
        Case::Plot => vec![REMOVALS],
    }
}

impl Row {
    const fn new(
        label: &'static str,
        decimals: usize,
        value: fn(&[Figures]) -> Option<f64>,
    ) -> Self {
        Self { label, decimals, value, target: Target::None }
    }

    fn at_most(self, bound: f64) -> Self {
        Self { target: Target::AtMost(bound), ..self }
    }

    fn values(&self, outcomes: &[Outcome]) -> Vec<f64> {
        outcomes.iter().filter_map(|outcome| (self.value)(&outcome.phases)).collect()
    }

    fn cell(&self, outcomes: &[Outcome]) -> String {
        runs(self.values(outcomes), self.decimals)
    }

    /// Returns id's figure over all runs and its bound, if there are both.
    fn verdict(&self, measurement: &Measurement) -> Option<(f64, f64)> {
        let id = self.values(&measurement.id);
        match self.target {
            Target::None => None,
            Target::AtMost(bound) => Some((id.into_iter().reduce(f64::max)?, bound)),
            Target::Serf => Some((mean(&id)?, mean(&self.values(&measurement.serf))?)),
        }
    }
}

/// Prints each run's figures, and judges them.
pub(super) fn print(measurements: &[&Measurement], report: &mut Report) {
    report.line(&format!("{} {:>8}   target", columns("", "id", "Serf"), "judged"));
    for measurement in measurements {
        let scenario = &measurement.scenario;
        let labels = scenario.setting.map(|setting| {
            format!(": {} beside {}", setting.label(System::Id), setting.label(System::Serf))
        });
        report.line(&format!("{scenario}{}", labels.unwrap_or_default()));
        for row in rows(scenario) {
            let (id, serf) = (row.cell(&measurement.id), row.cell(&measurement.serf));
            let line = columns(&format!("  {}", row.label), &id, &serf);
            match row.verdict(measurement) {
                Some((figure, bound)) => report.at_most(&line, figure, bound),
                None => report.line(line.trim_end()),
            }
        }
    }
}

/// Returns the detection times and the false events of each setting.
pub(super) fn plot(measurements: &[&Measurement]) -> Vec<figures::Row> {
    let row = |(system, setting): (System, Setting)| {
        let [crash, mix] = [Fault::Crash, Fault::Loss].map(|fault| {
            let matches = |it: &Scenario| it.setting == Some(setting) && it.has(fault);
            let found = measurements.iter().find(|it| matches(&it.scenario));
            found.map_or(&[][..], |measurement| measurement.outcomes(system))
        });
        [setting.label(system), DETECTION.cell(crash), REMOVALS.cell(mix)]
    };
    [System::Id, System::Serf].into_iter().flat_map(|it| SETTINGS.map(|s| row((it, s)))).collect()
}

/// Prints the circumstances that limit the figures' validity: failed trials, overlapping faults
/// and scheduling lag.
pub(super) fn print_validity(measurements: &[&Measurement], report: &mut Report) {
    for measurement in measurements {
        measurement.errors.iter().for_each(|error| report.failure(error));
        for system in [System::Id, System::Serf] {
            let overlaps = |outcome: &&Outcome| {
                outcome.phases.iter().rev().skip(1).any(|figures| figures.recovery.is_none())
            };
            if let n @ 1.. = measurement.outcomes(system).iter().filter(overlaps).count() {
                let scenario = &measurement.scenario;
                let what = "had not recovered before the next fault";
                report.line(&format!("{scenario}: runs in which {system} {what}: {n}"));
            }
        }
    }
    let outcomes = measurements.iter().flat_map(|it| it.id.iter().chain(&it.serf));
    if let Some(lag) = outcomes.map(|outcome| outcome.lag).reduce(f64::max) {
        report.line(&format!("worst scheduling lag: {lag:.2} s"));
    }
}

fn columns(label: &str, left: &str, right: &str) -> String {
    format!("{label:<33} {left:<18} {right:<18}")
}

fn or_never(secs: Option<f64>) -> Option<f64> {
    Some(secs.unwrap_or(f64::INFINITY))
}

fn mean(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

#[cfg(test)]
mod tests {
    use super::{super::count::Counts, *};

    fn n_missed(case: Case, n_members: usize, id: &[Counts], serf: &[Counts]) -> usize {
        let outcome = |counts: &Counts| Outcome {
            phases: vec![Figures { counts: counts.clone(), ..Figures::default() }],
            lag: 0.0,
        };
        let measurement = Measurement {
            scenario: case.scenarios(&[n_members]).remove(0),
            id: id.iter().map(outcome).collect(),
            serf: serf.iter().map(outcome).collect(),
            errors: Vec::new(),
        };
        let mut report = Report::default();
        print(&[&measurement], &mut report);
        report.n_missed()
    }

    #[test]
    fn every_run_must_meet_a_bound() {
        let after = |detection| Counts { detection, ..Counts::default() };
        let runs = [after(Some(4.0)), after(Some(5.8)), after(None)];
        assert_eq!(n_missed(Case::Crash, 16, &runs[..1], &runs), 0);
        assert_eq!(n_missed(Case::Crash, 16, &runs[..2], &[]), 1);
        assert_eq!(n_missed(Case::Crash, 2, &runs[..2], &[]), 0);
        assert_eq!(n_missed(Case::Crash, 2, &runs, &[]), 1);
    }

    #[test]
    fn false_events_under_loss_are_compared_with_serf() {
        let runs =
            |counts: [usize; 2]| counts.map(|n_false| Counts { n_false, ..Counts::default() });
        assert_eq!(n_missed(Case::Loss, 16, &runs([4, 0]), &runs([1, 3])), 0);
        assert_eq!(n_missed(Case::Loss, 16, &runs([4, 1]), &runs([1, 3])), 1);
        assert_eq!(n_missed(Case::Loss, 16, &runs([4, 1]), &[]), 0);
    }

    #[test]
    fn only_the_first_long_pause_may_flap() {
        let flaps = |n_late_flaps| [Counts { max_flaps: 1, n_late_flaps, ..Counts::default() }];
        assert_eq!(n_missed(Case::LongPauses, 16, &flaps(0), &[]), 0);
        assert_eq!(n_missed(Case::LongPauses, 16, &flaps(1), &[]), 1);
    }
}
