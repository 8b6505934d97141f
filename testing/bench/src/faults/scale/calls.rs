//! `cargo xtask bench calls`: the time of each command, HTTP route and DNS query, on an input and on
//! one ten times as large.

mod servers;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use clap::Args;
use id_harness::{
    figures::{Row, runs},
    poll,
    project::{self, Project, capture},
};
use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::{
    fleet::{Fleet, Kind, Options, server},
    trial::{LIMIT, POLL_INTERVAL, SHORT_REST_TIME, START_GAP},
};
use crate::{faults::runner::in_sandbox, nodes::build_dist};

/// The factors of the two inputs.
const SCALES: [usize; 2] = [1, 10];
/// The smaller input: the members, the files of a folder and their size, and the size of one file.
const N_MEMBERS: usize = 12;
const N_FILES: usize = 300;
const FILE_LEN: usize = 700;
const LARGE_FILE_LEN: usize = 8 << 20;
/// The calls whose median is a time.
const N_CALLS: usize = 5;

/// What a command is compared with.
#[derive(Debug, Clone, Copy)]
enum Rival {
    /// The arguments of `serf`, in a network of the same size.
    Serf(&'static str),
    /// A shell line that does the bare work on this machine.
    Floor(&'static str),
}

/// The floor of a command that only needs to start.
const PROCESS: Rival = Rival::Floor("env true");

/// The arguments of `id-cli` as a shell line, its rival, and a line that undoes both. `$N` counts the
/// calls, from 0. The rows run in this order, on the founder's machine.
const COMMANDS: [(&str, Rival, &str); 31] = [
    ("peers", Rival::Serf("members"), ""),
    ("peers --json --depth 0", Rival::Serf("members -format=json"), ""),
    ("peers --json >crawl$N", Rival::Serf("members -format=json"), ""),
    ("peers --check", PROCESS, ""),
    ("diff crawl0 crawl0", Rival::Floor("diff crawl0 crawl1 || true"), ""),
    ("watch --times 1", PROCESS, ""),
    ("status", Rival::Serf("info"), ""),
    ("doctor", Rival::Serf("reachability"), ""),
    ("ping n2", Rival::Serf("rtt n2"), ""),
    ("explain n2", PROCESS, ""),
    ("members", PROCESS, ""),
    ("operators", PROCESS, ""),
    ("secret status", Rival::Serf("keys -list"), ""),
    ("ticket", PROCESS, ""),
    ("invite --name new$N", PROCESS, ""),
    ("services", Rival::Serf("members -tag role=web"), ""),
    ("connect n2 web <request", PROCESS, ""),
    ("drain web", Rival::Serf("tags -set drained=$N"), "id-cli drain web --undo"),
    ("repl <script", PROCESS, ""),
    ("completions bash", PROCESS, ""),
    ("put -r folder$N", Rival::Floor("cp -r folder$N out"), "rm -rf out"),
    ("ls folder0/", Rival::Floor("ls -l folder0"), ""),
    ("find 77", Rival::Floor("find folder? -name '*77*'"), ""),
    ("get -r folder$N:out", Rival::Floor("cp -r folder$N out"), "rm -rf out"),
    ("cat folder0/$N >/dev/null", Rival::Floor("cat folder0/$N >/dev/null"), ""),
    ("cp folder0/$N copy$N", Rival::Floor("ln folder0/$N copy$N"), ""),
    ("mv copy$N moved$N", Rival::Floor("mv copy$N moved$N"), ""),
    ("rm -r folder$N", Rival::Floor("rm -r folder$N"), ""),
    ("put large$N", Rival::Floor("cp large$N out"), "rm -f out"),
    ("get large$N:out", Rival::Floor("cp large$N out"), "rm -f out"),
    ("revoke --yes n$((N + 3))", Rival::Serf("keys -install=YW5vdGhlciBvbmUgaGVyZQ=="), ""),
];

/// Options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct Calls {
    /// Build nothing, and use the id-node and id-cli in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// The trial to run, as JSON; only inside its sandbox
    #[arg(long, hide = true)]
    trial: Option<String>,
}

impl Calls {
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        if let Some(trial) = &self.trial {
            let times = serde_json::from_str::<Trial>(trial)?.run().map_err(|it| format!("{it:#}"));
            println!("{}", serde_json::to_string(&times)?);
            return Ok(());
        }
        let programs = self.programs.clone().map_or_else(|| build_dist(project), Ok)?;
        for [call, ours, theirs] in call_rows(&programs)? {
            println!("{call:<32}{ours:<20}{theirs}");
        }
        Ok(())
    }
}

/// Returns a row for each call, with id's and the rival's times in ms on both inputs.
fn call_rows(programs: &Path) -> Result<Vec<Row>> {
    let mut results = Vec::new();
    for scale in SCALES {
        let mut times = Times::default();
        for kind in [Kind::Roster, Kind::Serf] {
            let dir = tempfile::Builder::new().prefix("id-calls-").tempdir()?;
            let (programs, scratch) = (programs.canonicalize()?, dir.path().to_owned());
            let trial = Trial { kind, scale, programs, scratch };
            let part: Times =
                in_sandbox(&project::xtask()?, &["calls", "--trial"], dir.path(), &trial)?;
            times.ours.extend(part.ours);
            times.theirs.extend(part.theirs);
        }
        results.push(times);
    }
    let row = |(at, (call, _)): (usize, &(String, f64))| {
        let theirs: Vec<_> = results.iter().filter_map(|it| it.theirs.get(call)).collect();
        let rival = theirs.first().map_or("", |it| &it.0);
        [
            format!("`{}`", shown(call)),
            runs(results.iter().map(|it| it.ours[at].1), 1),
            format!("{rival}: {}", runs(theirs.iter().map(|it| it.1), 1)),
        ]
    };
    Ok(results[0].ours.iter().enumerate().map(row).collect())
}

/// Returns a shell line without its counter and its redirections.
fn shown(line: &str) -> String {
    let words = line.split(' ').take_while(|it| !it.starts_with(['<', '>']));
    Vec::from_iter(words).join(" ").replace("$((N + 3))", "3").replace("$N", "")
}

/// The median times of a trial, in ms.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Times {
    ours: Vec<(String, f64)>,
    /// For each of our calls, the name and the time of its rival.
    theirs: BTreeMap<String, (String, f64)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Trial {
    kind: Kind,
    scale: usize,
    programs: PathBuf,
    scratch: PathBuf,
}

impl Trial {
    fn run(&self) -> Result<Times> {
        let (fleet, mut times) = (self.form()?, Times::default());
        if self.kind == Kind::Roster {
            self.write_inputs()?;
        }
        let shell = |line: &str, n| capture(fleet.shell(line).env("N", format!("{n}"))).map(drop);
        let time = |line: &str, undo: &str| {
            median(|n| {
                let took = timed(|| shell(line, n))?;
                shell(undo, n).map(|()| took)
            })
        };
        let mut served = Times::default();
        if self.kind == Kind::Roster {
            servers::measure(&mut served)?;
        }
        for (call, rival, undo) in COMMANDS {
            let theirs = match (self.kind, rival) {
                (Kind::Serf, Rival::Serf(args)) => {
                    let name = args.split(' ').next().unwrap_or_default();
                    (format!("`serf {name}`"), time(&format!("serf {args}"), "")?)
                }
                (Kind::Serf, Rival::Floor(_)) => continue,
                (_, rival) => {
                    times.ours.push((call.into(), time(&format!("id-cli {call}"), undo)?));
                    let Rival::Floor(line) = rival else { continue };
                    let name =
                        line.trim_start_matches("env ").split(' ').next().unwrap_or_default();
                    (format!("`{name}`"), time(line, undo)?)
                }
            };
            times.theirs.insert(call.into(), theirs);
        }
        times.ours.extend(served.ours);
        times.theirs.extend(served.theirs);
        Ok(times)
    }

    /// Starts the network, and waits until it rests. Each member offers the founder's HTTP server as a
    /// service, or has a tag instead.
    fn form(&self) -> Result<Fleet<'_>> {
        let flags = |kind, member| match (kind, member) {
            (Kind::Serf, _) => "-tag role=web".to_owned(),
            (_, 0) => format!("--service web={} --dns {}", server(0).port(), servers::DNS),
            _ => format!("--service web={},check=none", server(0).port()),
        };
        // DNS gives no member a loopback address.
        let options = Options { ip: [10, 9, 0, 1].into(), flags };
        let mut fleet = Fleet::found(self.kind, &self.programs, &self.scratch, options)?;
        for _ in 1..N_MEMBERS * self.scale {
            sleep(2 * START_GAP);
            fleet.join_by_name()?;
        }
        let is_formed = || Ok(fleet.are_lists_correct().then_some(()));
        poll(Instant::now() + LIMIT, POLL_INTERVAL, is_formed)?.context("lists stay incomplete")?;
        sleep(SHORT_REST_TIME / 2);
        Ok(fleet)
    }

    fn write_inputs(&self) -> Result<()> {
        let random = |path: PathBuf, len| {
            let mut bytes = vec![0_u8; len];
            rand::rng().fill(&mut bytes[..]);
            fs::write(path, bytes)
        };
        for n in 0..N_CALLS {
            let folder = self.scratch.join(format!("folder{n}"));
            fs::create_dir(&folder)?;
            (0..N_FILES * self.scale)
                .try_for_each(|it| random(folder.join(it.to_string()), FILE_LEN))?;
            random(self.scratch.join(format!("large{n}")), LARGE_FILE_LEN * self.scale)?;
        }
        fs::write(self.scratch.join("request"), "GET /livez HTTP/1.0\r\n\r\n")?;
        Ok(fs::write(self.scratch.join("script"), "status\npeers\nping n2\n")?)
    }
}

/// Returns the median of the times that the calls return, in ms.
fn median(call: impl FnMut(usize) -> Result<Duration>) -> Result<f64> {
    let mut times = (0..N_CALLS).map(call).collect::<Result<Vec<_>>>()?;
    times.sort();
    Ok(times[N_CALLS / 2].as_secs_f64() * 1000.0)
}

fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let start = Instant::now();
    work().map(|_| start.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shown_call_has_no_counter() {
        assert_eq!(shown("peers --json >crawl$N"), "peers --json");
        assert_eq!(shown("get -r folder$N:out"), "get -r folder:out");
    }
}
