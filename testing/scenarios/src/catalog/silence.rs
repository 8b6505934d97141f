//! Outages that only the hub's metrics show to Prometheus, and what the hub's page says of them.

pub(super) mod fleet;

use std::fs;

use anyhow::{Context, Result, ensure};
use id_harness::project::capture;

use super::{
    alerts::{CONFIG, MONITOR as HUB, RULES, api},
    roster::{await_agreement, until},
    services::sockets::Web,
    standing::invitation,
};
use crate::{network::Nat, report::Finding, world::World};

/// A member that Prometheus scrapes, and that offers `ssh` without a check and without a backend.
const SERVER: usize = 2;
/// The only host of `web`, behind NAT.
const HOME: usize = 3;
/// A member that is tagged as intermittent.
const LAPTOP: usize = 4;
/// A node of the public network. The lab has no DHT.
const STRANGER: usize = 5;
const MEMBERS: [usize; 4] = [HUB, SERVER, HOME, LAPTOP];

pub(super) fn means_health(world: &mut World) -> Result<Finding> {
    start(world)?;
    let backend = Web::start(world, HOME)?;
    expect(world, &[], "All is well: 4 machines and 2 services up, 1 service unchecked.")?;
    unchecked_service(world)?;

    // The alerts in each step are all that are even pending, so no length of a reboot would page.
    world.stop(&[SERVER])?;
    let alerts = ["IdMemberMissing n02", "IdServiceDown ssh"];
    expect(world, &alerts, &has_left("n02", "ssh"))?;
    lint_metrics(world)?;
    world.start(SERVER, &[])?;
    world.stop(&[HOME])?;
    let alerts = ["IdMemberMissing n03", "IdServiceDown web"];
    expect(world, &alerts, &has_left("n03", "web"))?;
    world.start(HOME, &[])?;
    await_agreement(world, &MEMBERS)?;
    world.stop(&[HUB])?;
    world.start(HUB, &[])?;
    await_agreement(world, &MEMBERS)?;
    world.stop(&[LAPTOP])?;
    expect(world, &[], "All is well: 3 machines and 1 service up, 1 service unchecked.")?;

    backend.set_healthy(false);
    expect(world, &["IdServiceDown web"], "1 service down: ✕ web 0/1 up (failing on n03).")?;

    world.stop(&[HOME])?;
    until("the hub forgets it", || Ok(world.cli(HUB, &["forget", "n03"])?.1 == Some(0)))?;
    let advice = "If n03 is gone for good, id-cli revoke n03 on an operator removes it.";
    // The server still remembers its service.
    let alerts = ["IdMemberMissing n03", "IdServiceDown web"];
    expect(world, &alerts, &format!("1 machine missing: n03 (gone). {advice}"))?;
    world.expect(HUB, &["revoke", "n03", "--yes"], 0)?;
    expect(world, &[], "All is well: 2 machines up, 1 service unchecked.")?;

    let query = "query?query=count_over_time(ALERTS%7Bseverity=%22page%22,alertstate=%22firing%22%7D%5B1h%5D)";
    let pages = api(world, query).context("Prometheus does not respond")?["result"].take();
    ensure!(pages.as_array().is_some_and(Vec::is_empty), "these have paged: {pages}");
    until("the stranger's page names the DHT", || {
        Ok(headline(world, STRANGER)?.contains("The DHT does not respond"))
    })?;
    Ok(Finding::count(0))
}

fn start(world: &mut World) -> Result<()> {
    const HTTP: [&str; 2] = ["--http", "0.0.0.0:9479"];
    world.mute_mdns()?;
    world.move_home(HOME, Nat::Strict)?;
    world.start(STRANGER, &[])?;
    world.start(HUB, &[&["init", "office"], &HTTP[..]].concat())?;
    for (host, flags) in [
        (SERVER, &["--service", "ssh=22,check=none"][..]),
        (HOME, &["--service", "web=8080,check=/,interval=1s"]),
        (LAPTOP, &["--service", "page=9479", "--tag", "intermittent=true"]),
    ] {
        let invitation = invitation(world, HUB, &["--name", &format!("n{host:02}")])?;
        world.start(host, &[&["join", &invitation], flags, &HTTP].concat())?;
    }
    await_agreement(world, &MEMBERS)?;
    for (allow, is_unknown) in [("n1", true), ("n01", false)] {
        let service = format!("ssh=22,check=none,allow={allow}");
        let (code, output) = world.run_node(SERVER, &["config", "set", "service", &service])?;
        let has_warned = output.contains(&format!("allow={allow} names no member"));
        ensure!((code, has_warned) == (Some(0), is_unknown), "{output}");
    }

    // The manual's rules and job, except that warnings fire sooner and targets are read more often.
    let hasten = |wait| format!("for: {wait}\n        labels:\n          severity: warn");
    let rules = RULES.replace(&hasten("5m"), &hasten("2s")).replace(&hasten("10m"), &hasten("2s"));
    let path = world.file("alerts.yml");
    fs::write(&path, rules)?;
    let global = format!("global: {{ evaluation_interval: 1s }}\nrule_files: [{path:?}]\n");
    world.start_prometheus_with(HUB, &(global + &CONFIG.replace("15s", "1s")))?;
    until("Prometheus scrapes all but the member behind NAT", || {
        Ok(world.scraped(HUB, true) == ["n01", "n02", "n04"])
    })
}

/// Checks what people see of a service without a check, before and after a connection fails.
fn unchecked_service(world: &World) -> Result<()> {
    let [table, _] = world.expect(HUB, &["services", "ssh"], 0)?;
    ensure!(table.contains(" unchecked ") && !table.contains(" up "), "{table}");
    let page = world.get(HUB, "/peers?view=services")?;
    for text in ["> unchecked<", ">id-cli forward 10022 ssh --on n02<"] {
        ensure!(page.contains(text), "no {text} in {page}");
    }
    let [_, error] = world.expect(HUB, &["connect", "n02", "ssh"], 3)?;
    ensure!(error.contains("nothing accepts connections on its port 22"), "{error}");
    let [table, _] = world.expect(SERVER, &["services", "ssh"], 0)?;
    for text in [table, headline(world, SERVER)?] {
        ensure!(text.contains("the last connection failed: Connection refused"), "{text}");
    }
    Ok(())
}

/// Fails if promtool objects to a metric of members or instances. Each must have a sample.
fn lint_metrics(world: &World) -> Result<()> {
    let metrics = world.get(HUB, "/metrics")?;
    let names = ["member_missing", "missing_members", "service_instances", "services_omitted"];
    let mut text = String::new();
    for name in names.map(|it| format!("id_{it}")) {
        ensure!(metrics.lines().any(|it| it.starts_with(&name)), "no {name} in {metrics}");
        let is_of_it = |line: &&str| line.splitn(4, ' ').take(3).any(|it| it.starts_with(&name));
        text.extend(metrics.lines().filter(is_of_it).flat_map(|it| [it, "\n"]));
    }
    fs::write(world.file("metrics"), text)?;
    capture(&mut world.shell(HUB, "promtool check metrics <metrics")).map(drop)
}

/// Waits until exactly the `alerts` are active, all of them fire, and the hub's page begins with
/// `line`.
fn expect(world: &World, alerts: &[&str], line: &str) -> Result<()> {
    let mut seen = Default::default();
    let waited = until("alerts and page are as expected", || {
        seen = (active_alerts(world)?, headline(world, HUB)?);
        Ok(seen.0 == alerts && seen.1 == line)
    });
    waited.with_context(|| format!("expected {alerts:?} and {line:?}, got {seen:?}"))
}

/// Returns the name and subject of each alert, sorted. A pending one is marked.
fn active_alerts(world: &World) -> Result<Vec<String>> {
    let data = api(world, "alerts").context("Prometheus does not respond")?;
    let mut alerts = Vec::new();
    for alert in data["alerts"].as_array().context("no array `alerts`")? {
        let labels = ["alertname", "member", "service", "name"].map(|it| &alert["labels"][it]);
        let mut words: Vec<_> = labels.iter().filter_map(|it| it.as_str()).collect();
        words.extend((alert["state"] != "firing").then_some("(pending)"));
        alerts.push(words.join(" "));
    }
    alerts.sort();
    Ok(alerts)
}

/// Returns the first line for a member that has left, and was the only host of `service`.
fn has_left(name: &str, service: &str) -> String {
    format!(
        "1 machine missing: {name} (left). If {name} is gone for good, id-cli revoke {name} on an \
         operator removes it. 1 service down: ○ {service} 0/1 up."
    )
}

/// Returns the text of the page's first line.
fn headline(world: &World, host: usize) -> Result<String> {
    let page = world.get(host, "/peers")?;
    let line = page.split_once(" id=\"health\"").and_then(|it| it.1.split_once("</div>"));
    let parts = line.context("the page has no first line")?.0.split('<');
    let text: String = parts.filter_map(|it| Some(it.split_once('>')?.1)).collect();
    Ok(text.trim().to_owned())
}
