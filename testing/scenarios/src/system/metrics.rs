//! What a node says at `/metrics`, read by the tools that others read it with, and the rules made for it.

use std::{
    fs,
    io::Write,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Watchdog, http,
    project::{Project, pass},
};

const RULES: &str = "docs/alerts.yml";
/// Whether each fires where it should, and nowhere else.
const RULES_TEST: &str = "testing/scenarios/src/system/alerts.test.yml";
/// Reads OpenMetrics as strictly as its specification is.
const PARSE: &str = "import sys
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse
families = list(parse(sys.stdin.read()))
assert len(families) > 20, families";

/// Checks the alert rules with promtool, and a node's metrics with Prometheus' parser.
pub fn check(project: &Project) -> Result<()> {
    check_names(project)?;
    pass(Command::new("promtool").args(["check", "rules"]).arg(project.root.join(RULES)))?;
    pass(Command::new("promtool").args(["test", "rules"]).arg(project.root.join(RULES_TEST)))?;
    read_by(Command::new("python3").args(["-c", PARSE]), &scrape(project)?)
}

/// Each rule needs its place in the test of them.
fn check_names(project: &Project) -> Result<()> {
    let rules = fs::read_to_string(project.root.join(RULES))?;
    let test = fs::read_to_string(project.root.join(RULES_TEST))?;
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        ensure!(
            test.contains(&format!("alertname=\"{name}\"")),
            "{RULES_TEST} doesn't test {name}"
        );
    }
    Ok(())
}

/// What a node that has just started says.
fn scrape(project: &Project) -> Result<String> {
    let dir = project.target_dir().join("metrics");
    fs::create_dir_all(&dir)?;
    let watchdog = Watchdog::start(&dir)?;
    let mut node = Command::new(project.built_binaries()?.node);
    node.args(["--ephemeral", "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"]);
    let node = Program::start(&watchdog, node.args(["--no-dht", "--no-relay", "--no-mdns"]))?;
    let page = node.value("http")?;
    let host = page.strip_prefix("http://").and_then(|page| page.strip_suffix("/peers"));
    let response = http::get(host.context("id-node serves no HTTP")?.parse()?, "/metrics")?;
    ensure!(response.status == 200, "/metrics responds with status {}", response.status);
    response.text()
}

fn read_by(command: &mut Command, text: &str) -> Result<()> {
    let mut reader = command.stdin(Stdio::piped()).spawn()?;
    reader.stdin.take().context("stdin isn't a pipe")?.write_all(text.as_bytes())?;
    let status = reader.wait()?;
    ensure!(status.success(), "/metrics is no OpenMetrics ({status})");
    Ok(())
}
