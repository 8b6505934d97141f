//! Totals over a fixed set of histories, so that a fix for one history cannot quietly cost the
//! others.
//!
//! `scorecard.tsv` has each total of the last release, its current value, and its noise. Any change
//! of the core shifts the random choices, so the noise is measured by repeating the same faults with
//! other seeds. `UPDATE_SCORECARD=1` does that, and writes the last two columns again.

use std::{fmt::Write, fs, thread};

use super::{
    checker::{Totals, score},
    history::History,
};
use crate::simulation::tests::report;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/simulation/histories/scorecard.tsv");
/// The number of runs from which the file is written.
const N_RUNS: u64 = 4;
/// The noise, in standard deviations. Origin: five totals with heavy tails should pass a neutral
/// change nearly always.
const DEVIATIONS: f64 = 3.5;

/// The values of each history in one run.
type Run = Vec<[f64; Totals::NAMES.len()]>;

/// A line of the file.
struct Row {
    released: f64,
    current: f64,
    noise: f64,
}

/// Returns networks of up to 16 hosts. One larger network can vary by more than all others total.
fn histories() -> Vec<History> {
    let harsh = (200..360).map(History::generate).filter(|it| it.layout.bootstrap.len() <= 16);
    harsh.chain((0..60).map(History::routine)).collect()
}

/// Returns the first line of the file, which identifies the histories.
fn heading() -> String {
    let text: String = histories().iter().map(ToString::to_string).collect();
    format!("# histories {}", &blake3::hash(text.as_bytes()).to_hex()[..16])
}

/// Runs all histories, with other seeds than their own unless `run` is 0. Also returns the
/// guarantees that they break.
fn run_all(run: u64) -> (Run, Vec<String>) {
    let mut failures = Vec::new();
    let values = histories().into_iter().map(|mut history| {
        history.seed += run << 32;
        let (totals, verdict) = score(&history);
        failures.extend(verdict.err().map(|it| format!("{it:?}\n{history}")));
        totals.values()
    });
    (values.collect(), failures)
}

/// Returns the mean of a total over the runs, and the noise of a further run against that mean.
fn mean_and_noise(runs: &[Run], total: usize) -> (f64, f64) {
    let (n, mut mean, mut variance) = (runs.len() as f64, 0.0, 0.0);
    for history in 0..runs[0].len() {
        let values = || runs.iter().map(|run| run[history][total]);
        let own = values().sum::<f64>() / n;
        variance += values().map(|it| (it - own).powi(2)).sum::<f64>() / (n - 1.0);
        mean += own;
    }
    (mean, DEVIATIONS * (variance * (1.0 + 1.0 / n)).sqrt())
}

/// Returns the heading, the names of the columns, and the rows.
fn read() -> (String, String, Vec<Row>) {
    let text = fs::read_to_string(FILE).unwrap();
    let lines: Vec<_> = text.lines().collect();
    let row = |name: &str| {
        let fields = lines.iter().find_map(|it| it.strip_prefix(name)).expect(name);
        let values: Vec<_> = fields.split_whitespace().map(|it| it.parse().unwrap()).collect();
        Row { released: values[0], current: values[1], noise: values[2] }
    };
    (lines[0].to_owned(), lines[1].to_owned(), Totals::NAMES.map(row).into())
}

fn update() {
    let runs: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = (0..N_RUNS).map(|run| scope.spawn(move || run_all(run))).collect();
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let (runs, failures): (Vec<_>, Vec<_>) = runs.into_iter().unzip();
    failures.concat().iter().for_each(|it| report(it));
    let (_, columns, rows) = read();
    let mut text = format!("{}\n{columns}\n", heading());
    for (total, (name, row)) in Totals::NAMES.iter().zip(rows).enumerate() {
        let (mean, noise) = mean_and_noise(&runs, total);
        writeln!(text, "{name}\t{}\t{mean:.0}\t{:.0}", row.released, noise.ceil()).unwrap();
    }
    report(&text);
    fs::write(FILE, text).unwrap();
}

/// A total that falls must be recorded too, or a later change could use up the gain unnoticed.
#[test]
#[ignore = "long"]
fn totals_stay_within_their_noise() {
    if std::env::var_os("UPDATE_SCORECARD").is_some() {
        return update();
    }
    let ((recorded, _, rows), (run, mut failures)) = (read(), run_all(0));
    assert_eq!(recorded, heading(), "a generator has changed, so the totals are not comparable");
    for (total, (name, Row { current, noise, .. })) in Totals::NAMES.iter().zip(rows).enumerate() {
        let value: f64 = run.iter().map(|it| it[total]).sum();
        let line = format!("{name}: {value:.0}, recorded as {current} ± {noise}");
        report(&line);
        failures.extend(((value - current).abs() > noise).then_some(line));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
