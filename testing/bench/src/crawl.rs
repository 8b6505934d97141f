//! `cargo xtask bench crawl`: how far a crawl is from what no crawl is faster than.
//!
//! Each run is a process of its own, cold: it has no connection and no ticket. The farm is another process
//! on the same machine. What is compared takes turns.

use std::{path::Path, process::Command, thread, time::Instant};

use anyhow::{Context, Result, ensure};
use id_harness::{
    figures::{Row, runs},
    forget_settings,
    project::capture,
    speed::{PROGRAM, Run, median},
};
use serde::Deserialize;

use super::{
    Report,
    farm::{Farm, Programs},
};

/// How often each way is measured, in turns; the median counts. Odd, so that there is one.
const N_RUNS: usize = 3;
/// The same where sizes take turns. Odd, too.
const N_ROUNDS: usize = 5;
/// The same of the crawl next to calls: one of these runs is a tenth faster or slower than the next.
const N_CALL_ROUNDS: usize = 9;
/// How many peers are asked in a round where networks of several sizes take turns.
const PEERS_A_ROUND: usize = 4000;
/// How many peers answer.
const N_PEERS: usize = 2000;
/// How many peers are asked one by one, to know what a question costs.
const N_QUESTIONS: usize = 50;
/// At which the bare calls and the crawl are measured. Origin: 16 saturate two cores; 64 is the default.
const CONCURRENCIES: [&str; 3] = ["16", "32", "64"];
/// Peers that are asked with an endpoint of its own for each question: it takes a second for each hundred.
const N_PER_QUERY: usize = 200;
/// Entries that those of the last farm name alone, each.
const N_ALONE: &str = "500";
/// What a crawl waits for a silent peer at first, in seconds. Origin: `Limits::connect_timeout`.
const FIRST_TIMEOUT_SECS: f64 = 5.0;

/// Crawls of a farm of peers, next to bare calls of the same peers.
pub(super) fn measure(programs: &Programs, report: &mut Report) -> Result<()> {
    report
        .line("                                    known  answered  seconds   a second  peak MiB");
    question(programs, report)?;
    limit(programs, report)?;
    undialable(programs, report)?;
    growth(programs, report)?;
    many_entries(programs, report)
}

/// Returns the published times of `cli`, beside those of the bare work that a crawl must do.
pub(super) fn rows(programs: &Programs, cli: &Path) -> Result<Vec<Row>> {
    let row =
        |name: &str, farm: &Farm, depth: &str, n_peers: usize, bare: &dyn Fn() -> Result<f64>| {
            let mut command = Command::new(cli);
            forget_settings(&mut command);
            command.args(["peers", &farm.peers[0], "--json", "--depth", depth, "--no-relay"]);
            command.args(["--max-peers", "65537", "--timeout", "600"]);
            let round = |_| {
                let (start, document) = (Instant::now(), capture(&mut command)?);
                let took = start.elapsed().as_secs_f64();
                ensure!(document.matches("\"node_id\"").count() >= n_peers, "{name}: incomplete");
                Ok((took, bare()?))
            };
            let (ours, bare): (Vec<_>, Vec<_>) = (0..N_RUNS).map(round).collect::<Result<_>>()?;
            anyhow::Ok([name.to_owned(), runs(ours, 1), runs(bare, 1)])
        };
    let (many, long) = (programs.farm(10_000, &[])?, programs.farm(1, &["--alone", "50000"])?);
    let calls = || Ok(Method::Bare("64").run(programs, &many)?.secs);
    let signatures = || Ok(50_000.0 / signature_rate(programs)?);
    Ok(vec![
        row("find and query 10,000 servers, s", &many, "-1", 10_000, &calls)?,
        row("fetch and verify one table of 50,000 peers, s", &long, "0", 50_000, &signatures)?,
    ])
}

/// Returns the number of signatures that all cores verify in a second.
fn signature_rate(programs: &Programs) -> Result<f64> {
    let cores = thread::available_parallelism()?.to_string();
    let rate = capture(Command::new(programs.example(PROGRAM)).args(["signatures", &cores]))?;
    rate.trim().parse().context("no rate")
}

/// What a question to one peer costs on the wire.
#[derive(Debug, Deserialize)]
struct Cost {
    bytes: f64,
    packets: f64,
}

fn question(programs: &Programs, report: &mut Report) -> Result<()> {
    let farm = programs.farm(N_QUESTIONS, &[])?;
    let Cost { bytes, packets } = programs.run(&["question"], &farm.peers)?;
    report.at_most("bytes of a question, both directions", bytes, 8192.0);
    report.at_most("packets of a question, both directions", packets, 16.0);
    Ok(())
}

/// The crawl, next to what is faster and what is slower.
fn limit(programs: &Programs, report: &mut Report) -> Result<()> {
    let farm = programs.farm(N_PEERS, &[])?;
    let stock = programs.farm(N_PEERS, &["--stock"])?;
    let ways = CONCURRENCIES.iter().flat_map(|n| [Method::Bare(n), Method::Crawl(n)]);
    let stock_ways = CONCURRENCIES.iter().map(|n| Method::Stock(n));
    let ways: Vec<_> = ways
        .chain([Method::Found, Method::Crawl("1"), Method::PerQuery])
        .chain(stock_ways)
        .collect();
    let mut runs: Vec<_> = ways.iter().map(|_| Vec::new()).collect();
    for round in 0..N_CALL_ROUNDS {
        let in_turn =
            ways.iter().zip(&mut runs).filter(|(way, _)| round < N_RUNS || !way.is_slow());
        for (way, runs) in in_turn {
            let farm = if let Method::Stock(_) = way { &stock } else { &farm };
            runs.push(way.run(programs, farm)?);
        }
    }
    for (way, runs) in ways.iter().zip(&runs) {
        say(report, &way.name(), median(runs.clone()));
        let is_whole = |run: &Run| run.answered == N_PEERS as u64;
        let misses_some =
            matches!(way, Method::Crawl(_) | Method::Found) && !runs.iter().all(is_whole);
        ensure!(!misses_some, "a crawl didn't find all {N_PEERS} peers");
    }
    // The machine's speed changes more from round to round than within one.
    let best = |is_meant: fn(&Method) -> bool, round: usize| {
        let meant = ways.iter().zip(&runs).filter(|(way, _)| is_meant(way));
        meant.filter_map(|(_, runs)| Some(runs.get(round)?.rate())).reduce(f64::max)
    };
    let ratio = |one: fn(&Method) -> bool, other: fn(&Method) -> bool| {
        let ratio = |round| Some(best(one, round)? / best(other, round)?);
        let mut ratios: Vec<_> = (0..N_CALL_ROUNDS).filter_map(ratio).collect();
        ratios.sort_by(f64::total_cmp);
        ratios[ratios.len() / 2]
    };
    let ratio_to = |other| ratio(Method::is_crawl, other);
    let to_stock = ratio_to(|way| matches!(way, Method::Stock(_)));
    let to_bare = ratio_to(|way| matches!(way, Method::Bare(_)));
    let found = ratio(|way| matches!(way, Method::Found), |way| matches!(way, Method::Crawl("64")));
    let to_one = ratio_to(|way| matches!(way, Method::Crawl("1")));
    let to_per_query = ratio_to(|way| matches!(way, Method::PerQuery));
    report.at_least("crawl / stock calls, each at its best", to_stock, 1.25);
    report.at_least("crawl / bare calls, each at its best", to_bare, 0.92);
    report.at_least("crawl, as many as it finds / 64 at a time", found, 0.9);
    report.at_least("crawl / crawl, one at a time", to_one, 2.0);
    report.figure("crawl / one at a time, endpoint each", format!("{to_per_query:.1}"));
    Ok(())
}

/// A way to ask a farm.
#[derive(Debug, Clone, Copy)]
enum Method {
    /// So many calls at a time, of all peers, by connections as iroh makes them by default.
    Stock(&'static str),
    /// The same by connections as a crawl makes them.
    Bare(&'static str),
    /// A crawl from one peer.
    Crawl(&'static str),
    /// One that finds by itself how many to ask at a time.
    Found,
    /// One at a time, each with an endpoint of its own; of some peers, because it is slow.
    PerQuery,
}

impl Method {
    /// Whether it is a crawl that asks several at a time.
    fn is_crawl(&self) -> bool {
        matches!(self, Self::Crawl(n) if *n != "1")
    }

    /// Whether one run takes as long as several others.
    fn is_slow(&self) -> bool {
        matches!(self, Self::Crawl("1") | Self::PerQuery)
    }

    fn name(self) -> String {
        match self {
            Self::Stock(n) => format!("stock calls, {n} at a time"),
            Self::Bare(n) => format!("bare calls, {n} at a time"),
            Self::Found => "crawl, as many as it finds".to_owned(),
            Self::Crawl("1") => "crawl, one at a time".to_owned(),
            Self::Crawl(n) => format!("crawl, {n} at a time"),
            Self::PerQuery => "one at a time, endpoint each".to_owned(),
        }
    }

    fn run(self, programs: &Programs, farm: &Farm) -> Result<Run> {
        match self {
            Self::Stock(n) => programs.run(&["stock", n], &farm.peers),
            Self::Bare(n) => programs.run(&["bare", n], &farm.peers),
            Self::Crawl(n) => crawl(programs, n, farm),
            Self::Found => crawl(programs, "auto", farm),
            Self::PerQuery => programs.run(&["per-query", "1", "0"], &farm.peers[..N_PER_QUERY]),
        }
    }
}

/// The same number of peers, 40 of 100 of whom don't answer.
fn undialable(programs: &Programs, report: &mut Report) -> Result<()> {
    let (answering, silent) = (N_PEERS * 3 / 5, N_PEERS * 2 / 5);
    let without = programs.farm(answering, &[])?;
    let with = programs.farm(answering, &["--silent", &silent.to_string()])?;
    let (without, with) = in_turns(programs, [&without, &with])?;
    let without = say(report, &format!("{answering} that answer"), without);
    let with = say(report, &format!("the same and {silent} that don't"), with);
    report.at_least("rate with / without those who don't", with.rate() / without.rate(), 0.6);
    let most = 1.5 * without.secs + FIRST_TIMEOUT_SECS;
    report.at_most("seconds with those who don't", with.secs, most);
    Ok(())
}

/// What a peer costs as the network grows.
fn growth(programs: &Programs, report: &mut Report) -> Result<()> {
    let sizes = [100, 1000, 10_000];
    let farms: Vec<_> = sizes.iter().map(|n| programs.farm(*n, &[])).collect::<Result<_>>()?;
    let (mut runs, mut spreads) = (sizes.map(|_| Vec::new()), Vec::new());
    for _ in 0..N_ROUNDS {
        let mut costs = Vec::new();
        // The crawls of few take as long in all as that of many: the machine's speed changes meanwhile.
        for (runs, farm) in runs.iter_mut().zip(&farms) {
            let n_times = (PEERS_A_ROUND / farm.peers.len()).max(1);
            let crawls = (0..n_times).map(|_| crawl(programs, "64", farm));
            let crawls = crawls.collect::<Result<Vec<_>>>()?;
            costs.push(millis_of_a_core(&crawls));
            runs.extend(crawls);
        }
        let [least, most] = [f64::min, f64::max].map(|of| costs.iter().copied().fold(costs[0], of));
        spreads.push(most / least);
    }
    spreads.sort_by(f64::total_cmp);
    for (size, runs) in sizes.iter().zip(&runs) {
        say(report, &format!("crawl of {size}"), median(runs.clone()));
    }
    let through_one = programs.run(&["one-endpoint", "64"], &farms[2].peers[..1])?;
    let through_one = say(report, "crawl of 10000, one endpoint", through_one);
    let costs = runs.iter().map(|runs| format!("{:.2}", millis_of_a_core(runs)));
    let costs = costs.collect::<Vec<_>>().join(", ");
    report.figure("milliseconds of a core for each peer", costs);
    let of_one = millis_of_a_core(&[through_one]);
    report.figure("the last one through one endpoint", format!("{of_one:.2}"));
    report.at_most("the most / the least of a core", spreads[N_ROUNDS / 2], 1.15);
    Ok(())
}

/// What the crawler spent on each peer.
fn millis_of_a_core(runs: &[Run]) -> f64 {
    let cpu_secs: f64 = runs.iter().map(|run| run.cpu_secs).sum();
    let answered: u64 = runs.iter().map(|run| run.answered).sum();
    1000.0 * cpu_secs / answered as f64
}

/// A hundred thousand entries through two hundred servers, none of which is asked in turn.
fn many_entries(programs: &Programs, report: &mut Report) -> Result<()> {
    let farm = programs.farm(200, &["--alone", N_ALONE])?;
    let (mut crawls, mut signatures) = (Vec::new(), Vec::new());
    for _ in 0..N_RUNS {
        crawls.push(programs.run(&["crawl", "64", "0"], &farm.peers)?);
        signatures.push(signature_rate(programs)?);
    }
    signatures.sort_by(f64::total_cmp);
    let (crawl, signatures) = (median(crawls), signatures[N_RUNS / 2]);
    let run = say(report, "100,200 entries by 200 peers", crawl);
    let entries = run.known as f64 / run.secs;
    report.figure("entries a second, each signature checked", format!("{entries:.0}"));
    report.figure("signatures a second on all cores", format!("{signatures:.0}"));
    report.at_least("entries / signatures", entries / signatures, 0.8);
    report.at_most("peak MiB", run.peak_rss_kib as f64 / 1024.0, 120.0);
    Ok(())
}

/// Crawls of two farms, in turns.
fn in_turns(programs: &Programs, farms: [&Farm; 2]) -> Result<(Run, Run)> {
    let mut runs = (Vec::new(), Vec::new());
    for _ in 0..N_RUNS {
        runs.0.push(crawl(programs, "64", farms[0])?);
        runs.1.push(crawl(programs, "64", farms[1])?);
    }
    Ok((median(runs.0), median(runs.1)))
}

fn crawl(programs: &Programs, concurrency: &str, farm: &Farm) -> Result<Run> {
    programs.run(&["crawl", concurrency], &farm.peers[..1])
}

fn say(report: &mut Report, what: &str, run: Run) -> Run {
    let Run { known, answered, secs, peak_rss_kib, .. } = run;
    let (rate, peak) = (run.rate(), peak_rss_kib / 1024);
    report.line(&format!(
        "{what:<35} {known:>6}  {answered:>8}  {secs:>7.2}  {rate:>9.0}  {peak:>8}"
    ));
    run
}
