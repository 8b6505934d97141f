//! Concurrent execution of scenarios, and the rule for a second run.

use std::{sync::Mutex, thread};

use anyhow::{Result, ensure};

use super::{
    report::{self, Finding, Verdict},
    scenarios::Scenario,
};
use crate::outcome::Outcome;

/// Runs scenarios with `run`, at most `at_once` concurrently, and prints each verdict.
///
/// Time bounds assume an idle machine. So a scenario that was [`Verdict::Slow`] beside others runs
/// once more, alone, and is reported as flaky if it then passes. Any other failure is final.
pub(super) fn run_all(
    scenarios: &[&Scenario],
    at_once: u8,
    run: impl Fn(&Scenario) -> Result<Vec<Finding>> + Sync,
) -> Result<Outcome> {
    let judge = |scenario: &Scenario| -> Result<(Verdict, String)> {
        let findings = run(scenario)?;
        let verdict = Verdict::of(scenario.bound, &findings);
        println!("{}", report::lines(scenario, &findings, &verdict));
        Ok((verdict, findings.iter().map(Finding::summary).collect::<Vec<_>>().join(", ")))
    };
    let (alone, together): (Vec<&Scenario>, Vec<_>) =
        scenarios.iter().partition(|scenario| scenario.runs_alone());
    let queue = Mutex::new(together.iter());
    let work = || -> Result<Vec<_>> {
        let next = || queue.lock().ok()?.next();
        std::iter::from_fn(next).map(|scenario| Ok((*scenario, judge(scenario)?))).collect()
    };
    let mut results: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        let results = workers.into_iter().map(|worker| worker.join().expect("worker panicked"));
        results.collect::<Result<_>>()
    })?;
    for scenario in alone {
        results.push(vec![(scenario, judge(scenario)?)]);
    }

    let (mut outcome, mut slow, mut failed) = (Outcome::default(), Vec::new(), Vec::new());
    for (scenario, (verdict, figures)) in results.into_iter().flatten() {
        match verdict {
            Verdict::Pass(_) | Verdict::Seen(_) => {}
            Verdict::Skip(cause) => outcome.skip(scenario.name, cause),
            Verdict::Slow(_) if at_once > 1 && !scenario.runs_alone() => {
                slow.push((scenario, figures))
            }
            Verdict::Slow(_) | Verdict::Fail(_) => failed.push(scenario.name),
        }
    }
    ensure!(failed.is_empty(), "failed scenarios: {}", failed.join(", "));
    for (scenario @ Scenario { name, bound, .. }, first) in slow {
        println!("{name} exceeded a time bound; running it again, alone");
        let (verdict, second) = judge(scenario)?;
        let both = format!("{name}: {first}, then {second} ({bound})");
        ensure!(matches!(verdict, Verdict::Pass(_)), "failed twice: {both}");
        outcome.flaky.push(both);
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{lab::scenarios, outcome::Skip};

    fn seconds(seconds: u64) -> Finding {
        Finding::took(Duration::from_secs(seconds))
    }

    /// Runs a scenario with scripted findings. Also returns the number of runs.
    fn run_scripted(name: &str, script: [Finding; 2]) -> (Result<Outcome>, usize) {
        let script = Mutex::new(script.into_iter());
        let run = |_: &Scenario| Ok(vec![script.lock().unwrap().next().unwrap()]);
        let outcome = run_all(&scenarios::named(&[name.to_owned()]).unwrap(), 2, run);
        (outcome, 2 - script.into_inner().unwrap().len())
    }

    #[test]
    fn slow_then_fast_is_flaky_with_both_times() {
        let (outcome, n_runs) = run_scripted("ticket", [seconds(3), seconds(1)]);
        assert_eq!(outcome.unwrap().flaky, ["ticket: 3.000 s, then 1.000 s (at most 2s)"]);
        assert_eq!(n_runs, 2);
    }

    #[test]
    fn second_run_must_pass() {
        for second in [seconds(3), Finding::failed(""), Finding::skipped("")] {
            assert!(run_scripted("ticket", [seconds(3), second]).0.is_err());
        }
    }

    #[test]
    fn other_failures_are_not_retried() {
        for (name, script) in [
            ("ticket", [Finding::failed(""), seconds(1)]),
            ("ticket", [Finding::timed_out(""), seconds(1)]),
            ("private", [Finding::count(1), Finding::count(0)]),
        ] {
            let (outcome, n_runs) = run_scripted(name, script);
            assert!(outcome.is_err() && n_runs == 1, "{name}: {outcome:?}");
        }
    }

    #[test]
    fn fast_clock_scenario_runs_after_the_others() {
        let names = ["heal-dns-cut-65m", "ticket"].map(str::to_owned);
        let mut scenarios = scenarios::named(&names).unwrap();
        scenarios.sort_by_key(|scenario| scenario.name);
        let order = Mutex::new(Vec::new());
        let run = |scenario: &Scenario| {
            order.lock().unwrap().push(scenario.name);
            Ok(vec![seconds(1)])
        };
        run_all(&scenarios, 1, run).unwrap();
        assert_eq!(order.into_inner().unwrap(), ["ticket", "heal-dns-cut-65m"]);
    }

    #[test]
    fn skipped_scenario_is_reported() {
        let (outcome, _) = run_scripted("ticket", [Finding::skipped("no nft"), seconds(1)]);
        let skip = (Some("ticket".to_owned()), Skip::Missing("no nft".into()));
        assert_eq!(outcome.unwrap().skips, [skip]);
    }
}
