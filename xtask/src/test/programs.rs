//! The workspace's test programs.
//!
//! A full run is plain `cargo test`. Cargo can't run a selection of programs without changing the
//! features of their dependencies, so changed programs and long tests are started directly.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{Read, Seek, Write},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use id_harness::{Process, poll};
use serde_json::Value;

use super::{Run, steps::DOC_TESTS};
use crate::{
    outcome::Outcome,
    project::{Project, stdout_of},
};

/// How many programs run at a time, and how many tests in each. Origin: tried on two cores; most tests wait for others.
const PROGRAMS_AT_ONCE: usize = 4;
const TESTS_AT_ONCE: &str = "4";
/// The number of concurrent tests in `cargo test`, which runs one program at a time.
const CARGO_TEST_THREADS: &str = "8";
/// How long a program or `cargo test` may run. Origin: the longest takes four minutes.
const MAX_TIME: Duration = Duration::from_secs(15 * 60);
/// The same for simulations. Origin: they take 17 minutes of a slow core, at idle priority.
const MAX_SIMULATION_TIME: Duration = Duration::from_secs(75 * 60);

/// Which tests run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tests {
    /// Tests that are not ignored.
    Short,
    /// Ignored tests, except the simulations and the measurements named `by_hand`.
    Long,
    /// Ignored tests in [`SIMULATED`] modules.
    Simulations,
}

/// The modules whose tests run in virtual time, so that other processes cannot disturb them.
const SIMULATED: [&str; 2] = ["simulation::", "core::"];

/// A program with tests.
#[derive(Debug)]
struct Program {
    /// The package, followed by the target if its name differs.
    name: String,
    /// The directory of its package.
    dir: PathBuf,
    path: PathBuf,
    may: May,
}

/// What tests may use besides their program and their package's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum May {
    /// Nothing: they are a package's own.
    UseNothing,
    /// They are in a directory `tests`.
    ReadFiles,
    /// The same, and their package has programs.
    StartPrograms,
}

/// How many tests a program ran.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Count {
    passed: usize,
    failed: usize,
}

/// Builds all programs, and all tests.
pub(super) fn build(project: &Project) -> Result<()> {
    all(project).map(drop)
}

/// Runs the tests of all programs that have changed since they passed.
pub(super) fn run(run: &Run<'_>, tests: Tests) -> Result<Outcome> {
    let (mut waiting, mut n_unchanged) = (Vec::new(), 0);
    for program in all(run.project)? {
        let key = program.key(run);
        if run.passed.has(&program.name_of(tests), key) {
            n_unchanged += 1;
        } else {
            run.passed.remove(&program.name_of(tests))?;
            waiting.push((program, key));
        }
    }
    let mut count = Count::default();
    if tests == Tests::Short && n_unchanged == 0 {
        count = cargo_test(run, &mut waiting)?;
    }
    // Large programs tend to run longest, so they start first.
    waiting.sort_by_key(|(program, _)| program.path.metadata().map_or(0, |file| file.len()));
    let (waiting, count) = (Mutex::new(waiting), Mutex::new(count));
    let next = || waiting.lock().ok()?.pop();
    let work = || -> Result<()> {
        while let Some((program, key)) = next() {
            let ran = program.run(tests)?;
            if ran.failed == 0 {
                run.passed.add(&program.name_of(tests), key)?;
            }
            count.lock().expect("poisoned").add(ran);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let workers: Vec<_> = (0..PROGRAMS_AT_ONCE).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("worker panicked"))
    })?;
    let Count { passed, failed } = count.into_inner().expect("poisoned");
    println!("{passed} passed, {failed} failed");
    match (failed, n_unchanged) {
        (0, 0) => Ok(Outcome::detailed(format!("{passed} tests"))),
        (0, n) => Ok(Outcome::detailed(format!("{passed} tests; {n} programs are unchanged"))),
        _ => bail!("{failed} tests failed"),
    }
}

/// Runs plain `cargo test`, and removes the programs that it covers from `waiting`. Programs that
/// differ under `--all-features` remain.
fn cargo_test(run: &Run<'_>, waiting: &mut Vec<(Program, u64)>) -> Result<Count> {
    let covered = built_by(run.project.cargo(["test", "--no-run"]))?;
    run.passed.remove(DOC_TESTS)?;
    println!("cargo test");
    let mut cargo = run.project.cargo(["test"]);
    let output = output(cargo.env("RUST_TEST_THREADS", CARGO_TEST_THREADS), MAX_TIME)?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        // Cargo stops at the first program that fails.
        let last = stdout.rfind("\nrunning ").unwrap_or_default();
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{stderr}{}cargo test failed ({})", &stdout[last..], output.status);
    }
    let is_covered = |program: &Program| covered.iter().any(|other| other.path == program.path);
    for (program, key) in waiting.extract_if(.., |(program, _)| is_covered(program)) {
        run.passed.add(&program.name_of(Tests::Short), key)?;
    }
    if waiting.is_empty() {
        run.passed.add(DOC_TESTS, run.key_of_programs())?;
    }
    Ok(Count::of(&stdout))
}

/// Builds all programs and tests with all features, and returns the test programs.
fn all(project: &Project) -> Result<Vec<Program>> {
    let mut build = project.workspace("build");
    build.args(["--bins", "--tests"]);
    built_by(build)
}

fn built_by(mut cargo: Command) -> Result<Vec<Program>> {
    let said = stdout_of(cargo.args(["--message-format", "json-render-diagnostics"]))?;
    let messages: Result<Vec<Value>, _> = said.lines().map(serde_json::from_str).collect();
    let messages = messages.context("invalid JSON from cargo")?;
    let with_programs: BTreeSet<_> = messages.iter().filter_map(package_of_program).collect();
    Ok(messages.iter().filter_map(|message| Program::of(message, &with_programs)).collect())
}

impl Program {
    /// Parses a message from cargo. Returns `None` unless it describes a test program.
    fn of(message: &Value, with_programs: &BTreeSet<&str>) -> Option<Self> {
        let path = message["executable"].as_str()?.into();
        let dir = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let id = message["package_id"].as_str()?;
        let package = package_name(id)?;
        let target = message["target"]["name"].as_str()?;
        let is_integration = message["target"]["kind"][0] == "test";
        let is_itself = !is_integration && target.replace('_', "-") == package;
        let may = match is_integration {
            true if with_programs.contains(id) => May::StartPrograms,
            true => May::ReadFiles,
            false => May::UseNothing,
        };
        let name = if is_itself { package.to_owned() } else { format!("{package}/{target}") };
        message["profile"]["test"].as_bool()?.then_some(Self { name, dir, path, may })
    }

    fn name_of(&self, tests: Tests) -> String {
        // A package has two programs of its name if it has a library and a binary.
        let file = self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        match tests {
            Tests::Short => file,
            Tests::Long => file + " long",
            Tests::Simulations => file + " simulations",
        }
    }

    fn key(&self, run: &Run<'_>) -> u64 {
        match self.may {
            May::UseNothing => run.passed.key(&self.path, &self.dir),
            May::ReadFiles => run.passed.key(&self.path, &run.project.root),
            May::StartPrograms => run.passed.key(&self.path, &self.dir) ^ run.key_of_programs(),
        }
    }

    /// Runs the tests and prints their count, or their whole output if one fails.
    fn run(&self, tests: Tests) -> Result<Count> {
        let started = Instant::now();
        let mut command = Command::new(&self.path);
        command.current_dir(&self.dir).args(["--test-threads", TESTS_AT_ONCE]);
        if tests != Tests::Short {
            command.args(["--ignored", "--skip", "by_hand"]);
        }
        let mut max_time = MAX_TIME;
        match tests {
            Tests::Short => {}
            Tests::Long => _ = command.args(SIMULATED.iter().flat_map(|it| ["--skip", it])),
            Tests::Simulations => {
                command.args(SIMULATED);
                max_time = MAX_SIMULATION_TIME;
            }
        }
        let output =
            output(&mut command, max_time).with_context(|| format!("can't run {}", self.name))?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut count = Count::of(&said);
        // A program may end in the midst of a test.
        count.failed = count.failed.max(usize::from(!output.status.success()));
        if count != Count::default() {
            let (Count { passed, failed }, took) = (count, started.elapsed().as_secs_f64());
            println!("{:<28}{passed:>5} passed, {failed} failed  {took:>6.1} s", self.name);
        }
        if count.failed > 0 {
            println!("{}", failure(&output));
        }
        Ok(count)
    }
}

/// Runs a command and collects its output. Kills it after `max_time`.
fn output(command: &mut Command, max_time: Duration) -> Result<Output> {
    let (mut said, mut log) = (tempfile::tempfile()?, tempfile::tempfile()?);
    let command = command.stdin(Stdio::null()).stdout(said.try_clone()?).stderr(log.try_clone()?);
    let mut process = Process::spawn(command)?;
    let rest = Duration::from_millis(20);
    let status = match poll(Instant::now() + max_time, rest, || process.ended())? {
        Some(status) => status,
        None => {
            process.kill();
            writeln!(log, "it was killed after {max_time:?}")?;
            process.ended()?.context("it was killed, and runs on")?
        }
    };
    let read = |file: &mut File| -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    Ok(Output { status, stdout: read(&mut said)?, stderr: read(&mut log)? })
}

/// The package's id, if a message of cargo's is about a program that isn't a test.
fn package_of_program(message: &Value) -> Option<&str> {
    let is_program = message["target"]["kind"][0] == "bin" && message["profile"]["test"] == false;
    message["package_id"].as_str().filter(|_| is_program)
}

/// The name in cargo's id of a package; it is left out where the directory has the same.
fn package_name(id: &str) -> Option<&str> {
    let (place, version) = id.split_once('#')?;
    version.split_once('@').map(|(name, _)| name).or(place.rsplit('/').next())
}

fn failure(output: &Output) -> String {
    let [said, log] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    format!("{}\n{said}\n{log}", output.status)
}

impl Count {
    /// Sums the `test result` lines of an output.
    fn of(said: &str) -> Self {
        let mut count = Self::default();
        for line in said.lines().filter_map(|line| line.strip_prefix("test result: ")) {
            let words: Vec<&str> = line.split([' ', ';']).collect();
            let before = |what| {
                let at = words.iter().position(|word| *word == what)?;
                words[..at].last()?.parse::<usize>().ok()
            };
            count.passed += before("passed").unwrap_or_default();
            count.failed += before("failed").unwrap_or_default();
        }
        count
    }

    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tests_are_counted_by_the_last_line() {
        let said = "running 3 tests\ntest result: FAILED. 2 passed; 1 failed; 4 ignored; 0 measured; 0 filtered out\n";
        assert_eq!(Count::of(said), Count { passed: 2, failed: 1 });
        assert_eq!(Count::of("Segmentation fault"), Count::default());
    }

    #[test]
    fn programs_with_tests_are_told_from_others() {
        let message = |kind: &str, is_test: bool| {
            json!({
                "package_id": "path+file:///src/crates/id-node#0.1.0", "executable": "/t/nodes-1",
                "manifest_path": "/src/crates/id-node/Cargo.toml", "profile": { "test": is_test },
                "target": { "name": "nodes", "kind": [kind] },
            })
        };
        let (test, program) = (message("test", true), message("bin", false));
        let none = BTreeSet::new();
        let nodes = Program::of(&test, &none).unwrap();
        assert_eq!((nodes.name.as_str(), nodes.may), ("id-node/nodes", May::ReadFiles));
        let with_programs = package_of_program(&program).into_iter().collect();
        assert_eq!(Program::of(&test, &with_programs).unwrap().may, May::StartPrograms);
        assert!(Program::of(&program, &none).is_none());
        assert!(Program::of(&json!({ "reason": "build-finished" }), &none).is_none());
    }
}
