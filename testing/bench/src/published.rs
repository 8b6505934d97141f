//! `cargo xtask bench all`: the figures of docs/internals/benchmarks.md. Each table names its build and machine.

use std::{fs, path::PathBuf, process::Command, thread, time::Duration};

use anyhow::{Context, Result};
use clap::Args;
use id_harness::{
    figures::{Row, runs},
    project::{Binaries, Project, capture},
};

use super::{
    crawl,
    farm::Programs,
    faults, idle, large,
    nodes::{self, Setup},
};

const DOCUMENT: &str = "docs/internals/benchmarks.md";
/// How often a scenario with a single time runs. Origin: the fewest runs that have a median.
const N_RUNS: usize = 3;
/// The name and the header of each table.
const TABLES: [(&str, [&str; 3]); 14] = [
    ("queries", ["figure", "id", "Serf"]),
    ("forming", ["figure", "id", "Serf"]),
    ("wide", ["figure", "id", "Serf"]),
    ("thousand", ["figure", "id", ""]),
    ("overload", ["figure", "id", ""]),
    ("roster", ["figure", "`init` and `join`", "bare secret"]),
    ("faults", ["figure", "id", "Serf"]),
    ("settings", ["timeout or profile", "a crash is known to all after, s", "false events"]),
    ("rest", ["figure", "id", "Serf"]),
    ("dht", ["figure", "id", ""]),
    ("large", ["figure", "id", ""]),
    ("crawl", ["figure", "`id-cli peers --json`", "bare work"]),
    ("services", ["figure", "id", "peer"]),
    ("hubs", ["figure", "id", "peer"]),
];

#[derive(Debug, Args)]
#[command(
    after_help = "Takes about three hours, on an otherwise idle machine. Needs the lab, and \
                        serf, consul, nebula, iroh-relay, haproxy and OpenSSH in PATH."
)]
pub(super) struct Published {
    /// Measure only these tables, and keep the others
    #[arg(value_name = "TABLE", value_parser = TABLES.map(|it| it.0))]
    only: Vec<String>,
    /// Install nothing, and use the id-node and id-cli in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

impl Published {
    pub(super) fn run(&self, project: &Project) -> Result<()> {
        let dir = self.programs.clone().map_or_else(|| nodes::build_dist(project), Ok)?;
        let (tested, helpers) = (Binaries::in_dir(&dir)?, project.build_binaries()?);
        let (path, setting) = (project.root.join(DOCUMENT), setting(&tested)?);
        for (name, header) in TABLES {
            if self.only.is_empty() || self.only.iter().any(|it| it == name) {
                let table =
                    table(header, &measure(name, project, &helpers, &tested).context(name)?);
                print!("{table}");
                fs::write(&path, updated(&fs::read_to_string(&path)?, &setting, name, &table)?)?;
            }
        }
        Ok(())
    }
}

fn measure(
    table: &str,
    project: &Project,
    helpers: &Binaries,
    tested: &Binaries,
) -> Result<Vec<Row>> {
    let dir = tested.node.parent().context("the programs have no directory")?;
    let (binaries, lab) = (tested.clone(), helpers.node.with_file_name("id-lab"));
    let setup = Setup { binaries, lab, window: Duration::from_secs(300) };
    // Each result is printed at once, since a later failure discards the whole table.
    let scenario = |name| {
        id_scenarios::measure(helpers, tested, name).inspect(|it| eprintln!("{name}: {it:?}"))
    };
    let rows_of = |name| scenario(name).map(|it| it.rows);
    let times = |name, figure: &str| -> Result<Vec<Row>> {
        let findings = (0..N_RUNS).map(|_| scenario(name)).collect::<Result<Vec<_>>>()?;
        Ok(vec![[figure.into(), runs(findings.iter().filter_map(|it| it.value()), 1), "".into()]])
    };
    let parts = match table {
        "queries" => vec![faults::query_rows(dir)?],
        "forming" => vec![faults::forming_rows(dir)?],
        "wide" => vec![faults::wide_area_rows(dir)?],
        "thousand" => vec![faults::thousand_rows(dir)?],
        "overload" => vec![faults::overload_rows(dir)?],
        "roster" => vec![faults::roster_rows(dir)?],
        "faults" => vec![faults::fault_rows(dir)?],
        "settings" => vec![faults::setting_rows(dir)?],
        "rest" => nodes::side_by_side(&[true, false], |is_beside_serf| match is_beside_serf {
            true => faults::rest_rows(dir),
            false => idle::rows(&setup),
        })?,
        "dht" => vec![rows_of("public-large")?],
        "large" => vec![large::rows(&Setup { window: Duration::from_secs(120), ..setup })?],
        "crawl" => vec![crawl::rows(&Programs::build(project)?, &tested.cli)?],
        "services" => vec![rows_of("service-throughput")?, rows_of("service-fleet")?],
        _ => vec![
            rows_of("relayed-throughput")?,
            times("relayed-pairs", "first byte of a new pair, the slowest of six, s")?,
            times("relayed-direct", "two ordinary NATs have a direct path after, s")?,
            times("relayed-hub-lost", "one of two hubs dies: connections work after, s")?,
            times(
                "relayed-renumbered",
                "the only hub's name has a new address: connections work after, s",
            )?,
            // These two use almost no processor time.
            nodes::side_by_side(&["relayed-idle", "relayed-idle-patient"], |name| rows_of(*name))?
                .concat(),
            rows_of("relayed-rest")?,
            rows_of("relayed-rest-strict")?,
        ],
    };
    Ok(parts.concat())
}

/// Returns the sentence that names the build and the machine.
fn setting(tested: &Binaries) -> Result<String> {
    let version = capture(Command::new(&tested.node).arg("--version"))?;
    let commit = version.trim().rsplit_once('+').context("the version names no commit")?.1;
    let (info, cores) = (fs::read_to_string("/proc/cpuinfo")?, thread::available_parallelism()?);
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("unknown", |it| it.1);
    Ok(format!("Measured at commit {commit}, on {cores} cores of {model}.\n"))
}

/// Formats a Markdown table, without a column whose header is empty.
fn table(header: [&str; 3], rows: &[Row]) -> String {
    let n_columns = header.iter().filter(|it| !it.is_empty()).count();
    let head = [header, ["---"; 3]].map(|it| it.map(str::to_owned));
    head.iter().chain(rows).map(|row| format!("| {} |\n", row[..n_columns].join(" | "))).collect()
}

/// Replaces a table of the document, and the sentence below it that names its build and machine.
fn updated(document: &str, setting: &str, name: &str, table: &str) -> Result<String> {
    let (begin, end) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
    let missing = || format!("{DOCUMENT} has no marks for `{name}`");
    let (before, rest) = document.split_once(&begin).with_context(missing)?;
    let (_, after) = rest.split_once(&end).with_context(missing)?;
    Ok(format!("{before}{begin}\n{table}\n{setting}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../docs/internals/benchmarks.md");

    fn section<'a>(document: &'a str, name: &str) -> &'a str {
        let (begin, end) = (format!("<!-- {name} -->"), format!("<!-- /{name} -->"));
        id_harness::between(document, &begin, &end).unwrap()
    }

    #[test]
    fn each_table_names_its_commit() {
        for (name, _) in TABLES {
            assert!(section(PAGE, name).contains("|\n\nMeasured at commit "), "{name}");
        }
    }

    #[test]
    fn update_changes_only_its_table() {
        let document = updated(PAGE, "setting\n", "rest", "table\n").unwrap();
        assert_eq!(document, PAGE.replace(section(PAGE, "rest"), "\n\ntable\n\nsetting\n\n"));
    }
}
