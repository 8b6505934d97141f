//! `--compare-tags`: the traffic at rest of a network without tags, and with the largest ones.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{forget_settings, poll};
use id_testbed::{
    project::{Binaries, capture},
    swarm::{Node, Swarm},
};
use serde_json::Value;

use super::{
    phases::{self, settle},
    rest::Windows,
    with_nodes,
};

/// Bytes of keys and values per node. Origin: the protocol's limit.
const TAGS_LEN: usize = 4096;
/// The largest accepted ratio of the two figures.
const MAX_RATIO: f64 = 1.1;
/// The gap between two queries of a node. Origin: its rate limit for listings.
const QUERY_GAP: Duration = Duration::from_secs(1);

/// Measures both networks side by side. Fails if the tags add more than a tenth, or if a
/// node lacks any.
pub(super) fn compare(
    binaries: &Binaries,
    n_nodes: u16,
    limit: Duration,
    windows: Windows,
) -> Result<()> {
    let at_rest = |has_tags: bool| {
        with_nodes(binaries, |swarm| {
            println!("{} bytes of tags per node", if has_tags { TAGS_LEN } else { 0 });
            if has_tags {
                swarm.set_node_flags(flags);
            }
            let settled = settle(swarm, &binaries.cli, n_nodes, limit, windows)?;
            if has_tags {
                prove(swarm, &binaries.cli, Instant::now() + limit)?;
            }
            println!("  memory        {:.1} MiB per node (RSS) at rest", settled.profile.rss_mib);
            settled.profile.rest.kb_per_s.context("traffic was not measured")
        })
    };
    let (without, with) = thread::scope(|scope| {
        let without = scope.spawn(|| at_rest(false));
        // Starting takes all processors.
        thread::sleep(windows.settle / 4);
        let with = at_rest(true);
        (without.join().expect("a measurement panicked"), with)
    });
    let (without, with) = (without?, with?);
    let percent = (with / without - 1.0) * 100.0;
    println!(
        "\nat rest: {without:.3} kB/s without tags, {with:.3} kB/s with them ({percent:+.1} %)"
    );
    ensure!(with <= without * MAX_RATIO, "the tags add more than a tenth");
    Ok(())
}

/// Returns a node's tags. The short ones fill the subset that announcements repeat, which is the
/// worst case.
fn tags(name: &str) -> Vec<(String, String)> {
    let mut tags: Vec<_> = (0..20).map(|i| (format!("{i:02}"), format!("{name:.>4}"))).collect();
    let len: usize = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
    tags.push(("notes".to_owned(), "n".repeat(TAGS_LEN - len - "notes".len())));
    tags
}

fn flags(name: &str) -> Vec<String> {
    tags(name).into_iter().map(|(key, value)| format!("--tag={key}={value}")).collect()
}

/// Queries every node until it serves the tags of all.
fn prove(swarm: &Swarm, cli: &Path, deadline: Instant) -> Result<()> {
    let started = Instant::now();
    for node in swarm.nodes() {
        let has_all = poll(deadline, QUERY_GAP, || {
            Ok((n_complete(swarm, cli, node)? == swarm.nodes().len()).then_some(()))
        })?;
        has_all.with_context(|| format!("{} lacks the tags of some peers", node.name))?;
    }
    println!("  proof         every node serves all tags ({})", phases::secs(started.elapsed()));
    Ok(())
}

/// Returns the number of peers whose tags `node` serves in full.
fn n_complete(swarm: &Swarm, cli: &Path, node: &Node) -> Result<usize> {
    let mut command = swarm.program(cli);
    forget_settings(&mut command);
    command.env("ID_CLI_DATA_DIR", swarm.dir().join(&node.name)).env("ID_CLI_RELAY", "disabled");
    let document = capture(command.args(["peers", "--depth", "0", "--json"]))?;
    let document: Value = serde_json::from_str(&document)?;
    let is_complete = |peer: &&Value| {
        let expected = tags(peer["name"].as_str().unwrap_or_default());
        expected.iter().all(|(key, value)| peer["tags"][key] == **value)
    };
    Ok(document["peers"].as_array().into_iter().flatten().filter(is_complete).count())
}
